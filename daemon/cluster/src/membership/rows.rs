//! The rows that a node knows, the newest of each slot, and what follows from them for those who pass them on.
//!
//! Deliberately not here: which of two rows is believed; that is [`super::exchange`].

use std::ops::Deref;

use ringbeat_common::limits::NODES_MAX;

use super::choice::bits;
use super::message::Shown;
use super::row::Row;

/// The table; as a slice it has a place for each slot.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    rows: Vec<Option<Row>>,
    /// For each slot those whose rows say that they hear it.
    hearers: [u64; NODES_MAX],
    /// Since when each row is known as it is.
    since_ns: [u64; NODES_MAX],
    /// For each slot those to whom its row has been passed on as it is.
    passed: [u64; NODES_MAX],
    shown: Shown,
}

impl Deref for Rows {
    type Target = [Option<Row>];

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl Rows {
    pub(super) fn new() -> Self {
        Self {
            rows: vec![None; NODES_MAX],
            hearers: [0; NODES_MAX],
            since_ns: [0; NODES_MAX],
            passed: [0; NODES_MAX],
            shown: Shown::NOTHING,
        }
    }

    /// Takes a row in the place of the one before.
    pub(super) fn put(&mut self, row: Row, now_ns: u64) {
        self.forget(row.slot);
        let at = usize::from(row.slot);
        self.turn(row.slot, row.heard);
        (self.rows[at], self.since_ns[at]) = (Some(row), now_ns);
        self.shown.slots |= 1 << row.slot;
        self.shown.numbers[at] = row.number as u32;
    }

    /// What was known of a slot counts no more; whether anything was.
    pub(super) fn forget(&mut self, slot: u8) -> bool {
        let at = usize::from(slot);
        let Some(row) = self.rows[at].take() else { return false };
        self.turn(slot, row.heard);
        self.passed[at] = 0;
        self.shown.slots &= !(1 << slot);
        self.shown.direct &= !(1 << slot);
        self.shown.numbers[at] = 0;
        true
    }

    fn turn(&mut self, by: u8, heard: u64) {
        for slot in bits(heard) {
            self.hearers[usize::from(slot)] ^= 1 << by;
        }
    }

    /// This row came from its owner, with all that belongs to it.
    pub(super) fn came_directly(&mut self, row: &Row) {
        let known = self.rows[usize::from(row.slot)];
        let is_newest = known.is_some_and(|known| known.number == row.number);
        self.shown.direct |= u64::from(is_newest) << row.slot;
    }

    /// What is known, as it is shown to others.
    pub(super) const fn shown(&self) -> &Shown {
        &self.shown
    }

    /// Slots whose rows somebody who shows this does not have as they are here.
    pub(super) fn lacking(&self, there: &Shown, of: u64) -> u64 {
        let differs = |slot: &u8| {
            there.slots >> slot & 1 == 0
                || there.numbers[usize::from(*slot)] != self.shown.numbers[usize::from(*slot)]
        };
        bits(of & self.shown.slots).filter(differs).fold(0, |set, slot| set | 1 << slot)
    }

    /// Slots whose rows are known as they are since this time or longer.
    pub(super) fn known_since(&self, since_ns: u64) -> u64 {
        let old = bits(self.shown.slots).filter(|slot| self.since_ns[usize::from(*slot)] <= since_ns);
        old.fold(0, |set, slot| set | 1 << slot)
    }

    /// Slots that `to` does not hear, and whose rows it gets from `own`: the lowest that hears both.
    pub(super) fn carried(&self, own: u8, to: u8) -> u64 {
        let (Some(here), Some(there)) = (&self.rows[usize::from(own)], &self.rows[usize::from(to)]) else {
            return 0;
        };
        if !(here.hears(to) && there.hears(own)) {
            return 0;
        }
        let between = self.hearers[usize::from(to)] & there.heard & !(1 << to);
        let unheard = here.heard & !there.heard & !(1 << to);
        let is_lowest = |slot: &u8| {
            let carriers = between & self.hearers[usize::from(*slot)] & !(1 << slot);
            carriers.trailing_zeros() == u32::from(own)
        };
        bits(unheard).filter(is_lowest).fold(0, |set, slot| set | 1 << slot)
    }

    /// Those of some slots whose rows have been passed on to `to` as they are.
    pub(super) fn passed_on(&self, to: u8, of: u64) -> u64 {
        let passed = bits(of).filter(|slot| self.passed[usize::from(*slot)] >> to & 1 != 0);
        passed.fold(0, |set, slot| set | 1 << slot)
    }

    /// These rows go to `to` now.
    pub(super) fn pass_on(&mut self, to: u8, rows: u64) {
        for slot in bits(rows) {
            self.passed[usize::from(slot)] |= 1 << to;
        }
    }
}
