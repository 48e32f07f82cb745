//! What people do to the cluster, and what becomes of processes by themselves.

use ringbeat_cluster::state::Record;
use ringbeat_core::failover::Input;
use ringbeat_core::node::admin::{AdminRequest, HostAction, RecoveryCause};
use ringbeat_core::node::supervisor;
use ringbeat_failover_node::node::NodeInput;
use ringbeat_policy::desired::Action;

use crate::world::controller::Job;
use crate::world::node::Disk;
use crate::world::plan::{Fault, MS};
use crate::world::resources::Happening;
use crate::world::story::Deed;
use crate::world::{Event, World};

/// When the first desired state is applied.
const FIRST_NS: u64 = 50 * MS;
/// Somebody looks at what has failed so long after the last fault: what was begun before has come to its end by then.
const CLEANUP_NS: u64 = 4000 * MS;

impl World {
    pub(crate) fn first_of_all(&mut self) {
        if !self.upper.story.has_resources() {
            return;
        }
        if self.calm.is_some() {
            return self.clean_up();
        }
        self.after(FIRST_NS, Event::Above(Happening::Deed(usize::MAX)));
        for (number, (at_ns, _)) in self.upper.story.deeds.clone().into_iter().enumerate() {
            self.after(at_ns, Event::Above(Happening::Deed(number)));
        }
    }

    pub(crate) fn deed(&mut self, number: usize) {
        let deed = self.upper.story.deeds.get(number).map_or(Deed::Apply(0), |(_, deed)| *deed);
        let is_well = |slot: u8| {
            let node = &self.nodes[usize::from(slot)];
            node.is_alive && !node.is_stopping() && !self.stands_still(slot)
        };
        let goes = match deed {
            Deed::Apply(_)
            | Deed::Cleanup
            | Deed::Die(..)
            | Deed::MoveByHand(..)
            | Deed::RestartByHand(_)
            | Deed::Tamper(..)
            | Deed::Unplug(..)
            | Deed::IsolateServer(..)
            | Deed::Recreate(_) => self.is_stormy(),
            Deed::Fence(slot, _)
            | Deed::Vouch(slot, _)
            | Deed::Leave(slot)
            | Deed::StopDaemon(slot)
            | Deed::Recover(slot)
            | Deed::Attribute(slot)
            | Deed::Command(slot, _) => self.is_stormy() && is_well(slot),
            // The daemon refuses it if the next one could not write.
            Deed::Restart(slot) => self.is_stormy() && is_well(slot) && !self.has_failed_disk(slot),
            Deed::Lose(slot) => self.is_stormy() && is_well(slot) && self.may_lose(slot),
        };
        if !goes {
            return;
        }
        self.upper.met.deeds[deed.kind()] += 1;
        self.note(|| format!("{deed:?}"));
        self.busy_for(0);
        match deed {
            Deed::Apply(version) => self.wish(version),
            Deed::Cleanup => self.clean_up(),
            Deed::Fence(by, slot) => self.fence_by_hand(by, slot, "somebody wants it".to_owned()),
            // Its daemon refuses to hear it of a member.
            Deed::Vouch(by, slot) if !self.nodes[usize::from(slot)].is_up => {
                self.tell_failover(by, Job::Confirm(slot))
            }
            Deed::Vouch(..) => {}
            Deed::StopDaemon(slot) => self.host_step(HostAction::StopDaemon, slot),
            Deed::Attribute(slot) => self.tell_failover(
                slot,
                Job::Input(Input::Attribute { name: "lag".to_owned(), value: Some(number.to_string()) }),
            ),
            Deed::Recover(by) => self
                .tell_failover(by, Job::Operation(AdminRequest::Recover(RecoveryCause::Command(u64::MAX)))),
            Deed::Command(slot, command) => self.command(slot, command),
            Deed::Die(slot, which) => {
                let machine = &mut self.upper.machines[usize::from(slot)];
                let running = &machine.agents.running;
                let key = running.keys().nth(usize::from(which) % running.len().max(1)).cloned();
                if let Some(key) = key {
                    machine.end(&key);
                    self.note_failure(slot, Some(&key.resource), Action::Monitor);
                    self.count_doubles();
                }
            }
            Deed::RestartByHand(slot) => self.upper.machines[usize::from(slot)].restart_by_hand(),
            Deed::MoveByHand(from, to) => {
                for (key, process) in self.upper.machines[usize::from(from)].agents.running.clone() {
                    self.upper.machines[usize::from(from)].end(&key);
                    self.upper.machines[usize::from(to)].agents.running.insert(key, process);
                }
            }
            Deed::Tamper(slot, which) => {
                self.note_failure(slot, None, Action::Monitor);
                self.tamper(slot, which);
            }
            Deed::Restart(slot) => {
                let (key, now_ns) = (self.upper.admin.keys(slot).used, self.local_ns(slot));
                self.daemon(slot).restart.begin(key, now_ns);
                self.tell_failover(slot, NodeInput::Drain);
            }
            Deed::Recreate(slot) => {
                self.note_failure(slot, None, Action::Start);
                self.recreate_interface(slot);
            }
            Deed::Unplug(slot, ms) => {
                self.set_carrier(slot, false);
                self.after(u64::from(ms) * MS, Event::Above(Happening::Plugged(slot)));
            }
            Deed::IsolateServer(slot, ms) => {
                // A promotion waits for the answers of all replicas.
                self.busy_for(u64::from(ms) * MS);
                self.isolate_server(slot, u64::from(ms) * MS);
            }
            Deed::Leave(slot) => self.shut_down(slot),
            Deed::Lose(slot) => {
                let lasts_ns = self.dice.within(50, 2000) * MS;
                self.befall(lasts_ns, Fault::Crash(slot));
                let machine = &mut self.upper.machines[usize::from(slot)];
                (machine.record, machine.disk) = (Record::default(), machine.disk + 1);
                if self.plan.next.is_none() && self.dice.permille(500) {
                    // The whole state directory. The salt of a real incarnation makes it a new one.
                    let disk = &mut self.nodes[usize::from(slot)].disk;
                    *disk = Disk { life: disk.life, ..Disk::default() };
                    self.logs[self.nodes[usize::from(slot)].daemon.log].was_wiped = true;
                }
                self.upper.met.lost_stores += 1;
            }
        }
    }

    /// A second signal does not wait for the resources.
    pub(crate) fn shut_down(&mut self, slot: u8) {
        let daemon = self.daemon(slot);
        daemon.is_leaving ^= true;
        let is_configured: bool = daemon.has_stored_configuration || daemon.applied.view.is_some();
        self.facts.episode.unconfigured |= u64::from(!is_configured) << slot;
        self.facts.episode.leaving |= 1 << slot;
        self.tell_main(slot, supervisor::Input::Stop);
    }

    pub(crate) fn clean_up(&mut self) {
        self.facts.episode.changes.shifts_load = true;
        self.busy_for(0);
        let lives = |slot: &u8| self.nodes[usize::from(*slot)].is_alive;
        if let Some(slot) = (0..self.plan.nodes).find(lives) {
            let of_failures = Job::Input(Input::Cleanup { resource: None, slot: None });
            self.tell_failover(slot, if self.plan.guest.is_some() { Job::Cleanup } else { of_failures });
        }
    }

    /// Nothing more goes wrong: somebody wants all to run, and looks after what has failed.
    pub(crate) fn mend(&mut self) {
        let Some(last) = self.upper.story.desired.len().checked_sub(1) else { return };
        self.wish(last);
        self.after(CLEANUP_NS, Event::Above(Happening::First));
    }
}
