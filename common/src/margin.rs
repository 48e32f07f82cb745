//! How much longer than a link's timeout the detector waits. The lease does not depend on it.
//!
//! A takeover waits 1.25 leases after the failed node's last frame, because clocks may drift. A node that is heard again in that time
//! may as well stay a member: its gate closes when its lease ends, and opens again without a move.

use crate::lease::PROMISE_QUARTERS;
use crate::limits::LEASE_MAX_NS;
use crate::pacing::BeatAlignment;

/// With shorter intervals, the agreement on a view fills much of the wait for the lease.
const INTERVAL_MIN_NS: u64 = 5_000_000;

/// The timing of a link, as far as the margin depends on it.
#[derive(Clone, Copy, Debug)]
pub struct MarginRule {
    /// Between two heartbeats.
    pub interval_ns: u64,
    /// Interval × count.
    pub timeout_ns: u64,
    /// Takeovers wait 1.25 leases: no drift bound shortens that, and no client of Corosync's libraries acts on the view itself.
    pub has_drift_wait: bool,
}

impl MarginRule {
    /// The whole intervals that fit between the timeout and the end of the promises.
    fn spare_ns(self) -> u64 {
        if !self.has_drift_wait || self.interval_ns < INTERVAL_MIN_NS {
            return 0;
        }
        let wait_ns: u64 = self.timeout_ns.min(LEASE_MAX_NS) / 4 * PROMISE_QUARTERS;
        wait_ns.saturating_sub(self.timeout_ns) / self.interval_ns * self.interval_ns
    }

    /// The time that the detector adds to the timeout.
    pub fn margin_ns(self) -> u64 {
        self.spare_ns() + BeatAlignment::margin_ns(self.interval_ns)
    }

    /// The longest outage that never loses a node. One that begins just before a heartbeat has used up an interval already.
    pub fn tolerance_ns(self) -> u64 {
        (self.timeout_ns + self.spare_ns()).saturating_sub(self.interval_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn rule(interval_ms: u64, count: u64) -> MarginRule {
        MarginRule {
            interval_ns: interval_ms * MS,
            timeout_ns: interval_ms * count * MS,
            has_drift_wait: true,
        }
    }

    #[test]
    fn a_quarter_of_the_count_is_added() {
        let tolerances = [(1, 5), (5, 3), (5, 4), (100, 5), (100, 20)]
            .map(|(interval_ms, count)| rule(interval_ms, count).tolerance_ns() / MS);
        assert_eq!(tolerances, [4, 10, 20, 500, 2400]);
        assert_eq!(MarginRule { has_drift_wait: false, ..rule(5, 4) }.tolerance_ns(), 15 * MS);
    }

    #[test]
    fn the_added_time_ends_with_the_promises() {
        for interval_ms in [1, 4, 5, 7, 20, 100, 500, 1000] {
            for count in 2..50 {
                let rule = rule(interval_ms, count);
                let promise_ns = rule.timeout_ns.min(LEASE_MAX_NS) * 5 / 4;
                assert!(rule.timeout_ns + rule.spare_ns() <= promise_ns.max(rule.timeout_ns), "{rule:?}");
            }
        }
    }
}
