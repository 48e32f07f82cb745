//! Records that may no longer describe their machine, and when they are probed again.
//!
//! A node marks its records while the cluster does not manage their resource. The coordinator therefore has the marks before the
//! change that ends a maintenance, and plans nothing on old knowledge. `own::reprobe` has the node's part.

use super::book::{Book, Node};
use super::catalogue::Catalogue;
use super::record::{Key, Record};
use super::wire::Update;
use crate::policy::desired::Action;
use crate::policy::plan::Task;
use crate::policy::status::Migration;

/// Why a record is in doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Staleness {
    /// Another node was in maintenance, and the resource may have been moved from there.
    PeerMaintenance,
    /// The resource was unmanaged, in maintenance or not configured.
    Unmanaged,
    /// One of those, on a node that shuts down and cannot be probed later.
    Leaving,
    /// `resource refresh`. What the probe finds running counts as started with the present parameters.
    Refresh,
}

impl Staleness {
    /// The mark that this configuration gives to a resource on a node.
    pub(super) fn of(resource: &str, node: &str, catalogue: &Catalogue) -> Option<Self> {
        if !catalogue.is_foreign(resource) {
            None
        } else if catalogue.is_managed_on(resource, node) {
            catalogue.desired.nodes.iter().any(|it| it.maintenance).then_some(Self::PeerMaintenance)
        } else {
            Some(Self::Unmanaged)
        }
    }
}

/// A monitor has missed it while it was unmanaged, which is what a stop by hand looks like.
pub(super) fn is_missed(record: &Record) -> bool {
    record.stale == Some(Staleness::Unmanaged)
        && record.role.is_active()
        && record.last_failure.is_some()
        && record.failed.is_some_and(|it| it.interval_ms != 0)
}

/// What `resource refresh` asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refresh {
    /// Empty for all.
    pub resources: Vec<String>,
    /// None for all members.
    pub slot: Option<u8>,
}
super::codec::wire_struct!(Refresh { resources, slot });

impl Refresh {
    pub(super) fn covers(&self, slot: u8, key: &Key) -> bool {
        self.slot.is_none_or(|it| it == slot)
            && (self.resources.is_empty() || self.resources.contains(&key.resource))
    }
}

/// Whether a record of this node has to be probed before a plan relies on it.
pub(super) fn needs_probe(
    (name, node): (&str, &Node),
    key: &Key,
    record: &Record,
    catalogue: &Catalogue,
) -> bool {
    let is_due = match record.stale {
        None => return false,
        Some(Staleness::PeerMaintenance | Staleness::Unmanaged) => {
            Staleness::of(&key.resource, name, catalogue) < record.stale
        }
        Some(Staleness::Leaving | Staleness::Refresh) => !node.standing.traits.is_released,
    };
    // Another action, or the recovery from a failure, finds out by itself.
    let is_at_rest = matches!(record.in_flight, None | Some(Action::Monitor | Action::Notify))
        && matches!(record.migration, None | Some(Migration::Arrived))
        && !(record.role.is_active() && (record.failed.is_some() && !is_missed(record) || record.is_refused));
    is_due && is_at_rest && catalogue.is_probed(key)
}

/// An update that changes no plan. A maintenance causes two for each resource on each node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoutineUpdate {
    /// The record is now stale.
    Marked,
    /// A probe has found it true.
    Confirmed,
}

impl RoutineUpdate {
    pub(super) fn of(update: &Update, (name, node): (&str, &Node), catalogue: &Catalogue) -> Option<Self> {
        let (Update { key, record, ended, .. }, known) = (update, node.records.get(&update.key)?);
        record.stale.or(known.stale)?;
        let same = Record { stale: known.stale, untold: known.untold, ..record.clone() };
        let is_due = |it: &Record| needs_probe((name, node), key, it, catalogue);
        match ended {
            None => (same == *known && is_due(record) == is_due(known)).then_some(Self::Marked),
            Some((Task::Probe, true)) => {
                let is_same = Record { in_flight: known.in_flight, ..same } == *known;
                (is_same && !is_due(record)).then_some(Self::Confirmed)
            }
            Some(_) => None,
        }
    }
}

/// Marks the members' records at once, because the cleanup that follows may allow a start.
pub(super) fn mark_refreshed(book: &mut Book, members: u64, refresh: &Refresh) {
    for (slot, node) in book.nodes.iter_mut().filter(|(slot, _)| members >> **slot & 1 == 1) {
        for (_, record) in node.records.iter_mut().filter(|(key, _)| refresh.covers(*slot, key)) {
            record.stale = Some(Staleness::Refresh);
        }
    }
}
