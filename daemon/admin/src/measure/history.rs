//! The last day of one peer's heartbeats on one link, in bounded memory. Pure.
//!
//! Three rings hold seconds, minutes and ten minutes. A bucket keeps its worst second, so a near miss survives in all three.

use std::collections::VecDeque;

use ringbeat_control::HistorySpan;
use serde::{Deserialize, Serialize};

use super::{Hearing, PeerHearing};

/// A plot has the digits below this number, for the share of the timeout that the longest silence has used.
pub const PLOT_LEVELS: u8 = 8;
/// [`EdgeRecorder::hearing`] covers so many seconds.
const RECENT_S: usize = 10;

/// One second of heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub struct EdgeSecond {
    /// At its end.
    pub state: Hearing,
    /// The longest silence that has ended in it, or still lasts.
    pub silence_us: u32,
    /// The link's timeout.
    pub timeout_us: u32,
    /// Probes sent.
    pub sent: u32,
    /// Probes that got no answer.
    pub lost: u32,
    /// The shortest, median and longest round trip; zeros without an answer.
    pub round_trips_us: [u32; 3],
}

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// The silence that came nearest to the timeout without reaching it: its share in permille, its length, and its second.
    nearest: (u16, u32, u32),
    /// A silence was as long as the timeout.
    has_timeout: bool,
    /// Such silences that began in it.
    timeouts: u32,
    sent: u32,
    lost: u32,
    /// 0 for none.
    best_us: u32,
    worst_us: u32,
}

impl Bucket {
    fn merge(self, other: &Self) -> Self {
        let bests = [self.best_us, other.best_us].into_iter().filter(|us| *us != 0);
        Self {
            nearest: self.nearest.max(other.nearest),
            has_timeout: self.has_timeout || other.has_timeout,
            timeouts: self.timeouts.saturating_add(other.timeouts),
            sent: self.sent.saturating_add(other.sent),
            lost: self.lost.saturating_add(other.lost),
            best_us: bests.min().unwrap_or(0),
            worst_us: self.worst_us.max(other.worst_us),
        }
    }

    fn symbol(self) -> char {
        match self.nearest {
            _ if self.has_timeout => 'X',
            (_, 0, _) => ' ',
            (permille, ..) => char::from(b'0' + (permille * u16::from(PLOT_LEVELS) / 1000) as u8),
        }
    }
}

/// Records one peer on one link.
#[derive(Debug, Default)]
pub struct EdgeRecorder {
    /// By span, the newest bucket first.
    rings: [VecDeque<Bucket>; 3],
    last: EdgeSecond,
    last_s: u32,
}

/// A node's answer about all its peers and links.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeHistory {
    /// What the plots and figures cover.
    pub span: HistorySpan,
    /// By link, then by peer.
    pub edges: Vec<EdgeHistory>,
}

/// One peer on one link during a span.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct EdgeHistory {
    /// The link's id.
    pub link: u8,
    /// The peer's name.
    pub peer: String,
    /// Now.
    pub state: Hearing,
    /// Now.
    pub timeout_us: u32,
    /// The longest silence of the last second.
    pub silence_us: u32,
    /// The median of the last second; 0 for none.
    pub round_trip_us: u32,
    /// The shortest round trip; 0 for none.
    pub best_us: u32,
    /// The longest round trip.
    pub worst_us: u32,
    /// The least margin that a silence has left without reaching the timeout.
    pub least_margin_us: Option<u32>,
    /// How long ago that was.
    pub least_margin_age_s: u32,
    /// The silences that have reached the timeout.
    pub timeouts: u32,
    /// The share of unanswered probes.
    pub loss_percent: f64,
    /// A character for each part of the span, the oldest first: a [digit](PLOT_LEVELS), `X` for a timeout, or a blank for no data.
    pub plot: String,
}

impl EdgeRecorder {
    /// Takes the second that has ended at `now_s`, by a clock that never steps.
    pub fn record(&mut self, second: EdgeSecond, now_s: u32) {
        let is_timeout = |second: &EdgeSecond| second.silence_us >= second.timeout_us.max(1);
        let has_timeout: bool = is_timeout(&second);
        let permille = || (u64::from(second.silence_us) * 1000 / u64::from(second.timeout_us.max(1))) as u16;
        let bucket = Bucket {
            nearest: if has_timeout { (0, 0, 0) } else { (permille(), second.silence_us, now_s) },
            has_timeout,
            timeouts: u32::from(has_timeout && (self.last.state == Hearing::Up || self.rings[0].is_empty())),
            sent: second.sent,
            lost: second.lost,
            best_us: second.round_trips_us[0],
            worst_us: second.round_trips_us[2],
        };
        for (span, ring) in HistorySpan::ALL.into_iter().zip(&mut self.rings) {
            let (width_s, length) = span.ring();
            let passed: usize = (now_s / width_s).saturating_sub(self.last_s / width_s) as usize;
            ring.reserve_exact(length - ring.len());
            for _ in 0..if ring.is_empty() { 1 } else { passed.min(length) } {
                ring.truncate(length - 1);
                ring.push_front(Bucket::default());
            }
            ring[0] = ring[0].merge(&bucket);
        }
        (self.last, self.last_s) = (second, now_s);
    }

