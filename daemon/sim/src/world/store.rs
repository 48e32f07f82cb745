//! The disks of a node, and who asks for changes of the cluster configuration.

use std::sync::Arc;

use ringbeat_cluster::membership;
use ringbeat_cluster::state::{Change, Entry, Origin, Outcome, Place, Record, Standing};
use ringbeat_common::view::View;
use ringbeat_core::failover::Version;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::messages::ToController;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;
use ringbeat_failover_node::node::NodeInput;
use ringbeat_policy::desired::Notes;

use super::controller::Job;
use super::plan::{Fault, MS};
use super::resources::Happening;
use super::{Event, World};
use crate::adversaries::state::log::{Answer, Commit};
use crate::exemptions::Exemption;

/// Between two tries of a disk that refuses.
const DISK_AGAIN_NS: u64 = 500 * MS;
/// Whoever asks for a change waits no longer, and asks again after a while.
const PATIENCE_NS: u64 = 4000 * MS;
const AGAIN_NS: u64 = 200 * MS;

impl World {
    /// How long a write takes.
    pub(crate) fn write_ns(&mut self) -> u64 {
        let is_slow = self.dice.permille(self.plan.slow_permille);
        self.dice.within(1, if is_slow { 300 } else { 10 }) * MS
    }

    /// After how long a write is to be tried again, if the disk does not take it.
    pub(crate) fn disk_waits(&self, slot: u8, file: DurableFile) -> Option<u64> {
        let has_room = file.reserved_bytes() != 0 && self.mutation != Mutation::SpaceUnreserved;
        self.faults().find_map(|fault| match fault {
            Fault::DiskHangs(of) if of == slot => Some(MS),
            Fault::DiskFails(of) if of == slot => Some(DISK_AGAIN_NS),
            Fault::DiskFull(of) if of == slot && !has_room => Some(DISK_AGAIN_NS),
            Fault::StoreFails(of) if of == slot && file == DurableFile::Store => Some(DISK_AGAIN_NS),
            _ => None,
        })
    }

    pub(crate) fn reserved(&mut self, slot: u8, session: u32, ceiling: u64) {
        let node = &mut self.nodes[usize::from(slot)];
        node.disk.ceiling = node.disk.ceiling.max(ceiling);
        // Of what a daemon before this one has wished for nobody waits.
        node.daemon.writes -= u32::from(node.session == session);
        self.disturbed();
        self.tell_main(slot, Input::Membership(membership::Input::Reserved { ceiling }));
    }

    pub(crate) fn recorded(&mut self, slot: u8, is_done: bool) {
        let record = &mut self.nodes[usize::from(slot)].disk.record;
        if is_done {
            record.confirm();
        } else {
            record.part();
            self.tell_main(slot, Input::Membership(membership::Input::Parted));
        }
    }

    pub(crate) fn store(&mut self, slot: u8, record: Record) {
        self.upper.log.taken(slot, &record);
        self.daemon(slot).writing = Some(record);
        let (wait_ns, session) = (self.write_ns(), self.nodes[usize::from(slot)].session);
        self.after(wait_ns, Event::Stored { slot, session });
    }

    pub(crate) fn stored(&mut self, slot: u8) {
        let Some(record) = self.daemon(slot).writing.take() else { return };
        self.write(slot, record);
        let now_ns = self.local_ns(slot);
        self.daemon(slot).replication.stored(now_ns);
        self.ring_round(slot, None);
    }

    pub(crate) fn committed(&mut self, slot: u8, entry: Arc<Entry>) {
        let (version, life) = (entry.version, self.nodes[usize::from(slot)].session.into());
        let is_durable = self.upper.log.is_durable(&self.upper.electorate, version);
        self.upper.log.commits.push(Commit { slot, life, version, is_durable });
        if let Some(desired) = self.upper.story.value(&entry.change.value).cloned()
            && self.facts.configuration.as_ref().is_none_or(|(known, _)| *known < version)
        {
            // The last configuration is new to the old builds, even if it equals one that they could not read.
            let is_first_read =
                self.upper.story.old_builds != 0 && self.calm.is_some() && entry.change.author == "somebody";
            if self.facts.desired() != Some(&desired) || is_first_read {
                self.note_change(&desired);
                self.facts.changed_version = version;
            }
            let operations =
                self.upper.story.read(&entry).map(|it| it.notes.operations.clone()).unwrap_or_default();
            if operations != self.facts.operations {
                for operation in &operations {
                    if !self.facts.operations.contains(operation) {
                        self.note_operation(operation);
                    }
                }
                let broken = super::promises::last_word::broken(self, &operations);
                self.wrong.extend(broken);
                self.facts.operations = operations;
                self.facts.changed_ns = self.facts.changed_ns.max(self.now_ns);
            }
            self.facts.configuration = Some((version, desired));
        }
        self.note(|| format!("{slot} knows that {} is committed", name(version)));
        self.tell_failover(slot, Job::Committed(entry));
    }

    pub(crate) fn write(&mut self, slot: u8, record: Record) {
        let machine = &mut self.upper.machines[usize::from(slot)];
        self.upper.log.written(slot, machine.disk, &record);
        machine.record = record;
    }

    /// Somebody wants this desired state, and does not give up.
    pub(crate) fn wish(&mut self, version: usize) {
        self.upper.wishes += 1;
        self.apply(version);
    }

    fn apply_again(&mut self, version: usize) {
        self.after(AGAIN_NS, Event::Above(Happening::Apply { version }));
    }

