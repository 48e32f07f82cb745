//! When an address that a benchmark watches was first announced. The address thread is real-time, so this takes no lock.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::sys::clock::boot_ns;

/// The digest of the address; 0 for none.
static WATCHED: AtomicU64 = AtomicU64::new(0);
static FIRST_NS: AtomicU64 = AtomicU64::new(0);

fn digest(address: IpAddr) -> u64 {
    let mut hasher = DefaultHasher::new();
    address.hash(&mut hasher);
    hasher.finish() | 1
}

/// Forgets the earlier announcements, and watches this address.
pub(crate) fn watch(address: IpAddr) {
    FIRST_NS.store(0, Ordering::SeqCst);
    WATCHED.store(digest(address), Ordering::SeqCst);
}

/// A gratuitous ARP or neighbour advertisement has passed the gate.
pub(super) fn note(address: IpAddr) {
    let watched: u64 = WATCHED.load(Ordering::SeqCst);
    if watched != 0 && watched == digest(address) {
        _ = FIRST_NS.compare_exchange(0, boot_ns(), Ordering::SeqCst, Ordering::SeqCst);
    }
}

/// The first announcement since [`watch`].
pub(crate) fn first_ns() -> Option<u64> {
    Some(FIRST_NS.load(Ordering::SeqCst)).filter(|first_ns| *first_ns != 0)
}
