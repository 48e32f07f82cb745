//! Links without a switch: the node has its address on several ports, and a route to each peer by one of them.
//!
//! The routes decide, because hosts also lend their address to tunnels and to the interfaces of guests.

use std::net::IpAddr;

use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::route::{RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use super::interfaces::Interfaces;
use crate::netstack::netlink::{Netlink, read};

/// Of several interfaces with a link's address, those that lead to peers.
#[derive(Debug, Default)]
pub(super) struct PeerPorts {
    ports: Vec<u32>,
    is_mesh: bool,
}

impl PeerPorts {
    /// A mesh keeps a port that has lost its route, so that a pulled cable does not disturb the other ports.
    pub(super) fn update(&mut self, candidates: &[u32], routed: impl FnOnce() -> Vec<u32>) {
        self.ports.retain(|port| self.is_mesh && candidates.contains(port));
        self.is_mesh = !self.ports.is_empty();
        if candidates.len() > self.ports.len().max(1) {
            for port in routed() {
                if candidates.contains(&port) && !self.ports.contains(&port) {
                    self.ports.push(port);
                }
            }
        }
        self.is_mesh |= self.ports.len() > 1;
    }

    pub(super) fn first(&self) -> Option<u32> {
        self.ports.first().copied()
    }

    /// Empty unless the link is a mesh.
    pub(super) fn mesh(&self) -> &[u32] {
        if self.is_mesh { &self.ports } else { &[] }
    }
}

/// The interfaces that have this address and can send. A link-local address needs sockets that are bound to one.
pub(super) fn candidates(interfaces: &Interfaces, own: IpAddr) -> Vec<u32> {
    let is_scoped = matches!(own, IpAddr::V6(own) if own.is_unicast_link_local());
    interfaces.holders(own).filter(|(it, _)| !it.is_local && !is_scoped).map(|(it, _)| it.ifindex).collect()
}

/// The outgoing interface for each peer that has a route.
pub(super) fn routed_by(own: IpAddr, peers: impl IntoIterator<Item = IpAddr>) -> Vec<u32> {
    let mut ports = Vec::new();
    let Ok(mut netlink) = Netlink::open() else { return ports };
    let (family, bits) = if own.is_ipv4() { (AddressFamily::Inet, 32) } else { (AddressFamily::Inet6, 128) };
    for peer in peers {
        let mut request = RouteMessage::default();
        request.header.address_family = family;
        (request.header.source_prefix_length, request.header.destination_prefix_length) = (bits, bits);
        request
            .attributes
            .extend([RouteAttribute::Source(own.into()), RouteAttribute::Destination(peer.into())]);
        // An error means that there is no route.
        let _ = netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, |bytes| {
            if let RouteNetlinkMessage::NewRoute(route) = read(bytes)? {
                ports.extend(route.attributes.iter().find_map(|it| match it {
                    RouteAttribute::Oif(ifindex) => Some(*ifindex),
                    _ => None,
                }));
            }
            Ok(())
        });
    }
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mesh_needs_routes_by_two_ports_at_once() {
        let mut ports = PeerPorts::default();
        let mut after = |candidates: &[u32], routed: [u32; 2]| {
            ports.update(candidates, || routed.to_vec());
            (ports.first(), ports.mesh().to_vec())
        };
        assert_eq!(after(&[2], [2, 9]), (None, vec![]));
        assert_eq!(after(&[2, 3], [2, 2]), (Some(2), vec![]), "a guest's interface");
        assert_eq!(after(&[2, 3], [3, 3]), (Some(3), vec![]), "a move to a bridge");
        assert_eq!(after(&[2, 3, 4], [2, 3]), (Some(2), vec![2, 3]));
        assert_eq!(after(&[2, 3, 4], [3, 3]), (Some(2), vec![2, 3]), "a port is down");
        assert_eq!(after(&[3], [3, 3]), (Some(3), vec![3]), "a port is gone");
        assert_eq!(after(&[], [3, 3]), (None, vec![]));
    }
}
