//! `ringbeat stonith`: lists and changes fence devices.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringbeat_admin::edits::fence_devices::{self, DeviceSettings, Target};
use ringbeat_admin::settings::Attribute;
use ringbeat_admin::span::Span;
use ringbeat_control::FenceDeviceReport;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Column::Left;
use crate::table::{Cell, Screen, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum StonithVerb {
    /// List fence devices and the result of their last test (the default).
    #[command(visible_alias = "status")]
    List,
    /// Add a fence device.
    ///
    /// Example: ringbeat stonith add ipmi-n1 fence_ipmilan --node n1 ip=192.0.2.11 username=fence
    /// password_script=/etc/ringbeat/ipmi-password lanplus=1
    #[command(visible_alias = "create")]
    Add {
        /// The name of the new device.
        name: String,
        /// The fence agent, by name or path; see `ringbeat agent list fence`.
        agent: String,
        #[command(flatten)]
        options: DeviceOptions,
    },
    /// Change a fence device; KEY= removes a parameter.
    ///
    /// With --node, name all nodes of the device. A node given without a plug keeps its plug.
    #[command(visible_alias = "update")]
    Set {
        /// The device.
        name: String,
        #[command(flatten)]
        options: DeviceOptions,
    },
    /// Remove a fence device.
    #[command(visible_alias = "delete")]
    Remove {
        /// The device.
        name: String,
        #[command(flatten)]
        manner: Manner,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DeviceOptions {
    /// The agent's parameters; see `ringbeat agent describe`.
    #[arg(value_name = "KEY=VALUE")]
    parameters: Vec<Attribute>,
    /// A node that it fences, with its outlet or VM name if that differs; repeat for each node.
    #[arg(long = "node", value_name = "NODE[=PLUG]")]
    targets: Vec<Target>,
    /// Wait this long before fencing, such as 10s.
    #[arg(long, value_name = "TIME")]
    delay: Option<Span>,
    /// Run the `on` action before a node starts resources, as fence_scsi needs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    unfence: Option<bool>,
    #[command(flatten)]
    manner: Manner,
}

impl DeviceOptions {
    fn settings(&self) -> DeviceSettings<'_> {
        DeviceSettings {
            parameters: &self.parameters,
            targets: &self.targets,
            delay: self.delay,
            unfence: self.unfence,
        }
    }
}

/// A device without its parameters, which may hold passwords.
#[derive(Debug, Serialize)]
struct DeviceRow {
    name: String,
    agent: String,
    /// Empty for all nodes.
    nodes: Vec<String>,
    plugs: BTreeMap<String, String>,
    delay_ms: u64,
    tests: Vec<FenceDeviceReport>,
}

pub(crate) fn run(cluster: Cluster<'_>, verb: Option<&StonithVerb>) -> Result<Exit, Failure> {
    let change = |manner, words: String| Change { cluster, manner, words, about: Vec::new() };
    match verb {
        None | Some(StonithVerb::List) => list(&cluster),
        Some(StonithVerb::Add { name, agent, options }) => {
            change(&options.manner, format!("stonith add {name} {agent}"))
                .edit(|draft, _| fence_devices::add(draft, name, agent, options.settings()))
        }
        Some(StonithVerb::Set { name, options }) => change(&options.manner, format!("stonith set {name}"))
            .edit(|draft, _| fence_devices::configure(draft, name, options.settings())),
        Some(StonithVerb::Remove { name, manner }) => change(manner, format!("stonith remove {name}"))
            .edit(|draft, ground| fence_devices::remove(draft, &ground.desired, name)),
    }
}

fn list(cluster: &Cluster<'_>) -> Result<Exit, Failure> {
    let tests = cluster.client()?.failover()?.fence_devices;
    let rows = cluster.desired()?.fence_devices.into_iter().map(|device| DeviceRow {
        tests: tests.iter().filter(|test| test.device == device.name).cloned().collect(),
        name: device.name,
        agent: device.agent,
        nodes: device.nodes,
        plugs: device.plugs,
        delay_ms: device.delay_ms,
    });
    cluster.output.value(rows.collect::<Vec<_>>().as_slice(), render)?;
    cluster.end_listing()
}

fn render(rows: &[DeviceRow], screen: Screen) -> String {
    if rows.is_empty() {
        return "no fence devices; see `ringbeat stonith add --help`\n".to_owned();
    }
    let mut table = Table::new(["DEVICE", "AGENT", "NODES", "DELAY", "TEST"].map(Left));
    for row in rows {
        let target =
            |node: &String| row.plugs.get(node).map_or(node.clone(), |plug| format!("{node}={plug}"));
        let nodes = match row.nodes.as_slice() {
            [] => "all".to_owned(),
            nodes => nodes.iter().map(target).collect::<Vec<_>>().join(" "),
        };
        let delay = format!("{:?}", std::time::Duration::from_millis(row.delay_ms));
        let failure =
            row.tests.iter().find_map(|it| Some(format!("fails on {}: {}", it.node, it.error.as_ref()?)));
        table.push([
            Cell::from(&row.name),
            Cell::from(&row.agent),
            Cell::from(&nodes),
            Cell::maybe((row.delay_ms > 0).then_some(&delay)),
            Cell::from(failure.as_deref().unwrap_or(if row.tests.is_empty() { "not tested" } else { "ok" })),
        ]);
    }
    table.render(screen)
}
