//! Finds the interfaces that lead only to a container or virtual machine on this host.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ringbeat_policy::desired::is_link_local;

use super::interfaces::Interfaces;
use crate::netstack::netlink::Netlink;

/// Addresses from the ranges for documentation, which follow a default route. Nothing is sent to them.
const FAR_HOSTS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(198, 51, 100, 254)), IpAddr::V6(Ipv6Addr::new(0x3fff, 0, 0, 0, 0, 0, 0, 1))];

/// The veths and taps that have neither a network of this host nor its preferred default route; none if that cannot be read.
pub(crate) fn guest_ports() -> BTreeSet<u32> {
    let Ok(interfaces) = Interfaces::read() else { return BTreeSet::new() };
    let virtual_ports =
        interfaces.all.iter().filter(|interface| matches!(interface.kind.as_str(), "veth" | "tun"));
    let mut ports: BTreeSet<u32> = virtual_ports.map(|interface| interface.ifindex).collect();
    for (network, ifindex) in &interfaces.addresses {
        if network.prefix_len() < network.max_prefix_len() && !is_link_local(network.addr()) {
            ports.remove(ifindex);
        }
    }
    for ifindex in FAR_HOSTS.into_iter().filter_map(Netlink::interface_towards) {
        ports.remove(&ifindex);
    }
    ports
}
