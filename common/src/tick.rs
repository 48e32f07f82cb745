//! When the expiry timer runs while no peer is due.
//!
//! These runs measure this node's own stalls, find the requests that are unanswered, and report the end of the lease.

use crate::lease::{self, Words};
use crate::limits::{TICK_FINE_NS, TICK_MAX_NS, TICK_MIN_NS};

/// A stall is measured from the first run that it delays, so it can seem shorter by this fraction of a long timeout.
const RUNS_PER_TIMEOUT: u64 = 10;

/// The time between two runs that a link needs.
pub fn grid_ns(interval_ns: u64, deadline_ns: u64) -> u64 {
    let longest_ns: u64 = (deadline_ns / RUNS_PER_TIMEOUT).clamp(TICK_FINE_NS, TICK_MAX_NS);
    interval_ns.clamp(TICK_MIN_NS, longest_ns)
}

/// The latest time of the next run that reports the end of the lease within [`TICK_FINE_NS`].
#[inline(always)]
pub fn lease_check_ns<W: Words>(words: &W, now_ns: u64) -> u64 {
    let end_ns: u64 = lease::last_us(words).min(u64::MAX / 1000) * 1000;
    if end_ns <= now_ns {
        now_ns + TICK_MAX_NS
    } else {
        end_ns.max(now_ns + TICK_FINE_NS).min(now_ns + TICK_MAX_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    #[test]
    fn only_long_timeouts_have_a_coarse_grid() {
        let grid_ms =
            |(interval_ms, count): (u64, u64)| grid_ns(interval_ms * MS, interval_ms * count * MS) / MS;
        assert_eq!(
            [(1, 4), (5, 4), (25, 4), (100, 2), (100, 5), (20, 100), (500, 4)].map(grid_ms),
            [1, 5, 10, 20, 50, 20, 50]
        );
    }

    /// A cell expires no sooner than the timeout less an interval and a half after its first unanswered request.
    #[test]
    fn a_run_sees_each_unanswered_request_before_it_expires() {
        for interval_ns in (20..=1000).map(|ms| ms * MS) {
            for deadline_ns in (2..=20).map(|count| count * interval_ns) {
                assert!(grid_ns(interval_ns, deadline_ns) <= deadline_ns - interval_ns * 3 / 2);
            }
        }
    }
}
