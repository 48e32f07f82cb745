//! Nothing runs twice: a resource serves on at most one node at every instant, and at most one instance of a clone is promoted.
//!
//! Where the user has accepted split brain, a double begins only while the two nodes cannot hear each other. `timely` checks that
//! it ends.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ringbeat_core::failover::Key;
use ringbeat_policy::desired::{Desired, Fence, NoQuorumPolicy, Resource};

use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::plan::{Fault, MS};

/// Two nodes that can hear each other know that within this time.
pub(crate) const NOTICE_NS: u64 = 300 * MS;

/// The accepted doubles that have begun: the resource or address, and its two nodes.
pub(crate) type Doubles = BTreeSet<(String, u64)>;

/// What runs on this node, against all others.
pub(crate) fn broken(world: &mut World, slot: u8) -> Option<Broken> {
    let has = |slot: u8, key: &Key| world.lone(slot).any(|(it, _)| it == key) && world.serves(slot, key);
    let mut found: Vec<(String, u8)> = Vec::new();
    for (key, _) in world.lone(slot).filter(|(key, _)| world.serves(slot, key)) {
        let others = (0..world.plan.nodes).filter(|other| *other != slot && has(*other, key));
        found.extend(others.map(|other| (key.resource.clone(), other)));
    }
    found
        .into_iter()
        .find_map(|(name, other)| judge(world, &name, is_unprotected(world, &name), [slot, other]))
}

/// Whether the user has chosen to protect a resource neither by a lease nor by fencing.
pub(crate) fn is_unprotected(world: &World, name: &str) -> bool {
    let is_two_node = world.plan.two_node;
    world.facts.accepts(|desired| {
        let Some(resource) = desired.resources.iter().find(|it| it.name == name) else { return false };
        let may_split = world.pair().is_none()
            || is_two_node
            || desired.cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        match desired.fence_of(resource, resource.meta.fence, is_two_node) {
            Fence::None => true,
            Fence::Required if !desired.cluster.stonith_enabled && may_split => true,
            Fence::Required | Fence::Lease => is_availability_first(world),
        }
    })
}

pub(crate) fn is_availability_first(world: &World) -> bool {
    world.pair().is_some() && world.facts.accepts(|it| it.cluster.is_availability_first(world.plan.two_node))
}

/// Whether a node that is left out of the view goes on running its resources.
pub(crate) fn keeps_resources(world: &World, desired: &Desired) -> bool {
    world.plan.two_node
        || matches!(desired.cluster.no_quorum_policy, NoQuorumPolicy::Ignore | NoQuorumPolicy::Freeze)
}

/// The peers' frames prove a pause that was longer than a promise. Otherwise the lease runs out.
fn has_missed_pause(world: &World, slot: u8) -> bool {
    world.nodes[usize::from(slot)].resumed_ns.is_some_and(|resumed_ns| {
        let promise_ns = world.plan.deadline_ns(false) / 4 * 5 + 2 * world.plan.interval_ns;
        let is_long = world
            .plan
            .faults
            .iter()
            .any(|(_, lasts_ns, it)| *it == Fault::Freeze(slot) && *lasts_ns > promise_ns);
        let is_heard = (0..world.plan.nodes)
            .any(|it| it != slot && world.wires.between(world.plan.links, slot, it) != 0);
        world.now_ns
            < resumed_ns
                + if is_heard && is_long {
                    world.plan.interval_ns + MS
                } else {
                    world.plan.deadline_ns(false)
                }
    })
}

/// Two nodes serve the same thing now.
pub(crate) fn judge(
    world: &mut World,
    name: &str,
    is_accepted: bool,
    [one, other]: [u8; 2],
) -> Option<Broken> {
    if Exemption::MissedPause.excuses(has_missed_pause(world, one) || has_missed_pause(world, other)) {
        return None;
    }
    if !is_accepted {
        return Some(("single_active", format!("{name} serves on {one} and on {other}")));
    }
    if !world.upper.doubles.insert((name.to_owned(), 1 << one | 1 << other)) {
        return None;
    }
    let heard_ns = world.now_ns - world.facts.network.heard_since_ns(one, other)?;
    let is_unfenced = |it: &Resource| it.name == name && it.meta.fence == Some(Fence::None);
    let may_overlap = world.facts.episode.doubled.contains(name) && name.parse::<IpAddr>().is_err()
        || world.facts.accepts(|it| it.resources.iter().any(is_unfenced))
        || name.parse::<IpAddr>().is_err() && !keeps_resources(world, world.facts.desired()?);
    let episode = &world.facts.episode;
    let left_out: u64 = episode.impaired | episode.cut | episode.starved;
    let is_left_out = left_out & (1 << one | 1 << other) != 0;
    (heard_ns > NOTICE_NS && !Exemption::UnprotectedOverlap.excuses(may_overlap && is_left_out)).then(|| {
        (
            "double_while_heard",
            format!(
                "{name} serves on {one} and on {other}, which have heard each other for {} ms",
                heard_ns / MS
            ),
        )
    })
}

/// Forgets the doubles that have ended. A gate that is closed for a moment ends none.
pub(crate) fn forget_ended(world: &mut World) {
    let mut doubles = std::mem::take(&mut world.upper.doubles);
    doubles.retain(|(name, both)| {
        let has = |slot: u8| match name.parse() {
            Ok(address) => world.upper.machines[usize::from(slot)].host.addresses.contains_key(&address),
            Err(_) => world.lone(slot).any(|(key, _)| key.resource == *name),
        };
        world.slots(has) & both == *both
    });
    world.facts.episode.doubled.extend(doubles.iter().map(|(name, _)| name.clone()));
    world.upper.doubles = doubles;
}
