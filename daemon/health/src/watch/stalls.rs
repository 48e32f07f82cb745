//! Notices that the daemon itself has stalled.
//!
//! A command that has waited at the socket meanwhile is answered before the peers are heard, from the state before the stall.

use super::SECOND_NS;
use crate::{Fault, FaultKind};

/// After a shorter stall, the state is as recent as `mon` promises.
const STALL_MIN_NS: u64 = 3 * SECOND_NS;
/// By then the daemon has compared its view with those of its peers.
const CATCH_UP_NS: u64 = SECOND_NS / 2;

/// The gaps between the rounds of the main loop.
#[derive(Debug, Default)]
pub struct StallWatch {
    last_round_ns: Option<u64>,
    outdated_until_ns: u64,
}

impl StallWatch {
    /// To be called in each round.
    pub fn note_round(&mut self, now_ns: u64) {
        if self.is_round_overdue(now_ns) {
            self.outdated_until_ns = now_ns + CATCH_UP_NS;
        }
        self.last_round_ns = Some(now_ns);
    }

    /// For the daemon's status, while that may be outdated.
    pub fn fault(&self, now_ns: u64) -> Option<Fault> {
        let is_outdated: bool = self.is_round_overdue(now_ns) || now_ns < self.outdated_until_ns;
        is_outdated.then(|| Fault::new(FaultKind::AnswerOutdated))
    }

    fn is_round_overdue(&self, now_ns: u64) -> bool {
        self.last_round_ns.is_some_and(|last_ns| now_ns >= last_ns + STALL_MIN_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_answers_right_after_a_long_stall_have_the_warning() {
        let mut watch = StallWatch::default();
        for (at_ms, warns) in
            [(9000, false), (11_000, false), (15_000, true), (15_400, true), (15_500, false)]
        {
            let now_ns = at_ms * 1_000_000;
            assert_eq!(watch.fault(now_ns).is_some(), warns, "before the round at {at_ms}");
            watch.note_round(now_ns);
            assert_eq!(watch.fault(now_ns).is_some(), warns, "after the round at {at_ms}");
        }
    }
}
