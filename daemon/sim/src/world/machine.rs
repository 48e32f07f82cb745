//! What outlives a daemon: the processes of a machine, what keeps each from serving twice, its disk and its watchdog.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_cluster::state::Record;
use ringbeat_common::lease::{GATES, Words as _};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_core::failover::{Act, Ended, Key, StartNote};
use ringbeat_core::node::restart::RestartState;
use ringbeat_policy::desired::{Fence, Kind, Resource, Role};
use ringbeat_policy::plan::Task;

use crate::world::World;
use crate::world::agents::{Agents, Process};
use crate::world::host::Host;

/// What a process can be reached through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// That of services: open by the lease.
    Leased,
    /// None.
    Open,
}

/// A watchdog that is armed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Armed {
    pub(crate) timeout_ns: u64,
    pub(crate) fed_ns: u64,
    /// A daemon has it open: the kernel feeds it when that one ends.
    pub(crate) is_open: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Machine {
    /// Rises with each boot.
    pub(crate) boot: u32,
    pub(crate) agents: Agents,
    gates: BTreeMap<Key, Gate>,
    /// The number of each resource's last promotion behind the gate.
    pub(crate) leased_promotions: BTreeMap<Key, u64>,
    /// The last action on each resource: whatever was under way before is ended by it.
    last: BTreeMap<Key, u64>,
    /// The cluster's state, and how often it was lost.
    pub(crate) record: Record,
    pub(crate) disk: u32,
    /// How each was started, and whether a daemon has seen it run.
    pub(crate) starts: BTreeMap<Key, (Arc<Resource>, bool)>,
    /// The target's boot at the start of each migration from here. A reboot breaks the connection.
    pub(crate) migrations: BTreeMap<Key, u32>,
    pub(crate) watchdog: Option<Armed>,
    pub(crate) host: Host,
    /// The runtime files.
    pub(crate) saved: RestartState,
}

impl Machine {
    /// An agent begins; `number` is never used again.
    pub(crate) fn begin(&mut self, act: &Act, number: u64) {
        if !matches!(act.task, Task::Monitor(_)) {
            self.last.insert(act.key.clone(), number);
        }
        if act.task == Task::Start {
            let gate = match act.fence {
                Fence::Lease => Gate::Leased,
                Fence::Required | Fence::None => Gate::Open,
            };
            self.gates.insert(act.key.clone(), gate);
        } else if act.task == Task::Promote && self.gate(&act.key) == Gate::Leased {
            self.leased_promotions.insert(act.key.clone(), number);
        } else if act.task == Task::Promote {
            // The resource has left the lease, and this primary is not the one that was behind the gate.
            self.leased_promotions.remove(&act.key);
        }
        // What comes alive is there already, or never will be.
        if act.task != Task::MigrateFrom {
            self.agents.begin(act, number);
        }
    }

    /// Something goes from here to another machine, alive.
    pub(crate) fn hand_over(&mut self, key: &Key) -> Option<(Process, Gate)> {
        let gate = self.gate(key);
        Some((self.agents.running.remove(key)?, gate))
    }

    pub(crate) fn take_over(&mut self, key: &Key, (process, gate): (Process, Gate)) {
        self.agents.running.insert(key.clone(), process);
        self.gates.insert(key.clone(), gate);
    }

    pub(crate) fn is_last(&self, key: &Key, number: u64) -> bool {
        self.last.get(key) == Some(&number)
    }

    /// What a new daemon finds: resources with processes. Some agents start none.
    pub(crate) fn left(&self) -> impl Iterator<Item = &Key> {
        let has_processes = |key: &Key| key.resource.as_bytes().last().is_some_and(|last| last % 2 == 0);
        let running = self.agents.running.iter();
        let seen =
            running.filter(move |(key, process)| process.is_own || has_processes(key)).map(|(key, _)| key);
        let noted =
            self.starts.iter().filter(|(_, (it, _))| it.kind != Some(Kind::Service)).map(|(key, _)| key);
        seen.chain(noted).collect::<BTreeSet<_>>().into_iter()
    }

    /// An act begins, or has ended.
    pub(crate) fn note_start(&mut self, act: &Act, ended: Option<Ended>) {
        match StartNote::of(act, ended) {
            StartNote::Keep => {}
            StartNote::Write { is_finished } => {
                self.starts.insert(act.key.clone(), (Arc::clone(&act.resource), is_finished));
            }
            StartNote::Forget => drop(self.starts.remove(&act.key)),
        }
    }

    /// It runs no more.
    pub(crate) fn end(&mut self, key: &Key) {
        self.agents.running.remove(key);
    }

    pub(crate) fn gate(&self, key: &Key) -> Gate {
        self.gates.get(key).copied().unwrap_or(Gate::Open)
    }

    /// An administrator restarts all that runs here by hand, in the same roles.
    pub(crate) fn restart_by_hand(&mut self) {
        self.gates.clear();
    }

    /// Whether something may be reached here without a lease.
    pub(crate) fn has_ungated(&self) -> bool {
        self.agents.running.keys().any(|key| self.gate(key) == Gate::Open)
    }

    /// It is off: nothing runs, and the disk stays.
    pub(crate) fn crash(&mut self) {
        self.boot += 1;
        self.starts.clear();
        self.saved = RestartState::default();
        (self.agents, self.watchdog) = (Agents::default(), None);
        self.host =
            Host { outages: self.host.outages, is_family_off: self.host.is_family_off, ..Host::default() };
        self.gates.clear();
        self.leased_promotions.clear();
        self.last.clear();
    }
}

impl World {
    /// Whether clients of something that runs on a node reach it there, or whatever it writes is written. A machine that stands
    /// still may go on at any time.
    pub(crate) fn serves(&self, slot: u8, key: &Key) -> bool {
        let (node, machine) = (&self.nodes[usize::from(slot)], &self.upper.machines[usize::from(slot)]);
        if !node.is_up || !machine.agents.running.contains_key(key) {
            return false;
        }
        match machine.gate(key) {
            Gate::Open => true,
            Gate::Leased => {
                let is_ajar = node.kernel.table.load(GATES + 2 * SERVICE_GATE) != 0;
                is_ajar && node.kernel.is_open(SERVICE_GATE as u8, self.local_ns(slot))
            }
        }
    }

    /// Those of a node's processes that must be nowhere else: what is cloned counts as soon as it is
    /// promoted.
    pub(crate) fn lone(&self, slot: u8) -> impl Iterator<Item = (&Key, &Process)> {
        let machine = &self.upper.machines[usize::from(slot)];
        machine.agents.running.iter().filter(|(key, process)| {
            !self.upper.cloned.contains(&key.resource) || process.role == Role::Promoted
        })
    }
}
