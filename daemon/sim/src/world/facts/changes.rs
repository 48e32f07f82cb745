//! The resources that each command of the administrator concerns.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_core::failover::Key;
use ringbeat_policy::desired::{
    Desired, Fence, Location, Meta, OperationKind, Properties, Resource, StoredOperation,
};

use super::holds::has_holds;
use super::related;
use crate::world::World;
use crate::world::machine::Gate;
use crate::world::promises::{last_word, timely};

#[derive(Debug, Default)]
pub(crate) struct ChangeScope {
    /// The resources that may have to stop, move or restart.
    pub(crate) resources: BTreeSet<String>,
    /// The nodes that have to be emptied.
    pub(crate) emptied: u64,
    /// Some node may take more or fewer resources than before.
    pub(crate) shifts_load: bool,
    pub(crate) has_ended_hold: bool,
}

/// All that a configuration says of one resource, without its hold.
fn definition<'a>(
    desired: &'a Desired,
    name: &'a str,
) -> (Option<Resource>, Vec<&'a Location>, BTreeSet<&'a str>, Properties) {
    let resource: Option<Resource> =
        desired.resources.iter().find(|resource| resource.name == name).map(|resource| Resource {
            meta: Meta { is_managed: None, maintenance: None, ..resource.meta.clone() },
            ..resource.clone()
        });
    let tied: BTreeSet<&str> = related(desired, name);
    let locations: Vec<&Location> =
        desired.locations.iter().filter(|location| tied.contains(&*location.resource)).collect();
    (
        resource,
        locations,
        tied,
        Properties { maintenance_mode: false, stonith_watchdog_timeout_ms: 0, ..desired.cluster.clone() },
    )
}

impl World {
    /// Another configuration is committed.
    pub(crate) fn note_change(&mut self, after: &Desired) {
        self.busy_for(0);
        last_word::note_change(self);
        let Some((_, before)) = self.facts.configuration.clone() else {
            self.facts.episode.changes.shifts_load = true;
            return;
        };
        for resource in before.resources.iter().chain(&after.resources) {
            // The recovery that a hold has prevented is due now.
            let is_unhealthy: bool = has_holds(&before) && !timely::is_healthy(self, &before, resource);
            if is_unhealthy || definition(&before, &resource.name) != definition(after, &resource.name) {
                self.facts.episode.changes.resources.insert(resource.name.clone());
            }
        }
        let standby: u64 = self.nodes_with(after, |node| node.standby);
        let changes: &mut ChangeScope = &mut self.facts.episode.changes;
        changes.emptied |= standby;
        changes.has_ended_hold |= has_holds(&before);
        let changes_nodes: bool = before.nodes != after.nodes || self.upper.story.old_builds != 0;
        changes.shifts_load |=
            changes_nodes || has_holds(&before) || has_holds(after) || !changes.resources.is_empty();
        self.facts.episode.replaced.push(Arc::clone(&before));
        self.facts.unapplied.push(before);
    }

    pub(super) fn observe_applied(&mut self) {
        let Some(latest) = self.facts.desired().filter(|_| !self.facts.unapplied.is_empty()) else { return };
        // A node that has stored a change and cannot read it goes by the previous configuration.
        let unable: u64 = timely::unable_to_read(self);
        let has_applied = |slot: u8| {
            let machine = &self.upper.machines[usize::from(slot)];
            let lacks_gate = |resource: &Resource| {
                let key: Key = Key::of(&resource.name);
                latest.fence_of(resource, resource.meta.fence, self.plan.two_node) == Fence::Lease
                    && machine.agents.running.contains_key(&key)
                    && machine.gate(&key) == Gate::Open
            };
            self.nodes[usize::from(slot)].daemon.applied >= self.facts.changed_version
                && unable >> slot & 1 == 0
                && !latest.resources.iter().any(lacks_gate)
        };
        if !self.upper.is_doubled && (0..self.plan.nodes).all(has_applied) {
            self.facts.unapplied.clear();
        }
    }

    /// An operation has begun, or has reached another phase.
    pub(crate) fn note_operation(&mut self, operation: &StoredOperation) {
        let Some((_, desired)) = self.facts.configuration.clone() else { return };
        let node: u64 = self.slots(|slot| operation.node == Some(format!("n{slot}")));
        let changes: &mut ChangeScope = &mut self.facts.episode.changes;
        changes.shifts_load = true;
        changes.resources.extend(operation.homes.keys().cloned());
        match &operation.kind {
            OperationKind::StopCluster => changes.emptied = u64::MAX,
            OperationKind::RestartResource(name)
            | OperationKind::Move { name, .. }
            | OperationKind::DrillMove(name) => changes.resources.extend(desired.primitives_of(name)),
            OperationKind::DrillFencing => changes.emptied |= node,
            OperationKind::Silence(_) => {}
        }
    }
}
