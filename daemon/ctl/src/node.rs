//! `ringbeat node`: who takes part, what is wanted of them, and standby and maintenance.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringbeat_admin::edits;
use ringbeat_control::{MemberState, NodeBuild};
use ringbeat_policy::desired::Desired;
use ringbeat_policy::status::{NodeState, NodeStatus, Status};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::desired::aim::Aim;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::overview::count_on;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone};

#[derive(Debug, Subcommand)]
pub(crate) enum NodeVerb {
    /// List nodes with their state, resource count and version (the default).
    List,
    /// Move all resources off a node, until `unstandby`.
    Standby(NodeCase),
    /// Allow a node to run resources again.
    Unstandby(NodeCase),
    /// Stop managing and monitoring a node's resources; they keep running.
    Maintenance(MaintenanceCase),
    /// End maintenance.
    Unmaintenance(MaintenanceCase),
    /// Change a node's name in the cluster configuration, for `cluster replace-node`.
    #[command(hide = true)]
    Rename {
        /// The name that the configuration has.
        old: String,
        /// The name that replaces it.
        new: String,
        #[command(flatten)]
        manner: Manner,
    },
}

/// A node, and how to change it.
#[derive(Debug, Args)]
pub(crate) struct NodeCase {
    /// The node.
    node: String,
    #[command(flatten)]
    manner: Manner,
}

/// A node or the whole cluster, and how to change it.
#[derive(Debug, Args)]
pub(crate) struct MaintenanceCase {
    /// The node.
    #[arg(required_unless_present = "all")]
    node: Option<String>,
    /// All nodes: the cluster property maintenance_mode.
    #[arg(long, conflicts_with = "node")]
    all: bool,
    #[command(flatten)]
    manner: Manner,
}

/// One node.
#[derive(Debug, Serialize)]
struct NodeRow {
    name: String,
    state: MemberState,
    /// `standby`, `standby until cleanup`, `lost too often`, `cannot read the desired state`, `maintenance`, `leaving`.
    flags: Vec<&'static str>,
    /// Resources that run there.
    resources: usize,
    attributes: BTreeMap<String, String>,
    /// The release of its daemon; none for an absent node and for releases before 0.3.0.
    version: Option<String>,
    commit: Option<String>,
}

/// Does what is asked for.
pub(crate) fn run(cluster: Cluster<'_>, verb: Option<&NodeVerb>) -> Result<Exit, Failure> {
    let flag = |word: &str, case: &NodeCase, flag: &str, is_set: bool| {
        let (node, words) = (known(&cluster, &case.node)?, format!("node {word} {}", case.node));
        let change = Change { cluster, manner: &case.manner, words, about: Vec::new() };
        let applied = change.commit(|draft, _| {
            edits::flag_node(draft, &node, flag, is_set);
            Ok(())
        })?;
        change.finish_for(
            applied,
            if is_set { Aim::Off { node: &node, promoted: false } } else { Aim::Configured },
        )
    };
    match verb {
        None | Some(NodeVerb::List) => list(&cluster),
        Some(NodeVerb::Standby(case)) => flag("standby", case, "standby", true),
        Some(NodeVerb::Unstandby(case)) => flag("unstandby", case, "standby", false),
        Some(NodeVerb::Maintenance(case)) => maintenance(cluster, case, true),
        Some(NodeVerb::Unmaintenance(case)) => maintenance(cluster, case, false),
        Some(NodeVerb::Rename { old, new, manner }) => {
            Change { cluster, manner, words: format!("cluster replace-node {old} {new}"), about: Vec::new() }
                .edit(|draft, _| {
                    edits::nodes::rename(draft, old, new);
                    Ok(())
                })
        }
    }
}

