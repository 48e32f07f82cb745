//! No node is fenced or reset, and no resource is stopped or demoted, without a fault or a request that needs it.
//!
//! A graceful restart, a reload, a full disk, a drifting clock, the end of a hold and the loss of one of two links never do.

use std::collections::BTreeSet;

use ringbeat_core::failover::Act;
use ringbeat_policy::desired::{Desired, Fence, Kind, Meta, PlacementStrategy, Resource};
use ringbeat_policy::plan::Task;
use ringbeat_policy::score::Score;

use super::single_active::{NOTICE_NS, is_availability_first};
use super::{clients, timely};
use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::facts::related;
use crate::world::plan::MS;

/// A daemon that starts alone has a view, and uses its stored configuration, within this time.
const FIRST_PLAN_NS: u64 = 1600 * MS;

fn is_condemned(world: &World, slot: u8) -> bool {
    world.facts.episode.dead >> slot & 1 == 1
        || world.upper.story.desired.iter().any(|it| world.facts.failures.condemn(it, slot))
}

/// A node with a failed disk drops out, and may take the quorum of the others along.
fn is_starved(world: &World, slot: u8) -> bool {
    let episode = &world.facts.episode;
    let absent = episode.starved | episode.impaired | episode.leaving;
    let has_quorum = world.plan.has_quorum(world.slots(|_| true) & !absent);
    Exemption::FailedDisk.excuses(episode.starved >> slot & 1 == 1 || episode.starved != 0 && !has_quorum)
}

/// Links fail and return at different times, so a view can briefly leave out the wrong end of one. The grace period hides that.
fn is_cut(world: &World, slot: u8, has_grace: bool) -> bool {
    let spread_ms = if world.facts.episode.has_stall { 2500 } else { 500 };
    let is_hidden =
        has_grace && world.upper.story.desired.iter().all(|it| it.cluster.grace_period_ms >= spread_ms);
    // So can the loss of one node before another has rejoined.
    let episode = &world.facts.episode;
    let steady = world.slots(|_| true) & !(episode.impaired | episode.dead | episode.leaving);
    let may_lack_quorum = world.pair().is_none() && !world.plan.has_quorum(steady);
    Exemption::EitherEnd.excuses((episode.cut >> slot & 1 == 1 || may_lack_quorum) && !is_hidden)
}

/// A device is asked to power a node off, or the node fences itself.
pub(crate) fn fencing(world: &World, target: u8) -> Option<Broken> {
    let episode = &world.facts.episode;
    let is_needed = episode.has_failure && episode.impaired >> target & 1 == 1 || is_condemned(world, target);
    let is_excused = || {
        is_starved(world, target)
            || episode.has_failure && is_cut(world, target, true)
            || Exemption::Unprobed.excuses(episode.unconfigured >> target & 1 == 1)
    };
    (!is_needed && !is_excused()).then(|| ("needless_fencing", format!("{target} is healthy, and is fenced")))
}

/// Whether a daemon cannot know yet that nothing runs on its node.
fn is_unprobed(world: &World, slot: u8) -> bool {
    let daemon = &world.nodes[usize::from(slot)].daemon;
    let resources = world.facts.desired().into_iter().flat_map(|it| &it.resources);
    let mut probes =
        resources.filter(|it| it.kind == Some(Kind::Ocf)).map(|it| daemon.probed_ns.get(&it.name));
    world.now_ns < daemon.started_ns + FIRST_PLAN_NS
        || probes.any(|at_ns| at_ns.is_none_or(|it| world.now_ns < it + NOTICE_NS))
}

/// A watchdog resets its node.
pub(crate) fn reset(world: &World, slot: u8) -> Option<Broken> {
    let episode = &world.facts.episode;
    let is_needed = (episode.impaired & episode.ungated) >> slot & 1 == 1 || is_condemned(world, slot);
    (!is_needed
        && !is_starved(world, slot)
        && !Exemption::Unprobed.excuses(episode.impaired >> slot & 1 == 1 && is_unprobed(world, slot)))
    .then(|| ("needless_reset", format!("the watchdog of {slot} resets it")))
}

/// Whether a constraint can take the promoted role from an instance. A resource that follows the primary can only if it
/// is not managed, because the primary then has to come to it.
fn may_lose_role(desired: &Desired, name: &str, related: &BTreeSet<&str>) -> bool {
    let clone: Option<&String> =
        desired.clones.iter().find(|clone| clone.of == name).map(|clone| &clone.name);
    let is_related = |resource: &String| related.contains(resource.as_str()) || Some(resource) == clone;
    let is_held = |meta: &Meta| meta.is_managed == Some(false) || meta.maintenance == Some(true);
    desired.locations.iter().any(|location| is_related(&location.resource))
        || desired.colocations.iter().any(|colocation| colocation.resource.as_ref() == clone)
        || desired.resources.iter().any(|it| it.name != name && is_related(&it.name) && is_held(&it.meta))
}

