//! Which resources the colocations tie to each other.

use std::collections::{BTreeMap, BTreeSet};

use super::board::{Board, UnitId};
use super::desired::Desired;
use super::status::Status;
use crate::mutation::Mutation;

/// Sets of units that belong together.
pub(super) struct TieGraph {
    ties: Vec<Vec<UnitId>>,
    ties_of: BTreeMap<UnitId, Vec<usize>>,
}

impl TieGraph {
    pub(super) fn new(ties: Vec<Vec<UnitId>>) -> Self {
        let mut ties_of: BTreeMap<UnitId, Vec<usize>> = BTreeMap::new();
        for (number, tie) in ties.iter().enumerate() {
            for unit in tie {
                ties_of.entry(*unit).or_default().push(number);
            }
        }
        Self { ties, ties_of }
    }

    /// These units, and all that a chain of ties leads to.
    pub(super) fn closure(&self, units: impl IntoIterator<Item = UnitId>) -> BTreeSet<UnitId> {
        let mut open: Vec<UnitId> = Vec::from_iter(units);
        let mut found: BTreeSet<UnitId> = open.iter().copied().collect();
        while let Some(unit) = open.pop() {
            for other in self.ties_of.get(&unit).into_iter().flatten().flat_map(|tie| &self.ties[*tie]) {
                if found.insert(*other) {
                    open.push(*other);
                }
            }
        }
        found
    }
}

/// The resources that no chain of colocations ties to one of these.
pub fn independent_of(desired: &Desired, status: &Status, names: &BTreeSet<&str>) -> BTreeSet<String> {
    let board = Board::new(desired, status, &[], Mutation::None);
    let units = || 0..board.units.len();
    let ties: Vec<Vec<UnitId>> = board
        .bonds
        .iter()
        .map(|bond| vec![board.outermost(bond.follower), board.outermost(bond.leader)])
        .collect();
    let named = units().filter(|unit| names.contains(board.units[*unit].name.as_str()));
    let tied: BTreeSet<UnitId> = TieGraph::new(ties).closure(named.map(|unit| board.outermost(unit)));
    units()
        .filter(|unit| !tied.contains(&board.outermost(*unit)))
        .map(|unit| board.units[unit].name.clone())
        .collect()
}
