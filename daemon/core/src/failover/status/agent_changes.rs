//! Resources that the configuration has given another agent. The old agent's probes say nothing of the new agent's service.
//!
//! Each node marks its records as stale when it gets the change. The coordinator may get it first, and must not start the
//! resource before those marks have arrived.

use std::collections::BTreeMap;

use ringbeat_policy::status::Status;

use super::book::Book;
use crate::failover::catalogue::Catalogue;
use crate::failover::context::NodeContext;
use crate::failover::message::{Definition, Key, Record, Version};

/// Each such resource, with the definitions of its former agent.
#[derive(Clone, Debug, Default)]
pub(super) struct AgentChanges(pub(super) BTreeMap<String, Vec<Definition>>);

impl AgentChanges {
    pub(super) fn note(&mut self, book: &Book, before: &Catalogue, after: &Catalogue) {
        self.0.retain(|name, _| after.resource(name).is_some());
        for (name, _) in after.fences() {
            if before.resource(name).is_some_and(|former| after.has_other_agent(former)) {
                let records = book.nodes.values().flat_map(|node| &node.records);
                let reported =
                    records.filter(|(key, _)| key.resource == name).map(|(_, record)| record.definition);
                let former = reported
                    .chain([before.digest(name)])
                    .filter(|former| former.is_known() && *former != after.digest(name));
                self.0.insert(name.to_owned(), former.collect());
            }
        }
    }

    /// Whether a record is that of a former agent.
    pub(super) fn is_former(&self, key: &Key, record: &Record) -> bool {
        self.0.get(&key.resource).is_some_and(|former| former.contains(&record.definition))
    }

    /// Has the planner probe where only the former agent has found a resource stopped.
    pub(super) fn add_probes(&self, context: &NodeContext, book: &Book, status: &mut Status) {
        // Without quorum a member may never get the change, and stops wait for probes.
        let Some(catalogue) = context.catalogue.as_deref().filter(|_| context.quorate) else { return };
        for instance in &mut status.instances {
            let Some(former) = self.0.get(&instance.resource) else { continue };
            let slot = context
                .resource_nodes()
                .find(|(slot, name)| *name == instance.node && context.view.has(*slot));
            let Some(node) = slot.and_then(|(slot, _)| book.nodes.get(&slot)) else { continue };
            let key: Key = catalogue.key(&instance.resource, instance.copy);
            let Some(record) = node.records.get(&key) else { continue };
            let is_outdated: bool =
                former.contains(&record.definition) && record.definition != catalogue.digest(&key.resource);
            let is_stopped: bool = !record.is_active() && record.in_flight.is_none();
            let can_probe: bool =
                node.standing.traits.unread == Version::default() && !node.standing.traits.is_released;
            instance.unverified |= is_outdated && is_stopped && can_probe && catalogue.is_probed(&key);
        }
    }
}
