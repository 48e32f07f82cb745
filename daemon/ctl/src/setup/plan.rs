//! The plan that setup shows before it changes anything, as text and as JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use ringbeat_config::Config;
use serde::Serialize;

use super::files::{self, DEFAULTS_PATH};
use super::instance::sharing_note;
use super::links::PlannedLink;
use super::options::SetupOptions;
use super::reservation::RESERVATION;
use super::survey::{ExistingConfig, NodeFacts};
use crate::table::{Cell, Column, Screen, Table, one_line};

/// One change on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeAction {
    WriteKey,
    WriteConfig,
    SetStart,
    Enable,
    Start,
}

impl NodeAction {
    /// The actions that the node still needs, in order.
    pub(super) fn needed(node: &NodeFacts) -> Vec<Self> {
        let defaults = node.defaults.as_deref().unwrap_or_default();
        let actions = [
            (Self::WriteKey, node.key.is_none()),
            (Self::WriteConfig, !matches!(node.config, ExistingConfig::Parsed(_))),
            (Self::SetStart, !node.instance.is_shared() && files::with_start_enabled(defaults).is_some()),
            (Self::Enable, !node.is_enabled),
            (Self::Start, !node.is_running),
        ];
        actions.into_iter().filter_map(|(action, is_needed)| is_needed.then_some(action)).collect()
    }

