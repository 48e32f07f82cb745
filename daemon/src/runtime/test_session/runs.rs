//! The runs against one target: wait until all its links are heard, schedule a fault, collect the verdicts, begin again.
//!
//! Pure: events in, the time of the fault out.

use ringbeat_common::event::Event;
use ringbeat_control::{TestLinkReport, TestSample, TestTargetReport};

/// Samples of one link that wait for a poll. A run beyond that is repeated.
const SAMPLES_MAX: usize = 256;
/// 2^64 divided by the golden ratio. Its multiples spread the faults evenly over the probe interval, for any number of runs.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// One target of a session.
#[derive(Debug)]
pub(super) struct TargetRuns {
    /// When its links fall silent; 0 for never.
    pub(super) fault_ns: u64,
    /// False alarms, and the samples since the last poll.
    pub(super) report: TestTargetReport,
    /// When the timer first sees the session. No fault may come before.
    pub(super) watched_from_ns: u64,
    runs_left: u32,
    phase: u64,
    is_heard: Vec<bool>,
    /// The verdicts of the current run.
    pending: Vec<Option<TestSample>>,
}

impl TargetRuns {
    pub(super) fn new(links: Vec<TestLinkReport>, runs: u32) -> Self {
        let (is_heard, pending) = (vec![false; links.len()], vec![None; links.len()]);
        let report = TestTargetReport { links, ..TestTargetReport::default() };
        Self { fault_ns: 0, report, watched_from_ns: 0, runs_left: runs, phase: 0, is_heard, pending }
    }

    /// Takes an event of the target's link number `link`, which the main loop has read at `now_ns`.
    pub(super) fn take(&mut self, link: usize, event: &Event, now_ns: u64) {
        self.is_heard[link] = event.to != 0;
        if event.to != 0 {
            return self.schedule(now_ns);
        }
        let is_all_late = !self.is_heard.contains(&true);
        let fault_ns = event.unanswered_ns;
        if fault_ns == 0 || event.stamp_ns < fault_ns {
            self.report.links[link].false_alarms += 1;
            self.report.false_alarms += u64::from(is_all_late);
        } else if fault_ns == self.fault_ns {
            self.pending[link] = Some(TestSample {
                verdict_ns: event.stamp_ns - fault_ns,
                event_ns: now_ns.saturating_sub(fault_ns),
                credit_ns: event.credit_ns,
            });
        }
        if is_all_late && self.fault_ns != 0 {
            self.finish_run();
        }
    }

    fn schedule(&mut self, now_ns: u64) {
        if self.fault_ns != 0 || self.runs_left == 0 || self.is_heard.contains(&false) {
            return;
        }
        let interval_ns = self.report.links.iter().map(|link| link.interval_us * 1000).max().unwrap_or(1);
        self.phase = self.phase.wrapping_add(GOLDEN_STEP);
        let offset_ns = ((u128::from(self.phase) * u128::from(interval_ns)) >> 64) as u64;
        // At least one whole interval of normal traffic comes first.
        self.fault_ns = (now_ns.max(self.watched_from_ns) / interval_ns + 2) * interval_ns + offset_ns;
    }

    /// A run counts only if every link was heard until the fault.
    fn finish_run(&mut self) {
        let has_room = self.report.links.iter().all(|link| link.samples.len() < SAMPLES_MAX);
        if has_room && !self.pending.contains(&None) {
            self.runs_left -= 1;
            for (link, sample) in self.report.links.iter_mut().zip(&self.pending) {
                link.samples.extend(sample);
            }
        }
        self.pending.fill(None);
        self.fault_ns = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const HEARD: Event = Event {
        stamp_ns: 0,
        cell: 0,
        by_timer: 0,
        from: 0,
        to: ringbeat_common::watch::state::HEARD,
        heard_ns: 0,
        unanswered_ns: 0,
        credit_ns: 0,
        incarnation: 0,
        daemon_age_us: 0,
        flags: 0,
    };

    fn two_links(runs: u32) -> TargetRuns {
        let link = TestLinkReport { interval_us: 5000, ..TestLinkReport::default() };
        let mut target = TargetRuns::new(vec![link; 2], runs);
        target.take(0, &HEARD, 100 * MS);
        assert_eq!(target.fault_ns, 0, "one link is not heard yet");
        target.take(1, &HEARD, 100 * MS);
        target
    }

    fn late(target: &mut TargetRuns, link: usize, stamp_ns: u64) {
        let event = Event { stamp_ns, unanswered_ns: target.fault_ns, ..Event::default() };
        target.take(link, &event, stamp_ns + 70);
    }

    #[test]
    fn a_run_ends_with_the_last_verdict() {
        let mut target = two_links(1);
        let fault_ns = target.fault_ns;
        assert!((110 * MS..115 * MS).contains(&fault_ns));
        late(&mut target, 1, fault_ns + 17 * MS);
        assert_eq!(target.fault_ns, fault_ns);
        late(&mut target, 0, fault_ns + 19 * MS);
        let sample = TestSample { verdict_ns: 19 * MS, event_ns: 19 * MS + 70, credit_ns: 0 };
        assert_eq!(target.report.links[0].samples, [sample]);
        (0..2).for_each(|link| target.take(link, &HEARD, 200 * MS));
        assert_eq!((target.fault_ns, target.report.false_alarms), (0, 0));
    }

    #[test]
    fn a_run_with_a_false_alarm_is_repeated() {
        let mut target = two_links(1);
        let fault_ns = target.fault_ns;
        late(&mut target, 0, fault_ns - 1);
        late(&mut target, 1, fault_ns + 19 * MS);
        assert!(target.report.links.iter().all(|link| link.samples.is_empty()));
        assert_eq!((target.report.links[0].false_alarms, target.report.false_alarms), (1, 0));
        (0..2).for_each(|link| target.take(link, &HEARD, 200 * MS));
        assert!(target.fault_ns > 200 * MS);
    }

    #[test]
    fn a_peer_is_lost_only_with_all_its_links() {
        let mut target = two_links(0);
        late(&mut target, 0, 110 * MS);
        target.take(0, &HEARD, 111 * MS);
        late(&mut target, 1, 112 * MS);
        assert_eq!(target.report.false_alarms, 0);
        late(&mut target, 0, 113 * MS);
        assert_eq!((target.report.links[0].false_alarms, target.report.false_alarms), (2, 1));
    }
}
