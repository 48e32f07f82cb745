//! What is due while a fault lasts: service returns if the remaining nodes may provide it, a node without quorum stops its
//! resources, and a double ends once its nodes can join each other.

use std::collections::BTreeSet;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::lease::{self, Words as _};
use ringbeat_core::failover::{Key, watchdog_wait_ms};
use ringbeat_core::node::admin::silence_protection_ms;
use ringbeat_policy::desired::{Desired, Fence, NoQuorumPolicy, Resource, Role};
use ringbeat_policy::{BOOT_WAIT_MS, FENCE_TURN_MS};

use super::single_active::{is_availability_first, keeps_resources};
use super::{clients, floating, held, notified, operations};
use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::facts::holds::is_marked;
use crate::world::facts::related;
use crate::world::plan::MS;
use crate::world::{BEGIN_NS, World};

/// The cluster takes its next step within this time, beside the configured delays and the time that agents take.
const STEP_NS: u64 = 6000 * MS;

/// What has been due for too long.
pub(crate) fn overdue(world: &World) -> Option<Broken> {
    let delays = world.upper.story.desired.iter().map(|it| match it.cluster.stonith_watchdog_timeout_ms {
        0 => it.longest_delay_ms(),
        _ => it.longest_delay_ms() + watchdog_wait_ms(&it.cluster),
    });
    let story = &world.upper.story;
    let provider_ms = story.provider.map_or(0, |it| it.needs_ms(story.desired[0].resources.len() as u64));
    let due_ns = world.facts.changed_ns + STEP_NS + (delays.max()? + provider_ms + last_turn_ms(world)) * MS;
    let late_ns = world.now_ns.checked_sub(due_ns)?;
    let broken =
        pending(world).filter(|(promise, _)| *promise != "service" || !clients::is_any_moving(world));
    broken.filter(|(promise, _)| {
        !Exemption::LateNode
            .excuses(*promise == "service" && late_ns < BOOT_WAIT_MS * MS && has_late_node(world))
    })
}

/// How long a partition without a majority may wait for its turn to fence.
fn last_turn_ms(world: &World) -> u64 {
    if world.facts.partitions.iter().all(|partition| partition.has_lease) {
        return 0;
    }
    let nodes = u64::from(world.plan.nodes);
    let last_turn = if nodes == 2 { 3 } else { 2 * nodes };
    let clusters = world.upper.story.desired.iter().map(|desired| &desired.cluster);
    let waits = clusters
        .filter(|it| {
            it.stonith_enabled && (world.plan.two_node || it.no_quorum_policy == NoQuorumPolicy::Ignore)
        })
        .map(|it| match it.priority_fencing_delay_ms {
            0 => last_turn * FENCE_TURN_MS,
            delay_ms => (last_turn + 2) * delay_ms,
        });
    waits.max().unwrap_or(0)
}

fn has_late_node(world: &World) -> bool {
    let restarted = world.slots(|slot| world.facts.started_ns[usize::from(slot)] != BEGIN_NS);
    let waits =
        world.facts.desired().is_some_and(|it| it.cluster.stonith_enabled && it.cluster.grace_period_ms != 0);
    waits
        && world.facts.partitions.iter().any(|partition| {
            let members: u64 = partition.members & !world.starved();
            let seen: u64 =
                bits(members).fold(members, |all, slot| all | world.facts.seen[usize::from(slot)]);
            (members & !restarted == 0 || seen != world.slots(|_| true)) && members != world.slots(|_| true)
        })
}

/// What the cluster has yet to do.
pub(crate) fn pending(world: &World) -> Option<Broken> {
    let desired = world.facts.desired().filter(|desired| desired.migration.is_none())?;
    desired.resources.iter().find_map(|resource| {
        let broken = unserved(world, desired, resource)
            .or_else(|| unstopped(world, desired, resource))
            .or_else(|| doubled(world, resource))
            .or_else(|| misdirected(world, resource))?;
        let names = related(desired, &resource.name);
        let is_blocked: bool = world.facts.failures.block(desired, &names)
            || is_behind_blocked_double(world, desired, &names)
            || world.upper.story.refusing != 0
                && world.facts.failures.any_of(desired, &names)
                && retries_in_place(desired, &names);
        let is_excused: bool = Exemption::FailedResource.excuses(is_blocked)
            || Exemption::OldBuild.excuses(
                broken.0 != "service" && held::present_on(world, resource) & unable_to_read(world) != 0,
            );
        (!is_excused).then_some(broken)
    })
}

