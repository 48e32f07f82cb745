//! The maps that tell the kernel programs which interface and port each link has.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

use aya::maps::{Array, HashMap, MapData, MapError};
use ringbeat_common::limits::LINKS_MAX;
use ringbeat_common::maps::{AddressKey, Link};

use super::PlaneLink;
use crate::sys::mapped::Mapped;

/// The interface is the lower half of an entry's first word, and the port the upper.
const IFINDEX_BITS: u64 = u32::MAX as u64;

/// `LINKS`, `OWN_ADDRESSES` and `LOWER`. The main loop writes ports and deadlines, and the network thread the interfaces.
pub struct LinkTable {
    links: Mapped<Link>,
    addresses: Mutex<Array<MapData, AddressKey>>,
    lower: Mutex<HashMap<MapData, u32, u32>>,
}

impl LinkTable {
    pub(super) const fn new(
        links: Mapped<Link>,
        addresses: Array<MapData, AddressKey>,
        lower: HashMap<MapData, u32, u32>,
    ) -> Self {
        Self { links, addresses: Mutex::new(addresses), lower: Mutex::new(lower) }
    }

    /// Whether it has exactly these links, on whatever interfaces, and with whatever deadlines.
    pub(super) fn has(&self, links: &[PlaneLink]) -> bool {
        (0..LINKS_MAX).all(|id| u64::from(self.links.copy(id).port) == entry(links, id).0)
    }

    /// Writes ports and deadlines. The port opens a link, so it comes last.
    pub(super) fn configure(&self, links: &[PlaneLink]) {
        for id in 0..LINKS_MAX {
            let (port, deadline_ns) = entry(links, id);
            self.links.word(id, std::mem::offset_of!(Link, deadline_ns)).store(deadline_ns, Ordering::SeqCst);
            self.update(id, |word| if port == 0 { 0 } else { word & IFINDEX_BITS | port << 32 });
        }
    }

    /// Sets a link's interface, 0 for none, and this node's address there.
    pub fn set_interface(&self, link: u8, ifindex: u32, own: Option<IpAddr>) {
        let key: AddressKey = own.map(super::gates::key_of).unwrap_or_default();
        // Without the address, frames reach the socket, and the self-check reports that.
        let _ = self.addresses.lock().unwrap_or_else(PoisonError::into_inner).set(link.into(), &key, 0);
        self.update(usize::from(link), |word| word & !IFINDEX_BITS | u64::from(ifindex));
    }

    /// Sets all lower interfaces, each with the link's interface above it.
    pub fn set_lower(&self, wanted: &[(u32, u32)]) -> Result<(), MapError> {
        let mut map = self.lower.lock().unwrap_or_else(PoisonError::into_inner);
        let there: Vec<(u32, u32)> = map.iter().collect::<Result<_, _>>()?;
        there.iter().filter(|old| !wanted.contains(old)).try_for_each(|(lower, _)| map.remove(lower))?;
        wanted
            .iter()
            .filter(|new| !there.contains(new))
            .try_for_each(|(lower, upper)| map.insert(lower, upper, 0))
    }

    fn update(&self, id: usize, change: impl Fn(u64) -> u64) {
        let _ =
            self.links.word(id, 0).try_update(Ordering::SeqCst, Ordering::SeqCst, |word| Some(change(word)));
    }
}

/// Port and deadline of the link with this id; zeros if there is none.
fn entry(links: &[PlaneLink], id: usize) -> (u64, u64) {
    let link = links.iter().find(|link| usize::from(link.id) == id);
    link.map_or((0, 0), |link| (link.port.into(), link.deadline_ns))
}
