//! The notify scripts of one resource that have yet to end. They run one at a time, in the order of the state changes.

use std::collections::VecDeque;

use ringbeat_policy::desired::{NotifyScript, NotifyState};

/// State changes that may wait for their scripts. The oldest are skipped.
const WAITING_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The scripts for each state change. No list is empty.
    waiting: VecDeque<(NotifyState, VecDeque<NotifyScript>)>,
    is_running: bool,
}

impl Queue {
    pub(super) fn is_idle(&self) -> bool {
        !self.is_running && self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, resource: &str, state: NotifyState, scripts: VecDeque<NotifyScript>) {
        self.waiting.extend((!scripts.is_empty()).then_some((state, scripts)));
        if self.waiting.len() > WAITING_MAX {
            tracing::warn!(resource, "the notify scripts are too slow; skipping a state change");
            self.waiting.pop_front();
        }
    }

    /// A late run for MASTER would take the traffic from the next holder.
    pub(super) fn skip_master(&mut self, resource: &str) {
        if self.waiting.iter().any(|(state, _)| *state == NotifyState::Master) {
            tracing::info!(resource, "skipping a notify script for MASTER: the state has changed since");
            self.waiting.retain(|(state, _)| *state != NotifyState::Master);
        }
    }

    pub(super) fn is_master_next(&self) -> bool {
        self.waiting.front().is_some_and(|(state, _)| *state == NotifyState::Master)
    }

    /// The next script, unless one is running.
    pub(super) fn start(&mut self) -> Option<(NotifyState, NotifyScript)> {
        let (state, scripts) = self.waiting.front_mut().filter(|_| !self.is_running)?;
        let next = (*state, scripts.pop_front()?);
        self.waiting.pop_front_if(|(_, scripts)| scripts.is_empty());
        self.is_running = true;
        Some(next)
    }

    pub(super) const fn end(&mut self) {
        self.is_running = false;
    }
}

#[cfg(test)]
mod tests {
    use NotifyState::{Backup, Fault, Master};

    use super::*;

    fn queue(states: impl IntoIterator<Item = NotifyState>, scripts: usize) -> Queue {
        let mut queue = Queue::default();
        states.into_iter().for_each(|it| queue.push("ip", it, vec![NotifyScript::default(); scripts].into()));
        queue
    }

    fn run(mut queue: Queue) -> Vec<NotifyState> {
        let next = || {
            queue.end();
            queue.start().map(|(state, _)| state)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn scripts_run_one_at_a_time_and_only_master_is_skipped() {
        let mut queue = queue([Master, Backup, Master, Fault], 2);
        assert!(queue.start().is_some() && queue.start().is_none());
        queue.skip_master("ip");
        assert_eq!(run(queue), [Backup, Backup, Fault, Fault]);
    }

    #[test]
    fn slow_scripts_miss_the_oldest_changes() {
        let states = [Master].into_iter().chain([Backup; WAITING_MAX]);
        assert_eq!(run(queue(states, 1)), [Backup; WAITING_MAX]);
    }
}
