//! The actions that run on this node, and the resources that only fencing protects.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Fence, Kind};
use ringbeat_policy::desired::{OnFail, Resource};
use ringbeat_policy::plan::Task;

use crate::failover::on_death;
use crate::failover::{Act, Ended, Key, Timeout};

/// An action between its dispatch and its end.
#[derive(Clone, Debug)]
pub struct RunningAction {
    /// What was dispatched.
    pub act: Act,
    /// When, in ns.
    pub since_ns: u64,
    /// It waits for the lease or for unfencing.
    pub(super) waits: bool,
}

impl RunningAction {
    /// A monitor lasts as long as its resource runs.
    pub const fn is_monitor(&self) -> bool {
        matches!(self.act.task, Task::Monitor(_))
    }

    /// By then it has ended, or is ended.
    pub(super) fn until_ns(&self) -> u64 {
        self.since_ns.saturating_add(timeout_ms_of(&self.act).saturating_mul(1_000_000))
    }
}

/// The longest that an action may take, in ms. A service's stop gets twice its `stop_patience_ms`: half is for SIGKILL.
pub fn timeout_ms_of(act: &Act) -> u64 {
    let is_stop = act.task == Task::Stop && act.resource.kind == Some(Kind::Service);
    let patience = act.resource.parameters.get("stop_patience_ms").filter(|_| is_stop);
    let patience_ms = patience.and_then(|value| value.text()?.parse::<u64>().ok()).unwrap_or(0);
    act.timeout.ms().max(patience_ms.saturating_mul(2))
}

/// Whether something serves after this task that did not before, here or on another node.
pub const fn brings_up(task: Task) -> bool {
    matches!(task, Task::Start | Task::MigrateTo | Task::MigrateFrom | Task::Promote)
}

#[derive(Debug, Default)]
pub(super) struct Actions {
    pub(super) running: BTreeMap<u64, RunningAction>,
    /// Resources that need fencing and run here, or may. The watchdog is for these.
    pub(super) fenced: BTreeSet<Key>,
}

/// What this node does at once when a resource fails by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathPolicy {
    /// Nothing: it is in maintenance, or its failures are ignored.
    Ignore,
    /// It is unmanaged, so it is only watched.
    Watch,
    /// The coordinator follows its `on_fail`.
    OnFail,
    /// The coordinator counts the failure against its `migration_threshold`.
    Count,
    /// It is started again, until that counts as a crash loop.
    Restart,
    /// It is started again, however often.
    RestartForever,
}

impl DeathPolicy {
    /// The policy of a resource with its template and defaults applied.
    pub fn of(resource: &Resource) -> Self {
        let (meta, on_fail) = (&resource.meta, on_death(resource).and_then(|monitor| monitor.on_fail));
        match meta.migration_threshold {
            _ if meta.maintenance == Some(true) || on_fail == Some(OnFail::Ignore) => Self::Ignore,
            _ if meta.is_managed == Some(false) => Self::Watch,
            _ if on_fail.is_some() => Self::OnFail,
            None => Self::Restart,
            Some(0) => Self::RestartForever,
            Some(_) => Self::Count,
        }
    }
}

impl Actions {
    /// Those that have waited for as long as they may take. An agent that has begun is ended by its own timeout.
    pub(super) fn late(&self, now_ns: u64) -> Vec<Act> {
        let late = self.running.values().filter(|running| running.waits && now_ns >= running.until_ns());
        late.map(|running| running.act.clone()).collect()
    }

    /// An action has been given the time that its agent advises.
    pub(super) fn extend(&mut self, id: u64, timeout_ms: u64) {
        if let Some(running) = self.running.get_mut(&id) {
            running.act.timeout = Timeout::Default(timeout_ms);
        }
    }

    /// Until when the actions may take, in ns; 0 if there are none.
    pub(super) fn busy_until_ns(&self) -> u64 {
        self.running.values().filter(|it| !it.is_monitor()).map(RunningAction::until_ns).max().unwrap_or(0)
    }

    /// Takes a result, and returns the action if that ends it.
    pub(super) fn end(&mut self, id: u64, ended: Ended) -> Option<Act> {
        if self.running.get(&id)?.is_monitor() && ended != Ended::Cancelled {
            return None;
        }
        let act = self.running.remove(&id)?.act;
        let may_run = match act.task {
            // Whatever its `fence` is by now.
            Task::Stop => matches!(ended, Ended::Well | Ended::Stopped).then_some(false),
            _ if act.fence != Fence::Required => None,
            // Nothing was begun.
            Task::Start | Task::MigrateFrom if matches!(ended, Ended::Unable | Ended::Cancelled) => {
                Some(false)
            }
            Task::Probe => match ended {
                Ended::Stopped => Some(false),
                Ended::Well | Ended::Promoted | Ended::Failed | Ended::FailedPromoted => Some(true),
                _ => None,
            },
            _ => None,
        };
        match may_run {
            Some(true) => drop(self.fenced.insert(act.key.clone())),
            Some(false) => drop(self.fenced.remove(&act.key)),
            None => {}
        }
        Some(act)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringbeat_common::view::View;
    use ringbeat_policy::desired::Role;

    use super::*;

    #[test]
    fn only_an_action_that_still_waits_is_late() {
        let act = Act {
            id: 1,
            view: View::NONE,
            task: Task::Start,
            key: Key::of("web"),
            role: Role::Stopped,
            resource: Arc::default(),
            timeout: Timeout::Configured(300),
            depth: 0,
            meta: BTreeMap::new(),
            fence: Fence::Lease,
            target: None,
        };
        let late = |waits, now_ns| {
            let running = BTreeMap::from([(1, RunningAction { act: act.clone(), since_ns: 5, waits })]);
            Actions { running, ..Actions::default() }.late(now_ns).len()
        };
        assert_eq!([late(true, 300_000_005), late(true, 300_000_004), late(false, u64::MAX)], [1, 0, 0]);
    }
}