/// The nodes that cannot read a configuration which they may have got.
pub(crate) fn unable_to_read(world: &World) -> u64 {
    let story = &world.upper.story;
    let heads = || {
        world
            .upper
            .machines
            .iter()
            .filter_map(|machine| story.value(&machine.record.history.head()?.change.value))
    };
    if story.old_builds != 0 && world.calm.is_none() && heads().any(|desired| *desired != story.desired[0]) {
        story.old_builds
    } else {
        0
    }
}

/// A blocked double keeps the gate of its nodes shut, also if one of its two processes has never served.
fn is_behind_blocked_double(world: &World, desired: &Desired, names: &BTreeSet<&str>) -> bool {
    let gated = || desired.resources.iter().filter(|resource| resource.agent.is_none());
    let is_blocked_double = |resource: &Resource| {
        let nodes: u64 = held::present_on(world, resource) | world.started_on(&resource.name);
        nodes.count_ones() > 1 && world.facts.failures.block(desired, &related(desired, &resource.name))
    };
    gated().any(|resource| names.contains(&*resource.name)) && gated().any(is_blocked_double)
}

/// Whether a resource serves, once, and beside those that it has to run with.
pub(crate) fn is_healthy(world: &World, desired: &Desired, resource: &Resource) -> bool {
    let nodes: u64 = servers(world, resource);
    let is_single: bool = nodes == held::present_on(world, resource) && nodes.count_ones() == 1;
    let is_sound_clone: bool = desired
        .clones
        .iter()
        .any(|clone| clone.of == resource.name && (!clone.promotable || nodes.count_ones() == 1));
    (is_single || is_sound_clone)
        && held::colocated(desired, &resource.name).iter().all(|other| servers(world, other) == nodes)
}

/// A start that keeps failing is tried on the same node again and again.
fn retries_in_place(desired: &Desired, names: &BTreeSet<&str>) -> bool {
    !desired.cluster.start_failure_is_fatal
        || desired
            .resources
            .iter()
            .any(|resource| names.contains(&*resource.name) && resource.meta.failure_timeout_ms.is_some())
}

/// An address that has one holder is announced, routed and claimed there, and that node has run MASTER last.
fn misdirected(world: &World, resource: &Resource) -> Option<Broken> {
    let holders = resource.address().map(|_| servers(world, resource)).filter(|it| it.count_ones() == 1)?;
    let members = world.facts.partitions.iter().map(|it| it.members).reduce(|all, it| all & it)?;
    let holder = bits(holders & members).next()?;
    let broken = floating::unsettled(world, holders).or_else(|| {
        notified::broken_among(
            world,
            resource,
            holder,
            members & !world.facts.episode.leaving & !world.starved(),
        )
    })?;
    (!Exemption::FailedDisk.excuses(world.starved() & holders != 0)
        && !lacks_state(world, members, holders)
        && !has_blocked_ring(world, members))
    .then_some(broken)
}

/// The nodes on which clients reach a resource; of a promotable clone, the promoted instance.
pub(crate) fn servers(world: &World, resource: &Resource) -> u64 {
    let key = Key::of(&resource.name);
    let is_promotable = world
        .facts
        .desired()
        .is_some_and(|it| it.clones.iter().any(|it| it.promotable && it.of == key.resource));
    world.slots(|slot| match resource.address() {
        Some(address) => world.serves_address(slot, address),
        None => {
            let process = world.upper.machines[usize::from(slot)].agents.running.get(&key);
            process.is_some_and(|it| !is_promotable || it.role == Role::Promoted) && world.serves(slot, &key)
        }
    })
}

