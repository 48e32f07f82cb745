//! What is due of each resource during a hold. Only the held instance and the resources that need it are left as they are.

use std::collections::BTreeSet;

use ringbeat_core::failover::Key;
use ringbeat_policy::desired::{Desired, Fence, Resource, Role};

use super::timely::servers;
use crate::exemptions::Exemption;
use crate::world::World;
use crate::world::facts::holds::{has_holds, is_marked};
use crate::world::facts::related;
use crate::world::machine::Gate;

/// The configurations by which a node may act.
pub(crate) fn configurations(world: &World, slot: u8) -> impl Iterator<Item = &Desired> {
    let peers = ringbeat_cluster::slots::bits(world.facts.network.heard[usize::from(slot)] | 1 << slot);
    let heads = peers.filter_map(|peer| world.upper.machines[usize::from(peer)].record.history.head());
    let stored = heads.filter_map(|entry| world.upper.story.value(&entry.change.value));
    stored.chain(&world.facts.episode.replaced).map(|desired| &**desired).chain(world.facts.desired())
}

/// A resource and all that these pairs lead to.
fn closure<'a>(desired: &'a Desired, name: &'a str, pairs: &[(&'a String, &'a String)]) -> Vec<&'a Resource> {
    let mut names: BTreeSet<&str> = BTreeSet::from([name]);
    for (from, to) in pairs.iter().cycle().take(pairs.len() * pairs.len()) {
        if names.contains(from.as_str()) {
            names.insert(to);
        }
    }
    desired.resources.iter().filter(|resource| names.contains(&*resource.name)).collect()
}

/// Each dependent with the resource that it has to run with.
fn colocations(desired: &Desired) -> impl Iterator<Item = (&String, &String)> {
    let members =
        desired.groups.iter().flat_map(|group| group.members.windows(2)).map(|pair| (&pair[1], &pair[0]));
    members.chain(
        desired
            .colocations
            .iter()
            .filter_map(|colocation| colocation.resource.as_ref().zip(colocation.with.as_ref())),
    )
}

/// A resource and all that have to run before it can.
fn prerequisites<'a>(desired: &'a Desired, name: &'a str) -> Vec<&'a Resource> {
    let orders = desired.orders.iter().filter_map(|order| order.then.as_ref().zip(order.first.as_ref()));
    closure(desired, name, &Vec::from_iter(colocations(desired).chain(orders)))
}

/// A resource and all that have to run on its node.
pub(crate) fn colocated<'a>(desired: &'a Desired, name: &'a str) -> Vec<&'a Resource> {
    closure(
        desired,
        name,
        &Vec::from_iter(colocations(desired).flat_map(|(one, other)| [(one, other), (other, one)])),
    )
}

/// The nodes that have a resource's process or address, reachable or not.
pub(crate) fn present_on(world: &World, resource: &Resource) -> u64 {
    world.slots(|slot| {
        let machine = &world.upper.machines[usize::from(slot)];
        match resource.address() {
            Some(address) => machine.host.addresses.contains_key(&address),
            None => machine.agents.running.contains_key(&Key::of(&resource.name)),
        }
    })
}

/// The nodes with a held instance that these members must not replace.
fn held_instances(world: &World, desired: &Desired, resource: &Resource, members: u64) -> u64 {
    let is_leased: bool =
        desired.fence_of(resource, resource.meta.fence, world.plan.two_node) == Fence::Lease;
    let mut held: u64 = world.held_nodes(desired, resource) & world.started_on(&resource.name);
    if let Some(clone) = desired.clones.iter().find(|clone| clone.of == resource.name) {
        // Only a promoted instance keeps the others from serving.
        let may_be_promoted = |slot: u8| {
            world.upper.machines[usize::from(slot)]
                .agents
                .running
                .get(&Key::of(&resource.name))
                .is_none_or(|process| process.role == Role::Promoted)
                || world.facts.failures.ban(desired, &BTreeSet::from([&*resource.name]), slot)
                || members >> slot & 1 == 0
        };
        held &= world.slots(|slot| clone.promotable && may_be_promoted(slot));
    }

    if is_marked(desired, resource) && !is_leased {
        held | world.facts.holds.hosts.get(&resource.name).map_or(0, |hosts| hosts & !members)
    } else if resource.address().is_some() {
        held & members & (present_on(world, resource) | world.keeper_of(&resource.name))
    } else if is_leased {
        held & members
    } else {
        held & (members | world.facts.holds.departed)
    }
}

