//! Merges the node scores of colocated resources into those of a resource that is about to be placed.
//!
//! Each resource counts in proportion to the product of the colocation scores that lead to it. A resource that would leave
//! no usable node is skipped, together with those behind it.
//!
//! Pacemaker counts a resource once for every chain of colocations that reaches it, which takes exponential time. Here it counts
//! once for each kind of chain: mandatory or optional, and attracting or repelling. So a merge takes linear time.

use super::board::{Board, HostId, Shape, UnitId};
use super::score::Score;

/// Marks a unit on the chain that is being followed. The lower four bits mark the kinds of chain that have reached it.
const ON_CHAIN: u8 = 1 << 4;

/// Which side of its colocations a merge continues with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Dependents,
    Primaries,
}

enum Visit {
    Enter { bond: usize, weight: Score },
    Leave(UnitId),
}

/// A table of node scores, and the resources that were merged into it.
pub(super) struct ScoreMerge {
    pub(super) scores: Vec<Option<Score>>,
    direction: Direction,
    /// A node that the merged resources reject drops to a score of 1, and stays usable. This is for the tables of clones.
    keeps_nodes: bool,
    /// Such nodes. The resources behind the one that rejects a node cannot raise its score again.
    rejected: Vec<bool>,
    available: Vec<bool>,
    marks: Vec<u8>,
    scratch: Vec<Option<Score>>,
}

impl ScoreMerge {
    /// Starts with `scores`, the table of `target`. `direct` are the colocations that will be passed to [`Self::add`].
    pub(super) fn new(
        board: &Board<'_>,
        target: UnitId,
        scores: Vec<Option<Score>>,
        direction: Direction,
        direct: &[usize],
    ) -> Self {
        let mut merge = Self {
            scratch: scores.clone(),
            scores,
            direction,
            keeps_nodes: matches!(board.units[target].shape, Shape::Clone(_))
                && direction == Direction::Dependents,
            rejected: vec![false; board.hosts.len()],
            available: (0..board.hosts.len()).map(|host| board.available(host)).collect(),
            marks: if direct.is_empty() { Vec::new() } else { vec![0; board.units.len()] },
        };
        for number in direct {
            merge.marks[target] = ON_CHAIN;
            let unit = merge.source(board, *number);
            merge.marks[unit] |= chain_kind(board.bonds[*number].score);
        }
        merge
    }

    /// Merges the resource at the far side of a colocation, and all behind it.
    pub(super) fn add(&mut self, board: &Board<'_>, bond: usize) {
        self.rejected.fill(false);
        let mut stack = vec![Visit::Enter { bond, weight: board.bonds[bond].score }];
        while let Some(visit) = stack.pop() {
            match visit {
                Visit::Leave(unit) => self.marks[unit] &= !ON_CHAIN,
                Visit::Enter { bond, weight } => {
                    let unit = self.source(board, bond);
                    if self.marks[unit] & ON_CHAIN == 0 && self.add_one(board, unit, bond, weight) {
                        self.marks[unit] |= ON_CHAIN;
                        stack.push(Visit::Leave(unit));
                        self.push_next(board, unit, weight, &mut stack);
                    }
                }
            }
        }
    }

    /// Queues the colocations of `unit`. Their resources are marked now, so that the shortest chain to each is the one that counts.
    fn push_next(&mut self, board: &Board<'_>, unit: UnitId, weight: Score, stack: &mut Vec<Visit>) {
        let found = &board.units[unit];
        let bonds = if self.direction == Direction::Dependents { &found.leads } else { &found.follows };
        let start = stack.len();
        for number in bonds.iter().rev() {
            let bond = &board.bonds[*number];
            let weight = weighted(bond.score, weight);
            let is_new = self.marks[self.source(board, *number)] & chain_kind(weight) == 0;
            if is_new && (self.direction == Direction::Primaries || board.has_influence(bond, bond.leader)) {
                stack.push(Visit::Enter { bond: *number, weight });
            }
        }
        for visit in &stack[start..] {
            if let Visit::Enter { bond, weight } = visit {
                let unit = self.source(board, *bond);
                self.marks[unit] |= chain_kind(*weight);
            }
        }
    }

