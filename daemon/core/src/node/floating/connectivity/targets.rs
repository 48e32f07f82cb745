//! The hosts that a node probes on one client network: its routers, and the other nodes.

use core::net::IpAddr;
use std::collections::BTreeMap;

use ipnet::IpNet;
use ringbeat_policy::desired::is_link_local;

use super::super::interface::ClientInterface;
use super::message::ADDRESSES_MAX;

/// The most routers, and the most nodes, that get a probe in one round.
const PROBED_MAX: usize = 3;

/// What a peer has said of its interface.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PeerInterface {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) routers: Vec<IpAddr>,
}

#[derive(Debug)]
pub(super) struct Targets {
    pub(super) interface: ClientInterface,
    pub(super) peers: BTreeMap<u8, PeerInterface>,
}

impl Targets {
    /// The addresses at which the peers probe this node. A link-local one says nothing about the network that it is in, so it is the
    /// last resort.
    pub(super) fn own_addresses(&self, floating: IpAddr) -> Vec<IpAddr> {
        let best = |is_ipv4: bool| {
            let routable = self.interface.addresses.iter().filter(|own| !is_link_local(own.addr()));
            routable.filter(|own| own.addr().is_ipv4() == is_ipv4).min_by_key(|own| !own.contains(&floating))
        };
        let routable: Vec<IpAddr> = [true, false].into_iter().filter_map(best).map(IpNet::addr).collect();
        if routable.is_empty() {
            self.interface.addresses.iter().map(IpNet::addr).take(ADDRESSES_MAX).collect()
        } else {
            routable
        }
    }

    /// Whether an answer from this address can be expected. A node at another site has other neighbours.
    pub(super) fn is_on_link(&self, address: IpAddr) -> bool {
        let ClientInterface { addresses, routers, .. } = &self.interface;
        let is_unnumbered = address.is_ipv4() && self.source_for(address).is_none();
        is_unnumbered || routers.contains(&address) || addresses.iter().any(|own| own.contains(&address))
    }

    pub(super) fn source_for(&self, target: IpAddr) -> Option<IpAddr> {
        let family = self.interface.addresses.iter().filter(|own| own.addr().is_ipv4() == target.is_ipv4());
        family.min_by_key(|own| !own.contains(&target)).map(IpNet::addr)
    }

    /// The addresses of these peers.
    pub(super) fn addresses_of(&self, slots: u64) -> impl Iterator<Item = IpAddr> {
        let said = self.peers.iter().flat_map(|(slot, peer)| peer.addresses.iter().map(|it| (*slot, *it)));
        let configured = self.interface.link.iter().flat_map(|link| link.peers.iter().copied());
        said.chain(configured).filter(move |(slot, _)| slots >> slot & 1 == 1).map(|(_, address)| address)
    }

    /// Some addresses of these peers; others in each round, because any of them may be cut off too.
    pub(super) fn neighbours(&self, slots: u64, round: u32) -> Vec<IpAddr> {
        let mut all: Vec<IpAddr> = Vec::new();
        for address in self.addresses_of(slots).filter(|address| self.is_on_link(*address)) {
            if !all.contains(&address) {
                all.push(address);
            }
        }
        let first = round as usize * PROBED_MAX % all.len().max(1);
        all.rotate_left(first);
        all.truncate(PROBED_MAX);
        all
    }

    /// This node's default gateways, and those of the peers: a node may have its route only while it holds the floating IP.
    /// A node that is the others' gateway does not count, because it cannot probe itself.
    pub(super) fn routers(&self) -> Vec<IpAddr> {
        let of_peers = self.peers.values().flat_map(|peer| &peer.routers);
        let mut routers: Vec<IpAddr> = Vec::new();
        for router in self.interface.routers.iter().chain(of_peers).copied() {
            let is_node = || {
                self.interface.addresses.iter().any(|own| own.addr() == router)
                    || self.addresses_of(u64::MAX).any(|address| address == router)
            };
            if routers.len() < PROBED_MAX
                && !routers.contains(&router)
                && self.is_on_link(router)
                && !is_node()
            {
                routers.push(router);
            }
        }
        routers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(own: &[&str], routers: &[&str], peers: &[(&str, &str)]) -> Targets {
        let interface = ClientInterface {
            ifindex: 2,
            addresses: own.iter().map(|it| it.parse().expect("an address")).collect(),
            routers: routers.iter().map(|it| it.parse().expect("an address")).collect(),
            link: None,
        };
        let peer = |(address, router): &(&str, &str)| PeerInterface {
            addresses: vec![address.parse().expect("an address")],
            routers: vec![router.parse().expect("an address")],
        };
        Targets { interface, peers: (1..).zip(peers.iter().map(peer)).collect() }
    }

    fn texts(addresses: &[IpAddr]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn hosts_of_another_site_are_not_probed() {
        let peers = [("192.0.2.2", "192.0.2.254"), ("198.51.100.3", "198.51.100.254")];
        let targets = targets(&["192.0.2.1/24", "fe80::1/64"], &[], &peers);
        assert_eq!(texts(&targets.neighbours(u64::MAX, 1)), ["192.0.2.2"]);
        assert_eq!(texts(&targets.routers()), ["192.0.2.254"]);
        assert_eq!(texts(&targets.own_addresses([192, 0, 2, 100].into())), ["192.0.2.1"]);
    }

    #[test]
    fn an_interface_without_an_address_probes_the_router_of_the_holder() {
        let targets = targets(&["fe80::1/64"], &[], &[("fe80::2", "192.0.2.254")]);
        assert_eq!(texts(&targets.neighbours(u64::MAX, 1)), ["fe80::2"]);
        assert_eq!(texts(&targets.routers()), ["192.0.2.254"]);
        assert_eq!(texts(&targets.own_addresses([192, 0, 2, 100].into())), ["fe80::1"]);
    }

    #[test]
    fn a_node_is_no_router() {
        let targets = targets(&["192.0.2.1/24"], &["192.0.2.2"], &[("192.0.2.2", "192.0.2.1")]);
        assert!(targets.routers().is_empty());
    }
}
