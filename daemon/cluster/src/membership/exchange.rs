//! What is learned from other nodes, and the messages that are made for them.
//!
//! Deliberately not here: what follows from it, that is [`super::decide`]; and when who is told what, that is
//! [`super::peers`].

use ringbeat_common::limits::NODES_MAX;

use super::choice::bits;
use super::message::{Message, ROWS_MAX};
use super::row::Row;
use super::{Membership, Output};
use crate::quorum;

impl Membership {
    pub(super) fn message(&mut self, from: u8, incarnation: u64, bytes: &[u8], now_ns: u64) {
        let at = usize::from(from);
        if at >= NODES_MAX || self.lives[at] != incarnation {
            return;
        }
        let Some(message) = Message::from_bytes(bytes) else { return };
        self.fresh |= 1 << from;
        self.said_ns[at] = now_ns;
        let first = message.rows.first().copied();
        let first = first.filter(|row| (row.slot, row.incarnation) == (from, incarnation));
        if let Some(row) = &first {
            self.meet(row, message.lives, now_ns);
        }
        for row in message.rows {
            self.learn(row, now_ns);
        }
        if let Some(row) = &first {
            self.rows.came_directly(row);
        }
        if let Some(announced) = message.announced
            && self.heard_of[at].is_none_or(|before| before.view <= announced.view)
        {
            self.heard_of[at] = Some(announced);
            self.fronts[at] = message.front;
            if self.owners_partial && announced.view == self.announced.view {
                self.owners_partial = false;
                self.announced.owners = announced.owners;
                if self.installed.view == announced.view {
                    self.installed.owners = announced.owners;
                }
                // Only now can it be said.
                self.say_anew();
            }
        }
        self.has_shown(from, message.shown, message.asks, now_ns);
    }

    fn learn(&mut self, row: Row, now_ns: u64) {
        let at = usize::from(row.slot);
        if row.slot == self.config.own || self.everybody >> row.slot & 1 == 0 {
            return;
        }
        let life = (row.incarnation >> 32) as u32;
        if life > self.latest[at] {
            (self.latest[at], self.choice_is_old) = (life, true);
        }
        let accepted = self.lives[at];
        // A life that is heard is known best here. Of one that is not, others may know the end, and the next one.
        let is_next = self.hears >> row.slot & 1 == 0 && life > (accepted >> 32) as u32;
        if accepted != 0 && row.incarnation != accepted && !is_next {
            return;
        }
        let newer = self.rows[at].is_none_or(|before| {
            (row.incarnation >> 32, row.number) > (before.incarnation >> 32, before.number)
        });
        if newer {
            self.choice_is_old |= self.rows[at].is_none_or(|before| !row.weighs_like(&before));
            self.rows.put(row, now_ns);
        }
        let own = self.own_row();
        // What a node expects under another electorate says nothing of this one.
        if newer && row.electorate() == own.electorate() {
            self.quorum.handle(quorum::Input::Said { slot: row.slot, said: row.said() }, now_ns);
        }
        let differs = !row.fits(&own);
        if differs && accepted != 0 && self.told_differs >> row.slot & 1 == 0 {
            self.told_differs |= 1 << row.slot;
            self.outputs.push_back(Output::Differs {
                slot: row.slot,
                config: row.config,
                lease_us: row.lease_us,
                same_votes: row.electorate() == own.electorate(),
            });
        }
    }

    /// What this node says beside its row has changed: the row gets a new number, and so all get it.
    pub(super) fn say_anew(&mut self) {
        self.change(|row| row.number += 1);
    }

    /// Tells some of them how this node is, what it stands by, what it knows, and some rows of others.
    pub(super) fn say(&mut self, to: u64, others: u64, asks: bool, is_routine: bool) {
        let announced =
            Some(self.announced).filter(|announced| announced.view.is_some() && !self.owners_partial);
        let others: Vec<Row> = bits(others).filter_map(|slot| self.rows[usize::from(slot)]).collect();
        // One message if there are none.
        let parts = others.len().div_ceil(ROWS_MAX - 1).max(1);
        for part in 0..parts {
            let part = others.iter().skip(part * (ROWS_MAX - 1)).take(ROWS_MAX - 1);
            let message = Message {
                lives: self.confirmation.own,
                asks,
                shown: self.rows.shown().clone(),
                announced,
                front: self.announced_front,
                rows: std::iter::once(self.own_row()).chain(part.copied()).collect(),
            };
            let bytes = message.to_bytes(self.owner_count());
            self.outputs.push_back(Output::Send { to, bytes, is_routine });
        }
    }
}
