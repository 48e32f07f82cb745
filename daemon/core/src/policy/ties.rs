//! Which resources the colocations tie to each other.

use std::collections::{BTreeMap, BTreeSet};

use super::board::{Board, UnitId};
use super::desired::Desired;
use super::status::Status;
use crate::mutation::Mutation;

/// These units, and all that a chain of ties leads to.
pub(super) fn closure(mut units: BTreeSet<UnitId>, ties: &[Vec<UnitId>]) -> BTreeSet<UnitId> {
    let mut ties_of: BTreeMap<UnitId, Vec<&[UnitId]>> = BTreeMap::new();
    for tie in ties {
        for unit in tie {
            ties_of.entry(*unit).or_default().push(tie);
        }
    }
    let mut open: Vec<UnitId> = units.iter().copied().collect();
    while let Some(unit) = open.pop() {
        for other in ties_of.remove(&unit).into_iter().flatten().flatten() {
            if units.insert(*other) {
                open.push(*other);
            }
        }
    }
    units
}

/// The resources that no chain of colocations ties to one of these.
pub(crate) fn independent_of(desired: &Desired, status: &Status, names: &BTreeSet<&str>) -> BTreeSet<String> {
    let board = Board::new(desired, status, &[], Mutation::None);
    let units = || 0..board.units.len();
    let ties: Vec<Vec<UnitId>> = board
        .bonds
        .iter()
        .map(|bond| vec![board.outermost(bond.follower), board.outermost(bond.leader)])
        .collect();
    let named = units().filter(|unit| names.contains(board.units[*unit].name.as_str()));
    let tied: BTreeSet<UnitId> = closure(named.map(|unit| board.outermost(unit)).collect(), &ties);
    units()
        .filter(|unit| !tied.contains(&board.outermost(*unit)))
        .map(|unit| board.units[unit].name.clone())
        .collect()
}