    /// He applies it at a node that runs, over what is known there.
    pub(crate) fn apply(&mut self, version: usize) {
        if self.calm.is_some() && version + 1 != self.upper.story.desired.len() {
            // What is wanted in the end has the last word.
            self.upper.wishes -= 1;
            return;
        }
        let slot = self.dice.index(self.nodes.len()) as u8;
        let node = &self.nodes[usize::from(slot)];
        if !node.is_alive || self.stands_still(slot) || node.replica().standing() != Standing::Settled {
            return self.apply_again(version);
        }
        let session = node.session;
        let last = node.replica().committed();
        let from: Place = last.map_or(Place::NONE, |last| last.version);
        let text = last.map(|last| last.change.text()).unwrap_or_default();
        let change = Change {
            from,
            author: "somebody".to_owned(),
            time_ms: self.now_ns / MS,
            reason: if self.statements.are_judged() { format!("edit {version}") } else { String::new() },
            value: Notes::join(&version.to_string(), Notes::split(&text).1).into(),
        };
        let now_ns = self.local_ns(slot);
        let Ok(number) = self.daemon(slot).replication.propose(&change, now_ns) else {
            return self.apply_again(version);
        };
        self.note(|| format!("somebody applies the desired state {version} on {slot}, over {}", name(from)));
        self.upper.asked.insert((slot, session, number), version);
        self.after(PATIENCE_NS, Event::Above(Happening::GivenUp { slot, session, number }));
        self.ring_round(slot, None);
    }

    pub(crate) fn propose_notes(&mut self, slot: u8, from: Version, change: &Change) {
        let now_ns: u64 = self.local_ns(slot);
        let daemon = self.daemon(slot);
        match daemon.replication.propose(change, now_ns) {
            Ok(number) => {
                daemon.proposal = Some((number, from));
                let origin = Origin { slot, life: daemon.proposer, number };
                self.upper.log.bases.insert(origin, change.from);
            }
            Err(error) => daemon
                .failover
                .handle(NodeInput::ProposalEnded { from, result: Err(error.to_string()) }, now_ns),
        }
        self.wake(slot, super::Thread::Ring);
    }

    pub(crate) fn give_up(&mut self, slot: u8, session: u32, number: u64) {
        let Some(version) = self.upper.asked.remove(&(slot, session, number)) else { return };
        if self.is_present(slot, session) {
            self.daemon(slot).replication.withdraw(number);
            self.wake(slot, super::Thread::Ring);
        }
        self.note(|| format!("{slot} has not answered whether {version} was applied"));
        self.apply_again(version);
    }

    pub(crate) fn answered(&mut self, slot: u8, number: u64, outcome: Outcome) {
        let session = self.nodes[usize::from(slot)].session;
        let version = if let Outcome::Committed { version } = outcome { version } else { Place::NONE };
        let is_durable = self.upper.log.is_durable(&self.upper.electorate, version);
        let origin = Origin { slot, life: self.daemon(slot).proposer, number };
        self.upper.log.answers.push(Answer { origin, outcome, is_durable });
        self.moment(slot);
        if let Some((_, from)) = self.daemon(slot).proposal.take_if(|it| it.0 == number) {
            self.tell_failover(slot, NodeInput::ProposalEnded { from, result: Ok(()) });
        }
        let Some(wanted) = self.upper.asked.remove(&(slot, session, number)) else { return };
        self.note(|| format!("{slot} says of the desired state {wanted}: {outcome:?}"));
        if version == Place::NONE {
            return self.apply_again(wanted);
        }
        self.upper.met.committed += 1;
        if self.upper.met.committed.is_multiple_of(2) {
            // Somebody has replaced all of it.
            self.tell_failover(slot, Job::Message(ToController::Renew));
        }
        self.upper.wishes -= 1;
    }

    /// Whether every acknowledged change survives the loss of this node's store.
    pub(crate) fn may_lose(&self, slot: u8) -> bool {
        let others = self.slots(|other| {
            let record = &self.upper.machines[usize::from(other)].record;
            other != slot && record.has_vote && record.place != Place::NONE
        });
        let is_one_of_two = self.plan.nodes == 2 && self.facts.pair.current == 0b11 && self.survivors() == 0;
        (self.plan.has_quorum(others) || is_one_of_two)
            && others.count_ones() + 1 == u32::from(self.plan.nodes)
    }

    /// Whether a node without its state directory has installed a view that clashes with one of its former self.
    pub(crate) fn has_reused_view(&self, clashes: impl Fn(&View, &View) -> bool) -> bool {
        (0..self.logs.len()).filter(|at| self.logs[*at].was_wiped).any(|at| {
            let [before, mut after] = <[_; 2]>::from(self.logs.split_at(at + 1)).map(|logs| {
                logs.iter().filter(|it| it.slot == self.logs[at].slot).flat_map(|it| &it.installed)
            });
            after.any(|new| before.clone().any(|old| clashes(new, old)))
        })
    }

    /// A recovery gives up the changes that its survivor lacks.
    pub(crate) fn discard_unknown_changes(&mut self, survivor: u8) {
        self.facts.has_recovered = true;
        let (log, last) =
            (&mut self.upper.log, self.upper.machines[usize::from(survivor)].record.history.version());
        let lost: Vec<Place> =
            log.commits.iter().map(|it| it.version).filter(|it| !log.has(last, *it)).collect();
        if Exemption::Recovery.excuses(!lost.is_empty()) {
            log.commits.retain(|it| !lost.contains(&it.version));
            log.answers.retain(
                |it| !matches!(it.outcome, Outcome::Committed { version } if lost.contains(&version)),
            );
        }
    }
}

pub(crate) fn name(version: Place) -> String {
    format!("{}/{}.{}", version.view.epoch, version.view.proposer(), version.index)
}
