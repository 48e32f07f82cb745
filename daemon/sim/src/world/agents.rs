//! What really runs on a node, and what its agents make of orders.

use std::collections::BTreeMap;

use ringbeat_core::failover::{Act, Ended, Key};
use ringbeat_policy::desired::{Action, Kind, Role};
use ringbeat_policy::plan::Task;

/// The processes of one machine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Agents {
    /// From the moment at which a start begins to the one at which a stop has succeeded.
    pub(crate) running: BTreeMap<Key, Process>,
    /// Monitors with an interval.
    pub(crate) monitors: BTreeMap<u64, Key>,
    /// When copies here last heard of a promotion, started or were demoted.
    pub(crate) heard: BTreeMap<Key, u64>,
    /// The same for their promotions.
    pub(crate) promoted: BTreeMap<Key, u64>,
}

/// Something that runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) role: Role,
    /// The daemon started it itself, and ends it when it comes back.
    pub(crate) is_own: bool,
    /// Its start has succeeded, a probe has found it running, or it could not be stopped.
    pub(crate) is_up: bool,
    /// The source of the live migration that has brought it, until `migrate_from` succeeds.
    pub(crate) sender: Option<u8>,
}

impl Agents {
    pub(crate) fn begin(&mut self, act: &Act, now_ns: u64) {
        if matches!(act.task, Task::Start | Task::Demote | Task::NotifyAfter(Action::Promote)) {
            self.heard.insert(act.key.clone(), now_ns);
        }
        match act.task {
            Task::Start | Task::MigrateFrom => {
                let is_own = act.resource.kind == Some(Kind::Service);
                let process = Process { role: Role::Started, is_own, is_up: false, sender: None };
                self.running.insert(act.key.clone(), process);
            }
            // From here on it may be promoted; after a demotion has succeeded it is not.
            Task::Promote => {
                if let Some(process) = self.running.get_mut(&act.key) {
                    process.role = Role::Promoted;
                }
            }
            Task::Monitor(_) => {
                self.monitors.insert(act.id, act.key.clone());
            }
            Task::Stop => self.monitors.retain(|_, key| *key != act.key),
            _ => {}
        }
    }

    /// An action has come to its end; `is_well`: nothing went wrong.
    pub(crate) fn end(&mut self, act: &Act, is_well: bool) -> Ended {
        match act.task {
            Task::Probe if is_well => {
                // A former daemon may have begun to start it: whoever finds it running need not know.
                if let Some(process) = self.running.get_mut(&act.key) {
                    (process.is_up, process.sender) = (true, None);
                }
                return self.look(&act.key);
            }
            Task::Promote | Task::Demote if !self.running.contains_key(&act.key) => return Ended::Stopped,
            Task::Stop if !is_well => {
                // Where no other node could fence this one it is left as it is, and counts as running.
                if let Some(process) = self.running.get_mut(&act.key) {
                    process.is_up = true;
                }
                return Ended::Failed;
            }
            _ if !is_well => return Ended::Failed,
            Task::Start | Task::MigrateFrom => {
                if let Some(process) = self.running.get_mut(&act.key) {
                    process.is_up = true;
                }
            }
            Task::Stop => {
                self.running.remove(&act.key);
                self.promoted.remove(&act.key);
            }
            Task::Promote | Task::Demote => {
                let Some(process) = self.running.get_mut(&act.key) else { return Ended::Stopped };
                self.promoted.remove(&act.key);
                process.role = if act.task == Task::Promote { Role::Promoted } else { Role::Unpromoted };
            }
            _ => {}
        }
        Ended::Well
    }

    /// What a monitor says.
    pub(crate) fn look(&self, key: &Key) -> Ended {
        match self.running.get(key) {
            Some(process) if process.role == Role::Promoted => Ended::Promoted,
            Some(_) => Ended::Well,
            None => Ended::Stopped,
        }
    }
}