fn unserved(world: &World, desired: &Desired, resource: &Resource) -> Option<Broken> {
    let (facts, names, cluster) = (&world.facts, related(desired, &resource.name), &desired.cluster);
    let tied = || desired.resources.iter().filter(|it| names.contains(&*it.name));
    let has =
        |fence: Fence| tied().any(|it| desired.fence_of(it, it.meta.fence, world.plan.two_node) == fence);
    let is_locked = cluster.shutdown_lock && facts.episode.leaving != 0;
    if cluster.stop_all_resources || is_locked || tied().any(|it| it.meta.target_role == Some(Role::Stopped))
    {
        return None;
    }
    let eligible = world.slots(|slot| {
        world.upper.story.witness != Some(slot)
            && !world.nodes[usize::from(slot)].daemon.is_leaving
            && !desired.nodes.iter().any(|it| it.standby && it.name == format!("n{slot}"))
    });
    // The cluster may choose any of the partitions.
    let sets = || facts.partitions.iter().map(|it| it.members);
    let Some(members) = sets().reduce(|all, it| all | it) else {
        Exemption::NotCurrent
            .excuses(world.plan.two_node && facts.network.running != 0 && servers(world, resource) == 0);
        return None;
    };
    let may_serve =
        facts.partitions.iter().all(|it| it.members & eligible != 0 && (it.has_lease || !has(Fence::Lease)));
    let heard = bits(members).fold(u64::MAX, |all, slot| all & facts.network.heard[usize::from(slot)]);
    if !may_serve
        || servers(world, resource)
            & (members
                | heard
                | world.slots(|slot| world.plan.has_quorum(facts.network.heard[usize::from(slot)])))
            != 0
    {
        return None;
    }
    let banned = world.slots(|slot| facts.failures.ban(desired, &names, slot));
    let is_excused = |members: u64| {
        let eligible: u64 = held::due_nodes(world, desired, resource, members, eligible);
        let unable: u64 = unable_to_read(world);
        members & eligible == 0
            || Exemption::OldBuild.excuses(unable != 0 && members & eligible & !banned & !unable == 0)
            || operations::is_stop_wanted(world, members)
            || Exemption::UnmanagedMember.excuses(has_unmanaged_rival(world, desired, resource))
            || Exemption::FailedResource.excuses(members & eligible & !banned == 0)
            || lacks_state(world, members, eligible & !banned)
            || Exemption::FailedDisk.excuses(cannot_store_promotion(world, members))
            || Exemption::NoCandidate
                .excuses(world.lacks_database_candidate(members & eligible & !banned & !world.starved()))
            || Exemption::NoFencing.excuses(awaits_fencing(
                world,
                members,
                has(Fence::Required) || has(Fence::None),
            ))
            || Exemption::SilencedNode.excuses(
                (has(Fence::Required) || has(Fence::None)) && protects_absent_node(world, desired, members),
            )
            || has_blocked_ring(world, members)
    };
    (!sets().any(is_excused))
        .then(|| ("service", format!("nodes {members:b} may run {}, and do not", resource.name)))
}

/// Whether the members hold off the fencing of a node that has failed in a benchmark's silence.
fn protects_absent_node(world: &World, desired: &Desired, members: u64) -> bool {
    world.upper.admin.last_silence.is_some_and(|(slot, since_ns, length_ms)| {
        let delay_ms: u64 = silence_protection_ms(length_ms, desired) + desired.longest_delay_ms();
        members >> slot & 1 == 0 && world.now_ns < since_ns + delay_ms * MS + STEP_NS
    })
}

/// Its address was that of a resource which the cluster must not stop now.
fn has_unmanaged_rival(world: &World, desired: &Desired, resource: &Resource) -> bool {
    let mut all = world.upper.story.desired.iter().flat_map(|it| &it.resources);
    resource.address().is_some()
        && all.any(|rival| {
            rival.name != resource.name
                && rival.address() == resource.address()
                && desired.resources.iter().any(|now| now.name == rival.name && is_marked(desired, now))
        })
}

