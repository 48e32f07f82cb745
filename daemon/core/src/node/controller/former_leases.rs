//! Finds out when the leases of absent nodes have ended, so that replicas elect no primary while the former one still commits.
//!
//! A node that is excluded while it answers heartbeats keeps its lease for a while. This node's first lease of the new view proves
//! that the other has expired, and the supervisor reports that as it does for a promotion.

use ringbeat_common::view::View;

use super::{Controller, Output};
use crate::failover::{Beginning, Input};
use crate::node::messages::ToSupervisor;

/// The last question to the supervisor.
#[derive(Debug, Default)]
pub(super) struct FormerLeases {
    question: Option<(u64, View)>,
}

impl FormerLeases {
    pub(super) fn has_asked(&self, id: u64) -> bool {
        self.question.is_some_and(|(asked, _)| asked == id)
    }
}

impl Controller {
    /// Asks once in each view that needs the answer.
    pub(super) fn watch_former_leases(&mut self) {
        let is_asked: bool = self.former_leases.question.is_some_and(|(_, view)| view == self.view);
        if is_asked || self.is_apart || !self.machine.member().awaits_former_leases() {
            return;
        }
        let id: u64 = self.machine.reserve_id();
        self.former_leases.question = Some((id, self.view));
        let beginning = Beginning { view: self.view, is_leased: true };
        self.outputs.push_back(Output::Supervisor(ToSupervisor::MayBegin { id, beginning }));
    }

    /// Takes the answer. Without a lease the view has ended.
    pub(super) fn end_former_leases(&mut self, has_lease: bool) {
        if let Some((_, view)) = self.former_leases.question.filter(|_| has_lease) {
            self.give(Input::Admitted { view });
        }
    }
}
