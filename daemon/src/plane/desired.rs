//! Addresses of the desired state in the kernel: each points at the gate that all of them share while this node runs
//! it, else at the one that never opens.
//!
//! An address is here before it is on any interface, and for as long as it may be on one. Deliberately not there: who
//! runs what, and the addresses of the configuration file, which have gates of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use aya::maps::{HashMap, MapData, MapError};
use ringbeat_common::limits::{DESIRED_FIRST_MAX, SERVICE_GATE};
use ringbeat_common::maps::{AddressKey, Desired};
use ringbeat_core::node::floating::scope;
use ringbeat_policy::desired::is_link_local;

use super::gates::key_of;
use super::pins::address_of;

type KernelMap = HashMap<MapData, AddressKey, u64>;

/// `DESIRED` and `DESIRED_MORE`, and what is in them.
pub struct DesiredAddresses {
    first: KernelMap,
    more: KernelMap,
    there: BTreeMap<AddressKey, Desired>,
    /// Those of them that are in `more`.
    in_more: BTreeSet<AddressKey>,
}

impl DesiredAddresses {
    /// With what a former daemon has left.
    pub(super) fn new(first: KernelMap, more: KernelMap) -> Result<Self, MapError> {
        let there =
            first.iter().chain(more.iter()).map(|entry| entry.map(|(key, value)| (key, Desired(value))));
        let there = there.collect::<Result<_, _>>()?;
        let in_more: BTreeSet<_> = more.keys().collect::<Result<_, _>>()?;
        Ok(Self { first, more, there, in_more })
    }

    /// Points an address at a gate. Its last octet has been named.
    pub(super) fn point(&mut self, address: IpAddr, desired: Desired) -> Result<(), MapError> {
        self.set(address, Some(desired))
    }

    /// Forgets an address that is on no interface any more.
    pub(super) fn forget(&mut self, address: IpAddr) -> Result<(), MapError> {
        self.set(address, None)
    }

    /// The entry of a plain link-local address follows those of its scoped ones.
    fn set(&mut self, address: IpAddr, entry: Option<Desired>) -> Result<(), MapError> {
        let plain = scope::plain(address);
        if plain != address {
            self.write(address, entry)?;
        }
        self.write(plain, self.shared_entry(plain).or(entry))
    }

    fn shared_entry(&self, plain: IpAddr) -> Option<Desired> {
        let all = is_link_local(plain)
            .then_some(&self.there)?
            .iter()
            .map(|(key, entry)| (address_of(*key), *entry));
        scope::shared_entry(all.filter(|(it, _)| *it != plain && scope::plain(*it) == plain).map(|it| it.1))
    }

    fn write(&mut self, address: IpAddr, entry: Option<Desired>) -> Result<(), MapError> {
        let Some(desired) = entry else { return self.remove(address) };
        let key = key_of(address);
        let is_in_more = match self.there.get(&key) {
            Some(there) if *there == desired => return Ok(()),
            Some(_) => self.in_more.contains(&key),
            None => self.there.len() - self.in_more.len() >= DESIRED_FIRST_MAX,
        };
        if is_in_more {
            self.more.insert(&key, &desired.0, 0)?;
            self.in_more.insert(key);
        } else {
            self.first.insert(&key, &desired.0, 0)?;
        }
        self.there.insert(key, desired);
        Ok(())
    }

    fn remove(&mut self, address: IpAddr) -> Result<(), MapError> {
        let key = key_of(address);
        if self.in_more.contains(&key) {
            self.more.remove(&key)?;
            self.in_more.remove(&key);
        } else if self.there.contains_key(&key) {
            self.first.remove(&key)?;
        }
        self.there.remove(&key);
        Ok(())
    }

    /// All keys.
    pub(super) fn keys(&self) -> impl Iterator<Item = &AddressKey> {
        self.there.keys()
    }

    /// All addresses.
    pub fn all(&self) -> Vec<IpAddr> {
        self.there.keys().copied().map(address_of).collect()
    }

    /// All addresses, each with its entry, except those that only follow scoped ones.
    pub fn entries(&self) -> Vec<(IpAddr, Desired)> {
        let all = self.there.iter().map(|(key, desired)| (address_of(*key), *desired));
        all.filter(|(address, _)| self.shared_entry(*address).is_none()).collect()
    }

    /// Those that this node holds, or its former daemon held, each with its place.
    pub fn held(&self) -> Vec<(IpAddr, Desired)> {
        let held = self.there.iter().filter(|(_, desired)| desired.gate() == SERVICE_GATE);
        held.map(|(key, desired)| (address_of(*key), *desired)).collect()
    }
}
