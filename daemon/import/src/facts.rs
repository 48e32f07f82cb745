//! What keepalived's and Heartbeat's files leave out: it comes from flags, or from this host.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::host_files::HostFiles;

/// Facts about the cluster. The default knows nothing, and makes a conversion depend on the files alone.
#[derive(Debug, Clone, Default)]
pub struct ClusterFacts {
    /// `cluster.name`.
    pub name: Option<String>,
    /// The nodes, in the order of their files.
    pub nodes: Vec<NamedNode>,
    /// A further node that only votes.
    pub witness: Option<NamedNode>,
    /// The subnets of floating IPs that have no prefix length.
    pub networks: Vec<IpNet>,
    /// One of two nodes takes over from a silent peer, at the risk of split brain.
    pub availability_first: bool,
    /// This host's name.
    pub hostname: Option<String>,
    /// This host's addresses with their interfaces, primary ones first.
    pub interfaces: Vec<(String, IpNet)>,
    /// Whether this host has the account `keepalived_script`, as which keepalived then runs scripts.
    pub has_script_account: bool,
    /// This host's files, in which scripts are inspected.
    pub files: Option<HostFiles>,
}

/// `NAME` or `NAME=ADDRESS[,ADDRESS...]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedNode {
    /// Its host name.
    pub name: String,
    /// An IP address or host name for each link. Empty: its name is resolved.
    pub addresses: Vec<String>,
}

impl FromStr for NamedNode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, addresses) = text.split_once('=').map_or((text, None), |(a, b)| (a, Some(b)));
        let addresses: Vec<String> =
            addresses.iter().flat_map(|it| it.split(',')).map(str::to_owned).collect();
        if !is_host_name(name)
            || addresses.iter().any(|it| it.parse::<IpAddr>().is_err() && !is_host_name(it))
        {
            return Err("write the host name and its addresses, as in lb1=10.0.0.1".to_owned());
        }
        Ok(Self { name: name.to_owned(), addresses })
    }
}

impl NamedNode {
    pub(crate) fn new(name: &str, address: Option<IpAddr>) -> Self {
        Self { name: name.to_owned(), addresses: address.iter().map(IpAddr::to_string).collect() }
    }

    pub(crate) fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|it| it.parse() == Ok(address))
    }
}

impl ClusterFacts {
    pub(crate) fn networks_on(&self, interface: &str) -> impl Iterator<Item = IpNet> {
        self.interfaces.iter().filter(move |(name, _)| name == interface).map(|(_, network)| *network)
    }

    pub(crate) fn is_local(&self, address: IpAddr) -> bool {
        self.interfaces.iter().any(|(_, network)| network.addr() == address)
    }

    pub(crate) fn is_this_host(&self, name: &str) -> bool {
        self.hostname.as_deref().is_some_and(|own| is_same_host(own, name))
    }

    /// The prefix length of the smallest known subnet that contains the address. Flags go before this host.
    pub(crate) fn prefix_of(&self, address: IpAddr) -> Option<u8> {
        let smallest = |networks: Vec<&IpNet>| {
            networks.into_iter().filter(|it| it.contains(&address)).map(IpNet::prefix_len).max()
        };
        smallest(self.networks.iter().collect())
            .or_else(|| smallest(self.interfaces.iter().map(|(_, network)| network).collect()))
    }
}

pub(crate) fn is_host_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

pub(crate) fn short_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(short, _)| short)
}

pub(crate) fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || short_name(one).eq_ignore_ascii_case(other)
        || one.eq_ignore_ascii_case(short_name(other))
}
