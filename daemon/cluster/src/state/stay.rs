//! A view begins: its members tell what they have, and go on from one state.

use std::cmp::Reverse;
use std::collections::VecDeque;

use bytes::Bytes;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::arrival::Arrival;
use super::entry::{Place, Record};
use super::lineage::recovered_s;
use super::merge::{Merge, Short, Voters, merge};
use super::wire::{Acknowledged, Message, Piece, Tell};
use super::{Outcome, Output, Replica, Standing};
use crate::limits::STATE_PIECES_AHEAD;
use crate::mutation::Mutation;

/// The present view.
#[derive(Clone, Debug)]
pub(super) struct Stay {
    pub(super) view: View,
    pub(super) standing: Standing,
    /// A transitional configuration has begun.
    pub(super) is_over: bool,
    tells: Vec<(u8, Tell)>,
    merge: Option<Merge>,
    /// What the giver has yet to send, and whether it has begun.
    given: VecDeque<Bytes>,
    has_given: bool,
    /// What has come of that, where it is lacking.
    received: Arrival,
    /// The state that was taken over.
    pub(super) taken_over: Place,
    /// Changes of which not all pieces have come, by their senders.
    pub(super) parts: Vec<Option<Vec<u8>>>,
    /// What each store holds.
    pub(super) durable: Vec<Option<Acknowledged>>,
    /// The last index that is committed.
    pub(super) committed: Option<u64>,
}

impl Stay {
    pub(super) fn new(view: View) -> Self {
        Self {
            view,
            standing: if view.is_some() { Standing::Merging } else { Standing::Apart },
            is_over: false,
            tells: Vec::new(),
            merge: None,
            given: VecDeque::new(),
            has_given: false,
            received: Arrival::default(),
            taken_over: Place::NONE,
            parts: vec![None; NODES_MAX],
            durable: vec![None; NODES_MAX],
            committed: None,
        }
    }

    pub(super) fn durable_at(&self, slot: u8) -> Option<&Acknowledged> {
        self.durable.get(usize::from(slot))?.as_ref()
    }

    /// Whether a member could go on alone after a reboot, without the change at this index.
    pub(super) fn survivor_lacks(&self, index: u64) -> bool {
        let soles = self.merge.as_ref().map_or(0, |merge| merge.may_stay_sole);
        let mut survivors = self.tells.iter().filter(|(slot, tell)| tell.is_sole && soles >> slot & 1 == 1);
        survivors.any(|(slot, _)| self.durable_at(*slot).is_none_or(|it| it.is_sole && it.index < index))
    }

    /// See [`StoreCondition::advised`](super::StoreCondition::advised).
    pub(super) fn advised(&self) -> u64 {
        let kept = || self.tells.iter().filter(|(_, tell)| tell.lineage != 0);
        let rank = |(slot, tell): &&(u8, Tell)| (recovered_s(tell.lineage), tell.place, Reverse(*slot));
        match self.standing {
            Standing::Short(Short::Lost) => kept().max_by_key(rank).map_or(0, |(slot, _)| 1 << slot),
            Standing::Short(Short::Strangers) => {
                let filled = || kept().filter(|(_, tell)| tell.version != Place::NONE);
                let size = |tell: &Tell| filled().filter(|(_, it)| it.lineage == tell.lineage).count();
                let largest = filled().max_by_key(|it| (size(&it.1), rank(it))).map(|(_, tell)| tell.lineage);
                filled()
                    .filter(|(_, it)| Some(it.lineage) != largest)
                    .fold(0, |set, (slot, _)| set | 1 << slot)
            }
            _ => 0,
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.standing == Standing::Settled
    }
}

impl Replica {
    /// A view begins: all tell what they have.
    pub(super) fn begin(&mut self, view: View) {
        self.stay = Stay::new(view);
        self.proposals.begin_anew();
        if let Some((_, electorate)) = self.next.take_if(|(config, _)| view.config() == *config)
            && electorate != self.voters.electorate
        {
            // Of two, what was known of the other one was known in another electorate.
            self.voters = Voters::new(electorate, self.own);
            (self.is_abreast, self.company, self.fenced) = (false, View::NONE, View::NONE);
        }
        if self.voters.other().is_some_and(|other| view.has(other)) {
            self.company = view;
        }
        self.goes_alone();
        self.tell();
    }

    pub(super) fn tell(&mut self) {
        let Record { place, lineage, electorate, has_vote, is_sole, history } = self.told_record();
        let (version, life, is_abreast) = (history.version(), self.proposals.life(), self.is_abreast);
        let has_vote = has_vote && !self.is_outvoted;
        // A reboot would bring the role back. Of two nodes, every majority has this store anyway.
        let is_sole = is_sole || self.is_sole_on_disk && !self.voters.is_pair();
        let recovery_s = self.recovery_s;
        let tell =
            Tell { place, version, lineage, life, electorate, has_vote, is_sole, is_abreast, recovery_s };
        self.submit(&Message::Tell(tell), false);
    }

