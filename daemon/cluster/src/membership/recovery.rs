//! What every node remembers of the latest recovery: whether its survivor may still go on alone.
//!
//! A survivor's role outlasts a reboot. If the others took over while it was down, it would come back and serve beside them.
//! So they wait for it until it has given the role up on its disk, or until a later recovery replaces it. Rows carry the mark,
//! and the latest one wins, so a node that was away learns of both.

use serde::{Deserialize, Serialize};

use super::choice::bits;
use super::survivor::RECOVERY_EPOCHS;
use super::{Membership, Output, Row};
use crate::mutation::Mutation;

/// Bits of the survivor's id in a row.
const ID_BITS: u32 = 7;
/// The number has the other 22 bits there.
const NUMBER_MAX: u64 = (1 << 22) - 1;

/// The latest recovery that a node knows of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryMark {
    /// Counts recoveries, by the epochs that each one skips; 0 if there was none.
    number: u64,
    /// The id of its survivor; 0 once that has given up its role.
    survivor: u8,
}

impl RecoveryMark {
    /// The mark of a node that is a survivor now.
    fn of_survivor(row: &Row) -> Self {
        Self { number: (row.floor / RECOVERY_EPOCHS).min(NUMBER_MAX), survivor: row.slot + 1 }
    }

    pub(super) const fn from_word(word: u64) -> Self {
        Self { number: word >> ID_BITS, survivor: (word & ((1 << ID_BITS) - 1)) as u8 }
    }

    pub(super) const fn to_word(self) -> u64 {
        self.number << ID_BITS | self.survivor as u64
    }

    /// The slot of the survivor, until that has given up its role.
    pub const fn slot(self) -> Option<u8> {
        self.survivor.checked_sub(1)
    }

    fn later(self, other: Self) -> Self {
        std::cmp::max_by_key(self, other, |mark| (mark.number, mark.survivor == 0, mark.survivor))
    }
}

impl Membership {
    /// Brings the mark up to date. `is_proven`: this node is a survivor, and not by presumption.
    pub(super) fn look_at_recovery(&mut self, is_proven: bool) {
        let (own, mut mark) = (self.own_row(), self.recovery);
        let others = || bits(self.hears & !(1 << own.slot)).filter_map(|slot| self.row(slot));
        mark = others().filter_map(Row::recovery).fold(mark, RecoveryMark::later);
        let has_given_up =
            |row: &Row| !row.is_survivor() && RecoveryMark::of_survivor(row).number >= mark.number;
        if mark.slot() == Some(own.slot)
            || others().any(|row| mark.slot() == Some(row.slot) && has_given_up(row))
        {
            mark.survivor = 0;
        }
        // Of two nodes, neither goes on without the other anyway.
        if self.partner().is_none() {
            let survivors = others().filter(|row| row.is_survivor()).chain(is_proven.then_some(&own));
            if let Some(present) = survivors.map(RecoveryMark::of_survivor).reduce(RecoveryMark::later) {
                mark = RecoveryMark { number: present.number.max(mark.number), ..present };
            }
        }
        if std::mem::replace(&mut self.recovery, mark) != mark {
            self.outputs.push_back(Output::Recovery(mark));
        }
    }

    /// The survivor without which no view has quorum, even while it is not heard.
    pub(super) fn awaited_survivor(&self) -> Option<u8> {
        let is_configured = |slot: &u8| bits(self.quorum.voters().everybody).any(|it| it == *slot);
        let counts = self.partner().is_none() && self.mutation != Mutation::SurvivorForgotten;
        self.recovery.slot().filter(|slot| counts && is_configured(slot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_that_was_given_up_stays_so_until_the_next_recovery() {
        let mark = |number, survivor| RecoveryMark { number, survivor };
        for (earlier, later) in
            [(mark(0, 0), mark(1, 64)), (mark(1, 64), mark(1, 0)), (mark(1, 0), mark(2, 1))]
        {
            assert_eq!((earlier.later(later), later.later(earlier)), (later, later));
            assert_eq!(RecoveryMark::from_word(later.to_word()), later);
        }
    }
}
