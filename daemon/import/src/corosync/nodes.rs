//! The nodelist, the members of 1.x, or the discovered nodes become `[[node]]` tables.
//!
//! Pacemaker knows a node by its name and nodeid, so clients must see both exactly as they did under Corosync.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ringbeat_common::limits::NODES_MAX;

use super::LocalHost;
use super::links::{Interfaces, LINK_ID_MAX};
use super::reader::Reader;
use super::syntax::{Entry, Section};
use crate::error::{ImportError, Location};
use crate::node_names::{FoundName, ListedNode};
use crate::toml_writer::TomlWriter;

const ID_MAX: u8 = NODES_MAX as u8;
const NAME_BYTES_MAX: usize = 63;

pub(super) struct Node {
    /// The name in Corosync's nodelist. Without one Pacemaker uses the node's uname.
    client_name: Option<String>,
    has_name_key: bool,
    /// Replaces Ringbeat's name for it, but not the one that clients see.
    found_name: Option<FoundName>,
    /// By link number.
    pub(super) addresses: BTreeMap<u8, (String, Location)>,
    pub(super) nodeid: Option<u32>,
    pub(super) id: Option<u8>,
    /// Another node has the id that follows from the nodeid.
    is_displaced: bool,
    /// The id was given, not computed.
    is_pinned: bool,
    pub(super) votes: u8,
    pub(super) at: Location,
    nodeid_at: Location,
}

impl Node {
    fn new(at: &Location) -> Self {
        let (at, nodeid_at, addresses) = (at.clone(), at.clone(), BTreeMap::new());
        Self {
            client_name: None,
            has_name_key: false,
            found_name: None,
            addresses,
            nodeid: None,
            id: None,
            is_displaced: false,
            is_pinned: false,
            votes: 1,
            at,
            nodeid_at,
        }
    }

    fn first_address(&self) -> Option<&str> {
        self.addresses.values().next().map(|(address, _)| address.as_str())
    }

    /// Whether its name was made up here, so that no host name matches it.
    pub(super) fn is_unnamed(&self) -> bool {
        self.found_name.is_none() && self.client_name.as_ref() != Some(&self.name())
    }

    pub(super) fn as_listed(&self, host: &LocalHost) -> ListedNode {
        let name = self.name();
        ListedNode {
            is_named: self.has_name_key,
            wants_name: self.client_name.is_none() && host.previous_nodeid(&name).is_none(),
            nodeid: self.nodeid,
            addresses: self.addresses.values().filter_map(|(address, _)| address.parse().ok()).collect(),
            name,
        }
    }

    /// Ringbeat's name for it, which must have the form of a host name.
    pub(super) fn name(&self) -> String {
        if let Some(found) = &self.found_name {
            return found.name.clone();
        }
        let given = self.client_name.as_deref().or(self.first_address()).unwrap_or_default();
        let valid =
            given.chars().map(|char| if char.is_ascii_alphanumeric() || char == '.' { char } else { '-' });
        let name: String = valid.take(NAME_BYTES_MAX).collect();
        match name.trim_matches(['-', '.']) {
            "" => format!("node{}", self.nodeid.unwrap_or(0)),
            name => name.to_owned(),
        }
    }
}

/// The nodes of the `nodelist` section.
pub(super) fn listed(reader: &Reader<'_>) -> Result<Vec<Node>, ImportError> {
    let sections = reader.sections("nodelist.node");
    if let Some(section) = sections.get(NODES_MAX) {
        return Err(too_many(&section.at));
    }
    sections.into_iter().map(|section| listed_node(reader, section)).collect()
}

