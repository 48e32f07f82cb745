//! The connection lists of all floating IPs, and the room that they share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Instant;

use ringbeat_common::limits::RESETTING_MAX;

use super::list::{ConnectionList, limit_for};

/// A list may arrive before the configuration that names its address, and outlast it.
const LISTS_MAX: usize = 2 * RESETTING_MAX;

/// An address with `reset_connections`, on this node or on another.
#[derive(Default)]
pub(super) struct TrackedAddress {
    pub(super) list: ConnectionList,
    /// The interface and the time of the last announcement, while this node holds the address.
    pub(super) announced: Option<(u32, Instant)>,
    /// The other node that changed the list last; none if this node did.
    pub(super) author: Option<u8>,
    /// The list has had a connection, so another node may have an outdated one.
    pub(super) is_used: bool,
    /// Since this node holds the address, it has warned that the list is full.
    pub(super) has_warned: bool,
}

impl TrackedAddress {
    /// Whether clients of another node wait for their first tickle ACK. All other rounds wait for an update of the list.
    pub(super) fn is_taken_over(&self) -> bool {
        self.author.is_some() && self.list.has_remote()
    }

    /// Whether this node sends the list to new members. Without a holder, the last author does, or else the lowest node.
    fn is_responsible(&self, own: u8, earlier: &[u8]) -> bool {
        let stand_in = |author| !earlier.contains(&author) && earlier.iter().min() == Some(&own);
        self.announced.is_some() || self.author.is_none_or(stand_in)
    }
}

/// All tracked addresses.
#[derive(Default)]
pub(super) struct TrackedAddresses {
    addresses: BTreeMap<IpAddr, TrackedAddress>,
    /// The connections in all lists.
    listed: usize,
}

impl TrackedAddresses {
    pub(super) fn insert(&mut self, address: IpAddr) {
        if self.addresses.len() < LISTS_MAX {
            self.addresses.entry(address).or_default();
        }
    }

    pub(super) fn remove(&mut self, address: IpAddr) {
        self.listed -= self.addresses.remove(&address).map_or(0, |tracked| tracked.list.len());
    }

    pub(super) fn get(&self, address: IpAddr) -> Option<&TrackedAddress> {
        self.addresses.get(&address)
    }

    /// Changes an address, within the room that the other lists leave.
    pub(super) fn edit<T>(
        &mut self,
        address: IpAddr,
        change: impl FnOnce(&mut TrackedAddress) -> T,
    ) -> Option<T> {
        let count: usize = self.addresses.len();
        let tracked: &mut TrackedAddress = self.addresses.get_mut(&address)?;
        let before: usize = tracked.list.len();
        tracked.list.limit = limit_for(before, count, self.listed);
        let result: T = change(tracked);
        self.listed = self.listed - before + tracked.list.len();
        tracked.is_used |= tracked.list.len() > 0;
        Some(result)
    }

    /// The addresses whose lists this node sends to new members.
    pub(super) fn to_repeat(&self, own: u8, earlier: &[u8]) -> impl Iterator<Item = IpAddr> {
        let chosen =
            self.addresses.iter().filter(move |(_, it)| it.is_used && it.is_responsible(own, earlier));
        chosen.map(|(address, _)| *address)
    }
}

#[cfg(test)]
mod tests {
    use super::super::message::{Connection, Operation};
    use super::*;

    #[test]
    fn one_node_sends_the_list_to_a_new_member() {
        let responsible = |author: u8, earlier: &[u8]| -> Vec<u8> {
            let tracked = |own| TrackedAddress {
                author: Some(author).filter(|it| *it != own),
                ..TrackedAddress::default()
            };
            earlier.iter().copied().filter(|own| tracked(*own).is_responsible(*own, earlier)).collect()
        };
        assert_eq!(responsible(3, &[2, 3, 4]), [3]);
        assert_eq!(responsible(1, &[2, 3, 4]), [2], "the author has gone");
        let holder = TrackedAddress {
            author: Some(3),
            announced: Some((1, Instant::now())),
            ..TrackedAddress::default()
        };
        assert!(holder.is_responsible(4, &[2, 3, 4]));
    }

    #[test]
    fn lists_share_their_room_and_unused_ones_are_not_sent() {
        let address = |number: u8| IpAddr::from([192, 0, 2, number]);
        let connections: Vec<Connection> = (0..20_000).map(Connection::from_port).collect();
        let fill = |all: &mut TrackedAddresses, number: u8| {
            all.edit(address(number), |it| it.list.apply(Operation::Add, &connections));
            all.get(address(number)).unwrap().list.len()
        };
        let mut all = TrackedAddresses::default();
        for number in 0..=255 {
            all.insert(address(number));
        }
        assert!((0..16).all(|number| fill(&mut all, number) == 16_384));
        assert_eq!(fill(&mut all, 16), 1024);
        all.remove(address(0));
        assert_eq!(fill(&mut all, 17), 16_384 - 1024);
        assert_eq!(all.to_repeat(1, &[1]).count(), 17);
    }
}
