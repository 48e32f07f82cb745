//! Removes the floating IPs that Ringbeat has added, from any interface and with any prefix. The host's own addresses stay.
//!
//! What a removal has achieved is not believed but looked at: it is done when a dump of all addresses has none of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_core::node::floating::scope;
use ringbeat_policy::desired::is_link_local;

use super::promotion::remove_alone;
use crate::netstack::netlink::{Found, Netlink, NetlinkError};
use crate::network::InterfaceTable;
use crate::sys::socket::interface_name;

/// So often what is still there is taken off.
const ROUNDS: usize = 3;

/// What is to go.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// These, wherever they are,
    pub(super) gone: BTreeSet<IpAddr>,
    /// but for these on these interfaces.
    pub(super) kept: BTreeSet<(IpAddr, u32)>,
    /// This daemon has added these, whatever mark they have now.
    pub(super) added: BTreeSet<(IpNet, u32)>,
    /// Knows those that an older release has added.
    pub(super) interfaces: InterfaceTable,
}

impl Sweep {
    /// Whether it is to go.
    fn takes(&self, found: &Found) -> bool {
        let is_added = || {
            IpNet::new(found.address, found.prefix_len)
                .is_ok_and(|it| self.added.contains(&(it, found.ifindex)))
        };
        // The interface of a link-local address may have been renamed.
        let is_kept = |(address, ifindex): &(IpAddr, u32)| {
            (scope::plain(*address), *ifindex) == (found.address, found.ifindex)
        };
        (names_of(found).iter().any(|it| self.gone.contains(it)) || is_added())
            && !self.kept.contains(&(found.address, found.ifindex))
            && !(is_link_local(found.address) && self.kept.iter().any(is_kept))
            && (self.interfaces.is_floating(found) || is_added())
    }

    /// Takes off what is to go; an error says what is left, where and why.
    pub(super) fn run(&self, netlink: &mut Netlink) -> Result<(), String> {
        let left: Vec<String> = self.remove(netlink)?.into_values().collect();
        if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
    }

    /// The same, with where and why for each plain address that is left. An error: the interfaces cannot be listed.
    pub(super) fn remove(&self, netlink: &mut Netlink) -> Result<BTreeMap<IpAddr, String>, String> {
        let list = |netlink: &mut Netlink| {
            let there = netlink.addresses();
            let there = there.map_err(|error| format!("cannot list the interfaces' addresses ({error})"))?;
            Ok::<Vec<Found>, String>(there.into_iter().filter(|found| self.takes(found)).collect())
        };
        let mut whys: Vec<(Found, NetlinkError)> = Vec::new();
        let mut left = list(netlink)?;
        for _ in 0..ROUNDS {
            if left.is_empty() {
                break;
            }
            // Secondary addresses first: promoting one costs the kernel a pass over all others.
            let removed = left.into_iter().rev().map(|found| (remove_alone(netlink, &found), found));
            whys = removed.filter_map(|(result, found)| Some((found, result.err()?))).collect();
            left = list(netlink)?;
        }
        let describe = |found: &Found| {
            let why = whys.iter().find(|(other, _)| other == found);
            let why =
                why.map_or_else(|| "it reappeared after removal".to_owned(), |(_, why)| why.to_string());
            format!("{}/{} on {}: {why}", found.address, found.prefix_len, name_of(found.ifindex))
        };
        Ok(left.iter().map(|found| (found.address, describe(found))).collect())
    }
}

/// The names that an address on an interface may have in commands.
fn names_of(found: &Found) -> [IpAddr; 3] {
    let interface = is_link_local(found.address).then(|| name_of(found.ifindex));
    scope::names_on(found.address, &interface.unwrap_or_default())
}

/// The name of an interface, or its number where it has gone.
fn name_of(ifindex: u32) -> String {
    interface_name(ifindex).unwrap_or_else(|| format!("interface {ifindex}"))
}

#[cfg(test)]
mod tests {
    use netlink_packet_route::address::{AddressAttribute, AddressMessage};

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn found(attributes: Vec<AddressAttribute>, prefix_len: u8, ifindex: u32) -> Option<Found> {
        let mut message = AddressMessage::default();
        (message.header.prefix_len, message.header.index) = (prefix_len, ifindex);
        message.attributes = attributes;
        Found::of(&message)
    }

    #[test]
    fn the_own_address_counts_and_not_the_peer_s() {
        let (own, peer) = (ip("10.78.0.100"), ip("10.78.0.7"));
        let both = vec![AddressAttribute::Address(peer), AddressAttribute::Local(own)];
        assert_eq!(found(both, 32, 3).expect("an address").address, own);
        // IPv6 names the local one only where there is a peer.
        let one = vec![AddressAttribute::Address(ip("fd78::100"))];
        assert_eq!(found(one, 64, 3).expect("an address").address, ip("fd78::100"));
        let others = vec![AddressAttribute::Label("svc0".to_owned())];
        assert_eq!(found(others, 24, 3), None);
    }

    #[test]
    fn it_goes_from_every_interface_with_any_prefix() {
        let sweep = Sweep { gone: [ip("10.78.0.100"), ip("fd78::100")].into(), ..Sweep::default() };
        assert!(sweep.takes(&Found::at("10.78.0.100/24", 3, true)));
        assert!(sweep.takes(&Found::at("10.78.0.100/25", 7, true)));
        assert!(sweep.takes(&Found::at("fd78::100/128", 3, true)));
        for other in ["10.78.0.10", "10.78.0.1", "fd78::1", "::ffff:10.78.0.100", "127.0.0.1"] {
            assert!(!sweep.takes(&Found::at(&format!("{other}/24"), 3, true)), "{other}");
        }
        assert!(!Sweep::default().takes(&Found::at("10.78.0.100/24", 3, true)));
    }

    #[test]
    fn an_address_without_the_mark_goes_only_if_ringbeat_has_added_it() {
        let mut sweep = Sweep { gone: [ip("10.78.0.100")].into(), ..Sweep::default() };
        let [here, elsewhere] = [3, 4].map(|ifindex| Found::at("10.78.0.100/24", ifindex, false));
        assert!(!sweep.takes(&here));
        sweep.added.insert(("10.78.0.100/24".parse().expect("an address"), 3));
        assert!(sweep.takes(&here) && !sweep.takes(&elsewhere));
        sweep.interfaces.adopt_unmarked(&[(ip("10.78.0.100"), 4)].into());
        assert!(sweep.takes(&elsewhere));
    }

    #[test]
    fn what_is_held_stays_on_its_interface_only() {
        let held = ip("10.78.0.100");
        let sweep =
            Sweep { gone: [held, ip("10.78.0.101")].into(), kept: [(held, 3)].into(), ..Sweep::default() };
        assert!(!sweep.takes(&Found::at("10.78.0.100/24", 3, true)));
        assert!(sweep.takes(&Found::at("10.78.0.100/24", 4, true)));
        assert!(sweep.takes(&Found::at("10.78.0.101/24", 3, true)));
    }

    #[test]
    fn what_cannot_be_looked_at_is_not_off() {
        let sweep = Sweep { gone: [ip("192.0.2.77")].into(), ..Sweep::default() };
        let mut netlink = Netlink::deaf();
        let why = sweep.run(&mut netlink).expect_err("nobody has answered");
        assert!(why.contains("cannot list"), "{why}");
        sweep.run(&mut netlink).expect("it was never there");
    }
}
