//! The pauses of a cluster's machines, and how long a failover waits because of them.
//!
//! A hypervisor pauses a guest to migrate it or to remove a snapshot, and to its peers the guest is then as silent as a crashed one.
//! Only the guest can tell afterwards that it was paused. So each node measures its own pauses, and all nodes keep a copy of the
//! [`PauseHistory`]. A fault of the network leaves no trace in it.
//!
//! Safety does not rest on this module: the wait only postpones a view. So the copies need not agree, and need no majority.

mod missed;
mod notice;

use serde::{Deserialize, Serialize};

pub use self::missed::MissedTime;
pub use self::notice::PauseNotice;

/// A shorter stall is no pause, in ms. It is half of the tolerance of the profile `guest`.
pub const PAUSE_MIN_MS: u32 = 250;
/// The longest wait, in ms.
pub const WAIT_MAX_MS: u32 = 2500;
/// A pause counts for so many days.
pub const KEPT_DAYS: u64 = 30;
const DAY_S: u64 = 24 * 3600;

/// One pause of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    /// How long the node did not run.
    pub length_ms: u32,
    /// When it ended, in seconds since 1970.
    pub time_s: u64,
    /// The node.
    pub slot: u8,
}

impl Pause {
    /// The silence that a failover has to wait for, so that a somewhat longer pause moves nothing.
    pub fn wait_ms(self) -> u32 {
        self.length_ms.saturating_add(self.length_ms / 2).min(WAIT_MAX_MS)
    }
}

/// The longest pause of the last [`KEPT_DAYS`], and those that take its place when it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseHistory {
    /// Rises with each cleanup, so that a node that has missed one cannot bring its pauses back.
    cleanups: u64,
    /// The longest first. Each is of a later day than the one before it.
    pauses: Vec<Pause>,
}

impl PauseHistory {
    /// The pause that sets the wait.
    pub fn longest(&self) -> Option<Pause> {
        self.pauses.first().copied()
    }

    /// Whether there is nothing that another node could lack.
    pub const fn is_blank(&self) -> bool {
        self.cleanups == 0 && self.pauses.is_empty()
    }

    /// Adds a pause that has just ended.
    pub fn add(&mut self, pause: Pause) {
        self.pauses.push(pause);
        self.prune(pause.time_s);
    }

    /// Adds what another node knows. The result does not depend on the order in which the copies arrive.
    pub fn merge(&mut self, other: &Self, now_s: u64) {
        if other.cleanups > self.cleanups {
            self.clone_from(other);
        } else if other.cleanups == self.cleanups {
            self.pauses.extend(&other.pauses);
        }
        self.prune(now_s);
    }

    /// Forgets the pauses of one node, or of all.
    pub fn forget(&mut self, slot: Option<u8>) {
        self.cleanups = self.cleanups.saturating_add(1);
        self.pauses.retain(|pause| slot.is_some_and(|slot| slot != pause.slot));
    }

    /// Drops the pauses that have expired, and those that a longer one outlasts.
    pub fn prune(&mut self, now_s: u64) {
        // A pause that a wrong clock has dated far ahead would never expire.
        self.pauses.retain(|pause| pause.time_s.abs_diff(now_s) < KEPT_DAYS * DAY_S);
        self.pauses.sort_unstable_by(|one, other| other.cmp(one));
        self.pauses.dedup_by(|shorter, longer| shorter.time_s / DAY_S <= longer.time_s / DAY_S);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TODAY_S: u64 = 20_000 * DAY_S;

    fn history(pauses: &[(u8, u32, u64)]) -> PauseHistory {
        let mut history = PauseHistory::default();
        for &(slot, length_ms, day) in pauses {
            history.add(Pause { slot, length_ms, time_s: TODAY_S + day * DAY_S });
        }
        history
    }

    fn wait_ms(history: &PauseHistory) -> Option<u32> {
        history.longest().map(Pause::wait_ms)
    }

    #[test]
    fn the_wait_is_one_and_a_half_pauses_up_to_its_limit() {
        let waits = [300, 1000, 1700, u32::MAX].map(|ms| wait_ms(&history(&[(0, ms, 0)])));
        assert_eq!(waits, [450, 1500, 2500, 2500].map(Some));
    }

    #[test]
    fn a_later_pause_takes_the_place_of_one_that_expires() {
        let mut history = history(&[(0, 1400, 0), (1, 400, 5), (2, 800, 10), (1, 600, 20)]);
        let waits = [29, 30, 40, 50].map(|day| {
            history.prune(TODAY_S + day * DAY_S);
            wait_ms(&history)
        });
        assert_eq!(waits, [Some(2100), Some(1200), Some(900), None]);
    }

    #[test]
    fn a_pause_from_the_far_future_is_dropped() {
        let mut own = PauseHistory::default();
        own.merge(&history(&[(0, 1000, 400)]), TODAY_S);
        assert!(own.is_blank());
    }

    #[test]
    fn ever_shorter_pauses_leave_one_for_each_day() {
        let pauses: Vec<_> = (0..2000).map(|number| (0, 3000 - number, u64::from(number / 20))).collect();
        assert_eq!(history(&pauses).pauses.len(), 30);
    }

    #[test]
    fn a_node_that_has_missed_a_cleanup_brings_nothing_back() {
        let before = history(&[(0, 1400, 0), (1, 800, 1)]);
        for (slot, wanted) in [(None, None), (Some(0), Some(1200)), (Some(2), Some(2100))] {
            let (mut cleaned, mut absent) = (before.clone(), before.clone());
            cleaned.forget(slot);
            cleaned.merge(&absent, TODAY_S);
            absent.merge(&cleaned, TODAY_S);
            assert_eq!((wait_ms(&cleaned), &absent), (wanted, &cleaned));
        }
    }
}
