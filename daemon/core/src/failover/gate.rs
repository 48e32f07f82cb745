//! When the gate of services on this node may open: what runs here under the lease runs nowhere else.
//!
//! A node that was away while others had quorum may run what they have started meanwhile. Its gate is shut when it
//! comes back, and stays so until that is sorted out. Why it is safe to open then: whoever is to start one of these
//! resources is ordered to by a coordinator that knows that it runs here, and that one has it stopped here first. Nodes
//! outside the view have no lease. Deliberately not here: the gate, which is the kernel's, and who yields, which is the
//! policy's.

use ringbeat_policy::desired::Role;

use super::interface::Output;
use super::message::{Key, Record};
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
            || member.source.book.is_whole() && !has_conflict(member);
        self.is_open.then_some(Output::Open { view: member.context.view })
    }
}

/// Whether something behind the gate is a superseded primary, or runs on another member too.
fn has_conflict(member: Member<'_>) -> bool {
    let gated: Vec<(&Key, &Record)> = member.executor.gated(member.context.catalogue.as_deref()).collect();
    !gated.is_empty() && is_doubled(member, &gated)
        || gated.iter().any(|(key, record)| keeps_gate_shut(member, key, record))
}

/// Something that runs here under the lease runs, or is being started, on another member too. `gated` is sorted.
fn is_doubled(member: Member<'_>, gated: &[(&Key, &Record)]) -> bool {
    // An address is one thing under whatever name.
    if member.context.mutation != Mutation::NameAlone && member.shares_address(gated) {
        return true;
    }
    let is_rival = |(key, record): (&Key, &Record), (other_key, other): (&Key, &Record)| {
        // One of the two runs it with numbers. A node that was away may not know yet which shape is wanted.
        let has_other_shape: bool = key.copy.is_some() != other_key.copy.is_some();
        let lone =
            member.context.catalogue.as_ref().map_or(Some(Role::Started), |known| known.lone(&key.resource));
        has_other_shape
            || key == other_key && lone.is_some_and(|lone| record.reaches(lone) && other.reaches(lone))
    };
    // Each member's records are sorted too, so one pass over both finds the same names.
    for other_records in member.source.book.pages_beside(member.context.config.own) {
        let mut rest: &[(&Key, &Record)] = gated;
        for other in other_records.iter().filter(|(_, record)| record.is_active()) {
            let passed: usize = rest.iter().take_while(|(key, _)| key.resource < other.0.resource).count();
            rest = &rest[passed..];
            let mut same = rest.iter().take_while(|(key, _)| key.resource == other.0.resource);
            if same.any(|own| is_rival(*own, other)) {
                return true;
            }
        }
    }
    false
}
