//! The instances that a maintenance or `is_managed = false` protects.

use std::collections::BTreeMap;

use ringbeat_cluster::slots::bits;
use ringbeat_core::failover::Act;
use ringbeat_policy::desired::{Action, Desired, Node, Resource};
use ringbeat_policy::plan::Task;

use crate::world::World;
use crate::world::plan::MS;

/// A node notices within this time that an address works again.
const RECOVERY_NS: u64 = 400 * MS;

#[derive(Debug, Default)]
pub(crate) struct HoldFacts {
    /// The instances that the cluster has started and not stopped, each with the boot of its node.
    started: BTreeMap<(String, u8), u32>,
    /// The held addresses, each with the node and the boot in which it has served during its hold.
    addresses: BTreeMap<String, (u8, u32)>,
    /// The nodes that have shut down in maintenance, and have not joined since.
    pub(crate) departed: u64,
    /// When each node was last without carrier.
    pub(crate) unplugged_ns: BTreeMap<u8, u64>,
    /// By resource: the nodes on which it has ever been started.
    pub(crate) hosts: BTreeMap<String, u64>,
}

/// Whether a resource is held on all nodes.
pub(crate) fn is_marked(desired: &Desired, resource: &Resource) -> bool {
    desired.cluster.maintenance_mode
        || resource.meta.is_managed == Some(false)
        || resource.meta.maintenance == Some(true)
}

pub(crate) fn has_holds(desired: &Desired) -> bool {
    desired.nodes.iter().any(|node| node.maintenance)
        || desired.resources.iter().any(|resource| is_marked(desired, resource))
}

impl World {
    pub(crate) fn nodes_with(&self, desired: &Desired, has: impl Fn(&Node) -> bool) -> u64 {
        self.slots(|slot| desired.nodes.iter().any(|node| has(node) && node.name == format!("n{slot}")))
    }

    /// The nodes on which a hold applies to a resource.
    pub(crate) fn held_nodes(&self, desired: &Desired, resource: &Resource) -> u64 {
        if is_marked(desired, resource) {
            u64::MAX
        } else {
            self.nodes_with(desired, |node| node.maintenance)
        }
    }

    /// The nodes on which the cluster has to take a resource for running. Its process may have ended since.
    pub(crate) fn started_on(&self, name: &str) -> u64 {
        let holds: &HoldFacts = &self.facts.holds;
        self.slots(|slot| {
            holds.started.get(&(name.to_owned(), slot)).is_some_and(|boot| {
                *boot == self.upper.machines[usize::from(slot)].boot || holds.departed >> slot & 1 == 1
            })
        })
    }

    /// The node that has to put a held address back, as a set.
    pub(crate) fn keeper_of(&self, name: &str) -> u64 {
        self.slots(|slot| {
            self.facts.holds.addresses.get(name) == Some(&(slot, self.upper.machines[usize::from(slot)].boot))
        })
    }

    /// An action begins.
    pub(crate) fn note_instance(&mut self, slot: u8, act: &Act) {
        let name: &String = &act.key.resource;
        match (act.task, act.target) {
            (Task::MigrateTo, Some(target)) => {
                _ = self.facts.episode.migrations.insert((name.clone(), slot), target)
            }
            (Task::Stop, _) => _ = self.facts.episode.migrations.remove(&(name.clone(), slot)),
            _ => {}
        }
        match act.task {
            Task::Start | Task::MigrateTo => self.note_started(act.target.unwrap_or(slot), name),
            Task::Stop => drop(self.facts.holds.started.remove(&(name.clone(), slot))),
            _ => return,
        }
        if act.task == Task::Start || self.keeper_of(name) == 1 << slot {
            self.facts.holds.addresses.remove(name);
        }
    }

    /// A failed action may have left an instance too.
    pub(crate) fn note_started(&mut self, slot: u8, name: &str) {
        self.facts.holds.started.insert((name.to_owned(), slot), self.upper.machines[usize::from(slot)].boot);
        *self.facts.holds.hosts.entry(name.to_owned()).or_default() |= 1 << slot;
    }

    pub(super) fn observe_holds(&mut self) {
        let Some((_, desired)) = self.facts.configuration.clone() else { return };
        let joined: u64 =
            self.facts.common() & self.slots(|slot| !self.nodes[usize::from(slot)].daemon.is_leaving);
        self.facts.holds.departed &=
            !(joined & self.slots(|slot| self.nodes[usize::from(slot)].daemon.applied.view.is_some()));
        if has_holds(&desired) {
            self.observe_held_addresses(&desired);
        } else {
            self.facts.holds.addresses.clear();
        }
        for slot in bits(self.slots(|slot| !self.has_service_carrier(slot))) {
            self.facts.holds.unplugged_ns.insert(slot, self.now_ns);
        }
        self.facts.holds.unplugged_ns.retain(|_, at_ns| self.now_ns < *at_ns + RECOVERY_NS);
        for slot in bits(self.slots(|slot| self.facts.holds.unplugged_ns.contains_key(&slot))) {
            // A carrier that goes and returns within a hold is no failure.
            let mut addresses =
                desired.resources.iter().filter(|resource| resource.address().is_some()).peekable();
            let is_held: bool = addresses.peek().is_some()
                && addresses.all(|resource| self.keeper_of(&resource.name) & joined != 0);
            let is_undisturbed: bool = self.facts.unapplied.is_empty()
                && self.facts.episode.impaired == 0
                && self.nodes[usize::from(slot)].is_alive;
            if !is_held || !is_undisturbed {
                self.facts.failures.add(slot, None, Action::Start);
            }
        }
    }

    fn observe_held_addresses(&mut self, desired: &Desired) {
        for resource in &desired.resources {
            let Some(address) = resource.address() else { continue };
            let held: u64 = self.held_nodes(desired, resource);
            if self.keeper_of(&resource.name) & held == 0
                || self.facts.episode.changes.resources.contains(&resource.name)
            {
                self.facts.holds.addresses.remove(&resource.name);
            }
            if !self.facts.unapplied.is_empty() {
                continue;
            }
            for slot in bits(
                held & self.started_on(&resource.name)
                    & self.slots(|slot| self.serves_address(slot, address)),
            ) {
                self.facts
                    .holds
                    .addresses
                    .insert(resource.name.clone(), (slot, self.upper.machines[usize::from(slot)].boot));
            }
        }
    }
}
