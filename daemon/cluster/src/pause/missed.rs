//! Finds the pauses that this node's clock has missed, by a peer's clock.
//!
//! An answer's *transit* is the time of its receipt here less the peer's stamp in it. A delay on the way only adds to that. So a
//! transit that falls by more than clocks can drift apart means that the peer's clock ran while this node's did not.

use super::PAUSE_MIN_MS;

/// A transit, and when it was read, in ns.
#[derive(Clone, Copy, Debug)]
struct TransitSample {
    transit_ns: u64,
    at_ns: u64,
}

/// The last transits of one peer's incarnation on one link.
#[derive(Clone, Debug, Default)]
pub struct MissedTime {
    source: (u64, u8),
    /// The latest first. With two, the answer after a delayed one is no evidence.
    samples: [Option<TransitSample>; 2],
}

impl MissedTime {
    /// Takes the latest transit from `source`, which is an incarnation and a link. Returns the time that it proves to be missed, in ns.
    pub fn observe(&mut self, source: (u64, u8), transit_ns: u64, now_ns: u64) -> Option<u64> {
        if std::mem::replace(&mut self.source, source) != source {
            self.samples = [None; 2];
        }
        if transit_ns == 0 || self.samples[0].is_some_and(|last| last.transit_ns == transit_ns) {
            return None;
        }
        let missed_since = |earlier: Option<TransitSample>| {
            let earlier: TransitSample = earlier?;
            let fall_ns = u64::try_from(earlier.transit_ns.wrapping_sub(transit_ns).cast_signed()).ok()?;
            // Clocks within the lease's bound differ by at most a quarter.
            let least_ns: u64 = ((now_ns - earlier.at_ns) / 4).max(u64::from(PAUSE_MIN_MS) * 1_000_000);
            (fall_ns >= least_ns).then_some(fall_ns)
        };
        let missed_ns: Option<u64> = self.samples.map(missed_since).into_iter().min().flatten();
        self.samples = [Some(TransitSample { transit_ns, at_ns: now_ns }), self.samples[0]];
        missed_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The missed times in ms, for transits in ms that are read `step_ms` apart. They lie around the point where a transit wraps.
    fn missed(step_ms: u64, transits_ms: &[i64]) -> Vec<u64> {
        let mut watch = MissedTime::default();
        let observe = |(step, transit_ms): (u64, &i64)| {
            let transit_ns = (transit_ms * 1_000_000).cast_unsigned().wrapping_add(step);
            watch.observe((1, 0), transit_ns, step * step_ms * 1_000_000).map(|ns| (ns + 500_000) / 1_000_000)
        };
        (1..).zip(transits_ms).filter_map(observe).collect()
    }

    #[test]
    fn only_a_lasting_fall_beyond_the_drift_is_a_pause() {
        assert_eq!(missed(100, &[5, 5, -795, -795, -795]), [800]);
        assert_eq!(missed(100, &[5, 5, 405, 5, 5]), [0; 0], "a delayed answer");
        assert_eq!(missed(100, &[5, 5, 805, 805, 805]), [0; 0], "the peer's own pause");
        assert_eq!(missed(100, &[5, 5, -195, -195]), [0; 0], "a short stall");
        assert_eq!(missed(5000, &[0, -1100, -2200, -3300]), [0; 0], "drift");
    }

    #[test]
    fn another_incarnation_has_another_clock() {
        let mut watch = MissedTime::default();
        for (incarnation, transit_ns) in [(1, 9_000_000_001), (1, 9_000_000_002), (2, 1)] {
            assert_eq!(watch.observe((incarnation, 0), transit_ns, 0), None);
        }
    }
}
