//! `[[address]]`: the service addresses that the cluster keeps on one node at a time.
//!
//! Deliberately not here: whether the interface is there. The daemon sees it come and go, and holds nothing while it
//! is away.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::{ADDRESSES_MAX, LEASE_MAX_NS};
use serde::ser::{Serialize, SerializeStruct, Serializer};

use crate::error::{ConfigError, Place, Source};
use crate::raw::RawService;
use crate::validate::is_interface_name;
use crate::{Link, Node, NodeAddress};

/// A service address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    address: IpNet,
    interface: Option<String>,
    failback: bool,
    resets_connections: bool,
}

impl Service {
    /// The address.
    pub fn address(&self) -> IpAddr {
        self.address.addr()
    }

    /// The length of its network's prefix.
    pub fn prefix_len(&self) -> u8 {
        self.address.prefix_len()
    }

    /// The interface that holds it; none: the one that is in its network.
    pub fn interface(&self) -> Option<&str> {
        self.interface.as_deref()
    }

    /// Whether it goes back to the node with the lowest id.
    pub const fn failback(&self) -> bool {
        self.failback
    }

    /// Whether a new holder resets the clients' TCP connections. Nodes may differ in this.
    pub const fn resets_connections(&self) -> bool {
        self.resets_connections
    }
}

impl std::fmt::Display for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.address)
    }
}

impl Serialize for Service {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut view = serializer.serialize_struct("Service", 4)?;
        view.serialize_field("address", &self.address.to_string())?;
        view.serialize_field("interface", &self.interface)?;
        view.serialize_field("failback", &self.failback)?;
        view.serialize_field("reset_connections", &self.resets_connections)?;
        view.end()
    }
}

/// Checks all of them against one another, the links and the nodes.
pub(crate) fn services(
    source: &Source,
    raw: &[RawService],
    links: &[Link],
    nodes: &[Node],
) -> Result<Vec<Service>, ConfigError> {
    let mut services: Vec<Service> = Vec::new();
    for raw in raw {
        let refuse = |reason: &str, help: &'static str| {
            let value = raw.address.get_ref().clone();
            let at = Place::new(source, raw.address.span(), "not usable as a floating IP");
            Err(ConfigError::BadService { value, reason: reason.to_owned(), help, at })
        };
        let Ok(address) = raw.address.get_ref().parse::<IpNet>() else {
            return refuse(
                "it is not in the form address/prefix",
                "write it as in \"10.78.0.100/24\" or \"fd78::100/64\"",
            );
        };
        if let Some(what) = unusable(address) {
            return refuse(&format!("it is {what}"), "choose an address that a client can reach");
        }
        let ip = address.addr();
        if services.iter().any(|service| service.address() == ip) {
            return refuse("it is given twice", "remove one of the two entries");
        }
        if nodes.iter().any(|node| node.addresses().contains(&NodeAddress::Ip(ip))) {
            return refuse("it is a node's heartbeat address", "choose an address that belongs to no node");
        }
        if services.len() == ADDRESSES_MAX {
            return refuse(
                &format!("the limit is {ADDRESSES_MAX} [[address]] entries"),
                "remove some entries, or make them `address` resources of the cluster configuration",
            );
        }
        if let Some(name) = raw.interface.as_ref().filter(|name| !is_interface_name(name.get_ref())) {
            return Err(ConfigError::BadName {
                key: "address.interface",
                value: name.get_ref().clone(),
                rule: "use an interface name as shown by `ip link`: 1 to 15 bytes, no space, '/', ':' or '%'",
                at: Place::new(source, name.span(), "not a valid interface name"),
            });
        }
        if nodes.iter().all(Node::witness) {
            return refuse("every node is a witness", "remove witness = true from at least one node");
        }
        let failback = raw.failback.unwrap_or(false);
        let interface = raw.interface.as_ref().map(|name| name.get_ref().clone());
        let resets_connections = raw.reset_connections.unwrap_or(true);
        services.push(Service { address, interface, failback, resets_connections });
    }
    lease_fits(source, raw, links)?;
    Ok(services)
}

/// A lease is as long as the slowest link's deadline, and no longer than its bound.
fn lease_fits(source: &Source, raw: &[RawService], links: &[Link]) -> Result<(), ConfigError> {
    let longest_ns = links.iter().map(Link::deadline_ns).max().unwrap_or(0);
    match raw.first() {
        Some(first) if longest_ns > LEASE_MAX_NS => Err(ConfigError::BadService {
            value: first.address.get_ref().clone(),
            reason: format!(
                "the slowest link's detection timeout, {} ms, is too long for a lease",
                longest_ns / 1_000_000
            ),
            help: "with a floating IP, set interval_us x count to at most 2000 ms on every link",
            at: Place::new(source, first.address.span(), "needs a lease"),
        }),
        _ => Ok(()),
    }
}

/// What is wrong with an address that no client can reach.
pub fn unusable(address: IpNet) -> Option<&'static str> {
    let ip = address.addr();
    if ip.is_multicast() {
        return Some("multicast");
    }
    if ip.is_unspecified() {
        return Some("the unspecified address");
    }
    if ip.is_loopback() {
        return Some("the loopback address");
    }
    if matches!(ip, IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some()) {
        return Some("an IPv4-mapped IPv6 address");
    }
    if address.max_prefix_len() - address.prefix_len() >= 2 {
        if ip == address.network() {
            return Some("the network address of its subnet");
        }
        if ip.is_ipv4() && ip == address.broadcast() {
            return Some("the broadcast address of its subnet");
        }
    }
    None
}
