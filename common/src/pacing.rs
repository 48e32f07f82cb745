//! When probes are sent. The probe thread, the XDP program and the simulator share these rules.
//!
//! The lease's proof assumes nothing about them.

use crate::maps::Counters;

/// After several losses in a row, a peer is probed on all links for this long. That outlasts the repair of a link whose answers are dropped.
pub const HOLD_NS: u64 = 2_000_000_000;
const LOSSES_IN_A_ROW: u64 = 3;
/// After a single loss, for so many beats.
const HOLD_BEATS: u64 = 32;
/// Probes that are skipped in a row. The others keep the link's round-trip and loss figures current.
const SKIPS_MAX: u64 = 15;

/// One peer on one link, at the last beat.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeHistory {
    answers: u64,
    probes_answered: u64,
    unproven: u64,
    /// 0 if that beat sent a probe.
    skips: u64,
    losses: u64,
}

/// One beat, for one peer on one link.
#[derive(Clone, Copy, Debug)]
pub struct ProbeTurn {
    /// This node probes the link in any case.
    pub is_own: bool,
    /// The time.
    pub now_ns: u64,
    /// The link's interval.
    pub interval_ns: u64,
    /// [`HOLD_NS`], except in simulations.
    pub hold_ns: u64,
}

impl ProbeHistory {
    /// Whether the beat sends a probe. Until `hold_until_ns`, the peer is probed on all links.
    #[inline(always)]
    pub fn should_probe(&mut self, turn: ProbeTurn, counters: &Counters, hold_until_ns: &mut u64) -> bool {
        let is_lost =
            self.skips == 0 && counters.answers == self.answers || counters.unproven != self.unproven;
        self.losses = if is_lost { self.losses + 1 } else { 0 };
        if is_lost {
            let hold_ns =
                if self.losses < LOSSES_IN_A_ROW { HOLD_BEATS * turn.interval_ns } else { turn.hold_ns };
            *hold_until_ns = (*hold_until_ns).max(turn.now_ns + hold_ns);
        }
        let should_probe = turn.is_own
            || turn.now_ns < *hold_until_ns
            || counters.probes_answered == self.probes_answered
            || self.skips >= SKIPS_MAX;
        (self.answers, self.probes_answered, self.unproven) =
            (counters.answers, counters.probes_answered, counters.unproven);
        self.skips = if should_probe { 0 } else { self.skips + 1 };
        should_probe
    }
}

/// Moves this node's beat to that of the lowest node that it hears.
///
/// A takeover waits from the failed node's last frame to any survivor. With scattered beats, that frame is later.
#[derive(Clone, Copy, Debug, Default)]
pub struct BeatAlignment {
    /// Beats in a row that were out of step. One late probe moves nothing.
    misses: u64,
}

impl BeatAlignment {
    /// Below this range, jitter exceeds the gain. Above it, large clusters are better off without bursts.
    #[inline(always)]
    pub const fn suits(interval_ns: u64) -> bool {
        interval_ns >= 1_000_000 && interval_ns <= 10_000_000
    }

    /// With aligned beats, the last tolerated heartbeat is due at the very timeout. The detector waits this much longer.
    pub const fn margin_ns(interval_ns: u64) -> u64 {
        if Self::suits(interval_ns) { interval_ns / 8 } else { 0 }
    }

    /// Whether a node follows the probes of `sender`.
    #[inline(always)]
    pub const fn follows(own: u8, heard: u64, sender: u8) -> bool {
        sender < own && heard & ((1 << (sender & 63)) - 1) == 0
    }

    /// By how much the next interval is shortened. None is ever lengthened. `leader_ns` is the arrival of the last followed probe.
    #[inline(always)]
    pub fn shift_ns(&mut self, beat_ns: u64, leader_ns: u64, interval_ns: u64) -> u64 {
        if !Self::suits(interval_ns) || beat_ns.abs_diff(leader_ns) > 2 * interval_ns {
            return 0;
        }
        let behind_ns: u64 = (beat_ns + 2 * interval_ns - leader_ns).checked_rem(interval_ns).unwrap_or(0);
        // A node that is ahead has to go round a whole interval, so it gets more slack.
        let slack_ns: u64 = (interval_ns / 32).max(100_000);
        let is_in_step = behind_ns < slack_ns || behind_ns + 2 * slack_ns > interval_ns;
        self.misses = if is_in_step { 0 } else { self.misses + 1 };
        if self.misses > 4 { behind_ns.min(interval_ns / 4) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: u64 = 5_000_000;

    #[test]
    fn a_beat_joins_its_leader_from_any_phase() {
        for phase in (0..INTERVAL).step_by(70_000) {
            let (mut alignment, mut beat) = (BeatAlignment::default(), 100 * INTERVAL + phase);
            for _ in 0..10 {
                beat += INTERVAL - alignment.shift_ns(beat, beat - beat % INTERVAL, INTERVAL);
            }
            assert!((beat + INTERVAL / 16) % INTERVAL < INTERVAL / 10, "from {phase} to {beat}");
        }
    }

    #[test]
    fn a_late_or_silent_leader_moves_nothing() {
        let mut alignment = BeatAlignment::default();
        for beat in (100..200).map(|it| it * INTERVAL) {
            let late = if beat % (3 * INTERVAL) == 0 { 0 } else { INTERVAL / 2 };
            assert_eq!(alignment.shift_ns(beat, beat - late, INTERVAL), 0);
            assert_eq!(alignment.shift_ns(beat, INTERVAL / 2, INTERVAL), 0);
        }
    }
}
