//! The cluster's state on a node: its replica, its disk, and who asks for changes.

use bytes::Bytes;
use ringbeat_core::failover;
use ringbeat_core::state::{Change, Input, Origin, Outcome, Output, Place, Record, Standing};

use crate::log::{Answer, Commit};
use crate::plan::MS;
use crate::upper::{Happening, Thread};
use crate::worker::News;
use crate::world::{Event, World};

/// Whoever asks for a change waits no longer, and asks again after a while.
const PATIENCE_NS: u64 = 4000 * MS;
const AGAIN_NS: u64 = 200 * MS;

impl World {
    /// An input for a node's replica, and what it says to that.
    pub(crate) fn state(&mut self, slot: u8, input: Input) {
        self.part_of(slot).replica.handle(input);
        if self.is_role_new(slot) {
            self.wake(slot, Thread::Main);
        }
        self.drain_state(slot);
    }

    fn drain_state(&mut self, slot: u8) {
        let session = self.nodes[usize::from(slot)].session;
        while let Some(output) = self.part_of(slot).replica.poll_output() {
            match output {
                Output::Submit { bytes, safe } => self.part_of(slot).waiting.push_back((bytes, safe)),
                Output::Store(record) => {
                    self.upper.log.taken(slot, &record);
                    self.part_of(slot).writing = Some(record);
                    let is_slow = self.dice.permille(self.plan.slow_permille);
                    let wait_ns = self.dice.within(1, if is_slow { 300 } else { 10 }) * MS;
                    self.after(wait_ns, Event::Above(Happening::Stored { slot, session }));
                }
                Output::Committed { version } => {
                    let is_durable = self.upper.log.is_durable(&self.upper.electorate, version);
                    let life = session.into();
                    self.upper.log.commits.push(Commit { slot, life, version, is_durable });
                    self.note(|| format!("{slot} knows that {} is committed", name(version)));
                    if let Some(entry) = self.part_of(slot).replica.committed().cloned() {
                        self.news(slot, News::Committed(entry));
                    }
                }
                Output::Answer { number, outcome } => self.answered(slot, session, number, outcome),
            }
        }
    }

    /// The disk has done what was asked of it, unless it has not.
    pub(crate) fn stored(&mut self, slot: u8) {
        let session = self.nodes[usize::from(slot)].session;
        if let Some(wait_ns) = self.disk_waits(slot) {
            return self.after(wait_ns, Event::Above(Happening::Stored { slot, session }));
        }
        if let Some(record) = self.part_of(slot).writing.take() {
            self.write(slot, record);
            self.state(slot, Input::Stored);
            self.wake(slot, Thread::Ring);
        }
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
        if !node.is_alive || self.stands_still(slot) || node.part.replica.standing() != Standing::Settled {
            return self.apply_again(version);
        }
        let session = node.session;
        let from = node.part.replica.committed().map_or(Place::NONE, |entry| entry.version);
        let change = Change {
            from,
            author: "somebody".to_owned(),
            time_ms: self.now_ns / MS,
            reason: String::new(),
            value: Bytes::copy_from_slice(&(version as u32).to_le_bytes()),
        };
        let Ok(number) = self.part_of(slot).replica.propose(&change) else {
            return self.apply_again(version);
        };
        self.note(|| format!("somebody applies the desired state {version} on {slot}, over {}", name(from)));
        self.upper.asked.insert((slot, session, number), version);
        self.after(PATIENCE_NS, Event::Above(Happening::GivenUp { slot, session, number }));
        self.drain_state(slot);
        self.wake(slot, Thread::Ring);
    }

    pub(crate) fn give_up(&mut self, slot: u8, session: u32, number: u64) {
        let Some(version) = self.upper.asked.remove(&(slot, session, number)) else { return };
        if self.is_present(slot, session) {
            self.part_of(slot).replica.withdraw(number);
            self.drain_state(slot);
        }
        self.note(|| format!("{slot} has not answered whether {version} was applied"));
        self.apply_again(version);
    }

    fn answered(&mut self, slot: u8, session: u32, number: u64, outcome: Outcome) {
        let version = if let Outcome::Committed { version } = outcome { version } else { Place::NONE };
        let is_durable = self.upper.log.is_durable(&self.upper.electorate, version);
        let origin = Origin { slot, life: self.part_of(slot).life, number };
        self.upper.log.answers.push(Answer { origin, outcome, is_durable });
        self.moment(slot);
        let Some(wanted) = self.upper.asked.remove(&(slot, session, number)) else { return };
        self.note(|| format!("{slot} says of the desired state {wanted}: {outcome:?}"));
        if version == Place::NONE {
            return self.apply_again(wanted);
        }
        self.upper.met.committed += 1;
        if self.upper.met.committed.is_multiple_of(2) {
            // Somebody has replaced all of it.
            self.news(slot, News::Asked(failover::Input::Renew));
        }
        self.upper.wishes -= 1;
    }

    /// Whether the state survives the loss of this node's store: the others have a majority that knows it.
    pub(crate) fn may_lose(&self, slot: u8) -> bool {
        let has_it = |other: &u8| {
            let record = &self.upper.machines[usize::from(*other)].record;
            *other != slot && record.has_vote && record.place != Place::NONE
        };
        let others = (0..self.plan.nodes).filter(has_it).fold(0, |set, other| set | 1 << other);
        self.plan.has_quorum(others) && others.count_ones() + 1 == u32::from(self.plan.nodes)
    }
}

pub(crate) fn name(version: Place) -> String {
    format!("{}/{}.{}", version.view.epoch, version.view.proposer(), version.index)
}
