//! When the gate of services on this node may open: what runs here under the lease runs nowhere else.
//!
//! A node that was away while others had quorum may run what they have started meanwhile. Its gate is shut when it
//! comes back, and stays so until that is sorted out. Why it is safe to open then: whoever is to start one of these
//! resources is ordered to by a coordinator that knows that it runs here, and that one has it stopped here first. Nodes
//! outside the view have no lease. Deliberately not here: the gate, which is the kernel's, and who yields, which is the
//! policy's.

use super::record::Record;
use super::{Failover, Key, Output};
use crate::mutation::Mutation;
use crate::policy::desired::Role;

impl Failover {
    pub(super) fn open(&mut self) {
        if self.is_open || self.is_over || !self.quorate {
            return;
        }
        if self.mutation == Mutation::OpenedEarly || self.book.is_whole() && !self.is_doubled() {
            self.is_open = true;
            self.outputs.push_back(Output::Open { view: self.view });
        }
    }

    /// Whether this node has quorum, and its gate of services is not shut.
    pub const fn is_serving(&self) -> bool {
        self.quorate && !self.own.traits.is_silent
    }

    /// Whether the gate of services is shut, because other nodes may have gone on without this one.
    pub const fn is_silent(&self) -> bool {
        self.own.traits.is_silent
    }

    /// Whether another member has reported that it runs a resource that must be single.
    pub fn runs_elsewhere(&self, key: &Key) -> bool {
        let is_single =
            self.catalogue.as_ref().is_some_and(|it| it.lone(&key.resource) == Some(Role::Started));
        is_single && self.book.is_whole() && self.book.runners(key).any(|(slot, _)| slot != self.config.own)
    }

    /// Whether the members take a resource for running on this node.
    pub fn is_reported_here(&self, key: &Key) -> bool {
        self.book.runners(key).any(|(slot, _)| slot == self.config.own)
    }

    /// Whether all members have reported, and none runs or starts a resource.
    pub fn runs_nowhere(&self, key: &Key) -> bool {
        self.book.is_whole() && self.book.runners(key).next().is_none()
    }

    /// Whether another member holds an address that this node has reported, under any name.
    pub fn is_held_elsewhere(&self, key: &Key) -> bool {
        let mut addresses = self.own.records.get(key).into_iter().flat_map(|record| &record.addresses);
        self.runs_elsewhere(key)
            || self.book.is_whole() && addresses.any(|it| self.book.is_held_beside(self.config.own, *it))
    }

    /// Something that runs here under the lease runs, or is being started, on another member too.
    fn is_doubled(&self) -> bool {
        let catalogue = self.catalogue.as_deref();
        let is_gated = |key: &Key, record: &Record| self.own.is_gated(key, record, catalogue);
        let mut here =
            self.own.records.iter().filter(|(key, record)| record.is_active() && is_gated(key, record));
        here.any(|(key, record)| {
            // An address is one thing under whatever name.
            let mut addresses = record.addresses.iter();
            if self.mutation != Mutation::NameAlone
                && addresses.any(|address| self.book.is_held_beside(self.config.own, *address))
            {
                return true;
            }
            if self.book.has_other_shape(self.config.own, key) {
                return true;
            }
            let lone = self.catalogue.as_ref().map_or(Some(Role::Started), |known| known.lone(&key.resource));
            let Some(lone) = lone.filter(|lone| record.reaches(*lone)) else { return false };
            self.book.runners(key).any(|(slot, other)| slot != self.config.own && other.reaches(lone))
        })
    }
}
