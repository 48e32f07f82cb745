//! The starts that this node begins by itself when it installs the view without their holder.
//!
//! They are admitted like any other start, so they wait for a lease of the new view. They wait for no ring and no plan.

use std::collections::VecDeque;

use ringbeat_common::view::View;

use super::interface::Output;
use crate::failover::PreparedStart;
use crate::mutation::Mutation;
use crate::node::controller::place_of;
use crate::node::messages::{AddressAction, AddressOrder, ToController};

/// The controller's prepared starts.
#[derive(Debug, Default)]
pub(super) struct Takeover {
    /// All are of the installed view.
    starts: Vec<PreparedStart>,
    /// The last installation has staged addresses, which the next one removes if they are still not held.
    has_staged: bool,
}

impl Takeover {
    pub(super) fn prepare(&mut self, view: View, starts: Vec<PreparedStart>, installed: View) {
        if view == installed {
            self.starts = starts;
        }
    }

    /// Drops the starts, and confirms that. Once another view is installed they may have begun, so nothing is confirmed.
    pub(super) fn withdraw(&mut self, view: View, installed: View, mutation: Mutation) -> Option<Output> {
        if view != installed {
            return None;
        }
        if mutation != Mutation::WithdrawnPlanKept {
            self.starts.clear();
        }
        Some(Output::Controller(ToController::Withdrawn(view)))
    }

    /// Returns the orders that `view` begins. `may_take`: it has a quorum that can grant a lease, and this node's gate is open in it.
    pub(super) fn install(
        &mut self,
        view: View,
        may_take: bool,
        out: &mut VecDeque<Output>,
    ) -> Vec<AddressOrder> {
        // The plan is for the loss of the holder and no other change.
        let is_planned = |start: &PreparedStart| {
            let before = start.act.view;
            may_take
                && view.members == before.members & !(1 << start.holder)
                && view.config() == before.config()
        };
        let (mut starts, mut orders, mut addresses) = (Vec::new(), Vec::new(), Vec::new());
        for mut start in std::mem::take(&mut self.starts).into_iter().filter(is_planned) {
            let Ok((address, interface)) = place_of(&start.act.resource) else { continue };
            start.act.view = view;
            addresses.push((address, interface.clone()));
            let action = AddressAction::Hold { address, interface, is_leased: true };
            orders.push(AddressOrder { id: start.act.id, view, action });
            starts.push(start);
        }
        if std::mem::replace(&mut self.has_staged, !starts.is_empty()) || self.has_staged {
            out.push_back(Output::Stage(addresses));
        }
        // Before the ring of this view can form, so that the controller reports them in it.
        out.extend((!starts.is_empty()).then_some(Output::Controller(ToController::TakenOver(starts))));
        orders
    }
}
