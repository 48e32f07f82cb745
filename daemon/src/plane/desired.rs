//! Addresses of the desired state in the kernel: each points at the gate that all of them share while this node runs
//! it, else at the one that never opens.
//!
//! An address is here before it is on any interface, and for as long as it may be on one. Deliberately not there: who
//! runs what, and the addresses of the configuration file, which have gates of their own.

use std::collections::BTreeMap;
use std::net::IpAddr;

use aya::maps::{HashMap, MapData, MapError};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::{AddressKey, Desired};

use super::gates::key_of;
use super::pins::address_of;

/// The map, and what is in it.
pub struct DesiredAddresses {
    map: HashMap<MapData, AddressKey, u64>,
    there: BTreeMap<AddressKey, Desired>,
}

impl DesiredAddresses {
    /// With what a former daemon has left.
    pub(super) fn new(map: HashMap<MapData, AddressKey, u64>) -> Result<Self, MapError> {
        let there = map.iter().map(|entry| entry.map(|(key, value)| (key, Desired(value))));
        let there = there.collect::<Result<_, _>>()?;
        Ok(Self { map, there })
    }

    /// Points an address at a gate. Its last octet has been named.
    pub(super) fn point(&mut self, address: IpAddr, desired: Desired) -> Result<(), MapError> {
        let key = key_of(address);
        if self.there.get(&key) != Some(&desired) {
            self.map.insert(key, desired.0, 0)?;
            self.there.insert(key, desired);
        }
        Ok(())
    }

    /// Forgets an address that is on no interface any more.
    pub(super) fn forget(&mut self, address: IpAddr) -> Result<(), MapError> {
        let key = key_of(address);
        if self.there.contains_key(&key) {
            self.map.remove(&key)?;
            self.there.remove(&key);
        }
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

    /// Those that this node holds, or its former daemon held, each with its place.
    pub fn held(&self) -> Vec<(IpAddr, Desired)> {
        let held = self.there.iter().filter(|(_, desired)| desired.gate() == SERVICE_GATE);
        held.map(|(key, desired)| (address_of(*key), *desired)).collect()
    }
}
