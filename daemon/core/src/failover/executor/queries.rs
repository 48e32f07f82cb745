//! Read access to the executor.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Fence, Resource};

use super::Executor;
use crate::failover::catalogue::Catalogue;
use crate::failover::interface::PreparedStart;
use crate::failover::message::{Key, Record, Traits};

impl Executor {
    pub(crate) const fn records(&self) -> &BTreeMap<Key, Record> {
        &self.own.records
    }

    pub(crate) const fn traits(&self) -> &Traits {
        &self.own.traits
    }

    /// The last view before which this node may have missed one.
    pub(crate) const fn rejoined_in(&self) -> View {
        self.rejoined_in
    }

    /// Whether any resource may run here.
    pub(crate) fn has_active(&self) -> bool {
        self.own.records.values().any(Record::is_active)
    }

    /// The resources that may run behind the gate of services.
    pub(crate) fn gated(&self, catalogue: Option<&Catalogue>) -> impl Iterator<Item = (&Key, &Record)> {
        self.own
            .records
            .iter()
            .filter(move |(key, record)| record.is_active() && self.own.is_gated(key, record, catalogue))
    }

    pub(crate) fn lost_addresses(&self) -> impl Iterator<Item = (&Key, &Resource)> {
        self.own.lost_addresses()
    }

    /// Whether this node shuts down, and needs a plan for that.
    pub(crate) const fn awaits_release(&self) -> bool {
        self.own.traits.is_leaving && !self.own.is_exiting
    }

    pub(crate) fn crash_loops(&self) -> impl Iterator<Item = &Key> {
        let failed =
            self.own.records.iter().filter(|(key, record)| self.own.crash_loops.is_looping(key, record));
        failed.map(|(key, _)| key)
    }

    pub(crate) fn has_served(&self, key: &Key) -> bool {
        self.own.crash_loops.has_served(key)
    }

    /// The prepared starts that have begun, and that the other members have yet to learn of.
    pub(crate) fn unreported_starts(&self) -> &[PreparedStart] {
        &self.unreported
    }

    /// Whether a resource may run here that only fencing protects.
    pub(crate) fn needs_fencing(&self, known: Option<&Catalogue>) -> bool {
        // This runs after every input, so the common case compares no names.
        if !known.as_ref().is_some_and(|known| known.has_fenced) && !self.own.may_need_fencing() {
            return false;
        }
        // Both maps are sorted by name, so one pass replaces a lookup for each resource.
        let mut configured = known.iter().flat_map(|known| known.fences()).peekable();
        let needs = |(key, record): (&Key, &Record)| {
            while configured.next_if(|(name, _)| *name < key.resource.as_str()).is_some() {}
            let fence = configured.peek().filter(|(name, _)| *name == key.resource).map(|(_, fence)| *fence);
            match fence.or_else(|| self.own.fence(key)) {
                Some(Fence::Required) => true,
                // What was started without a lease stays so, whatever is wanted by now.
                Some(Fence::Lease) => record.is_unleased,
                Some(Fence::None) | None => false,
            }
        };
        let mut active =
            self.own.records.iter().filter(|(_, record)| record.is_active() || record.may_arrive);
        active.any(needs)
    }
}
