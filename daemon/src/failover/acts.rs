//! What is under way on this node for a resource, from its order to its end.
//!
//! What brings something up waits for the main loop's leave, and not for ever. What only fencing keeps single is kept account of:
//! the watchdog is for that. Who carries an act out is told apart here: addresses are the daemon's own, the rest is for agents.

use ringbeat_agents::{Care, Code, Order, Outcome};
use ringbeat_core::failover::{Act, Ended, Input, Key};
use ringbeat_core::policy::desired::{Fence, Kind};
use ringbeat_core::policy::plan::Task;
use ringbeat_core::policy::status::HardError;

use super::Said;
use super::orders::{care_of, name_of, order_of, timeout_ms_of};
use super::report::is_watch;
use super::worker::Worker;
use crate::sys::clock::boot_ns;

/// For so long the main loop's leave holds, in ns. What has not begun by then, for it stood in a queue or the daemon stood still, asks
/// again. Short beside `daemon_stall_ms` and any fencing, long beside the wait for a processor.
const LEAVE_NS: u64 = 100_000_000;

/// An act that is under way.
pub(super) struct Running {
    pub(super) act: Act,
    pub(super) since_ns: u64,
    /// The main loop has it, and lets it begin once this node may serve.
    pub(super) waits: bool,
}

impl Running {
    /// It has waited for as long as it may take. An agent that has begun is ended by its own limit.
    fn is_late(&self, now_ns: u64) -> bool {
        self.waits && now_ns >= self.until_ns()
    }

    /// By then it has ended, or is ended.
    fn until_ns(&self) -> u64 {
        self.since_ns.saturating_add(timeout_ms_of(&self.act).saturating_mul(1_000_000))
    }
}

impl Worker {
    /// Something to do with a resource. What brings something up is asked for first: this thread may have stood still.
    pub(super) fn begin(&mut self, act: Act) {
        let (id, view, is_leased) = (act.id, act.view, act.fence == Fence::Lease);
        // Of a leased address the main loop looks at view and lease itself.
        let is_looked_at = act.resource.kind == Some(Kind::Address) && is_leased;
        let brings = brings_up(act.task) && !is_looked_at;
        if brings && act.task != Task::MigrateTo && act.fence == Fence::Required {
            self.update_unfencing();
            if self.fences.unfencing.holds(id) {
                self.acts.insert(id, Running { act, since_ns: boot_ns(), waits: true });
                return;
            }
        }
        if brings && act.fence == Fence::Required && self.dangerous.insert(act.key.clone()) {
            // Said before it is asked for: the main loop hears both in this order.
            self.tell_watchdog();
        }
        let waits = brings || is_looked_at && act.task == Task::Start;
        self.acts.insert(id, Running { act, since_ns: boot_ns(), waits });
        if brings {
            self.teller.tell(Said::MayBegin { id, view, is_leased });
        } else {
            self.order(id, None);
        }
    }

    /// The main loop has found at this time that an act may begin.
    pub(super) fn let_begin(&mut self, id: u64, at_ns: u64) {
        if let Some(running) = self.acts.get_mut(&id) {
            running.waits = false;
        }
        self.order(id, Some(at_ns + LEAVE_NS));
    }

    /// A node that leaves does so once it has done what it was ordered to do, as long as that may take.
    pub(super) fn tell_busy(&mut self) {
        let Some(told_ns) = self.leaving else { return };
        let ordered = self.acts.values().filter(|running| !is_watch(running));
        let until_ns = ordered.map(Running::until_ns).max().unwrap_or(0);
        if until_ns != told_ns {
            self.leaving = Some(until_ns);
            self.teller.tell(Said::Busy { until_ns });
        }
    }

    /// What follows the death of a service may be another thing by now, and it runs on.
    pub(super) fn tell_restarts(&self) {
        self.machine.running().for_each(|key| self.tell_restart(key));
    }

