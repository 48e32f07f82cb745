//! The daemon's part in a benchmark's silence. The kernel drops heartbeats and gated packets; the threads that send and receive
//! membership messages and ring frames ask here, and drop those.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::sys::clock::boot_ns;

static UNTIL_NS: AtomicU64 = AtomicU64::new(0);

/// The silence lasts until this time.
pub(crate) fn begin(until_ns: u64) {
    UNTIL_NS.store(until_ns, Ordering::SeqCst);
}

/// Whether this node is silent now.
pub(crate) fn is_on() -> bool {
    let until_ns: u64 = UNTIL_NS.load(Ordering::Relaxed);
    until_ns != 0 && boot_ns() < until_ns
}

/// True once after each silence has ended.
pub(crate) fn take_end(now_ns: u64) -> bool {
    let has_ended: bool = (1..=now_ns).contains(&UNTIL_NS.load(Ordering::Relaxed));
    if has_ended {
        UNTIL_NS.store(0, Ordering::Relaxed);
    }
    has_ended
}