/// Whether the members' disks keep them from running something on one of the `eligible` nodes.
pub(super) fn lacks_state(world: &World, members: u64, eligible: u64) -> bool {
    let (starved, survivors) = (world.starved() & members, world.survivors());
    let voting = members & world.slots(|slot| world.upper.machines[usize::from(slot)].record.has_vote);
    let is_enough = |set: u64| world.plan.has_quorum(set) && set & eligible != 0;
    let kept = members & world.slots(|slot| world.upper.machines[usize::from(slot)].disk == 0);
    let cannot_recover = kept != members && kept != 0 && bits(kept).all(|slot| world.has_failed_disk(slot));
    Exemption::FailedDisk.excuses(starved != 0 && !is_enough(voting & !starved) || cannot_recover)
        || Exemption::LostStore
            .excuses(voting != members && !world.plan.has_quorum(voting) && voting & survivors == 0)
        || Exemption::Recovery.excuses(world.facts.has_recovered && survivors & !members != 0)
}

/// A database's agent stores its promotion, and that needs the disks of a majority.
fn cannot_store_promotion(world: &World, members: u64) -> bool {
    let failed: u64 = members & world.slots(|slot| world.has_failed_disk(slot));
    world.upper.database.is_some() && failed != 0 && !world.plan.has_quorum(members & !failed)
}

fn has_blocked_ring(world: &World, members: u64) -> bool {
    let is_blocked = |slot: u8| {
        bits(world.slots(|peer| peer != slot && world.nodes[usize::from(peer)].is_alive))
            .any(|peer| !world.wires.lets_ring(slot, peer) || !world.wires.lets_ring(peer, slot))
    };
    Exemption::BlockedRing.excuses(!world.plan.has_quorum(members) && bits(members).any(is_blocked))
}

/// Whether some node would have to be fenced, and cannot be.
fn awaits_fencing(world: &World, members: u64, is_ungated: bool) -> bool {
    let (story, Some(desired)) = (&world.upper.story, world.facts.desired()) else { return false };
    let condemned = world.slots(|slot| world.facts.failures.condemn(desired, slot));
    let lost = world.slots(|slot| story.witness != Some(slot)) & !(members & !world.starved());
    // What was started without a gate stays so.
    let was_ungated =
        || story.desired.iter().flat_map(|it| &it.resources).any(|it| it.meta.fence == Some(Fence::Required));
    if condemned == 0 && (lost == 0 || !is_ungated && !was_ungated()) {
        return false;
    }
    if !desired.cluster.stonith_enabled {
        let accepts_doubles = desired.cluster.availability_first == Some(true)
            || desired.cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        let is_heard = bits(members).any(|slot| world.facts.network.heard[usize::from(slot)] & lost != 0);
        return condemned & lost != 0
            || world.pair().is_some() && !accepts_doubles
            || is_heard && keeps_resources(world, desired);
    }
    let is_left_running =
        || is_ungated && bits(lost).any(|slot| world.upper.machines[usize::from(slot)].has_ungated());
    let lacks_devices = story.devices.fails == 1000
        || world.facts.failures.devices >= desired.cluster.stonith_max_attempts
        || desired.fence_devices.is_empty() && is_left_running();
    // A daemon that has started anew does not know whose watchdog was armed.
    let remembering: u64 = members
        & !world.starved()
        & world.slots(|slot| world.facts.started_ns[usize::from(slot)] < world.facts.rested_ns);
    let has_watchdogs = story.desired.iter().all(|it| it.cluster.stonith_watchdog_timeout_ms != 0)
        && lost & !world.facts.watched | condemned == 0
        && world.plan.has_quorum(remembering);
    lacks_devices && !has_watchdogs
}

