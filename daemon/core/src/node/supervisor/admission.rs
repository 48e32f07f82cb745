//! The last check before a resource starts: its view must still be the installed one, and the lease must admit it.

use std::collections::VecDeque;

use ringbeat_cluster::membership::Membership;
use ringbeat_common::lease::{self, Whole};

use super::gates::Gates;
use super::interface::{Kernel, Output};
use crate::failover::Beginning;
use crate::node::messages::{AddressAction, AddressError, AddressOrder, AddressState, ToController};

/// The controller's requests that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct Admission {
    pub(super) beginnings: Vec<(u64, Beginning)>,
    /// Addresses that wait for the lease or for their interface.
    pub(super) parked: Vec<AddressOrder>,
}

fn answer(id: u64, result: Result<AddressState, AddressError>) -> Output {
    Output::Controller(ToController::Address { id, result })
}

impl Admission {
    /// `takes_part`: this node has not given up its gates for good.
    pub(super) fn order(
        &mut self,
        order: AddressOrder,
        takes_part: bool,
        gates: &mut Gates,
        membership: &Membership,
        kernel: &mut impl Kernel,
        out: &mut VecDeque<Output>,
    ) {
        match &order.action {
            AddressAction::Open => {
                let is_open = takes_part && gates.open_services(&order.view, kernel, out);
                let state = if is_open { AddressState::Open(order.view) } else { AddressState::Stale };
                out.push_back(answer(order.id, Ok(state)));
            }
            AddressAction::Hold { .. } => self.admit(order, membership, kernel, out),
            AddressAction::Release { address } => {
                let is_same = |parked: &mut AddressOrder| matches!(&parked.action, AddressAction::Hold { address: it, .. } if it.addr() == address.addr());
                let superseded = self.parked.extract_if(.., is_same);
                out.extend(superseded.map(|parked| answer(parked.id, Err(AddressError::Superseded))));
                out.push_back(Output::Address(order));
            }
            AddressAction::Look { .. } | AddressAction::Know { .. } | AddressAction::Standby { .. } => {
                out.push_back(Output::Address(order));
            }
        }
    }

    fn admit(
        &mut self,
        order: AddressOrder,
        membership: &Membership,
        kernel: &impl Kernel,
        out: &mut VecDeque<Output>,
    ) {
        let is_leased = matches!(order.action, AddressAction::Hold { is_leased: true, .. });
        if order.view != membership.installed().view {
            out.push_back(answer(order.id, Ok(AddressState::Stale)));
        } else if is_leased && !lease::admits::<Whole, _>(kernel, &order.view, kernel.now_ns()) {
            // It would live on a lease of the view before, and so may its previous holder.
            self.parked.push(order);
        } else {
            out.push_back(Output::Address(order));
        }
    }

    /// Answers what can be answered now. No view may be announced between this and the carrying out of its outputs.
    pub(super) fn poll(&mut self, membership: &Membership, kernel: &impl Kernel, out: &mut VecDeque<Output>) {
        self.beginnings.retain(|(id, beginning)| {
            let at_ns = kernel.now_ns();
            let may = beginning.is_due(membership, kernel, at_ns);
            out.extend(may.map(|may| Output::Controller(ToController::MayBegin { id: *id, may, at_ns })));
            may.is_none()
        });
        for order in std::mem::take(&mut self.parked) {
            self.admit(order, membership, kernel, out);
        }
    }
}
