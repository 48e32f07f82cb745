//! Judges the loss of heartbeats to one peer on one link, while that path is up.

use std::collections::VecDeque;

/// From this share on, a link is lossy. `top` and `cluster qualify` use the same limit.
pub const LOSSY_PERMILLE: u16 = 10;
const WINDOW_S: usize = 60;
/// One burst spans two seconds at most, and is no lasting loss.
const LOSSY_SECONDS_MIN: usize = 3;
/// The loss has ended after so many clean seconds, if it would have cost so many of their probes.
const CLEAN_SECONDS_MIN: usize = 10;
const MISSING_LOSSES: u64 = 5;

/// The last minute of one path.
#[derive(Debug, Default)]
pub struct LossWatch {
    /// The probes that were sent and lost in each second, the latest first.
    seconds: VecDeque<(u32, u32)>,
    percent: Option<u64>,
}

fn totals<'a>(seconds: impl Iterator<Item = &'a (u32, u32)>) -> (u64, u64) {
    seconds.fold((0, 0), |sum, (sent, lost)| (sum.0 + u64::from(*sent), sum.1 + u64::from(*lost)))
}

impl LossWatch {
    /// Takes one second. The probes of an outage are not to be counted.
    pub fn record(&mut self, sent: u32, lost: u32) {
        if self.seconds.is_empty() && lost == 0 {
            return;
        }
        self.seconds.truncate(WINDOW_S - 1);
        self.seconds.push_front((sent, lost));
        // The window begins with its first loss, so that a clean past does not delay the verdict.
        while self.seconds.pop_back_if(|(_, lost)| *lost == 0).is_some() {}

        let clean: usize = self.seconds.iter().take_while(|(_, lost)| *lost == 0).count();
        let (clean_sent, _) = totals(self.seconds.iter().take(clean));
        let (sent, lost) = totals(self.seconds.iter());
        if clean >= CLEAN_SECONDS_MIN && clean_sent * lost >= MISSING_LOSSES * (sent - clean_sent) {
            self.seconds.clear();
        }
        let is_lossy: bool = self.seconds.iter().filter(|(_, lost)| *lost > 0).count() >= LOSSY_SECONDS_MIN
            && lost * 1000 >= sent * u64::from(LOSSY_PERMILLE);
        // Each change of the figure crosses the ring, so small ones are left out.
        let percent: u64 = (lost * 100).div_ceil(sent.max(1)).min(100);
        let shown = self.percent.filter(|shown| shown.abs_diff(percent) * 3 <= *shown).unwrap_or(percent);
        self.percent = is_lossy.then_some(shown);
    }

    /// The share of lost probes in percent, if the path is lossy.
    pub const fn percent(&self) -> Option<u64> {
        self.percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until the verdict changes, while one of so many probes is lost.
    fn seconds_until_change(watch: &mut LossWatch, rate: u32, one_of: u32) -> Option<u32> {
        let before = watch.percent().is_some();
        (1..=300).find(|second| {
            watch.record(rate, second * rate / one_of - (second - 1) * rate / one_of);
            watch.percent().is_some() != before
        })
    }

    #[test]
    fn five_percent_are_found_at_any_rate_and_their_end_too() {
        for rate in [10, 200, 4000] {
            let mut watch = LossWatch::default();
            assert!(seconds_until_change(&mut watch, rate, 20).is_some_and(|seconds| seconds <= 6), "{rate}");
            assert_eq!(seconds_until_change(&mut watch, rate, 20), None);
            assert!(watch.percent().is_some_and(|percent| (4..=7).contains(&percent)), "{watch:?}");
            assert!(
                seconds_until_change(&mut watch, rate, u32::MAX).is_some_and(|seconds| seconds <= 11),
                "{rate}"
            );
        }
    }

    #[test]
    fn one_burst_and_a_rare_loss_are_no_fault() {
        let mut watch = LossWatch::default();
        watch.record(10, 8);
        watch.record(10, 5);
        assert_eq!((watch.percent(), seconds_until_change(&mut watch, 10, u32::MAX)), (None, None));
        assert_eq!(seconds_until_change(&mut watch, 200, 500), None);
    }
}
