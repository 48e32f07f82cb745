//! The wait before a restart by signal: running actions end, and the next ones do not begin.

use std::collections::VecDeque;

use ringbeat_core::node::controller::Output;

/// Interval of polling for the end of scripts, in ns.
const POLL_NS: u64 = 10_000_000;
/// Orders are held for so long, in ns. The daemon exits much earlier, unless the restart is refused.
const HOLD_NS: u64 = 2_000_000_000;

/// The state of the wait.
#[derive(Default)]
pub(super) struct Drain {
    is_waiting: bool,
    hold_until_ns: u64,
    held: VecDeque<Output>,
}

impl Drain {
    pub(super) fn begin(&mut self) {
        self.is_waiting = true;
    }

    /// True once, when the wait ends. The end of one action usually leads to the next, which the exit would kill.
    pub(super) fn ends(&mut self, is_idle: impl FnOnce() -> bool, now_ns: u64) -> bool {
        let ends = self.is_waiting && is_idle();
        if ends {
            (self.is_waiting, self.hold_until_ns) = (false, now_ns + HOLD_NS);
        }
        ends
    }

    /// The next output to carry out. Orders for agents and scripts keep their sequence.
    pub(super) fn next(&mut self, mut poll: impl FnMut() -> Option<Output>, now_ns: u64) -> Option<Output> {
        if now_ns >= self.hold_until_ns {
            return self.held.pop_front().or_else(poll);
        }
        loop {
            match poll()? {
                order @ (Output::Run { .. }
                | Output::Device(_)
                | Output::Script { .. }
                | Output::Cancel(_)) => self.held.push_back(order),
                output => return Some(output),
            }
        }
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let release = (!self.held.is_empty()).then_some(self.hold_until_ns);
        self.is_waiting.then_some(now_ns + POLL_NS).or(release)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_wait_after_the_drain_and_are_released_if_the_daemon_stays() {
        let mut outputs = VecDeque::from([Output::Cancel(1), Output::Cancel(2), Output::Released]);
        let mut drain = Drain::default();
        drain.begin();
        assert!(!drain.ends(|| false, 5));
        assert!(matches!(drain.next(|| outputs.pop_front(), 5), Some(Output::Cancel(1))));

        assert!(drain.ends(|| true, 10));
        assert!(matches!(drain.next(|| outputs.pop_front(), 10), Some(Output::Released)));
        assert!(drain.next(|| outputs.pop_front(), 10).is_none());

        let end_ns = drain.next_timeout(10).unwrap();
        outputs.push_back(Output::Cancel(3));
        assert!(matches!(drain.next(|| outputs.pop_front(), end_ns), Some(Output::Cancel(2))));
        assert!(matches!(drain.next(|| outputs.pop_front(), end_ns), Some(Output::Cancel(3))));
    }
}
