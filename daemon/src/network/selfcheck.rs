//! Finds XDP programs that are attached and do not work. Pure: counts and times in, verdicts out.
//!
//! A driver can lose its program while the kernel still shows it (vmxnet3 after down and up): then probes reach the socket.
//! Or it drops what XDP sends back (a veth whose other end has no program): only the peers can see that, so they report it.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::maps::Counters;

/// So many probes at the socket, over so long, are more than those of one attachment's gap.
const STRAYS_MIN: u32 = 3;
const STRAYS_SPAN_NS: u64 = 200_000_000;
/// Evidence older than this is forgotten: five times the longest interval.
const FORGET_NS: u64 = 10_000_000_000;
/// A peer is reported after so many probes each way, and so long, without one answer.
const PROBES_MIN: u64 = 4;
const WINDOW_NS: u64 = 400_000_000;
/// Two reports change the datapath. On a link with a long timeout they must outlast the delays that it tolerates, up to a lease.
const WINDOW_MAX_NS: u64 = 1_000_000_000;
/// The first word of a report; no message of membership begins like that, and earlier releases ignore it.
const MAGIC: [u8; 8] = *b"RBNOANS1";

/// How a link's XDP program fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// Authentic probes reach the socket.
    NotReceiving,
    /// A peer gets this node's probes and none of its answers.
    AnswersLost,
}

/// The message "your answers on this link do not arrive".
pub fn report(link: u8) -> Vec<u8> {
    [MAGIC, u64::from(link).to_le_bytes()].concat()
}

/// The link that a message reports; none if it is no such report.
pub fn reported_link(message: &[u8]) -> Option<u8> {
    message.strip_prefix(&MAGIC)?.first().copied()
}

/// The evidence about one link. It starts anew whenever the link's datapath changes.
#[derive(Clone, Debug)]
pub struct LinkCheck {
    /// Probes at the socket: how many, the time of the first, and of the last.
    strays: (u32, u64, u64),
    /// For each peer: its counters when it last answered or was reported, and that time.
    windows: Vec<Option<(Counters, u64)>>,
    /// For each peer: how many of its probes were answered at its last report, and that time.
    reports: Vec<Option<(u64, u64)>>,
}

impl Default for LinkCheck {
    fn default() -> Self {
        Self { strays: (0, 0, 0), windows: vec![None; NODES_MAX], reports: vec![None; NODES_MAX] }
    }
}

impl LinkCheck {
    /// An authentic probe has reached the socket. True if XDP does not see the link's frames.
    pub fn stray(&mut self, now_ns: u64) -> bool {
        let (count, first_ns, last_ns) = self.strays;
        let is_new = count == 0 || now_ns > last_ns + FORGET_NS;
        self.strays = if is_new { (1, now_ns, now_ns) } else { (count + 1, first_ns, now_ns) };
        let is_sure = self.strays.0 >= STRAYS_MIN && now_ns >= self.strays.1 + STRAYS_SPAN_NS;
        if is_sure {
            self.strays.0 = 0;
        }
        is_sure
    }

    /// Takes a peer's counters. True if it is to be sent a report.
    pub fn lacks_answers(&mut self, slot: u8, now: Counters, timeout_ns: u64, now_ns: u64) -> bool {
        let window = &mut self.windows[usize::from(slot) % NODES_MAX];
        let Some((then, since_ns)) = window.filter(|(then, _)| then.answers == now.answers) else {
            *window = Some((now, now_ns));
            return false;
        };
        // A probe proves life only if it returns a fresh stamp, so frames do pass both ways.
        let proven = |counters: Counters| counters.probes_answered.saturating_sub(counters.unproven);
        let is_lacking = now_ns >= since_ns + (timeout_ns / 2).clamp(WINDOW_NS, WINDOW_MAX_NS)
            && now.probes_sent >= then.probes_sent + PROBES_MIN
            && proven(now) >= proven(then) + PROBES_MIN;
        if is_lacking {
            *window = Some((now, now_ns));
        }
        is_lacking
    }

    /// A peer has sent a report. True if its probes were answered since its last one; else it is its probes that are lost.
    pub fn reported(&mut self, slot: u8, counters: Counters, now_ns: u64) -> bool {
        let answered = counters.probes_answered;
        let before = self.reports[usize::from(slot) % NODES_MAX].replace((answered, now_ns));
        before.is_some_and(|(then, at_ns)| now_ns <= at_ns + FORGET_NS && answered >= then + PROBES_MIN - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn counters(probes_sent: u64, answers: u64, probes_answered: u64) -> Counters {
        Counters { probes_sent, answers, probes_answered, ..Counters::default() }
    }

    #[test]
    fn a_burst_at_the_socket_is_no_fault_and_a_stream_is() {
        let mut check = LinkCheck::default();
        assert!(!(0..50).any(|ms| check.stray(ms * MS)), "the gap of an attachment");
        assert!(!check.stray(60_000 * MS), "the burst is forgotten");
        assert_eq!((1..100).find(|step| check.stray((60_000 + 5 * step) * MS)), Some(40));
    }

    #[test]
    fn only_a_peer_that_probes_and_never_answers_is_reported() {
        let reports = |at: fn(u64) -> Counters| {
            let mut check = LinkCheck::default();
            (0..=10).filter(|look| check.lacks_answers(1, at(look * 20), 20 * MS, look * 100 * MS)).count()
        };
        assert_eq!(reports(|beats| counters(beats, 0, beats)), 2);
        assert_eq!(reports(|beats| counters(beats, beats / 20, beats)), 0, "a lossy link");
        assert_eq!(reports(|beats| counters(beats, 0, 0)), 0, "a dead peer");
        assert_eq!(
            reports(|beats| Counters { unproven: beats, ..counters(beats, 0, beats) }),
            0,
            "a one-way cut"
        );
    }

    #[test]
    fn answers_may_be_as_late_as_the_timeout_allows() {
        let reports = |timeout_ms: u64| {
            let mut check = LinkCheck::default();
            let lacks = |look: &u64| {
                check.lacks_answers(1, counters(*look, 0, *look), timeout_ms * MS, look * 100 * MS)
            };
            (0..20).filter(lacks).count()
        };
        assert_eq!([500, 2000, 60_000].map(reports), [4, 1, 1]);
    }

    #[test]
    fn a_report_counts_only_if_answers_were_sent() {
        let mut check = LinkCheck::default();
        assert!(!check.reported(1, counters(0, 0, 10), 0), "the first");
        assert!(!check.reported(1, counters(0, 0, 10), 400 * MS), "its probes do not arrive");
        assert!(check.reported(1, counters(0, 0, 90), 800 * MS));
        assert_eq!((reported_link(&report(3)), reported_link(b"RBKEYS01\x03")), (Some(3), None));
    }
}