    fn tell_restart(&self, key: &Key) {
        if let Some((resource, _)) = self.machine.definition(&key.resource)
            && resource.kind == Some(Kind::Service)
        {
            let care = if self.machine.is_maintained() { Care::Leave } else { care_of(&resource) };
            self.agents.set_care(&name_of(key), care);
        }
    }

    /// A monitor is not wanted any more.
    pub(super) fn cancel(&mut self, id: u64) {
        if self.acts.remove(&id).is_some_and(|running| running.act.resource.kind != Some(Kind::Address)) {
            self.agents.cancel(id);
        }
    }

    /// What may not begin here for so long is planned anew: nobody waits for it for ever, and it is no fault of the resource's.
    pub(super) fn give_up_late(&mut self) {
        let now_ns = boot_ns();
        let late = self.acts.iter().filter(|(_, running)| running.is_late(now_ns)).map(|(id, _)| *id);
        for id in late.collect::<Vec<u64>>() {
            if let Some(Running { act, .. }) = self.acts.get(&id)
                && act.resource.kind == Some(Kind::Address)
            {
                self.addresses.withdraw(act);
            }
            self.ended(
                id,
                Ended::Cancelled,
                "this node had no valid lease before the action timed out".to_owned(),
            );
        }
    }

    fn order(&mut self, id: u64, begin_by_ns: Option<u64>) {
        let Some(Running { act, .. }) = self.acts.get(&id) else { return };
        let ordered = if act.resource.kind == Some(Kind::Address) {
            self.addresses.order(act)
        } else {
            let (order, asks) = (order_of(act, &self.descriptions), act.resource.kind == Some(Kind::Ocf));
            self.starts.note(act, None);
            let started = (act.task == Task::Start).then(|| act.key.clone());
            if asks {
                self.inform_for(act.task);
            }
            let ordered = order.map(|order| self.agents.order(Order { begin_by_ns, ..order }));
            // It has waited for leave, and may have to be left alone by now.
            started.iter().for_each(|key| self.tell_restart(key));
            ordered
        };
        if let Err(why) = ordered {
            self.ended(id, Ended::Unable, why);
        }
    }

    /// An act has come to its end; a monitor with an interval has something to tell.
    pub(super) fn ended(&mut self, id: u64, ended: Ended, reason: String) {
        self.ended_with(id, ended, reason, None);
    }

    fn ended_with(&mut self, id: u64, ended: Ended, reason: String, error: Option<HardError>) {
        let goes_on =
            |running: &Running| matches!(running.act.task, Task::Monitor(_)) && ended != Ended::Cancelled;
        let key = self.acts.get(&id).map(|it| it.act.key.clone());
        if !self.acts.get(&id).is_some_and(goes_on)
            && let Some(Running { act, .. }) = self.acts.remove(&id)
        {
            self.starts.note(&act, Some(ended));
            self.note_danger(&act, ended);
            self.describe(&act, ended);
            if act.task == Task::Stop {
                self.fences.unfencing.machine.reconsider();
            }
        }
        self.give(match error {
            Some(error) => Input::HardFailure { id, ended, reason, error },
            None => Input::Outcome { id, ended, reason },
        });
        // What was refused may have come to nothing: the machine knows.
        if let Some(key) = key.filter(|key| !self.machine.may_run(key)) {
            self.starts.forget(&key);
            if self.dangerous.remove(&key) {
                self.tell_watchdog();
            }
        }
    }

    /// Keeps account of what only fencing keeps single: the watchdog is for that.
    fn note_danger(&mut self, act: &Act, ended: Ended) {
        let is_up = matches!(ended, Ended::Well | Ended::Promoted | Ended::Failed | Ended::FailedPromoted);
        let changed = match act.task {
            // By now the lease may be to keep it single.
            Task::Stop => matches!(ended, Ended::Well | Ended::Stopped) && self.dangerous.remove(&act.key),
            _ if act.fence != Fence::Required => false,
            // Nothing was begun.
            Task::Start | Task::MigrateFrom if matches!(ended, Ended::Unable | Ended::Cancelled) => {
                self.dangerous.remove(&act.key)
            }
            Task::Probe if ended == Ended::Stopped => self.dangerous.remove(&act.key),
            Task::Probe if is_up => self.dangerous.insert(act.key.clone()),
            _ => false,
        };
        if changed {
            self.tell_watchdog();
        }
    }

