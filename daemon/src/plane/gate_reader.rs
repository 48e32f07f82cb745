//! Reads the state of the gates from their pins, in another process than the daemon. The rule is that of `ebpf/src/gate.rs`.

use std::mem::offset_of;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use aya::maps::{HashMap, Map, MapData, MapError};
use ringbeat_common::lease::{self, Words as _};
use ringbeat_common::maps::{AddressKey, Desired, Latch, LeaseTable};

use super::gates::key_of;
use super::lease::LeaseCells;
use super::pins::{BPFFS, PinError, Pins};
use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;

/// The pinned maps that decide whether packets of a floating IP pass.
pub struct GateReader {
    latch: Mapped<Latch>,
    lease: Mapped<LeaseTable>,
    /// In the order in which the gate searches them. A value of `ADDRESSES` is a [`Desired`] with only the gate.
    addresses: [HashMap<MapData, AddressKey, u64>; 3],
}

impl GateReader {
    /// None if the cluster has no pins on this node.
    pub fn open(cluster: &str) -> Result<Option<Self>, PinError> {
        let Some(path) = Pins::find(Path::new(BPFFS), cluster)? else { return Ok(None) };
        Self::open_maps(&path).map(Some).map_err(|source| PinError::Unreadable { path, source })
    }

    fn open_maps(folder: &Path) -> Result<Self, MapError> {
        let pinned = |name: &str| MapData::from_pin(folder.join(name));
        let table = |name| HashMap::try_from(Map::from_map_data(pinned(name)?)?);
        Ok(Self {
            latch: Mapped::new(pinned("LATCH")?.fd().as_fd(), 1)?,
            lease: Mapped::new(pinned("LEASE")?.fd().as_fd(), 1)?,
            addresses: [table("ADDRESSES")?, table("DESIRED")?, table("DESIRED_MORE")?],
        })
    }

    /// Whether the address has a gate, and that gate is open.
    pub fn is_open(&self, address: IpAddr) -> bool {
        // A lookup misses an entry that is just being replaced.
        self.passes(address) || self.passes(address)
    }

    fn passes(&self, address: IpAddr) -> bool {
        let (now_ns, key) = (boot_ns(), key_of(address));
        let Some(entry) = self.addresses.iter().find_map(|map| map.get(&key, 0).ok()).map(Desired) else {
            return false;
        };
        let latch = |offset| self.latch.word(0, offset).load(Ordering::SeqCst);
        !Latch::is_gone(latch(offset_of!(Latch, state)), latch(offset_of!(Latch, handover_until_ns)), now_ns)
            && (entry.is_fenced() || lease::is_open(&LeaseCells(self.lease.words()), entry.gate(), now_ns))
    }

    /// The members of the view that was installed last.
    pub fn members(&self) -> u64 {
        LeaseCells(self.lease.words()).load(lease::VIEW + 1)
    }

    /// The epoch of the view that was installed last. It is written before that view's gates open.
    pub fn epoch(&self) -> u64 {
        LeaseCells(self.lease.words()).load(lease::VIEW)
    }
}
