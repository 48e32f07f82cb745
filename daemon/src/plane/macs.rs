//! The kernel's table of virtual MAC addresses.

use std::collections::BTreeMap;

use aya::maps::{HashMap, MapData, MapError};
use ringbeat_common::maps::{AddressKey, mac_key, on_interface};
use ringbeat_core::node::floating::VirtualMac;

use super::gates::key_of;

/// `MACS`, and what is in it.
pub struct MacTable {
    map: HashMap<MapData, [u32; 5], AddressKey>,
    entries: BTreeMap<[u32; 5], AddressKey>,
}

impl MacTable {
    /// With what the previous daemon has left.
    pub(super) fn new(map: HashMap<MapData, [u32; 5], AddressKey>) -> Result<Self, MapError> {
        Ok(Self { entries: map.iter().collect::<Result<_, _>>()?, map })
    }

    /// Replaces the contents. An entry that stays is not written, because a lookup could miss it meanwhile.
    pub fn set(&mut self, macs: &[VirtualMac]) -> Result<(), MapError> {
        let both_ways = |it: &VirtualMac| {
            let mac = mac_key(std::array::from_fn(|at| u16::from_ne_bytes(it.mac.as_chunks().0[at])));
            let address = key_of(it.address);
            [(on_interface(address, it.ifindex), mac), (on_interface(mac, it.ifindex), address)]
        };
        let wanted: BTreeMap<[u32; 5], AddressKey> = macs.iter().flat_map(both_ways).collect();
        self.entries
            .extract_if(.., |key, _| !wanted.contains_key(key))
            .try_for_each(|(key, _)| self.map.remove(&key))?;
        for (key, value) in wanted {
            if self.entries.get(&key) != Some(&value) {
                self.map.insert(&key, &value, 0)?;
                self.entries.insert(key, value);
            }
        }
        Ok(())
    }
}
