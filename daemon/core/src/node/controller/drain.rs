//! The wait before a restart by signal: running actions end, and the next ones do not begin.

use std::collections::VecDeque;

use super::Output;

/// Actions are held for so long, in ns. The daemon exits much earlier, unless the restart is refused.
const HOLD_NS: u64 = 2_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Drain {
    pub(super) is_waiting: bool,
    hold_until_ns: u64,
    held: VecDeque<Output>,
}

impl Drain {
    /// Nothing is in progress. The end of one action usually leads to the next, which the exit would kill.
    pub(super) const fn end(&mut self, now_ns: u64) {
        self.is_waiting = false;
        self.hold_until_ns = now_ns + HOLD_NS;
    }

    /// The restart was refused, and the daemon shuts down instead.
    pub(super) const fn cancel(&mut self) {
        self.hold_until_ns = 0;
    }

    pub(super) const fn is_holding(&self, now_ns: u64) -> bool {
        now_ns < self.hold_until_ns
    }

    /// The next output to carry out. Those for agents keep their order.
    pub(super) fn next(&mut self, outputs: &mut VecDeque<Output>, now_ns: u64) -> Option<Output> {
        if !self.is_holding(now_ns) {
            return self.held.pop_front().or_else(|| outputs.pop_front());
        }
        loop {
            match outputs.pop_front()? {
                output @ (Output::Run { .. }
                | Output::Device(_)
                | Output::Cancel(_)
                | Output::CancelReload(_)
                | Output::CancelDevice(_)) => {
                    self.held.push_back(output);
                }
                output => return Some(output),
            }
        }
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        (self.is_holding(now_ns) || !self.held.is_empty()).then_some(self.hold_until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_wait_after_the_drain_and_are_released_if_the_daemon_stays() {
        let mut outputs = VecDeque::from([Output::Cancel(1), Output::Cancel(2), Output::Released]);
        let mut drain = Drain { is_waiting: true, ..Drain::default() };
        assert!(matches!(drain.next(&mut outputs, 5), Some(Output::Cancel(1))));

        drain.end(10);
        assert!(matches!(drain.next(&mut outputs, 10), Some(Output::Released)));
        assert!(drain.next(&mut outputs, 10).is_none());

        let end_ns = drain.next_timeout(10).expect("an end");
        outputs.push_back(Output::Cancel(3));
        assert!(matches!(drain.next(&mut outputs, end_ns), Some(Output::Cancel(2))));
        assert!(matches!(drain.next(&mut outputs, end_ns), Some(Output::Cancel(3))));
    }
}
