//! What one of two nodes must not begin while it has quorum only by the tie-breaking vote.
//!
//! The peer may be running. If this node's daemon dies later, the peer can become the sole survivor, and goes by what it knew
//! when they parted. So this node brings up nothing that the peer would have to know of: no resource without a gate, and no
//! primary. It keeps those that it has.

use super::board::{Board, UnitId};
use super::desired::{Fence, NoQuorumPolicy, Properties};
use super::status::{NodeState, NodeStatus};
use crate::mutation::Mutation;

impl NodeStatus {
    /// Whether it has lost the tie, is not known to be off, and the configuration does not accept split brain.
    pub(super) fn may_outlive_tie(&self, cluster: &Properties) -> bool {
        let accepts_doubles = !cluster.stonith_enabled && cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        self.lost_tie && matches!(self.state, NodeState::Unclean | NodeState::Unseen) && !accepts_doubles
    }
}

impl Board<'_> {
    fn has_uninformed_peer(&self) -> bool {
        self.status.nodes.iter().any(|node| node.may_outlive_tie(&self.desired.cluster))
    }

    /// Whether a resource that runs nowhere has to wait until the peer is back or off.
    pub(super) fn start_awaits_peer(&self, single: UnitId) -> bool {
        self.units[single].fence == Fence::Required
            && self.has_uninformed_peer()
            && self.mutation != Mutation::TieStartsUngated
    }

    /// The same for the promotion of an instance.
    pub(super) fn promotion_awaits_peer(&self, single: UnitId) -> bool {
        self.units[single].fence != Fence::None
            && self.has_uninformed_peer()
            && self.mutation != Mutation::TiePromotes
    }
}
