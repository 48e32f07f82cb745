//! Slows down an action that is dispatched again and again, such as a start that keeps failing. Other actions do not wait.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::plan::{Plan, Task};

use crate::failover::message::{Key, Order};

/// An action is dispatched so many times without a pause.
const FREE_ATTEMPTS: u32 = 16;
const FIRST_PAUSE_NS: u64 = 100_000_000;
const LONGEST_PAUSE_NS: u64 = 5_000_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AttemptCount {
    count: u32,
    /// The earliest time of the next attempt.
    pub(super) due_ns: u64,
}

impl AttemptCount {
    pub(super) fn add(&mut self, now_ns: u64) {
        self.count = self.count.saturating_add(1);
        if let Some(surplus) = self.count.checked_sub(FREE_ATTEMPTS) {
            self.due_ns = now_ns + (FIRST_PAUSE_NS << surplus.min(16)).min(LONGEST_PAUSE_NS);
        }
    }
}

/// By resource, node and task.
#[derive(Clone, Debug, Default)]
pub(super) struct ActionBackoff(BTreeMap<(Option<Key>, u8, Task), AttemptCount>);

impl ActionBackoff {
    /// The end of this action's pause, if it has to wait.
    pub(super) fn paused_until(&self, order: &Order, now_ns: u64) -> Option<u64> {
        let attempts: &AttemptCount = self.0.get(&(order.key.clone(), order.target, order.task))?;
        (now_ns < attempts.due_ns).then_some(attempts.due_ns)
    }

    pub(super) fn count(&mut self, order: &Order, now_ns: u64) {
        // An instance is notified of each action on any other, and those are counted themselves.
        if !matches!(order.task, Task::NotifyAfter(_)) {
            self.0.entry((order.key.clone(), order.target, order.task)).or_default().add(now_ns);
        }
    }

    /// Forgets the resources that have come to rest.
    pub(super) fn follow(&mut self, plan: &Plan) {
        let busy: BTreeSet<Option<&String>> = plan.steps.iter().map(|step| step.resource.as_ref()).collect();
        self.0.retain(|(key, ..), _| busy.contains(&key.as_ref().map(|key| &key.resource)));
    }
}
