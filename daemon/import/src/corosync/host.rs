//! What a conversion needs to know about this machine, and about the nodes that a file does not list.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;

use ringbeat_config::{Config, NodeAddress};

use crate::node_names::FoundName;

/// This machine. The default knows nothing of it, and makes a conversion depend on the file alone.
#[derive(Debug, Clone, Default)]
pub struct LocalHost {
    /// The version in force, which the daemons may have raised above the file's.
    pub least_version: u32,
    /// Identifies the local node.
    pub hostname: Option<String>,
    /// The local node's name, if the caller knows it.
    pub node: Option<String>,
    /// Whether host names may be resolved, and local addresses and files looked up.
    pub is_this_machine: bool,
    /// The nodes, for a file that lists none.
    pub discovered: Vec<DiscoveredNode>,
    /// They may not be all the nodes, so the `quorum` section need not fit them, and is left out.
    pub is_provisional: bool,
    /// `cluster.version`, for a file that lists no nodes.
    pub version: Option<u32>,
    /// The version of the discovered list. `config_version` counts on from it.
    pub list_version: Option<u32>,
    /// The configuration with which the daemon last started here.
    pub previous: Option<Config>,
    /// Names from outside the file, by the names that they replace. Empty except in an import.
    pub found_names: BTreeMap<String, FoundName>,
}

/// A node that was found on the network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredNode {
    /// Its uname.
    pub name: String,
    /// One for each of [`DiscoveryRequest::rings`].
    pub addresses: Vec<IpAddr>,
    /// From 1 to 64; none: it follows from the nodeid.
    pub id: Option<u8>,
    /// None: it follows from the first address.
    pub nodeid: Option<u32>,
    /// Its votes.
    pub votes: u8,
}

/// How to find the nodes of a file that lists none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryRequest {
    /// `cluster.name`.
    pub cluster_name: String,
    /// The key file.
    pub authkey: PathBuf,
    /// The state directory.
    pub state: PathBuf,
    /// The control socket.
    pub control: PathBuf,
    /// In ascending order of ids.
    pub rings: Vec<DiscoveryRing>,
    /// `quorum.expected_votes`.
    pub expected_votes: Option<u32>,
    /// `quorum.two_node`.
    pub two_node: bool,
    /// `totem.nodeid`, which is this node's.
    pub nodeid: Option<u32>,
    /// `totem.clear_node_high_bit`.
    pub clear_node_high_bit: bool,
    /// `quorum.votes`, which are this node's.
    pub votes: u8,
}

/// A network on which nodes are discovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveryRing {
    /// The link's id.
    pub id: u8,
    /// The network's address, or any address in it.
    pub bindnetaddr: IpAddr,
    /// None: broadcast.
    pub mcastaddr: Option<IpAddr>,
    /// `mcastport`, which heartbeats use.
    pub port: u16,
    /// The ring's port.
    pub ring_port: u16,
    /// Of multicast packets.
    pub ttl: u8,
}

impl LocalHost {
    /// Takes the nodes that the daemon last started with as the discovered ones. A file that lists nodes ignores them.
    #[must_use]
    pub fn with_previous_nodes(mut self) -> Self {
        let nodes = self.previous.iter().flat_map(Config::nodes).map(|node| DiscoveredNode {
            name: node.corosync_name().unwrap_or(node.name()).to_owned(),
            addresses: node.addresses().iter().filter_map(NodeAddress::ip).collect(),
            id: Some(node.id()),
            nodeid: Some(node.nodeid()),
            votes: node.votes(),
        });
        self.discovered = nodes.collect();
        let rule = self.previous.as_ref().map(Config::quorum);
        self.is_provisional = rule.is_some_and(|rule| rule.digest() == 0 && !rule.waits_for_all());
        self.version = self.previous.as_ref().and_then(|config| config.cluster().version().try_into().ok());
        self
    }

    /// The addresses of an IP address or host name, IPv4 first. May wait for DNS.
    pub(super) fn resolve(&self, address: &str) -> Vec<IpAddr> {
        if let Ok(address) = address.parse() {
            return vec![address];
        }
        let found = self.is_this_machine.then(|| (address, 0).to_socket_addrs().ok()).flatten();
        // Debian's /etc/hosts gives the own name a loopback address, which no peer would see.
        let mut found: Vec<_> =
            found.into_iter().flatten().map(|it| it.ip()).filter(|it| !it.is_loopback()).collect();
        found.sort_unstable();
        found
    }

    /// Whether an interface of this machine has the address.
    pub(super) fn has_address(&self, address: &str) -> bool {
        self.is_this_machine && self.resolve(address).into_iter().any(is_local)
    }

    pub(super) fn previous_nodeid(&self, name: &str) -> Option<u32> {
        self.previous.as_ref()?.nodes().iter().find(|node| node.name() == name).map(|node| node.nodeid())
    }
}

/// Sends no packet. Binding alone proves nothing under `ip_nonlocal_bind`, which is common on cluster nodes, but IPv4
/// routes only from a local address, and IPv6 chooses a local destination as the source.
fn is_local(address: IpAddr) -> bool {
    let from = if address.is_ipv4() { address } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
    let source =
        UdpSocket::bind((from, 0)).and_then(|it| it.connect((address, 9)).and_then(|()| it.local_addr()));
    source.is_ok_and(|source| source.ip() == address)
}