    pub(super) fn finish(&mut self, outcome: Outcome) {
        let Outcome { id, code, reason, started_ns, exit_status, .. } = outcome;
        let Some(Running { act, .. }) = self.acts.get(&id) else { return };
        if code == Code::Cancelled && brings_up(act.task) {
            // Nobody calls these off: its leave has run out.
            return self.begin(act.clone());
        }
        let is_script = matches!(act.resource.kind, Some(Kind::Ocf | Kind::Lsb));
        let ended = match code {
            // No agent has run, so there is nothing to stop.
            _ if act.task == Task::Start && started_ns == 0 => Ended::Unable,
            Code::FailedPromoted if act.task == Task::Probe => Ended::FailedPromoted,
            // Without the right to go on, half of it may have been done.
            Code::Permission if act.task != Task::Probe => Ended::Failed,
            // A script may miss a program half-way, so it is asked to stop.
            Code::Installed if act.task == Task::Start && is_script => Ended::Refused,
            _ => ended_by(code),
        };
        let error = exit_status.and_then(|status| hard_error(act, status));
        self.ended_with(id, ended, reason, error);
    }

    /// What is under way, for people.
    pub(super) fn shown(running: &Running) -> (String, String) {
        (running.act.task.to_string(), name_of(&running.act.key))
    }
}

/// After it something serves that did not, here or on another node.
const fn brings_up(task: Task) -> bool {
    matches!(task, Task::Start | Task::MigrateTo | Task::MigrateFrom | Task::Promote)
}

/// The ban that follows from an OCF agent's exit status. A probe bans nothing: passive nodes often lack what an agent validates.
fn hard_error(act: &Act, status: i32) -> Option<HardError> {
    let is_monitor = matches!(act.task, Task::Monitor(_));
    if act.resource.kind != Some(Kind::Ocf)
        || !(brings_up(act.task) || is_monitor || act.task == Task::Demote)
    {
        return None;
    }
    match status {
        3 if is_monitor => None,
        2..=5 => Some(HardError::Node),
        6 => Some(HardError::Cluster),
        _ => None,
    }
}

/// What an agent's exit code means to the cluster.
pub(super) const fn ended_by(code: Code) -> Ended {
    match code {
        Code::Success | Code::Degraded => Ended::Well,
        Code::RunningPromoted | Code::DegradedPromoted => Ended::Promoted,
        Code::NotRunning => Ended::Stopped,
        Code::Installed => Ended::Unable,
        Code::Cancelled => Ended::Cancelled,
        Code::Arguments | Code::Unimplemented | Code::Permission | Code::Configured => Ended::Refused,
        Code::Generic | Code::FailedPromoted | Code::TimedOut => Ended::Failed,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use ringbeat_common::view::View;

    use super::super::orders::key_of;
    use super::*;

    #[test]
    fn what_may_not_begin_is_given_up_in_time() {
        let act = Act {
            id: 1,
            view: View::NONE,
            task: Task::Start,
            key: key_of("web"),
            role: ringbeat_core::policy::desired::Role::Stopped,
            resource: Arc::default(),
            timeout_ms: 300,
            depth: 0,
            meta: BTreeMap::new(),
            fence: Fence::Lease,
            target: None,
        };
        let is_late = |waits, now_ns| Running { act: act.clone(), since_ns: 5, waits }.is_late(now_ns);
        assert!(is_late(true, 300_000_005) && !is_late(true, 300_000_004));
        assert!(!is_late(false, u64::MAX), "an agent has its own limit");
        assert_eq!(Running { act, since_ns: 5, waits: false }.until_ns(), 300_000_005);
    }
}