    fn describe(self, node: &NodeFacts) -> String {
        match self {
            Self::WriteKey => format!("write {}", node.key_path),
            Self::WriteConfig => format!("write {}", node.instance.config_path()),
            Self::SetStart => format!("set START=yes in {DEFAULTS_PATH}"),
            Self::Enable => format!("enable {}", node.instance.unit()),
            Self::Start => format!("start {}", node.instance.unit()),
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct SetupPlan {
    pub(super) cluster: String,
    timing: String,
    pub(super) nodes: Vec<NodePlan>,
    links: Vec<LinkPlan>,
    /// The node or file that has the key already; `None` for a new key.
    pub(super) key_from: Option<String>,
    /// With `--output`, the files to write on this machine.
    pub(super) files: Vec<PathBuf>,
    /// The backup whose cluster configuration is applied in the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restores: Option<PathBuf>,
    pub(super) notes: Vec<String>,
    #[serde(skip)]
    pub(super) timeout: Duration,
    /// The text of ringbeat.toml.
    pub(super) config: String,
}

#[derive(Debug, Serialize)]
pub(super) struct NodePlan {
    id: usize,
    pub(super) name: String,
    ssh: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    witness: bool,
    pub(super) actions: Vec<NodeAction>,
    /// The actions in words.
    #[serde(skip)]
    steps: Vec<(NodeAction, String)>,
}

impl NodePlan {
    fn new(id: usize, node: &NodeFacts, actions: Vec<NodeAction>) -> Self {
        let steps = actions.iter().map(|action| (*action, action.describe(node))).collect();
        Self { id, name: node.name.clone(), ssh: node.ssh.clone(), witness: node.is_witness, actions, steps }
    }
}

#[derive(Debug, Serialize)]
struct LinkPlan {
    id: u16,
    network: Option<String>,
    udp_ports: [u16; 2],
    members: Vec<LinkMember>,
    /// What the wire has shown, if the daemons configure the link's ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    cabling: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct LinkMember {
    node: String,
    interface: String,
    address: IpAddr,
}

impl LinkPlan {
    fn new(nodes: &[String], id: u8, link: &PlannedLink) -> Self {
        let members = nodes.iter().zip(&link.addresses).filter_map(|(node, address)| {
            let address = address.as_ref()?;
            Some(LinkMember {
                node: node.clone(),
                interface: address.interface.clone(),
                address: address.ip(),
            })
        });
        Self {
            id: id.into(),
            network: link.network().map(|network| network.to_string()),
            udp_ports: link.udp_ports_as(id),
            members: members.collect(),
            cabling: link.shape,
        }
    }
}

/// The table of some links, each with its id.
pub(super) fn link_table<'l>(
    nodes: &[String],
    links: impl Iterator<Item = (u8, &'l PlannedLink)>,
    screen: Screen,
) -> String {
    render_links(&links.map(|(id, link)| LinkPlan::new(nodes, id, link)).collect::<Vec<LinkPlan>>(), screen)
}

fn render_links(links: &[LinkPlan], screen: Screen) -> String {
    let headers = ["NETWORK", "NODE", "INTERFACE", "ADDRESS"].map(Column::Left);
    let (mut table, mut cabling) =
        (Table::new([Column::Right("LINK")].into_iter().chain(headers)), String::new());
    for link in links {
        let (id, network) = (link.id.to_string(), link.network.as_deref().unwrap_or("(routed)"));
        for LinkMember { node, interface, address } in &link.members {
            table.push([&id, network, node, interface, &address.to_string()].map(Cell::from));
        }
        if let Some(shape) = link.cabling {
            cabling += &format!(
                "link {id}: unused ports on {shape}; ringbeatd brings them up and sets their addresses\n"
            );
        }
    }
    table.render(screen) + if cabling.is_empty() { "" } else { "\n" } + &cabling
}

impl SetupPlan {
    pub(super) fn new(
        options: &SetupOptions,
        timeout: Option<Duration>,
        nodes: &[NodeFacts],
        links: &[PlannedLink],
        config: String,
    ) -> Self {
        let node_plan = |(id, node): (usize, &NodeFacts)| {
            NodePlan::new(
                id,
                node,
                if options.directory.is_some() { Vec::new() } else { NodeAction::needed(node) },
            )
        };
        let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        Self {
            cluster: options.name().to_owned(),
            timing: match timeout {
                Some(timeout) => format!("timeout {} ms", timeout.as_millis()),
                None => format!("profile {}", options.profile().name()),
            },
            nodes: (1..).zip(nodes).map(node_plan).collect(),
            links: (0..).zip(links).map(|(id, link)| LinkPlan::new(&names, id, link)).collect(),
            key_from: None,
            files: Vec::new(),
            restores: None,
            notes: notes(nodes.len(), links.len(), options.two_node)
                .into_iter()
                .map(str::to_owned)
                .chain(name_note(options.name(), nodes))
                .chain(sharing_notes(nodes))
                .collect(),
            timeout: timeout.unwrap_or(options.asked_timeout()),
            config,
        }
    }

    /// For a file that exists already. `nodes` are in its order.
    pub(super) fn of_file(config: &Config, text: String, nodes: &[NodeFacts]) -> Self {
        let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        let link_plan = |(index, link): (usize, &ringbeat_config::Link)| {
            let mut planned: PlannedLink = PlannedLink::of_config(config, index).unwrap_or_default();
            for (address, node) in planned.addresses.iter_mut().zip(nodes) {
                let found = address
                    .as_ref()
                    .and_then(|wanted| node.addresses.iter().find(|own| own.ip() == wanted.ip()));
                *address = found.cloned().or(address.take());
            }
            planned.udp_ports = Some([link.port(), config.ring().port_on(link.id())]);
            LinkPlan::new(&names, link.id(), &planned)
        };
        let timeout: Duration =
            config.links().iter().map(|link| link.timing().timeout()).max().unwrap_or_default();
        let node_plan = |(entry, node): (&ringbeat_config::Node, &NodeFacts)| {
            NodePlan::new(entry.id().into(), node, NodeAction::needed(node))
        };
        Self {
            cluster: config.cluster().name().to_owned(),
            timing: if config.has_default_timing() {
                "chosen by the daemons".to_owned()
            } else {
                format!("timeout {} ms", timeout.as_millis())
            },
            nodes: config.nodes().iter().zip(nodes).map(node_plan).collect(),
            links: config.links().iter().enumerate().map(link_plan).collect(),
            key_from: None,
            files: Vec::new(),
            restores: None,
            notes: sharing_notes(nodes).collect(),
            timeout,
            config: text,
        }
    }

    pub(super) fn has_new_ports(&self) -> bool {
        self.links.iter().any(|link| link.cabling.is_some())
    }

    pub(super) fn changes_nodes(&self) -> bool {
        self.nodes.iter().any(|node| !node.actions.is_empty())
    }

    /// The heartbeat and ring ports of all links, as in "5405, 5421".
    pub(super) fn udp_ports(&self) -> String {
        let mut ports: Vec<u16> = self.links.iter().flat_map(|link| link.udp_ports).collect();
        ports.sort_unstable();
        ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn render(&self, screen: Screen) -> String {
        let mut nodes = Table::new([Column::Right("ID"), Column::Left("NODE"), Column::Left("SSH")]);
        for node in &self.nodes {
            let name: String = node.name.clone() + if node.witness { " (witness)" } else { "" };
            nodes.push(
                [&node.id.to_string(), &name, node.ssh.as_deref().unwrap_or("(local)")].map(Cell::from),
            );
        }
        let key = self.key_from.as_ref().map_or("new".to_owned(), |from| format!("existing, from {from}"));
        let mut text = format!(
            "cluster: {}\nheartbeat: {}\nUDP ports: {}\nkey: {}\n\n{}\n{}\n",
            self.cluster,
            self.timing,
            self.udp_ports(),
            one_line(&key),
            nodes.render(screen),
            render_links(&self.links, screen)
        );
        let changes = self.changes();
        if changes.is_empty() {
            text.push_str("Nothing to change.\n");
        }
        text.extend(changes.iter().map(|change| format!("will {}\n", one_line(change))));
        if self.has_new_ports() && self.changes_nodes() {
            text.push_str(&format!("will {RESERVATION}\n"));
        }
        text.extend(self.notes.iter().map(|note| format!("note: {}\n", one_line(note))));
        text + "\n"
    }

    fn changes(&self) -> Vec<String> {
        let mut steps: BTreeMap<&(NodeAction, String), Vec<&str>> = BTreeMap::new();
        for node in &self.nodes {
            for step in &node.steps {
                steps.entry(step).or_default().push(&node.name);
            }
        }
        let on_nodes = steps.into_iter().map(|((_, step), names)| format!("{step} on {}", names.join(", ")));
        let restore = self.restores.iter().map(|path| {
            format!("restore the cluster configuration of {}, which starts its resources", path.display())
        });
        self.files
            .iter()
            .map(|file| format!("write {}", file.display()))
            .chain(on_nodes)
            .chain(restore)
            .collect()
    }
}

fn sharing_notes(nodes: &[NodeFacts]) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(|node| sharing_note(&node.instance, &node.name))
}

fn notes(nodes: usize, links: usize, two_node: bool) -> Vec<&'static str> {
    let notes = [
        (nodes == 1, "a cluster of one node cannot fail over"),
        (two_node && links == 1, "only one link: if that network fails, a node is fenced"),
        (two_node, "add a fence device for each node with `ringbeat stonith add`"),
        (
            nodes == 2 && links == 1 && !two_node,
            "only one link: if that network fails, only the node that serves keeps quorum",
        ),
        (
            nodes > 2 && links == 1 && !two_node,
            "only one link: if that network fails, the cluster loses quorum",
        ),
        (
            nodes == 2 && !two_node,
            "two nodes need a witness, --two-node with fencing, or availability_first to fail over when the node that serves vanishes",
        ),
        (
            nodes > 2 && nodes.is_multiple_of(2),
            "even number of nodes: after an even split neither half has quorum; add a witness",
        ),
    ];
    notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect()
}

/// `cluster setup n1 n2 n3` is a cluster of two nodes.
fn name_note(cluster: &str, nodes: &[NodeFacts]) -> Option<String> {
    let stem = |name: &str| {
        name.split('.').next().unwrap_or(name).trim_end_matches(|last: char| last.is_ascii_digit()).to_owned()
    };
    let own: String = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let is_like_node: bool =
        stem(cluster) != cluster && nodes.iter().any(|node| stem(&node.name) == stem(cluster));
    let is_host: bool = is_like_node || own.split('.').next() == Some(cluster);
    (is_host && nodes.iter().all(|node| node.name != cluster)).then(|| {
        format!(
            "{cluster} is taken as the cluster's name, not as a node; the first argument names the cluster"
        )
    })
}
