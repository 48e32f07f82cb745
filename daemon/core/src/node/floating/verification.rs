//! When the interfaces are compared with the addresses that should be on them.

use super::{MS, SECOND};

/// The interval if the kernel reports no change.
const INTERVAL_NS: u64 = SECOND;
/// The least interval, however many changes it reports.
const INTERVAL_MIN_NS: u64 = 10 * MS;
/// After so many failures in a row, no address is known to be there.
const FAILURES_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Verification {
    last_ns: u64,
    next_ns: u64,
    is_running: bool,
    failures: u32,
}

impl Verification {
    pub(super) fn due_ns(&self) -> Option<u64> {
        (!self.is_running).then_some(self.next_ns)
    }

    /// Returns whether one is due. It then counts as running.
    pub(super) fn begin(&mut self, now_ns: u64) -> bool {
        let is_due = self.due_ns().is_some_and(|at_ns| at_ns <= now_ns);
        if is_due {
            *self = Self { last_ns: now_ns, next_ns: now_ns + INTERVAL_NS, is_running: true, ..*self };
        }
        is_due
    }

    /// This node has added an address. The change that this causes is verified later, so that it does not delay the announcement.
    pub(super) const fn note_addition(&mut self, now_ns: u64) {
        self.last_ns = now_ns;
    }

    /// The host's addresses have changed.
    pub(super) const fn hurry(&mut self) {
        self.next_ns = self.last_ns + INTERVAL_MIN_NS;
    }

    pub(super) const fn succeed(&mut self) {
        self.is_running = false;
        self.failures = 0;
    }

    /// Returns whether that is too often.
    pub(super) const fn fail(&mut self) -> bool {
        self.is_running = false;
        self.failures = self.failures.saturating_add(1);
        self.failures >= FAILURES_MAX
    }
}