fn listed_node<'a>(reader: &Reader<'a>, section: &'a Section) -> Result<Node, ImportError> {
    let mut node = Node::new(&section.at);
    for entry in reader.entries_in(section) {
        let number = entry.key().strip_prefix("ring").and_then(|rest| rest.strip_suffix("_addr"));
        if number.is_some_and(|number| !number.parse().is_ok_and(|id: u8| id <= LINK_ID_MAX)) {
            let help = format!("use ring0_addr to ring{LINK_ID_MAX}_addr");
            return Err(entry.at.invalid(format!("`{}` names no link", entry.key()), help));
        }
    }
    for id in 0..=LINK_ID_MAX {
        if let Some(entry) = reader.get_in(section, &format!("ring{id}_addr")) {
            node.addresses.insert(id, (entry.value.clone(), entry.at.clone()));
        }
    }
    let name = reader.get_in(section, "name").map(|entry| &entry.value).filter(|name| !name.is_empty());
    let host_name = node.addresses.get(&0).map(|(it, _)| it).filter(|it| it.parse::<IpAddr>().is_err());
    node.has_name_key = name.is_some();
    node.client_name = name.or(host_name).cloned();
    if let Some(entry) = reader.get_in(section, "nodeid") {
        (node.nodeid, node.nodeid_at) = (Some(entry.number(1..=u32::MAX)?), entry.at.clone());
    }
    node.id = reader.get_in(section, "ringbeat_id").map(|entry| entry.number(1..=ID_MAX)).transpose()?;
    node.votes = reader.get_in(section, "quorum_votes").map_or(Ok(1), |entry| entry.number(0..=u8::MAX))?;
    Ok(node)
}

/// The `member` blocks of Corosync 1.x. Nothing but their order says which addresses belong to one node.
pub(super) fn members<'a>(
    reader: &Reader<'a>,
    interfaces: &Interfaces<'a>,
) -> Result<Vec<Node>, ImportError> {
    let mut nodes: Vec<Node> = Vec::new();
    for (id, interface) in interfaces {
        let blocks = interface.sections.iter().map(|index| &reader.document.sections[*index]);
        let entries = blocks.flat_map(|block| reader.entries_in(block));
        for (position, entry) in
            entries.filter(|it| it.path == "totem.interface.member.memberaddr").enumerate()
        {
            reader.mark_used(entry);
            if position == NODES_MAX {
                return Err(too_many(&entry.at));
            } else if position == nodes.len() {
                nodes.push(Node::new(&entry.at));
            }
            nodes[position].addresses.insert(*id, (entry.value.clone(), entry.at.clone()));
        }
    }
    Ok(nodes)
}

pub(super) fn discovered(host: &LocalHost, links: &[u8], at: &Location) -> Result<Vec<Node>, ImportError> {
    if host.discovered.len() > NODES_MAX {
        return Err(too_many(at));
    }
    let nodes = host.discovered.iter().map(|found| Node {
        client_name: Some(found.name.clone()),
        addresses: links
            .iter()
            .zip(&found.addresses)
            .map(|(id, ip)| (*id, (ip.to_string(), at.clone())))
            .collect(),
        nodeid: found.nodeid.filter(|nodeid| *nodeid != 0),
        id: found.id,
        votes: found.votes,
        ..Node::new(at)
    });
    Ok(nodes.collect())
}

fn too_many(at: &Location) -> ImportError {
    at.invalid(
        format!("there are more than {NODES_MAX} nodes"),
        format!("a cluster has at most {NODES_MAX} nodes"),
    )
}

/// The nodeid that Corosync 2 and 3 give a node with this IPv4 address. Of IPv6, the last 32 bits are used.
pub fn generated_nodeid(address: IpAddr, clear_high_bit: bool) -> u32 {
    let bits = match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => address.to_bits() as u32,
    };
    (if clear_high_bit { bits & 0x7fff_ffff } else { bits }).max(1)
}

