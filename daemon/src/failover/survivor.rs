//! What lets this node go on without the others: an administrator's confirmation, or the availability-first choice.
//!
//! Not here: whether the node does go on. Membership decides that.

use ringbeat_common::view::View;
use ringbeat_control::{ErrorReply, code};
use ringbeat_core::policy::desired::{Properties, Reach};
use ringbeat_core::state::{Short, Standing};

use super::Said;
use crate::ring::state::StateNow;

/// The name of the ping check of the gateways. No attribute has a space in its name.
pub(super) const GATEWAYS: &str = "the gateways";

/// The failover thread's part in it.
#[derive(Debug, Default)]
pub(super) struct Survival {
    is_two_node: bool,
    is_availability_first: bool,
    needs_gateway: bool,
    has_gateway: bool,
    /// What the main loop was last told.
    may_presume: bool,
    /// The nodes that were confirmed off, and the members at that time.
    confirmed: u64,
    members: u64,
}

impl Survival {
    pub(super) fn new(is_two_node: bool) -> Self {
        Self { is_two_node, ..Self::default() }
    }

    /// Takes the cluster's options, and gives the ping check that they need.
    pub(super) fn configure(&mut self, cluster: &Properties) -> Option<Reach> {
        self.is_availability_first = cluster.is_availability_first(self.is_two_node);
        self.needs_gateway = self.is_availability_first && !cluster.gateways.is_empty();
        self.has_gateway &= self.needs_gateway;
        self.needs_gateway.then(|| Reach {
            name: GATEWAYS.to_owned(),
            addresses: cluster.gateways.clone(),
            interval_ms: 250,
            timeout_ms: 600,
            dampen_ms: 1000,
            ..Reach::default()
        })
    }

    /// The ping check has a new result.
    pub(super) const fn set_gateway(&mut self, answers: bool) {
        self.has_gateway = answers;
    }

    /// What the main loop has yet to be told.
    pub(super) fn poll(&mut self) -> Option<Said> {
        let may = self.is_availability_first && (self.has_gateway || !self.needs_gateway);
        (std::mem::replace(&mut self.may_presume, may) != may).then_some(Said::AvailabilityFirst(may))
    }

    /// A view begins. A node that was confirmed off may have been back meanwhile if the members are others.
    pub(super) const fn enter(&mut self, view: View) {
        if view.members != self.members {
            (self.confirmed, self.members) = (0, view.members);
        }
    }

    /// An administrator confirms that `slot`, one of `nodes`, is off. With the last absent node a recovery begins, if the
    /// members cannot go on otherwise.
    pub(super) fn confirm(
        &mut self,
        slot: u8,
        nodes: u64,
        state: &StateNow,
    ) -> Result<Option<Said>, ErrorReply> {
        self.confirmed |= 1 << slot;
        let is_last = nodes & !self.members & !self.confirmed == 0;
        // A current store of two nodes goes on after any fencing, and gives nothing up.
        if !is_last || state.standing != Standing::Short(Short::Votes) || state.role.is_current {
            return Ok(None);
        }
        if !state.has_joined {
            let text = "this node has never had the cluster configuration, so a recovery would replace it with an empty one; run \
                        the command on a node that has been a member";
            return Err(ErrorReply::new(code::WRONG_STATE, text));
        }
        Ok(Some(Said::Recover { members: self.members }))
    }
}
