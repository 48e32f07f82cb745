//! Finds the gaps in a stream of answers. Pure.

/// Gaps that are kept until they are taken. A lossy link must not fill the memory.
const GAPS_MAX: usize = 100_000;

/// A time in which probes went unanswered. All times are in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The last answer before it.
    pub from_ns: u64,
    /// The first answer after it.
    pub to_ns: u64,
    /// The time between the two less one interval, which passes between any two answers. It is within one interval of the truth.
    pub outage_ns: u64,
    /// The longest delay of a probe in it. The outage may be too long by that much.
    pub stall_ns: u64,
    /// The MAC address that has answered since, where the method shows it.
    pub answered_by: Option<[u8; 6]>,
}

/// Counts probes and answers.
#[derive(Clone, Debug, Default)]
pub struct GapMeter {
    interval_ns: u64,
    /// Probes sent.
    pub probes: u64,
    /// Answers received.
    pub answers: u64,
    /// When the first answer came.
    pub first_answer_ns: Option<u64>,
    /// When the last answer came.
    pub answered_ns: Option<u64>,
    /// The longest delay of any probe.
    pub stall_max_ns: u64,
    /// Since the last answer: the probes, when the last one left, and their longest delay.
    waiting: (u64, u64, u64),
    gaps: Vec<Gap>,
}

impl GapMeter {
    /// For probes at this interval.
    pub fn new(interval_ns: u64) -> Self {
        Self { interval_ns, ..Self::default() }
    }

    /// A probe has left, `late_ns` after its time.
    pub fn sent(&mut self, now_ns: u64, late_ns: u64) {
        self.probes += 1;
        self.stall_max_ns = self.stall_max_ns.max(late_ns);
        self.waiting = (self.waiting.0 + 1, now_ns, self.waiting.2.max(late_ns));
    }

    /// An answer has come.
    pub fn answered(&mut self, now_ns: u64, sender: Option<[u8; 6]>) {
        if let Some(gap) = self.gap_until(now_ns).filter(|_| self.gaps.len() < GAPS_MAX) {
            self.gaps.push(Gap { answered_by: sender, ..gap });
        }
        self.answers += 1;
        self.first_answer_ns.get_or_insert(now_ns);
        (self.answered_ns, self.waiting) = (Some(now_ns), (0, 0, 0));
    }

    /// The gap that no answer has ended yet, up to the last probe.
    pub fn open_gap(&self) -> Option<Gap> {
        self.gap_until(self.waiting.1)
    }

    /// The gaps that have ended since the last call.
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        std::mem::take(&mut self.gaps)
    }

    /// A pause of the prober is no gap, because no probe waits in it. Nor is jitter that lets two probes pass between answers.
    fn gap_until(&self, to_ns: u64) -> Option<Gap> {
        let (probes, _, stall_ns) = self.waiting;
        let from_ns: u64 = self.answered_ns?;
        let length_ns: u64 = to_ns.saturating_sub(from_ns);
        let is_long: bool = length_ns.saturating_sub(stall_ns) >= self.interval_ns * 7 / 4;
        (probes >= 2 && is_long).then(|| Gap {
            from_ns,
            to_ns,
            outage_ns: length_ns - self.interval_ns,
            stall_ns,
            answered_by: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes every 10 ns from `phase` on, of which those outside the outage are answered at once.
    fn measure(phase: u64, outage: std::ops::Range<u64>) -> GapMeter {
        let mut meter = GapMeter::new(10);
        for now in (phase..1000).step_by(10) {
            meter.sent(now, 0);
            if !outage.contains(&now) {
                meter.answered(now, None);
            }
        }
        meter
    }

    #[test]
    fn an_outage_is_measured_to_one_interval_at_any_phase() {
        for (phase, length) in (0..10).flat_map(|phase| [10, 37, 255].map(|length| (phase, length))) {
            let gaps = measure(phase, 300..300 + length).take_gaps();
            assert!(
                gaps.len() == 1 && gaps[0].outage_ns.abs_diff(length) < 10,
                "{phase}, {length}: {gaps:?}"
            );
        }
    }

    #[test]
    fn an_outage_that_lasts_is_open_and_one_before_the_first_answer_is_none() {
        let mut lasting = measure(0, 500..2000);
        assert_eq!((lasting.take_gaps(), lasting.open_gap().map(|gap| gap.outage_ns)), (vec![], Some(490)));
        let mut late = measure(0, 0..500);
        assert_eq!((late.take_gaps(), late.open_gap(), late.first_answer_ns), (vec![], None, Some(500)));
    }

    #[test]
    fn a_stall_of_the_prober_is_no_outage() {
        let mut meter = measure(0, 0..0);
        meter.sent(1500, 500);
        meter.sent(1501, 0);
        meter.answered(1502, None);
        assert_eq!((meter.take_gaps(), meter.stall_max_ns), (vec![], 500));
    }
}
