//! Read access to the executor.

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Resource, Role};

use super::Executor;
use crate::failover::catalogue::Catalogue;
use crate::failover::interface::PreparedStart;
use crate::failover::message::{Key, Record, Records, Traits};

impl Executor {
    pub(crate) const fn records(&self) -> &Records {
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
        self.needing_fencing
            .any(&self.own.records, known, |key, record| self.own.needs_fencing(key, record, known))
    }

    /// Whether something has started here that runs on only one node.
    pub(crate) fn is_holder(&self, catalogue: Option<&Catalogue>) -> bool {
        self.held_alone.any(&self.own.records, catalogue, |key, record| is_held_alone(key, record, catalogue))
    }
}

pub(super) fn is_held_alone(key: &Key, record: &Record, catalogue: Option<&Catalogue>) -> bool {
    let lone = || catalogue.map_or(Some(Role::Started), |known| known.lone(&key.resource));
    record.role.is_active() && record.failed.is_none() && lone().is_some_and(|role| record.reaches(role))
}