    /// The state now, with the worst of the last seconds.
    pub fn hearing(&self, id: u8) -> PeerHearing {
        let recent: Bucket = self.rings[0].iter().take(RECENT_S).fold(Bucket::default(), Bucket::merge);
        PeerHearing {
            id,
            state: self.last.state,
            round_trip_us: self.last.round_trips_us[1],
            silence_us: if recent.has_timeout { self.last.timeout_us } else { recent.nearest.1 },
            loss_permille: (loss_percent(recent) * 10.0).ceil() as u16,
        }
    }

    /// Without the link and the peer.
    pub fn history(&self, span: HistorySpan, columns: usize) -> EdgeHistory {
        let (ring, length) = (&self.rings[span as usize], span.ring().1);
        let sum =
            |from: usize, to: usize| ring.iter().take(to).skip(from).fold(Bucket::default(), Bucket::merge);
        let column = |age: usize| {
            let from: usize = age * length / columns;
            sum(from, ((age + 1) * length / columns).max(from + 1)).symbol()
        };
        let all: Bucket = sum(0, length);
        let (permille, silence_us, at_s) = all.nearest;
        // The timeout may have been another one then.
        let was_the_same: bool =
            u64::from(silence_us) * 1000 / u64::from(self.last.timeout_us.max(1)) == u64::from(permille);
        // Then its margin is given as the same share of the present timeout.
        let used_us: u32 = if was_the_same {
            silence_us
        } else {
            (u64::from(self.last.timeout_us) * u64::from(permille) / 1000) as u32
        };
        EdgeHistory {
            state: self.last.state,
            timeout_us: self.last.timeout_us,
            silence_us: self.last.silence_us,
            round_trip_us: self.last.round_trips_us[1],
            best_us: all.best_us,
            worst_us: all.worst_us,
            least_margin_us: (silence_us != 0).then(|| self.last.timeout_us.saturating_sub(used_us)),
            least_margin_age_s: self.last_s.saturating_sub(at_s),
            timeouts: all.timeouts,
            loss_percent: loss_percent(all),
            plot: (0..columns).rev().map(column).collect(),
            ..EdgeHistory::default()
        }
    }
}

fn loss_percent(bucket: Bucket) -> f64 {
    (f64::from(bucket.lost) * 100.0 / f64::from(bucket.sent.max(1))).min(100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u32 = 3600;

    fn second(silence_us: u32) -> EdgeSecond {
        let state = if silence_us > 1_000_000 { Hearing::Down } else { Hearing::Up };
        EdgeSecond { state, silence_us, timeout_us: 20_000, sent: 200, lost: 0, round_trips_us: [10, 20, 30] }
    }

    #[test]
    fn last_nights_near_miss_outlasts_a_reboot_of_the_peer_and_is_gone_after_a_day() {
        let mut recorder = EdgeRecorder::default();
        for now_s in 0..40 * HOUR {
            let is_rebooting = (12 * HOUR..12 * HOUR + 90).contains(&now_s);
            recorder.record(
                second(if now_s == 10 * HOUR {
                    19_000
                } else if is_rebooting {
                    9_000_000
                } else {
                    5000
                }),
                now_s,
            );
            if now_s == 18 * HOUR {
                let day = recorder.history(HistorySpan::Day, 24);
                assert_eq!(
                    (day.least_margin_us, day.least_margin_age_s, day.timeouts),
                    (Some(1000), 8 * HOUR, 1)
                );
                assert_eq!(day.plot, "     222222222272X222222");
                assert_eq!(recorder.history(HistorySpan::Hours, 200).least_margin_us, Some(15_000));
            }
        }
        assert_eq!(recorder.history(HistorySpan::Day, 24).least_margin_us, Some(15_000));
        assert_eq!(recorder.rings.each_ref().map(VecDeque::capacity), [120, 120, 144]);
    }

    #[test]
    fn seconds_without_a_sample_stay_blank_and_two_short_outages_count_twice() {
        let mut recorder = EdgeRecorder::default();
        for (now_s, silence_us) in [(500, 5000), (503, 30_000), (504, 30_000)] {
            recorder.record(second(silence_us), now_s);
        }
        let minutes = recorder.history(HistorySpan::Minutes, 120);
        assert_eq!((minutes.plot.trim_start(), minutes.timeouts), ("2  XX", 2));
        assert_eq!(recorder.hearing(2).silence_us, 20_000);
    }
}