fn unstopped(world: &World, desired: &Desired, resource: &Resource) -> Option<Broken> {
    let (network, key) = (&world.facts.network, Key::of(&resource.name));
    let must_end = |role: Role| match desired.cluster.no_quorum_policy {
        NoQuorumPolicy::Stop | NoQuorumPolicy::Suicide => true,
        NoQuorumPolicy::Demote => role == Role::Promoted || !world.upper.cloned.contains(&resource.name),
        NoQuorumPolicy::Freeze | NoQuorumPolicy::Ignore => false,
    };
    // One of two nodes has quorum by these rules, or as the survivor once the other's daemon has ended.
    let may_be_alone = world.pair().is_some()
        && (world.plan.two_node
            || is_availability_first(world)
            || world.facts.episode.dead | world.facts.episode.leaving != 0);
    let breaks_tie = |slot: u8| {
        let table = &world.nodes[usize::from(slot)].kernel.table;
        world.plan.nodes == 2 && table.load(lease::ALONE_FROM_NS) != u64::MAX
    };
    let slot = bits(network.running).filter(|_| !may_be_alone).find(|slot| {
        let (heard, machine) = (network.heard[usize::from(*slot)], &world.upper.machines[usize::from(*slot)]);
        machine.agents.running.get(&key).is_some_and(|it| must_end(it.role))
            && !world.plan.has_quorum(heard)
            && heard & world.survivors() == 0
            && !breaks_tie(*slot)
            && !held::is_kept(world, &resource.name, *slot)
    })?;
    let is_excused = || {
        let machine = &world.upper.machines[usize::from(slot)];
        // The probe of a restarted daemon records a start, though the migration is still open.
        let has_lost_sender: bool = machine.agents.running[&key]
            .sender
            .is_some_and(|sender| network.heard[usize::from(slot)] >> sender & 1 == 0);
        let is_arriving: bool = resource.meta.allow_migrate == Some(true)
            && (!machine.starts.contains_key(&key) || has_lost_sender);
        Exemption::NoFencing.excuses(is_arriving)
            || Exemption::SilencedNode.excuses(protects_absent_node(world, desired, !(1 << slot)))
            || Exemption::LostStore
                .excuses(world.upper.machines[usize::from(slot)].record.history.head().is_none())
            || has_blocked_ring(world, network.heard[usize::from(slot)])
            || Exemption::FailedDisk.excuses(world.starved() >> slot & 1 == 1)
    };
    (!is_excused())
        .then(|| ("stopped_without_quorum", format!("{slot} has no quorum, and runs {}", resource.name)))
}

fn doubled(world: &World, resource: &Resource) -> Option<Broken> {
    let is_plain_clone =
        world.facts.desired()?.clones.iter().any(|it| it.of == resource.name && !it.promotable);
    let common = world.facts.partitions.iter().map(|it| it.members).reduce(|all, it| all & it)?;
    let both = servers(world, resource) & common;
    let is_excused = || {
        Exemption::FailedDisk.excuses(world.starved() & both != 0) || lacks_state(world, common, both)
// Without a gate nothing shows which of the two the hold is for.
|| Exemption::UnmanagedMember.excuses(resource.agent.is_some() && bits(both).any(|slot| held::is_kept(world, &resource.name, slot)))
    };
    (both.count_ones() > 1 && !is_plain_clone && !is_excused())
        .then(|| ("double_ends", format!("nodes {both:b} can join each other, and serve {}", resource.name)))
}

/// A daemon that was asked once to shut down has exited.
pub(crate) fn left_running(world: &World, slot: u8) -> Option<Broken> {
    let all = || world.upper.story.desired.iter();
    let mut running = world.upper.machines[usize::from(slot)].agents.running.keys().map(|it| &it.resource);
    let name = running.find(|name| {
        let is_shared: bool = world.upper.former.is_some()
            && held::configurations(world, slot).any(|desired| desired.migration.is_some());
        !is_shared
            && !held::is_kept(world, name, slot)
            && !Exemption::LostStore.excuses(world.facts.episode.unconfigured >> slot & 1 == 1)
            && !Exemption::NoFencing.excuses(
                world.facts.episode.impaired >> slot & 1 == 1
                    && world.nodes[usize::from(slot)].daemon.arrivals.get(*name) == Some(&1),
            )
            && !Exemption::FailedResource
                .excuses(all().any(|it| world.facts.failures.block(it, &related(it, name))))
    })?;
    Some(("clean_shutdown", format!("{slot} has shut down, and runs {name}")))
}
