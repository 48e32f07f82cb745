//! "Done" means in force, "refused" means that nothing has changed, and every operation ends or names a host step.
//!
//! That an operation fences no healthy node and leaves no resource stopped is checked by `needless` and `timely`.

use std::collections::BTreeSet;

use ringbeat_cluster::keyring::Held;
use ringbeat_cluster::slots::bits;
use ringbeat_core::failover::{Act, Key};
use ringbeat_core::node::admin::{
    AdminOperation, AdminProgress, AdminRequest, OperationName, WaitReason, change_progress,
};
use ringbeat_policy::desired::{OperationPhase, Resource};
use ringbeat_policy::plan::Task;

use super::single_active::NOTICE_NS;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::administrator::Followed;
use crate::world::plan::MS;

/// A stopped cluster whose daemon has started waits so long for its other nodes, by a slow clock.
const JOIN_WAIT_NS: u64 = 40_000 * MS;
/// A healthy cluster takes the next step of an operation within this time.
const STEP_NS: u64 = 5000 * MS;
/// A drill watches a service for so long.
const DWELL_NS: u64 = 10_000 * MS;

fn runs(world: &World, slot: u8, resource: &Resource) -> bool {
    match resource.address() {
        Some(address) => world.serves_address(slot, address),
        None => world.upper.machines[usize::from(slot)]
            .agents
            .running
            .get(&Key::of(&resource.name))
            .is_some_and(|it| it.is_up),
    }
}

pub(crate) fn running(world: &World, nodes: u64) -> impl Iterator<Item = (u8, String)> {
    let resources = world.facts.desired().into_iter().flat_map(|it| &it.resources);
    resources.flat_map(move |it| {
        bits(nodes & world.slots(|slot| runs(world, slot, it))).map(|slot| (slot, it.name.clone()))
    })
}

/// The instances that a request has to replace.
pub(crate) fn instances(world: &World, request: &AdminRequest) -> BTreeSet<(u8, String)> {
    let (name, nodes) = match request {
        AdminRequest::RestartResource(name) => (name, u64::MAX),
        AdminRequest::RestartInstance(name, node) => (name, world.slots(|slot| *node == format!("n{slot}"))),
        _ => return BTreeSet::new(),
    };
    let names = world.facts.desired().map(|it| it.primitives_of(name)).unwrap_or_default();
    running(world, nodes).filter(|(_, name)| names.contains(name)).collect()
}

pub(crate) fn note_action(world: &mut World, slot: u8, act: &Act) {
    let (admin, instance) = (&mut world.upper.admin, (slot, act.key.resource.clone()));
    match act.task {
        Task::Stop => admin.stopped.extend([instance]),
        Task::Start | Task::Probe | Task::MigrateFrom => {
            admin.stopped.remove(&instance);
            for followed in admin.followed.iter_mut().filter(|_| act.task == Task::Start) {
                // An instance on a lost node is replaced too.
                followed.old.retain(|(node, name)| {
                    *name != instance.1 || *node != slot && world.facts.network.can_join(slot, *node)
                });
            }
        }
        _ => {}
    }
}

/// Nodes that were cut off may keep an instance, which the promises about doubles judge.
pub(crate) fn ended(world: &World, followed: &Followed, result: &AdminProgress) -> Option<Broken> {
    if *result == AdminProgress::Done && world.plan.faults.is_empty() && world.upper.story.deeds.len() == 1 {
        let now: BTreeSet<(u8, String)> = running(world, u64::MAX).collect();
        if let Some((slot, name)) = followed.placement.difference(&now).next() {
            return Some(("drill_restores", format!("the drill is done, and {name} is not back on {slot}")));
        }
    }
    let episode = &world.facts.episode;
    let lost = episode.impaired | episode.starved | episode.dead | episode.cut;
    let is_only_one = |(slot, name): &(u8, String)| running(world, !(1 << slot)).all(|it| it.1 != *name);
    let (slot, name) = running(world, world.facts.network.joinable[usize::from(followed.slot)])
        .find(|it| followed.old.contains(it) && (lost >> it.0 & 1 == 0 || is_only_one(it)))?;
    (*result == AdminProgress::Done)
        .then(|| ("done_in_force", format!("{name} is restarted, and still runs on {slot}")))
}

/// A daemon says that the daemons of these nodes may be stopped.
pub(crate) fn stopped(world: &World, nodes: u64) -> Option<Broken> {
    let (slot, name) = running(world, nodes & world.slots(|slot| has_stop(world, slot))).next()?;
    Some(("done_in_force", format!("all resources have stopped, and {name} runs on {slot}")))
}

/// All earlier outputs of the controller have been taken.
pub(crate) fn refused(world: &mut World, slot: u8, before: &[AdminOperation]) -> Option<Broken> {
    let controller = world.daemon(slot).failover.controller_mut();
    let output = controller.poll_output();
    (output.is_some() || controller.operations(None) != before)
        .then(|| ("refused_unchanged", format!("{slot} refuses, and does {output:?}")))
}

