//! Changes in the order of a view: their places, the disk, and what a majority has.

use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::view::View;

use super::entry::{CHANGE_MAX, Change, Entry, Origin, Place, Record};
use super::wire::{Acknowledged, Message, Piece};
use super::{Mark, Outcome, Output, Replica, Standing};
use crate::mutation::Mutation;

impl Replica {
    pub(super) fn send_proposals(&mut self) {
        while self.stay.is_settled()
            && !self.stay.is_over
            && let Some((number, piece)) = self.proposals.next()
        {
            // The last piece brings the change into the order.
            let safe = !piece.more && self.mutation != Mutation::AgreedOnly;
            self.submit(&Message::Propose { life: self.proposals.life(), number, piece }, safe);
        }
    }

    /// A piece of a change; with the last one it has its place in the order.
    pub(super) fn proposed(&mut self, from: u8, life: u64, number: u64, piece: Piece) {
        if !self.stay.is_settled() {
            return;
        }
        if from == self.own {
            self.proposals.came_back();
        }
        let part = &mut self.stay.parts[usize::from(from)];
        let whole = match (piece.goes_on, part.take()) {
            // A slice would keep all that came with it.
            (false, _) if !piece.more => Some(Bytes::copy_from_slice(&piece.bytes)),
            (false, _) => {
                *part = Some(piece.bytes.to_vec());
                None
            }
            (true, Some(mut bytes)) if bytes.len() + piece.bytes.len() <= CHANGE_MAX => {
                bytes.extend_from_slice(&piece.bytes);
                if piece.more {
                    *part = Some(bytes);
                    None
                } else {
                    Some(bytes.into_boxed_slice().into())
                }
            }
            _ => None,
        };
        if let Some(change) = whole.and_then(Change::from_bytes) {
            self.order(Origin { slot: from, life, number }, change);
        }
        self.send_proposals();
    }

    /// The next change in the order of the view. All members decide the same.
    fn order(&mut self, origin: Origin, change: Change) {
        let last = self.record.history.version();
        let outcome = if change.from == last || self.mutation == Mutation::BaseIgnored {
            let version = Place { view: self.stay.view, index: self.record.place.index + 1 };
            self.record.history.push(Arc::new(Entry { version, origin, change }));
            self.record.place = version;
            self.write();
            Outcome::Committed { version }
        } else {
            Outcome::Stale { last }
        };
        if origin.slot == self.own {
            self.proposals.decided(origin.number, outcome, self.record.place);
            if self.mutation == Mutation::AnswerEarly {
                self.answer(self.record.place);
            } else if let Some(index) = self.stay.committed {
                // What it was held against may be committed already.
                self.answer(Place { view: self.stay.view, index });
            }
        }
    }

    /// Has the disk write what there is, once it is done with what it writes.
    pub(super) fn write(&mut self) {
        self.is_dirty = self.writing.is_some();
        if !self.is_dirty {
            let Record { place, has_vote, is_sole, .. } = self.record;
            // What is written before the members agree says nothing in this view.
            let is_agreed = matches!(self.stay.standing, Standing::Founding | Standing::Settled);
            let view = if is_agreed { self.stay.view } else { View::NONE };
            let index = if self.stay.is_settled() { place.index } else { 0 };
            let mark = Mark { view, durable: Acknowledged { index, has_vote, is_sole } };
            self.writing = Some(mark);
            self.is_sole_on_disk |= is_sole;
            self.outputs.push_back(Output::Store(self.told_record()));
            if self.mutation == Mutation::DiskUnawaited {
                self.acknowledge(mark);
            }
        }
    }

    /// What this node has taken, as others and the disk are told.
    pub(super) fn told_record(&self) -> Record {
        let mut record = self.record.clone();
        if self.mutation == Mutation::PlaceKept && record.place.index == 0 {
            record.place = record.history.version();
        }
        record
    }

    pub(super) fn stored(&mut self) {
        let Some(mark) = self.writing.take() else { return };
        self.is_sole_on_disk = mark.durable.is_sole;
        self.acknowledge(mark);
        if self.is_dirty {
            self.write();
        }
    }

    /// Tells all what this store holds, if that is of the present view.
    fn acknowledge(&mut self, mark: Mark) {
        if mark.view.is_some() && mark.view == self.stay.view {
            self.submit(&Message::Acknowledge(mark.durable), false);
        }
    }

    pub(super) fn acknowledged(&mut self, from: u8, durable: Acknowledged) {
        self.stay.durable[usize::from(from)] = Some(durable);
        let has_it = |slot: u8| self.stay.durable_at(slot).is_some();
        if self.stay.standing == Standing::Founding
            && !self.stay.is_over
            && self.voters.is_all(self.voters.sum(has_it))
        {
            self.settle();
        }
        if !self.stay.is_settled() {
            return;
        }
        let votes = |slot: u8| slot == self.own || self.stay.durable_at(slot).is_some_and(|it| it.has_vote);
        if self.record.is_sole && self.voters.is_majority(self.voters.sum(votes)) {
            // A majority has the state again, and is needed from here on.
            self.record.is_sole = false;
            self.write();
        }
        if self.voters.other() == Some(from) && durable.has_vote {
            self.is_abreast |= !durable.is_sole || self.mutation == Mutation::AbreastEarly;
        }
        self.commit();
    }

    /// Looks how far a majority has come.
    fn commit(&mut self) {
        let voting = || self.stay.durable.iter().flatten().filter(|durable| durable.has_vote);
        // Among more than two nodes a majority that is back could go on without the sole store, and without its changes.
        let has_majority = self.voters.is_majority(self.voters.sum(|slot| self.stay.view.has(slot)));
        let is_sole_enough = self.voters.is_pair() || !has_majority;
        let is_held = |index: &u64| {
            let holds = |slot| {
                self.stay.durable_at(slot).is_some_and(|durable| durable.has_vote && durable.index >= *index)
            };
            self.voters.is_majority(self.voters.sum(holds))
                && (!self.stay.survivor_lacks(*index) || self.mutation == Mutation::SurvivorOutrun)
                || is_sole_enough && voting().any(|durable| durable.is_sole && durable.index >= *index)
        };
        let Some(index) = voting().map(|durable| durable.index).filter(is_held).max() else { return };
        // In a transitional configuration others may tell of more than this node has taken.
        let index = index.min(self.record.place.index);
        if self.stay.committed.is_some_and(|committed| committed >= index) {
            return;
        }
        self.stay.committed = Some(index);
        let place = Place { view: self.stay.view, index };
        let version = if index == 0 { self.stay.taken_over } else { place };
        if let Some(entry) = self.record.history.at(version)
            && self.committed.as_ref().is_none_or(|committed| committed.version < version)
        {
            self.committed = Some(Arc::clone(entry));
            self.outputs.push_back(Output::Committed { version });
        }
        if index == self.record.place.index {
            // Not before: each change is looked up once it is committed. The disk follows with the next write.
            self.record.history.shorten(self.history_bytes);
        }
        self.answer(place);
    }

    fn answer(&mut self, committed: Place) {
        for (number, outcome) in self.proposals.answered(committed) {
            self.outputs.push_back(Output::Answer { number, outcome });
        }
    }
}
