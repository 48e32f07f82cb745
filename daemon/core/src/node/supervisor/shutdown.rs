//! The stages of a clean shutdown and of a graceful restart.

use ringbeat_common::frame::flags;
use ringbeat_common::lease::PROMISE_QUARTERS;

/// A stopping node waits so long for its next action or its release, in ns. What still runs then stays behind a closed gate,
/// and the other nodes see a lost node.
const RELEASE_TIMEOUT_NS: u64 = 60_000_000_000;
/// Heartbeats say "leaving" for at least so many ns, and so many intervals.
const LEAVE_MIN_NS: u64 = 50_000_000;
const LEAVE_INTERVALS: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// Set once a shutdown has begun: the end of the wait for the resources.
    release_by_ns: Option<u64>,
    pub(super) is_released: bool,
    /// A shutdown was asked for during a benchmark's silence, and begins at its end.
    pub(super) is_deferred: bool,
    /// Set once the gates are closed: when the daemon exits.
    pub(super) exit_at_ns: Option<u64>,
    /// The end of an announced graceful restart; 0 for none.
    pub(super) handover_until_ns: u64,
}

impl Shutdown {
    pub(super) const fn has_begun(&self) -> bool {
        self.release_by_ns.is_some()
    }

    /// A running action has its own timeout, however long that is.
    pub(super) fn wait_for_actions(&mut self, busy_until_ns: u64, now_ns: u64) {
        self.release_by_ns = Some(now_ns.max(busy_until_ns).saturating_add(RELEASE_TIMEOUT_NS));
    }

    pub(super) const fn stop_waiting(&mut self, now_ns: u64) {
        self.release_by_ns = Some(now_ns);
    }

    pub(super) fn may_leave(&self, now_ns: u64) -> bool {
        self.exit_at_ns.is_none()
            && self.release_by_ns.is_some_and(|by_ns| self.is_released || now_ns >= by_ns)
    }

    /// The gates have just been closed. The daemon stays until its last grant has expired.
    pub(super) fn leave(&mut self, interval_ns: u64, lease_ns: u64, now_ns: u64) {
        let promised_ns = lease_ns / 4 * PROMISE_QUARTERS + LEAVE_MIN_NS;
        self.exit_at_ns = Some(now_ns + promised_ns.max(LEAVE_INTERVALS * interval_ns));
    }

    /// The flags of this node's heartbeats.
    pub(super) const fn flags(&self, now_ns: u64) -> u8 {
        let leaving = if self.exit_at_ns.is_some() { flags::LEAVING | flags::RELEASED } else { 0 };
        if self.handover_until_ns > now_ns { leaving | flags::HANDOVER } else { leaving }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_long_stop_gets_its_own_timeout_and_then_time_for_the_next_action() {
        let mut shutdown = Shutdown::default();
        shutdown.wait_for_actions(125 * SECOND, 5 * SECOND);
        assert!(!shutdown.may_leave(124 * SECOND));
        shutdown.wait_for_actions(0, 95 * SECOND);
        assert!(!shutdown.may_leave(154 * SECOND) && shutdown.may_leave(155 * SECOND));
    }
}
