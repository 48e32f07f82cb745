//! How long this node's quorum may be reported to clients.
//!
//! Peers drop a node whose main loop, ring or heartbeats stall, and it is the main loop that would tell the server. So the main
//! loop renews a deadline in each round, and the server reports a loss of quorum by itself when that passes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The deadline, shared by the server, the main loop and the ring's thread.
#[derive(Debug)]
pub struct Validity {
    /// The time, in ns.
    clock: fn() -> u64,
    until_ns: AtomicU64,
    ring_round_ns: AtomicU64,
}

impl Validity {
    /// There is no deadline until the main loop has set one, and no quorum either.
    pub(crate) fn new(clock: fn() -> u64) -> Self {
        Self { clock, until_ns: AtomicU64::new(u64::MAX), ring_round_ns: AtomicU64::new(clock()) }
    }

    /// The ring's thread has run.
    pub(crate) fn note_ring_round(&self) {
        self.ring_round_ns.store((self.clock)(), Ordering::Release);
    }

    /// Sets the deadline to `until_ns`, or to `ring_limit_ns` after the last round of the ring's thread if that is earlier.
    pub fn renew(&self, until_ns: u64, ring_limit_ns: u64) {
        let ring_ns = self.ring_round_ns.load(Ordering::Acquire) + ring_limit_ns;
        self.until_ns.store(until_ns.min(ring_ns), Ordering::Release);
    }

    /// Removes the deadline.
    pub fn clear(&self) {
        self.until_ns.store(u64::MAX, Ordering::Release);
    }

    /// The time that is left; none once the deadline has passed. The server waits no longer for another thread.
    pub fn left(&self) -> Option<Duration> {
        let now_ns = (self.clock)();
        let left_ns = self.until_ns.load(Ordering::Acquire).saturating_sub(now_ns);
        (left_ns != 0).then(|| Duration::from_nanos(left_ns))
    }
}
