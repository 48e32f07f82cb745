//! Records that may no longer describe their machine, and when they are probed again.
//!
//! A node marks its records while the cluster does not manage their resource. The coordinator therefore has the marks before the
//! change that ends a maintenance, and plans nothing on old knowledge. `own::reprobe` has the node's part.

use ringbeat_policy::desired::Action;
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::Migration;

use super::{Book, Node};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Record, Refresh, Staleness, Update, is_missed};

/// Whether a record of this node has to be probed before a plan relies on it.
pub(crate) fn needs_probe(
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
pub(crate) enum RoutineUpdate {
    /// The record is now stale.
    Marked,
    /// A probe has found it true.
    Confirmed,
}

impl RoutineUpdate {
    pub(crate) fn of(update: &Update, (name, node): (&str, &Node), catalogue: &Catalogue) -> Option<Self> {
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
pub(crate) fn mark_refreshed(book: &mut Book, members: u64, refresh: &Refresh) {
    for (slot, node) in book.nodes.iter_mut().filter(|(slot, _)| members >> **slot & 1 == 1) {
        for (_, record) in node.records.select_mut(|key, _| refresh.covers(*slot, key)) {
            record.stale = Some(Staleness::Refresh);
        }
    }
}