fn maintenance(cluster: Cluster<'_>, case: &MaintenanceCase, is_on: bool) -> Result<Exit, Failure> {
    let node = case.node.as_deref().map(|node| known(&cluster, node)).transpose()?;
    if node.is_some() && !is_on && cluster.desired()?.cluster.maintenance_mode {
        cluster
            .output
            .warn("the whole cluster stays in maintenance until `ringbeat node unmaintenance --all`");
    }
    let verb = if is_on { "maintenance" } else { "unmaintenance" };
    let words = format!("node {verb} {}", case.node.as_deref().unwrap_or("--all"));
    Change { cluster, manner: &case.manner, words, about: Vec::new() }.edit(|draft, ground| {
        match &node {
            Some(node) => edits::flag_node(draft, node, "maintenance", is_on),
            None => edits::set_maintenance_mode(draft, ground, is_on),
        }
        Ok(())
    })
}

/// A node's name as the configuration has it.
pub(crate) fn known(cluster: &Cluster<'_>, name: &str) -> Result<String, Failure> {
    let nodes = cluster.nodes()?;
    let found = nodes.iter().find(|node| node.eq_ignore_ascii_case(name)).cloned();
    found.ok_or_else(|| Failure::NoSuchNode { name: name.to_owned(), known: nodes })
}

fn list(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let view = cluster.view()?;
    let desired = view.desired()?;
    let status = view.known_status()?;
    cluster.output.value(nodes(desired, status, &view.report.builds).as_slice(), text)?;
    cluster.end_listing()
}

fn nodes(desired: &Desired, status: &Status, builds: &BTreeMap<String, NodeBuild>) -> Vec<NodeRow> {
    let row = |node: &NodeStatus| {
        let wanted = desired.nodes.iter().find(|wanted| wanted.name == node.name);
        let flags = [
            (wanted.is_some_and(|wanted| wanted.standby), "standby"),
            (node.standby, "standby until cleanup"),
            (node.flapping, "flapping"),
            (node.outdated, "cannot read the cluster configuration"),
            (
                wanted.is_some_and(|wanted| wanted.maintenance) || desired.cluster.maintenance_mode,
                "maintenance",
            ),
            (node.leaving, "leaving"),
        ];
        let lasting = wanted.iter().flat_map(|wanted| &wanted.attributes);
        let build = builds.get(&node.name);
        NodeRow {
            name: node.name.clone(),
            state: match node.state {
                NodeState::Online => MemberState::Online,
                NodeState::Pending => MemberState::Pending,
                NodeState::Offline => MemberState::Offline,
                NodeState::Unclean => MemberState::Lost,
                NodeState::Unseen => MemberState::Unseen,
            },
            flags: flags.into_iter().filter_map(|(is_so, flag)| is_so.then_some(flag)).collect(),
            resources: count_on(status, &node.name),
            attributes: lasting
                .chain(&node.attributes)
                .map(|(name, value)| (name.clone(), value.to_string()))
                .collect(),
            version: build.map(|build| build.version.clone()),
            commit: build.map(|build| build.commit.clone()),
        }
    };
    status.nodes.iter().map(row).collect()
}

fn text(nodes: &[NodeRow], screen: Screen) -> String {
    let mut table = Table::new([
        Left("NODE"),
        Left("STATE"),
        Right("RESOURCES"),
        Left("FLAGS"),
        Left("ATTRIBUTES"),
        Left("VERSION"),
    ]);
    for node in nodes {
        let tone = match node.state {
            MemberState::Online if node.flags.is_empty() => Tone::Good,
            MemberState::Lost => Tone::Bad,
            _ => Tone::Warning,
        };
        let attributes: Vec<String> =
            node.attributes.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let build = node.version.as_ref().zip(node.commit.as_ref());
        table.push([
            Cell::from(&node.name),
            Cell::toned(node.state.name(), tone),
            Cell::from(node.resources.to_string()),
            Cell::from(node.flags.join(",")),
            Cell::from(attributes.join(" ")),
            Cell::from(build.map(|(version, commit)| format!("{version} ({commit})")).unwrap_or_default()),
        ]);
    }
    table.render(screen)
}