/// Gives each node its nodeid and id, as far as its address is known, and the name that an import has found.
pub(super) fn number(reader: &Reader<'_>, nodes: &mut [Node], host: &LocalHost) -> Result<(), ImportError> {
    let clear_high_bit = reader.get("totem.clear_node_high_bit").map_or(Ok(false), Entry::flag)?;
    let mut nodeids = BTreeMap::new();
    for node in nodes.iter_mut() {
        node.is_pinned = node.id.is_some();
        if node.nodeid.is_none() {
            let addresses = node.first_address().map(|address| host.resolve(address)).unwrap_or_default();
            let generated = addresses.first().map(|address| generated_nodeid(*address, clear_high_bit));
            node.nodeid = generated.or_else(|| host.previous_nodeid(&node.name()));
        }
        node.found_name = host.found_names.get(&node.name()).cloned();
        if let Some((nodeid, other)) = node.nodeid.and_then(|it| Some((it, nodeids.insert(it, node.name())?)))
        {
            let message = format!("nodes {other} and {} both have nodeid {nodeid}", node.name());
            return Err(node.nodeid_at.invalid(message, "give each node its own nodeid"));
        }
    }
    let mut taken = BTreeSet::new();
    if let Some(node) = nodes.iter().find(|node| node.id.is_some_and(|id| !taken.insert(id))) {
        return Err(node
            .at
            .invalid("two nodes have the same ringbeat_id", "give each node its own ringbeat_id"));
    }
    // Every node must compute the same ids from the file alone. An id depends on other nodes only where two collide.
    let mut waiting: Vec<_> = nodes
        .iter_mut()
        .filter(|node| node.id.is_none())
        .filter_map(|node| Some((node.nodeid?, node)))
        .collect();
    waiting.sort_by_key(|(nodeid, _)| *nodeid);
    for (nodeid, node) in &mut waiting {
        let own = ((*nodeid - 1) % u32::from(ID_MAX)) as u8 + 1;
        node.id = taken.insert(own).then_some(own);
    }
    for (_, node) in waiting.iter_mut().filter(|(_, node)| node.id.is_none()) {
        (node.id, node.is_displaced) = ((1..=ID_MAX).rev().find(|id| taken.insert(*id)), true);
    }
    Ok(())
}

/// Refuses a file in which a node that has run before gets another id.
pub(super) fn check_not_renumbered(nodes: &[Node], host: &LocalHost) -> Result<(), ImportError> {
    for before in host.previous.iter().flat_map(ringbeat_config::Config::nodes) {
        let node = nodes.iter().find(|node| node.nodeid == Some(before.nodeid()));
        if let Some(node) = node.filter(|node| !node.is_pinned && node.id != Some(before.id())) {
            let (name, old, new) = (node.name(), before.id(), node.id.unwrap_or(0));
            return Err(node.at.error(
                "import.renumbered",
                format!(
                    "node {name} has Ringbeat id {old}, and the changed list of nodes would give it id {new}"
                ),
                format!("add `ringbeat_id: {old}` to its entry in a nodelist, on every node"),
            ));
        }
    }
    Ok(())
}

/// Writes the nodes, and returns what the file leaves open.
pub(super) fn write(nodes: &[Node], links: &[u8], out: &mut TomlWriter) -> Vec<ImportError> {
    let mut open = Vec::new();
    for node in nodes {
        let (name, at) = (node.name(), Some(&node.at));
        out.table("[[node]]", at);
        if let Some(found) = &node.found_name {
            out.comment(found.comment);
        }
        out.string("name", &name, at);
        if node.client_name.as_ref() != Some(&name) {
            if node.client_name.is_none() {
                out.comment("Corosync has no name for this node, so Pacemaker uses its uname.");
            }
            out.string("corosync_name", node.client_name.as_deref().unwrap_or_default(), at);
        }
        if let Some((id, nodeid)) = node.id.zip(node.nodeid) {
            if node.is_displaced {
                out.comment(&format!(
                    "This id depends on the other nodes. To fix it: `ringbeat_id: {id}` in the nodelist."
                ));
            }
            out.value("id", id, at);
            if nodeid != u32::from(id) {
                out.value("nodeid", nodeid, Some(&node.nodeid_at));
            }
        } else {
            out.comment("FILL IN: id = an unused number from 1 to 64, and nodeid = this node's id in `corosync-quorumtool -l`.");
            open.push(node.at.error(
                "import.incomplete",
                format!("node {name} has no nodeid, and no known address to generate one from"),
                "add its nodeid, or make its host name resolve to an address that is not loopback",
            ));
        }
        let missing = links.iter().find(|id| !node.addresses.contains_key(id));
        let address =
            |id| node.addresses.get(id).map_or_else(|| format!("ADDRESS ON LINK {id}"), |it| it.0.clone());
        let addresses: Vec<_> = links.iter().map(address).collect();
        if let Some(id) = missing {
            out.comment(&format!("FILL IN: addresses = {addresses:?}"));
            let message = format!("node {name} has no address on link {id}");
            open.push(node.at.error(
                "import.incomplete",
                message,
                format!("add its ring{id}_addr, or its memberaddr"),
            ));
        } else {
            out.strings_from(
                "addresses",
                node.addresses.values().map(|(address, at)| (address.as_str(), at)),
            );
        }
        if node.votes != 1 {
            out.value("votes", node.votes, at);
        }
    }
    open
}