    /// Whether this node decides alone from here on.
    pub(super) fn goes_alone(&mut self) -> bool {
        let is_open = self.stay.view.is_some() && !self.stay.is_over && self.stay.merge.is_none();
        let is_recovery = self.recovered.0 == self.stay.view;
        if !is_open || !is_recovery && !self.has_outlived() {
            return false;
        }
        if is_recovery
            && !(self.record.is_sole && self.role().is_sole)
            && self.mutation != Mutation::RecoveryInPlace
        {
            self.recovery_s = Some(self.recovered.1);
        }
        self.record.electorate = self.voters.electorate.clone();
        (self.record.has_vote, self.record.is_sole, self.is_abreast) = (true, true, true);
        true
    }

    /// Of two nodes: whether the other one's life is over, and this one has all that was committed.
    fn has_outlived(&self) -> bool {
        let Some(other) = self.voters.other() else { return false };
        let is_fenced =
            self.fenced.is_some() && (self.fenced >= self.company || self.mutation == Mutation::FenceKept);
        let is_abreast = self.is_abreast || self.mutation == Mutation::AnyoneAlone;
        is_fenced && is_abreast && !self.stay.view.has(other)
    }

    pub(super) fn told(&mut self, from: u8, tell: Tell) {
        let stay = &mut self.stay;
        if stay.merge.is_some() {
            return;
        }
        // Whoever has told goes alone now.
        stay.tells.retain(|(slot, _)| *slot != from);
        stay.tells.push((from, tell));
        if stay.tells.len() == stay.view.members.count_ones() as usize {
            self.merge();
        }
    }

    /// All have told.
    fn merge(&mut self) {
        let merged = merge(&self.stay.tells, &self.stay.view, &self.voters, self.mutation);
        let merge = match merged {
            Ok(merge) => merge,
            Err(short) => return self.stay.standing = Standing::Short(short),
        };
        self.stay.standing = Standing::Merging;
        if merge.lacking.is_empty() {
            self.stay.merge = Some(merge);
            return self.agree();
        }
        let is_giver = merge.giver == self.own;
        if is_giver {
            self.stay.given = self.record.history.since(merge.lacking.iter().copied());
        }
        self.stay.merge = Some(merge);
        if is_giver {
            (0..STATE_PIECES_AHEAD).for_each(|_| self.give());
        }
    }

    /// Those who lag get the next piece.
    fn give(&mut self) {
        let stay = &mut self.stay;
        let (mut bytes, most) = (Vec::new(), self.piece.max(1));
        while bytes.len() < most
            && let Some(part) = stay.given.front_mut()
        {
            bytes.extend_from_slice(&part.split_to(part.len().min(most - bytes.len())));
            stay.given.pop_front_if(|part| part.is_empty());
        }
        if !bytes.is_empty() {
            let goes_on = std::mem::replace(&mut stay.has_given, true);
            let piece = Piece { goes_on, more: !stay.given.is_empty(), bytes: bytes.into() };
            self.submit(&Message::Give(piece), false);
        }
    }

    /// A piece of what the others lack; after the last one all go on, at the same message.
    pub(super) fn given(&mut self, from: u8, piece: &Piece) {
        let stay = &mut self.stay;
        if stay.standing != Standing::Merging || stay.merge.as_ref().is_none_or(|merge| merge.giver != from) {
            return;
        }
        let winner = stay.tells.iter().find(|(slot, _)| *slot == from).map(|(_, tell)| tell.version);
        let lacks = winner != Some(self.record.history.version());
        let is_read =
            !lacks || stay.received.take(&piece.bytes, &self.record.history, self.history_bytes).is_some();
        if from == self.own {
            self.give();
        }
        if !is_read {
            self.stay.standing = Standing::Short(Short::Unreadable);
        } else if !piece.more {
            if lacks {
                let received = std::mem::take(&mut self.stay.received).end();
                match received.filter(|history| Some(history.version()) == winner) {
                    Some(history) => self.record.history = history,
                    None => return self.stay.standing = Standing::Short(Short::Unreadable),
                }
            }
            self.agree();
        }
    }

    /// All members have the same. By a majority they go on at once.
    fn agree(&mut self) {
        let Some(merge) = &self.stay.merge else { return };
        if self.committed.as_ref().is_some_and(|it| self.record.history.version() < it.version) {
            // A recovery has discarded it.
            self.committed = None;
        }
        self.record.lineage = merge.lineage;
        self.record.is_sole &= merge.may_stay_sole >> self.own & 1 != 0;
        self.recovery_s = None;
        if !merge.is_founding || self.mutation == Mutation::VoteAtOnce {
            return self.settle();
        }
        // It stands where it stood until a store may vote for it again: nobody may take what was never finished for
        // later than it is.
        (self.record.place, self.record.has_vote) = (merge.place, false);
        self.stay.standing = Standing::Founding;
        self.write();
    }

    /// What all have is taken over into the new view, and stores have a vote.
    pub(super) fn settle(&mut self) {
        self.stay.standing = Standing::Settled;
        self.stay.taken_over = self.record.history.version();
        let place = Place { view: self.stay.view, index: 0 };
        (self.record.place, self.record.has_vote) = (place, true);
        if self.record.electorate != self.voters.electorate {
            self.record.electorate = self.voters.electorate.clone();
            // Whoever decided alone in another one has no say in this one by that.
            self.record.is_sole = false;
        }
        self.write();
        for number in self.proposals.find(&self.record.history, place) {
            self.outputs.push_back(Output::Answer { number, outcome: Outcome::Unknown });
        }
        self.send_proposals();
    }
}
