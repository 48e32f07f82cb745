//! What the adversary does to nodes, to their disks, and to who votes.

use std::sync::Arc;

use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::{Entry, Input, Place, Record};
use ringbeat_common::view::View;

use super::{Disk, World, name};
use crate::adversaries::state::plan;

/// One that was ended, and whom that will be told.
pub(super) struct Fence {
    by: u8,
    life: u64,
    slot: u8,
    view: View,
}

impl World {
    /// A node brings the state of another cluster, where there have been many views.
    pub(super) fn estrange(&mut self, slot: u8) {
        let view = View::new(self.dice.within(1, 200), slot, 1 << slot, 5, 2);
        let version = Place { view, index: 1 };
        let entry = Arc::new(Entry { version, ..Entry::default() });
        let (electorate, history) = (Electorate::new([(slot, 1)]), std::iter::once(entry).collect());
        let lineage = u64::MAX;
        let record = Record { place: version, lineage, electorate, has_vote: true, is_sole: false, history };
        self.log.taken(slot, &record);
        let disk = &mut self.nodes[usize::from(slot)].disk;
        (disk.announced, disk.record) = (view, record);
    }

    /// A node is gone. What its disk was writing is there or not; rarely the disk is empty afterwards.
    pub(super) fn crash(&mut self, slot: u8) {
        if !self.is_up(slot) {
            return;
        }
        self.tally.crashes += 1;
        self.wishes.iter_mut().for_each(|wish| wish.announced &= !(1 << slot));
        let is_written = self.dice.permille(500);
        let (is_empty, is_epochless) =
            (self.dice.permille(self.plan.empty), self.dice.permille(self.plan.epochless));
        let is_last = !self.may_lose(slot);
        let node = &mut self.nodes[usize::from(slot)];
        node.replica = None;
        let writing = node.disk.writing.take().filter(|_| is_written);
        if let Some(record) = writing {
            self.written(slot, record);
        }
        self.say(|world| format!("{slot} crashes with {:?}", world.disk(slot)));
        let disk = &mut self.nodes[usize::from(slot)].disk;
        if is_empty && !is_last {
            self.tally.empty += 1;
            *disk = Disk { number: disk.number + 1, ..Disk::default() };
            self.say(|_| format!("{slot} has lost its disk"));
        } else if is_epochless && !is_last {
            // As the daemon does with a store beside which the epochs are missing.
            disk.record = disk.record.clone().without_vote();
            disk.announced = disk.record.place.view;
            self.say(|_| format!("{slot} has lost its epochs"));
        }
    }

    /// Stores are not lost while the electorate changes, and not all of them. Where it can change, neither is one
    /// that decides alone: with its node taken out nobody could know.
    fn may_lose(&self, slot: u8) -> bool {
        let is_done = |slot: &u8| {
            let record = &self.nodes[usize::from(*slot)].disk.record;
            record.has_vote && record.electorate == self.electorate
        };
        let voters = self.electorate.votes().iter().filter(|(_, votes)| *votes > 0).map(|(slot, _)| *slot);
        let others: Vec<u8> = voters.filter(|other| *other != slot).collect();
        let is_settled = self.tally.electorates == 0 || is_done(&slot) && others.iter().all(is_done);
        let is_sole = self.plan.electorates > 0 && self.nodes[usize::from(slot)].disk.record.is_sole;
        is_settled && !is_sole && others.iter().any(is_done)
    }

    /// All nodes of the next electorate run it from one instant on; those that are not in it go on as they are.
    pub(super) fn change_electorate(&mut self) {
        let is_back = self.dice.permille(300);
        let back = Some(self.former.clone()).filter(|former| {
            is_back && !former.votes().is_empty() && self.electorate.stranded(former).is_none()
        });
        let Some(next) = back.or_else(|| plan::next(&self.electorate, &mut self.dice)) else { return };
        // Of two nodes, nobody takes out the one that alone has the state.
        let goes = |slot: &u8| next.votes().iter().all(|(there, _)| there != slot);
        if self.voters().iter().any(|slot| goes(slot) && self.nodes[usize::from(*slot)].disk.record.is_sole) {
            return;
        }
        // Nor all those who have ever had it.
        let knows = |slot: &u8| self.nodes[usize::from(*slot)].disk.record.electorate == self.founded.1;
        if !next.votes().iter().any(|(slot, votes)| *votes > 0 && knows(slot)) {
            return;
        }
        // And of two nodes, one that is taken out has to be off: it could end the other one, and go on alone.
        if let [_, _] = self.voters()[..] {
            for slot in self.voters().into_iter().filter(goes) {
                self.crash(slot);
                self.nodes[usize::from(slot)].electorate = Electorate::default();
            }
        }
        self.tally.electorates += 1;
        self.say(|_| format!("from now on vote {:?}", next.votes()));
        for (slot, _) in next.votes() {
            let empty = std::mem::take(&mut self.plan.empty);
            let epochless = std::mem::take(&mut self.plan.epochless);
            self.crash(*slot);
            (self.plan.empty, self.plan.epochless) = (empty, epochless);
            self.nodes[usize::from(*slot)].electorate = next.clone();
        }
        self.former = std::mem::replace(&mut self.electorate, next);
        self.voters().into_iter().for_each(|slot| self.start(slot));
    }

    /// Of two nodes, one that is alone ends the other, and hears of its success some time later.
    pub(super) fn fence(&mut self) {
        if let Some(at) =
            self.fences.len().checked_sub(1).map(|last| self.dice.within(0, last as u64 + 1) as usize)
            && self.dice.permille(600)
        {
            let Fence { by, life, slot, view } = self.fences.remove(at);
            if self.nodes[usize::from(by)].life == life {
                self.say(|_| format!("{by} hears that {slot} was ended under {}", name(&view)));
                self.give(by, Input::Fenced { slot, view });
            }
            return;
        }
        let voters = self.voters();
        let [one, other] = voters[..] else { return };
        let (by, slot) = if self.dice.permille(500) { (one, other) } else { (other, one) };
        let node = &self.nodes[usize::from(by)];
        let Some(view) = node.ring.map(|ring| self.rings[ring].view) else { return };
        if node.replica.is_none() {
            return;
        }
        self.tally.fenced += 1;
        let life = node.life;
        self.say(|_| format!("{by} ends {slot} under {}", name(&view)));
        self.crash(slot);
        self.fences.push(Fence { by, life, slot, view });
    }
}
