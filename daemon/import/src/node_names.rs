//! Finds the names that a corosync.conf leaves out, so that both results of an import name the same nodes.
//!
//! Only `ringbeat import` does this. A daemon that runs from the file names its nodes from the file alone.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::error::{ImportError, Location};
use crate::facts::{is_host_name, is_same_host, short_name};

/// This machine's name service.
pub trait NameResolver {
    /// The names of an address, the canonical one first.
    fn names_of(&self, address: IpAddr) -> Vec<String>;
    /// The addresses of a host name.
    fn addresses_of(&self, name: &str) -> Vec<IpAddr>;
}

/// A node as Pacemaker knows it.
#[derive(Debug, Clone)]
pub struct CibNode {
    pub(crate) name: String,
    /// None under Corosync 1, where the id is the name.
    pub(crate) nodeid: Option<u32>,
    pub(crate) at: Location,
}

/// A node as corosync.conf lists it.
pub(crate) struct ListedNode {
    /// The name that follows from the file alone.
    pub(crate) name: String,
    /// It has a `name` key.
    pub(crate) is_named: bool,
    /// Its name is its IP address, and no daemon has used that name.
    pub(crate) wants_name: bool,
    pub(crate) nodeid: Option<u32>,
    pub(crate) addresses: Vec<IpAddr>,
}

/// A node's name from outside corosync.conf.
#[derive(Debug, Clone)]
pub struct FoundName {
    pub(crate) name: String,
    /// Says where it is from.
    pub(crate) comment: &'static str,
}

/// The new names, by the names that they replace. The resolver is asked only about nodes that the CIB does not identify.
pub(crate) fn find(
    nodes: &[ListedNode],
    cib: &[CibNode],
    resolver: &dyn NameResolver,
) -> BTreeMap<String, FoundName> {
    let mut pairing = NodePairing {
        listed: nodes.iter().collect(),
        cib: cib.iter().filter(|node| is_host_name(&node.name)).collect(),
        found: BTreeMap::new(),
    };
    pairing.pair(|node, other| node.name == other.name);
    pairing.pair(|node, other| !node.is_named && node.nodeid.is_some() && node.nodeid == other.nodeid);
    pairing.pair(|node, other| is_same_host(&node.name, &other.name));
    pairing.listed.retain(|node| !node.is_named && !node.addresses.is_empty());
    if !pairing.listed.is_empty() {
        let addresses: BTreeMap<String, _> =
            pairing.cib.iter().map(|node| (node.name.clone(), resolver.addresses_of(&node.name))).collect();
        pairing.pair(|node, other| addresses[&other.name].iter().any(|it| node.addresses.contains(it)));
    }
    let host_names = |node: &ListedNode| -> Vec<String> {
        let names =
            node.addresses.iter().filter(|it| !it.is_loopback()).flat_map(|it| resolver.names_of(*it));
        names.filter(|name| is_host_name(short_name(name))).collect()
    };
    let names: BTreeMap<String, _> =
        pairing.listed.iter().map(|node| (node.name.clone(), host_names(node))).collect();
    pairing.pair(|node, other| names[&node.name].iter().any(|name| is_same_host(name, &other.name)));

    let NodePairing { listed, mut found, .. } = pairing;
    let resolved = |node: &ListedNode| names[&node.name].first().map(|name| short_name(name));
    for node in listed.iter().filter(|node| node.wants_name) {
        let Some(name) = resolved(node) else { continue };
        let known = nodes.iter().map(|it| it.name.as_str()).chain(cib.iter().map(|it| it.name.as_str()));
        let all = known.chain(listed.iter().filter_map(|it| resolved(it)));
        if all.filter(|other| is_same_host(name, other)).count() == 1 {
            let comment =
                "The name is from the resolver. Change it if `uname -n` prints another on that node.";
            found.insert(node.name.clone(), FoundName { name: name.to_owned(), comment });
        }
    }
    found
}

/// The CIB's nodes that the node configuration will not have. `config apply` refuses them.
pub(crate) fn unlisted(
    nodes: &[ListedNode],
    found: &BTreeMap<String, FoundName>,
    cib: &[CibNode],
) -> Vec<ImportError> {
    let names: Vec<&str> =
        nodes.iter().map(|node| found.get(&node.name).map_or(&node.name, |it| &it.name).as_str()).collect();
    let error = |node: &CibNode| {
        node.at.error(
            "import.incomplete",
            format!("node {} is not among the nodes of corosync.conf ({})", node.name, names.join(", ")),
            "give it the same name in ringbeat.toml and cluster.toml, or remove it if it is retired",
        )
    };
    // A file without nodes is already marked as incomplete.
    cib.iter().filter(|node| !names.is_empty() && !names.contains(&node.name.as_str())).map(error).collect()
}

/// The nodes of both files that have no partner yet, and the names so far.
struct NodePairing<'a> {
    listed: Vec<&'a ListedNode>,
    cib: Vec<&'a CibNode>,
    found: BTreeMap<String, FoundName>,
}

impl NodePairing<'_> {
    /// An ambiguous match does not count, because a wrong name would fence the wrong machine.
    fn pair(&mut self, is_same: impl Fn(&ListedNode, &CibNode) -> bool) {
        for node in self.listed.clone() {
            let matches: Vec<_> = self.cib.iter().copied().filter(|other| is_same(node, other)).collect();
            let [other] = matches[..] else { continue };
            if self.listed.iter().filter(|node| is_same(node, other)).count() > 1 {
                continue;
            }
            self.listed.retain(|it| it.name != node.name);
            self.cib.retain(|it| it.name != other.name);
            if node.name != other.name {
                let name = FoundName { name: other.name.clone(), comment: "The name is from the CIB." };
                self.found.insert(node.name.clone(), name);
            }
        }
    }
}
