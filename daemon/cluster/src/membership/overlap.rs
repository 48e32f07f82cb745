//! Whether two sets of voters have enough in common for one [change](super::joint) to lead from the first to the second.

use super::choice::bits;
use crate::quorum::Voters;

/// The nodes that stay through a change of voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterOverlap {
    /// They are a majority before and after.
    Majorities,
    /// One node stays, and no majority before or after lacks it: one node becomes two, or two become one.
    SingleNode {
        /// It has only half of the old votes, so the other half could make a change of its own unless it is down.
        needs_survivor: bool,
    },
    /// The change cannot begin.
    TooSmall,
}

impl VoterOverlap {
    /// Compares the voters before and after.
    pub fn between(outgoing: &Voters, incoming: &Voters) -> Self {
        let staying = outgoing.everybody & incoming.everybody;
        // Any majority may hold the only copies of the latest cluster configuration.
        let silenced = bits(outgoing.everybody).filter(|slot| incoming.votes[usize::from(*slot)] == 0);
        if outgoing.is_majority(silenced.fold(0, |set, slot| set | 1 << slot)) {
            Self::TooSmall
        } else if outgoing.is_majority(staying) && incoming.is_majority(staying) {
            Self::Majorities
        } else if staying.is_power_of_two() && !incoming.is_majority(incoming.everybody & !staying) {
            Self::SingleNode { needs_survivor: !outgoing.is_majority(staying) }
        } else {
            Self::TooSmall
        }
    }

    /// Whether a node can begin the change.
    pub const fn allows_change(self, is_survivor: bool) -> bool {
        match self {
            Self::Majorities => true,
            Self::SingleNode { needs_survivor } => is_survivor || !needs_survivor,
            Self::TooSmall => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_node_must_be_in_every_majority() {
        let voters = |count| Voters::new((0..count).map(|slot| (slot, 1)));
        let of = |before, after| VoterOverlap::between(&voters(before), &voters(after));
        assert_eq!(of(1, 2), VoterOverlap::SingleNode { needs_survivor: false });
        assert_eq!(of(2, 1), VoterOverlap::SingleNode { needs_survivor: true });
        assert_eq!([of(2, 3), of(3, 2)], [VoterOverlap::Majorities; 2]);
        assert_eq!([of(1, 3), of(3, 1), of(2, 4), of(4, 2)], [VoterOverlap::TooSmall; 4]);
    }
}
