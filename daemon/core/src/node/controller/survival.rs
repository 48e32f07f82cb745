//! What lets this node go on without the others: an administrator's confirmation.
//!
//! Membership decides whether it does go on.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::state::{Short, Standing, StoreCondition};
use ringbeat_common::view::View;

use crate::node::messages::ToSupervisor;

#[derive(Debug, Default)]
pub(super) struct Survival {
    /// The nodes that were confirmed off, and the members at that time.
    confirmed: u64,
    members: u64,
    /// Those of them whose fencing has not ended.
    pub(super) vouched: u64,
    /// The nodes that a member hears.
    pub(super) heard: u64,
}

/// Why the members cannot be recovered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum RecoveryError {
    #[error(
        "this node has never had the cluster configuration, so a recovery would replace it with an empty one; run \
         the command on a node that has been a member"
    )]
    NeverJoined,
}

impl Survival {
    /// A view begins, and this node has not reported in it yet.
    pub(super) const fn enter(&mut self, view: View) {
        if view.members != self.members {
            // A node that was confirmed off may have been back meanwhile.
            (self.confirmed, self.vouched, self.members) = (0, 0, view.members);
        }
    }

    /// A node that is heard, although the confirmation of `slots` would rest on its being off.
    pub(super) fn contradiction(&self, slots: u64, nodes: u64) -> Option<u8> {
        let confirmed = self.confirmed | slots;
        let is_last = nodes & !self.members & !confirmed == 0;
        bits(self.heard & if is_last { confirmed } else { slots }).next()
    }

    /// An administrator confirms that `slots`, some of `nodes`, are off. With the last absent node a recovery begins, if the
    /// members cannot go on otherwise. Returns the message for the supervisor.
    pub(super) fn confirm(
        &mut self,
        slots: u64,
        nodes: u64,
        store: StoreCondition,
    ) -> Result<Option<ToSupervisor>, RecoveryError> {
        let confirmed = self.confirmed | slots;
        let is_last = nodes & !self.members & !confirmed == 0;
        // A current store of two nodes goes on after any fencing, and gives nothing up.
        let recovers = is_last && store.standing == Standing::Short(Short::Votes) && !store.role.is_current;
        if recovers && !store.has_joined {
            return Err(RecoveryError::NeverJoined);
        }
        (self.confirmed, self.vouched) = (confirmed, self.vouched | slots);
        let message = if recovers { ToSupervisor::Recover } else { ToSupervisor::CancelWait };
        Ok(is_last.then(|| message(self.members)))
    }
}
