//! Notices when other nodes may have had quorum without this one, although no member of the new view says so.
//!
//! A member reports its last view, and that shuts the gate of a node that was left out. A restarted daemon has forgotten it.
//! The lease keeps that safe, but the other nodes' notify scripts may have claimed the traffic meanwhile.

/// The peers whose past is unknown.
#[derive(Debug, Default)]
pub(super) struct Continuity {
    /// The slots with an incarnation that has not been in a view with this node and with quorum.
    restarted: u64,
    /// How often such a quorum was possible.
    pub(super) gaps: u32,
}

impl Continuity {
    pub(super) const fn accept(&mut self, slot: u8) {
        self.restarted |= 1 << slot;
    }

    /// A view with quorum is installed. `has_quorum` tells whether a set of slots has one.
    pub(super) fn install(&mut self, members: u64, has_quorum: impl FnOnce(u64) -> bool) {
        let unknown = members & self.restarted;
        self.restarted &= !members;
        self.gaps = self.gaps.wrapping_add(u32::from(unknown != 0 && has_quorum(unknown | !members)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_member_counts_once_and_only_if_it_had_a_majority_within_reach() {
        for (members, gaps) in [(0b111, 0), (0b101, 1)] {
            let mut continuity = Continuity::default();
            continuity.accept(2);
            for _ in 0..2 {
                continuity.install(members, |slots| (slots & 0b111).count_ones() >= 2);
            }
            assert_eq!(continuity.gaps, gaps);
        }
    }
}
