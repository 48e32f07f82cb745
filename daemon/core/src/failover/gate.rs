//! When the gate of services on this node may open: what runs here under the lease runs nowhere else.
//!
//! A node that was away while others had quorum may run what they have started meanwhile. Its gate is shut when it
//! comes back, and stays so until that is sorted out. Why it is safe to open then: whoever is to start one of these
//! resources is ordered to by a coordinator that knows that it runs here, and that one has it stopped here first. Nodes
//! outside the view have no lease. Deliberately not here: the gate, which is the kernel's, and who yields, which is the
//! policy's.

use super::member::Member;
use super::record::Record;
use super::{Key, Output};
use crate::mutation::Mutation;
use crate::policy::desired::Role;

#[derive(Clone, Debug, Default)]
pub(super) struct ServiceGate {
    /// It may open in this view, and the controller has been told.
    pub(super) is_open: bool,
}

impl ServiceGate {
    pub(super) fn open(&mut self, member: &mut Member) {
        if self.is_open || member.is_over || !member.quorate {
            return;
        }
        if member.mutation == Mutation::OpenedEarly || member.book.is_whole() && !is_doubled(member) {
            self.is_open = true;
            member.outputs.push_back(Output::Open { view: member.view });
        }
    }
}

/// Something that runs here under the lease runs, or is being started, on another member too.
fn is_doubled(member: &Member) -> bool {
    let catalogue = member.catalogue.as_deref();
    let is_gated = |key: &Key, record: &Record| member.own.is_gated(key, record, catalogue);
    let mut here =
        member.own.records.iter().filter(|(key, record)| record.is_active() && is_gated(key, record));
    here.any(|(key, record)| {
        // An address is one thing under whatever name.
        if member.mutation != Mutation::NameAlone && member.shares_address(key, record) {
            return true;
        }
        if member.book.has_other_shape(member.config.own, key) {
            return true;
        }
        let lone = member.catalogue.as_ref().map_or(Some(Role::Started), |known| known.lone(&key.resource));
        let Some(lone) = lone.filter(|lone| record.reaches(*lone)) else { return false };
        member.book.runners(key).any(|(slot, other)| slot != member.config.own && other.reaches(lone))
    })
}