    /// The unit whose scores a colocation brings in. The first member stands for a group, and leads to the others.
    fn source(&self, board: &Board<'_>, bond: usize) -> UnitId {
        let bond = &board.bonds[bond];
        let unit = if self.direction == Direction::Dependents { bond.follower } else { bond.leader };
        let found = &board.units[unit];
        found.members.first().copied().filter(|_| found.shape == Shape::Group).unwrap_or(unit)
    }

    /// Adds the scores of one unit, unless that leaves no usable node. Returns whether they were added.
    fn add_one(&mut self, board: &Board<'_>, unit: UnitId, number: usize, weight: Score) -> bool {
        let (bond, found) = (&board.bonds[number], &board.units[unit]);
        // A group's location scores are on its first member, which a chain through a later member does not reach.
        let group = found.parent.filter(|_| bond.constraint.is_some() && bond.follower == unit);
        let group = group.map(|group| &board.units[group]);
        let group = group.filter(|it| it.shape == Shape::Group && it.is_colocated && it.members[0] != unit);
        let own = |host: HostId| match (found.scores[host], group) {
            (Some(score), _) if !self.available[host] => score.plus(Score::MINUS_INFINITY),
            (Some(score), Some(group)) => score.plus(group.scores[host].unwrap_or_default()),
            (Some(score), None) => score,
            (None, _) => Score::MINUS_INFINITY,
        };
        let is_confined = weight < Score::ZERO && {
            let allowed = board.units[bond.follower].scores.iter().flatten();
            allowed.filter(|score| **score >= Score::ZERO).count() == 1
        };
        let (mut is_usable, mut rejected) = (false, Vec::new());
        for (host, (before, after)) in self.scores.iter().zip(&mut self.scratch).enumerate() {
            *after = *before;
            let Some(before) = before.filter(|_| !self.rejected[host]) else { continue };
            let score = match bond.attribute.as_deref() {
                None => own(host),
                attribute => {
                    board.alike(host, attribute).into_iter().map(own).max().unwrap_or(Score::MINUS_INFINITY)
                }
            };
            // A primary is drawn to the nodes that its anti-colocated dependent avoids only if that has one node left.
            let is_ignored = weight < Score::ZERO
                && score < Score::ZERO
                && !(is_confined && board.units[bond.leader].stickiness < -score);
            let sum = if is_ignored { before } else { before.plus(weighted(score, weight)) };
            let is_kept = self.keeps_nodes && sum < Score::ZERO && before >= Score::ZERO;
            *after = Some(if is_kept { before.min(Score::new(1)) } else { sum });
            rejected.extend((is_kept && before > Score::ZERO).then_some(host));
            is_usable |= self.available[host] && (sum >= Score::ZERO || is_kept && before == Score::ZERO);
        }
        if is_usable {
            std::mem::swap(&mut self.scores, &mut self.scratch);
            rejected.into_iter().for_each(|host| self.rejected[host] = true);
        }
        is_usable
    }
}

/// The mark of a chain of colocations with this combined score.
fn chain_kind(weight: Score) -> u8 {
    let is_mandatory = weight.is_always() || weight.is_never();
    1 << (2 * u8::from(is_mandatory) + u8::from(weight < Score::ZERO))
}

/// `score` times `weight` / `INFINITY`, rounded, but never to 0.
fn weighted(score: Score, weight: Score) -> Score {
    if weight.is_always() {
        return score;
    }
    let infinity = i64::from(Score::INFINITY.value());
    let product = i64::from(score.value()) * i64::from(weight.value());
    Score::new(((product.abs() + infinity / 2) / infinity).max(1) * product.signum())
}

#[cfg(test)]
mod tests {
    use super::{Score, weighted};

    #[test]
    fn small_scores_do_not_get_lost() {
        let (always, half) = (Score::INFINITY, Score::new(500_000));
        assert_eq!(weighted(Score::new(7), always), Score::new(7));
        assert_eq!(weighted(Score::new(7), half), Score::new(4));
        assert_eq!(weighted(Score::new(100), Score::new(10)), Score::new(1));
        assert_eq!(weighted(Score::new(100), Score::new(-10)), Score::new(-1));
        assert_eq!(weighted(Score::ZERO, half), Score::ZERO);
        assert_eq!(weighted(-always, always), -always);
    }
}
