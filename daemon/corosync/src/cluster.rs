//! The configured nodes and their links, under the ids that Corosync's clients use.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_config::{Config, Node};

/// What all services know of the nodes.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) config: Config,
    /// By slot. This also has the nodes that are being removed, or about to be added.
    nodes: BTreeMap<u8, Node>,
    /// For each slot, one bit per link on which it is heard.
    pub(crate) connected: Vec<u8>,
    /// By slot and link id.
    pub(crate) addresses: BTreeMap<(u8, u8), IpAddr>,
}

fn has_slot(config: &Config, slot: u8) -> bool {
    config.nodes().iter().any(|node| node.slot() == slot)
}

impl Cluster {
    pub(crate) fn new(config: Config, outgoing: Option<&Config>) -> Self {
        let nodes = outgoing.into_iter().chain([&config]).flat_map(Config::nodes);
        let nodes = nodes.map(|node| (node.slot(), node.clone())).collect();
        Self { config, nodes, connected: Vec::new(), addresses: BTreeMap::new() }
    }

    /// Learns the ids of the nodes that a reload is about to add.
    pub(crate) fn expect(&mut self, next: &Config) {
        let new = next.nodes().iter().filter(|node| !has_slot(&self.config, node.slot()));
        self.nodes.extend(new.map(|node| (node.slot(), node.clone())));
    }

    pub(crate) fn reconfigure(&mut self, config: Config) {
        self.nodes.extend(config.nodes().iter().map(|node| (node.slot(), node.clone())));
        self.config = config;
    }

    pub(crate) fn own(&self) -> &Node {
        self.config.own()
    }

    /// The configured nodes, and removed ones that are still heard.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        let is_heard = |slot: u8| self.connected.get(usize::from(slot)).is_some_and(|links| *links != 0);
        self.nodes.values().filter(move |node| has_slot(&self.config, node.slot()) || is_heard(node.slot()))
    }

    pub(crate) fn nodeid(&self, slot: u8) -> u32 {
        self.nodes.get(&slot).map_or(u32::from(slot) + 1, Node::nodeid)
    }

    /// The node ids of a set of slots, ascending.
    pub(crate) fn nodeids(&self, slots: u64) -> Vec<u32> {
        let mut nodeids: Vec<u32> = bits(slots).map(|slot| self.nodeid(slot)).collect();
        nodeids.sort_unstable();
        nodeids
    }

    /// The first half of a ring id: the lowest node id among its members.
    pub(crate) fn representative(&self, members: u64) -> u32 {
        bits(members).map(|slot| self.nodeid(slot)).min().unwrap_or(0)
    }

    /// The node with this id, or this node for 0.
    pub(crate) fn find(&self, nodeid: u32) -> Option<&Node> {
        if nodeid == 0 { Some(self.own()) } else { self.nodes().find(|node| node.nodeid() == nodeid) }
    }

    pub(crate) fn is_connected(&self, slot: u8, link: u8) -> bool {
        slot == self.own().slot()
            || self.connected.get(usize::from(slot)).is_some_and(|links| links >> link & 1 != 0)
    }

    /// The ids of the links that this node and another are both on.
    pub(crate) fn links_to(&self, node: &Node) -> Vec<u8> {
        let links = self.config.links().iter().enumerate();
        links
            .filter(|(index, _)| self.own().is_on(*index) && node.is_on(*index))
            .map(|(_, link)| link.id())
            .collect()
    }

    /// A node's address on each link, by link id. A host name that has not been resolved is left out.
    pub(crate) fn addresses_of(&self, node: &Node) -> BTreeMap<u8, IpAddr> {
        let links = self.config.links().iter().zip(node.addresses());
        let address =
            |link: u8, given: Option<IpAddr>| given.or(self.addresses.get(&(node.slot(), link)).copied());
        links.filter_map(|(link, given)| Some((link.id(), address(link.id(), given.ip())?))).collect()
    }
}
