//! When the gate of services on this node may open: what runs here under the lease runs nowhere else.
//!
//! A node that was away while others had quorum may run what they have started meanwhile. Its gate is shut when it
//! comes back, and stays so until that is sorted out. Why it is safe to open then: whoever is to start one of these
//! resources is ordered to by a coordinator that knows that it runs here, and that one has it stopped here first. Nodes
//! outside the view have no lease. Deliberately not here: the gate, which is the kernel's, and who yields, which is the
//! policy's.

use ringbeat_policy::desired::Role;

use super::interface::Output;
use super::primary::keeps_gate_shut;
use super::queries::Member;
use crate::mutation::Mutation;

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceGate {
    /// It may open in this view, and the controller has been told.
    is_open: bool,
}

impl ServiceGate {
    /// [`Output::Open`], once in each view.
    pub(super) fn open(&mut self, member: Member<'_>) -> Option<Output> {
        if self.is_open || member.context.is_over || !member.context.quorate {
            return None;
        }
        self.is_open = member.context.mutation == Mutation::OpenedEarly
            || member.source.book.is_whole() && !is_doubled(member) && !has_superseded_primary(member);
        self.is_open.then_some(Output::Open { view: member.context.view })
    }
}

fn has_superseded_primary(member: Member<'_>) -> bool {
    let mut gated = member.executor.gated(member.context.catalogue.as_deref());
    gated.any(|(key, record)| keeps_gate_shut(member, key, record))
}

/// Something that runs here under the lease runs, or is being started, on another member too.
fn is_doubled(member: Member<'_>) -> bool {
    member.executor.gated(member.context.catalogue.as_deref()).any(|(key, record)| {
        // An address is one thing under whatever name.
        if member.context.mutation != Mutation::NameAlone && member.shares_address(key, record) {
            return true;
        }
        if member.source.book.has_other_shape(member.context.config.own, key) {
            return true;
        }
        let lone =
            member.context.catalogue.as_ref().map_or(Some(Role::Started), |known| known.lone(&key.resource));
        let Some(lone) = lone.filter(|lone| record.reaches(*lone)) else { return false };
        member
            .source
            .book
            .runners(key)
            .any(|(slot, other)| slot != member.context.config.own && other.reaches(lone))
    })
}