pub(crate) fn stop(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let (episode, failures, name) = (&world.facts.episode, &world.facts.failures, act.key.resource.as_str());
    let desired = world.facts.desired().filter(|_| matches!(act.task, Task::Stop | Task::Demote))?;
    // In a trial a stop only forgets its resource, and in a takeover it follows the other engine. `engine_change` judges the service.
    if world.upper.former.is_some() && desired.migration.is_some() {
        return None;
    }
    let (names, absent) = (related(desired, name), episode.impaired | episode.leaving | episode.dead);
    let is_unsticky: bool = desired.defaults.resource_stickiness == Some(Score::ZERO);
    let may_move = if act.task == Task::Demote {
        may_lose_role(desired, name, &names)
    } else {
        is_unsticky || names.len() > 1 || desired.locations.iter().any(|it| it.resource == name)
    };
    // As in Pacemaker, a lost node's resources are placed before clones, and can take an instance's capacity.
    let may_be_displaced = desired.cluster.placement_strategy != PlacementStrategy::Default
        && desired.clones.iter().any(|it| it.of == name);
    let plugged_in: u64 = world.slots(|node| world.upper.machines[usize::from(node)].host.outages == 0);
    let has_lost_gateways =
        is_availability_first(world) && !desired.cluster.gateways.is_empty() && plugged_in >> slot & 1 == 0;
    // When the gateway itself fails, nothing may move.
    let yields_to_peer: bool = has_lost_gateways && plugged_in != 0;
    let changes = &episode.changes;
    let hosts: u64 =
        names.iter().filter_map(|name| world.facts.holds.hosts.get(*name)).fold(0, |all, hosts| all | hosts);
    let prefers_other: bool = desired
        .locations
        .iter()
        .any(|location| names.contains(&*location.resource) && location.node != Some(format!("n{slot}")));
    let is_loose: bool = is_unsticky || prefers_other;
    // A new view can cancel the migration off a node that is being emptied. Its target is then cleaned up, where nothing runs.
    let cleans_target = || {
        let is_absent = |it: &Resource| super::held::present_on(world, it) >> slot & 1 == 0;
        desired.resources.iter().any(|it| it.name == name && is_absent(it))
    };
    let helps_to_empty =
        |nodes: u64| nodes >> slot & 1 == 1 || nodes & hosts != 0 && (names.len() > 1 || cleans_target());
    let is_commanded: bool = names.iter().any(|name| changes.resources.contains(*name))
        || helps_to_empty(changes.emptied)
        || changes.shifts_load
            && (is_loose || desired.cluster.placement_strategy != PlacementStrategy::Default);
    // The loss of these nodes may move it.
    let is_moved_by = |nodes: u64| nodes != 0 && is_loose || names.len() > 1 && nodes & hosts != 0;
    let ports = &world.facts.ports;
    let has_address = desired.resources.iter().any(|it| it.address().is_some() && names.contains(&*it.name));
    let follows_clients = (has_address || is_loose)
        && if act.fence == Fence::Lease { ports.was_any_worse } else { ports.was_any_worse_for_long };
    // Nobody knows how much of the resource has arrived, so it is started anew.
    let has_lost_source: bool = episode.migrations.iter().any(|((resource, source), target)| {
        resource == name && *target == slot && episode.impaired >> source & 1 == 1
    });
    let is_needed = is_commanded
        || has_lost_source
        || follows_clients
        || is_loose && clients::is_checking(world) && world.reaches_clients(slot)
        || prefers_other && clients::has_started_in_outage(world)
        || prefers_other && clients::is_checking(world) && clients::has_better_node(world, slot)
        || absent >> slot & 1 == 1
        || episode.doubled.contains(name)
        || failures.any_of(desired, &names)
        || failures.ban(desired, &names, slot)
        || yields_to_peer
        || absent != 0 && (may_be_displaced || has_lost_gateways)
        || may_move && (absent != 0 || !failures.is_empty())
        || act.task == Task::Demote && world.upper.story.has_changing_scores;
    // A node that cannot read the configuration is emptied: after the change, or once a node that can read it returns.
    let outdated: u64 = if episode.replaced.is_empty() {
        timely::unable_to_read(world)
    } else {
        world.upper.story.old_builds
    };
    let is_excused = || {
        is_starved(world, slot)
            || is_cut(world, slot, act.fence != Fence::Lease)
            || Exemption::FailedDisk.excuses(is_moved_by(episode.starved))
            || Exemption::OldBuild.excuses(helps_to_empty(outdated))
    };
    let promise: &str = if changes.has_ended_hold { "hold_ends_quietly" } else { "needless_stop" };
    (!is_needed && !is_excused()).then(|| (promise, format!("{slot} begins to {} {name}", act.task)))
}