/// Whether the kernel of a node outside the view has been answering for a while.
pub(crate) fn hears_absent(world: &World, slot: u8) -> bool {
    let own = &world.nodes[usize::from(slot)].daemon;
    let answering = own.supervisor.detector().heard() | own.supervisor.detector().heard_without_daemon();
    let is_wired = |other: u8| {
        world.nodes[usize::from(other)].is_up
            && !world.stands_still(other)
            && world.wires.between(world.plan.links, slot, other) != 0
    };
    bits(answering & !own.failover.controller().view().members).any(is_wired)
}

/// The phase of the cluster stop on a node's disk.
fn stored_stop(world: &World, slot: u8) -> Option<OperationPhase> {
    let stored = world.upper.story.read(world.upper.machines[usize::from(slot)].record.history.head()?)?;
    stored.notes.operations.iter().rfind(|operation| operation.stops_cluster()).map(|stop| stop.phase)
}

fn has_stop(world: &World, slot: u8) -> bool {
    stored_stop(world, slot).is_some()
}

pub(crate) fn has_finished_stop(world: &World, slot: u8) -> bool {
    stored_stop(world, slot) > Some(OperationPhase::Stopping)
}

/// Whether the administrator has stopped the cluster, and not all of these nodes have been started since.
pub(crate) fn is_stop_wanted(world: &World, members: u64) -> bool {
    let is_started = |slot: u8| world.nodes[usize::from(slot)].daemon.has_started_into_stop;
    bits(members).any(|slot| has_stop(world, slot))
        && !(bits(members).all(is_started) && world.now_ns > world.facts.changed_ns + JOIN_WAIT_NS)
}

/// An operation that has not ended.
pub(crate) fn pending(world: &World) -> impl Iterator<Item = (u8, AdminOperation)> {
    (0u8..).zip(&world.nodes).filter(|(_, node)| node.is_alive).flat_map(|(slot, node)| {
        let daemon = &node.daemon;
        let local = [
            daemon.key_change.report(&daemon.supervisor, slot),
            daemon.restart.report(),
            change_progress(&daemon.supervisor, slot),
        ];
        daemon
            .failover
            .controller()
            .operations(None)
            .into_iter()
            .chain(local.into_iter().flatten())
            .map(move |it| (slot, it))
    })
}

/// Without a fault or a failure, an operation waits for nothing but a person or a node that may join.
pub(crate) fn stuck(world: &World) -> Option<Broken> {
    let is_healthy =
        world.in_force.is_empty() && world.facts.failures.is_empty() && world.facts.failures.devices == 0;
    if !is_healthy || world.now_ns < world.facts.changed_ns + STEP_NS {
        return None;
    }
    if pending(world).any(|(_, it)| it.name == OperationName::Recover && it.id.is_none()) {
        return None;
    }
    let is_dwelling = |name: &OperationName| {
        matches!(name, OperationName::Drill(..) | OperationName::Silence(_))
            && world.now_ns < world.facts.changed_ns + STEP_NS + DWELL_NS
    };
    let (slot, operation) = pending(world).filter(|(_, operation)| !is_dwelling(&operation.name)).find(|(_, it)| {
        matches!(&it.progress, AdminProgress::Waiting(why) if !matches!(why, WaitReason::Host(_) | WaitReason::Join(_)))
    })?;
    Some(("operation_ends", format!("{slot} has {operation:?}")))
}

/// A node takes other keys. Every peer that it has been hearing accepts them, and is accepted.
pub(crate) fn keys(world: &World, slot: u8, next: &Held) -> Option<Broken> {
    let held = |slot: u8| world.nodes[usize::from(slot)].daemon.supervisor.keyring().held();
    let meet = |one: &Held, other: &Held| one.accepts(other.used) && other.accepts(one.used);
    let peer = (0..world.plan.nodes).find(|peer| {
        let node = &world.nodes[usize::from(*peer)];
        let is_heard =
            world.facts.network.heard_since_ns(slot, *peer).is_some_and(|it| world.now_ns > it + NOTICE_NS);
        *peer != slot
            && is_heard
            && node.is_alive
            && !node.is_stopping()
            && meet(held(slot), held(*peer))
            && !meet(next, held(*peer))
    })?;
    Some(("keys_accepted", format!("{slot} takes {next:?}, and {peer} has {:?}", held(peer))))
}

/// Some agents would start a stopped resource.
pub(crate) fn reload(world: &World, slot: u8, key: &Key) -> Option<Broken> {
    let is_stopped = world.upper.admin.stopped.contains(&(slot, key.resource.clone()));
    is_stopped
        .then(|| ("reload_of_running", format!("{slot} reloads {} after its stop has begun", key.resource)))
}