/// The nodes of which one has to serve a resource. Without holds these are the `eligible` ones.
pub(crate) fn due_nodes(
    world: &World,
    desired: &Desired,
    resource: &Resource,
    members: u64,
    eligible: u64,
) -> u64 {
    if !has_holds(desired) {
        return eligible;
    }
    let key: Key = Key::of(&resource.name);
    let own: u64 = held_instances(world, desired, resource, members);
    if own != 0 || is_marked(desired, resource) {
        // Neither the gate nor the end of a daemon may keep it from serving.
        let intact: u64 = match resource.address() {
            Some(_) => world.keeper_of(&resource.name) & world.slots(|slot| world.has_service_carrier(slot)),
            None => {
                present_on(world, resource)
                    & world.slots(|slot| world.upper.machines[usize::from(slot)].gate(&key) == Gate::Leased)
            }
        };
        return if own & !intact == 0 { own & eligible } else { 0 };
    }
    let mut due: u64 = 0;
    for needed in prerequisites(desired, &resource.name) {
        let is_itself: bool = needed.name == resource.name;
        if !is_itself && servers(world, needed) & members != 0 && colocated(desired, &needed.name).len() == 1
        {
            continue;
        }
        let is_held: bool =
            is_marked(desired, needed) || held_instances(world, desired, needed, members) != 0;
        let nodes: u64 = if is_held && !is_itself {
            0
        } else {
            nodes_beside_held(world, desired, needed, members, eligible)
        };
        let is_serving: bool = !is_itself && servers(world, needed) & members != 0;
        if is_itself {
            due = nodes;
        }
        let is_tied: bool = !is_itself || colocated(desired, &needed.name).len() > 1;
        let banned: u64 =
            world.slots(|slot| world.facts.failures.ban(desired, &related(desired, &needed.name), slot));
        if Exemption::UnmanagedMember.excuses(is_tied && nodes & members & !banned == 0 && !is_serving) {
            return 0;
        }
    }
    due
}

/// Where a resource that is not held itself may start, given the held instances that it has to run with.
fn nodes_beside_held(
    world: &World,
    desired: &Desired,
    resource: &Resource,
    members: u64,
    eligible: u64,
) -> u64 {
    let free: u64 = eligible & !world.held_nodes(desired, resource);
    let mut nodes: Option<u64> = None;
    for other in colocated(desired, &resource.name).into_iter().filter(|other| other.name != resource.name) {
        let held: u64 = held_instances(world, desired, other, members);
        if held == 0 {
            continue;
        }
        let is_first: bool = prerequisites(desired, &resource.name).contains(&other);
        // No agent starts under a held resource, or on a node in maintenance.
        let allowed: u64 = if held.count_ones() > 1 {
            0
        } else if resource.address().is_some() {
            eligible
        } else if is_first {
            free
        } else {
            0
        };
        nodes = Some(nodes.unwrap_or(u64::MAX) & allowed & held & present_on(world, other));
    }
    nodes.unwrap_or(free)
}

/// Whether a hold keeps the cluster from stopping a resource on this node.
pub(crate) fn is_kept(world: &World, name: &str, slot: u8) -> bool {
    configurations(world, slot).any(|desired| {
        let Some(resource) = desired.resources.iter().find(|resource| resource.name == name) else {
            return desired.cluster.maintenance_mode;
        };
        let later =
            desired.groups.iter().flat_map(|group| group.members.iter().skip_while(|member| *member != name));
        let mut holding = desired
            .resources
            .iter()
            .filter(|other| other.name == name || later.clone().any(|member| *member == other.name));
        let has_held_instance = |other: &Resource| {
            !world.upper.cloned.contains(name)
                && world.held_nodes(desired, other) & world.started_on(&other.name) != 0
        };
        world.held_nodes(desired, resource) >> slot & 1 == 1
            || Exemption::UnmanagedMember.excuses(holding.any(has_held_instance))
    })
}
