//! Reads the state of the gates from their pins, in another process than the daemon. The rule is that of `ebpf/src/gate.rs`.

use std::mem::offset_of;
use std::net::IpAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use aya::maps::{HashMap, Map, MapData, MapError, MapInfo, RingBuf};
use ringbeat_common::lease::{self, Words as _};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::{AddressKey, Desired, Latch, LeaseTable, latch};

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

/// The pinned maps that decide whether packets of services pass. A benchmark's silence counts only once the lease has expired.
pub struct ServiceGateReader {
    latch: Mapped<Latch>,
    lease: Mapped<LeaseTable>,
    exits: RingBuf<MapData>,
    /// The pin of the lease, and the id of the map that it had.
    pin: (PathBuf, u32),
}

impl ServiceGateReader {
    /// None if the cluster has no pins on this node.
    pub fn open(cluster: &str) -> Result<Option<Self>, PinError> {
        let Some(path) = Pins::find(Path::new(BPFFS), cluster)? else { return Ok(None) };
        Self::open_maps(&path).map(Some).map_err(|source| PinError::Unreadable { path, source })
    }

    fn open_maps(folder: &Path) -> Result<Self, MapError> {
        let pinned = |name: &str| MapData::from_pin(folder.join(name));
        let lease: MapData = pinned("LEASE")?;
        Ok(Self {
            latch: Mapped::new(pinned("LATCH")?.fd().as_fd(), 1)?,
            lease: Mapped::new(lease.fd().as_fd(), 1)?,
            exits: RingBuf::try_from(Map::from_map_data(pinned("DAEMON_EXITS")?)?)?,
            pin: (folder.join("LEASE"), lease.info()?.id()),
        })
    }

    /// None if the gate is shut. Else it stays open until then, unless the daemon exits or shuts it.
    pub fn open_until_ns(&self, now_ns: u64) -> Option<u64> {
        let word = |offset| self.latch.word(0, offset).load(Ordering::SeqCst);
        let (state, restart_by_ns) =
            (word(offset_of!(Latch, state)), word(offset_of!(Latch, handover_until_ns)));
        let table = LeaseCells(self.lease.words());
        if Latch::is_gone(state, restart_by_ns, now_ns) || !lease::is_open(&table, SERVICE_GATE, now_ns) {
            return None;
        }
        let until_us: u64 = if table.alone_from_ns().is_some_and(|from_ns| from_ns <= now_ns) {
            // The next view carries over one lease.
            now_ns / 1000 + u64::from(table.installed().lease_us())
        } else {
            lease::until_us(&table).max(table.load(lease::GATES + 2 * SERVICE_GATE + 1))
        };
        let until_ns: u64 = until_us.saturating_sub(table.load(lease::SLACK_US)) * 1000;
        Some(if state == latch::HANDED_OVER { until_ns.min(restart_by_ns) } else { until_ns })
    }

    /// Readable from the moment in which a daemon exits, until [`Self::clear_exits`].
    pub fn exits_fd(&self) -> BorrowedFd<'_> {
        self.exits.as_fd()
    }

    /// Empties that ring buffer.
    pub fn clear_exits(&mut self) {
        while self.exits.next().is_some() {}
    }

    /// Whether these are still the cluster's maps.
    pub fn is_pinned(&self) -> bool {
        MapInfo::from_pin(&self.pin.0).is_ok_and(|map| map.id() == self.pin.1)
    }
}
