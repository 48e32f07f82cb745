//! The client's view. While the nodes could agree on one that reaches the clients, the clients are served within a stated time. A
//! floating IP moves only to a node that is better off, and a node that is cut off takes no witness out of the cluster.
//!
//! That a floating IP runs on some node at all is the promise `service`.

use std::net::IpAddr;

use ringbeat_cluster::slots::bits;
use ringbeat_core::node::floating::SHARED_OUTAGE_WAIT_NS;
use ringbeat_policy::desired::{Desired, Fence};

use super::floating::holders;
use super::timely::lacks_state;
use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::facts::ports::SLACK_NS;
use crate::world::facts::related;
use crate::world::host::configured_address;
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;
use crate::world::{BEGIN_NS, World};

/// A floating IP has moved within this time of the last change.
const MOVED_NS: u64 = 1000 * MS;
/// No node serves an `[[address]]` for at most this long while it moves.
const HANDED_OVER_NS: u64 = 100 * MS;
/// A node that is cut off and idle has made way for the witness within this time.
const STEPPED_BACK_NS: u64 = 3000 * MS;
/// A node that joins, or whose port returns, has checked its network within this time, even if the router is dead.
const CHECKED_NS: u64 = 6500 * MS;
/// The nodes have found a blocked ring port, and left out a node behind it, within this time.
const RING_CHECKED_NS: u64 = 3000 * MS;
/// A node that has recovered takes nothing back for this long.
const RECOVERY_NS: u64 = 10_000 * MS;

/// Each floating IP, with the name of its resource if it is one.
fn addresses(world: &World) -> Vec<(IpAddr, Option<&str>)> {
    let resources = world.facts.desired().into_iter().flat_map(|desired| &desired.resources);
    let resources = resources.filter_map(|resource| Some((resource.address()?, Some(&*resource.name))));
    resources
        .chain((0..world.plan.resources).map(|number| (configured_address(number).addr(), None)))
        .collect()
}

/// Whether `other` can show that `node` is cut off: it gets answers from a host that `node` probes in vain. A node that still reaches
/// some neighbour must have lost a router.
fn can_prove(world: &World, other: u8, node: u8) -> bool {
    let heard = |slot: u8| world.facts.network.heard[usize::from(slot)] & !(1 << slot);
    let is_deaf = (0..world.plan.nodes).all(|third| third == node || !world.reaches_node(node, third));
    world.reaches_router(other)
        || is_deaf && bits(heard(other) & !(1 << node)).any(|third| world.reaches_node(other, third))
}

/// The servers that reach the clients, are members beside `node`, and can show that it is cut off.
fn better_nodes(world: &World, node: u8) -> u64 {
    let partitions = world.facts.partitions.iter().filter(|it| it.has_lease && it.members >> node & 1 == 1);
    let members = partitions.map(|it| it.members).reduce(|all, it| all & it).unwrap_or(0);
    let able = members
        & world.slots(|slot| {
            let daemon = &world.nodes[usize::from(slot)];
            daemon.is_alive
                && !daemon.is_stopping()
                && world.upper.story.witness != Some(slot)
                && world.reaches_clients(slot)
        });
    let proven = able & world.slots(|slot| can_prove(world, slot, node));
    Exemption::NoThirdHost.excuses(able != 0 && proven == 0);
    proven
}

/// Whether something that must run with this resource needs the grace period.
fn is_costly(world: &World, desired: &Desired, name: &str) -> bool {
    let names = related(desired, name);
    let mut tied = desired.resources.iter().filter(|it| names.contains(&*it.name));
    tied.any(|it| desired.fence_of(it, it.meta.fence, world.plan.two_node) != Fence::Lease)
}

/// What the cluster has yet to do for the clients, and the time that it has for that.
fn due(world: &World) -> Option<(Broken, u64)> {
    world.plan.clients?;
    let (desired, ports) = (world.facts.desired()?, &world.facts.ports.ports);
    if world.has_stalled_daemon() || world.starved() != 0 {
        return None;
    }
    let unserved = addresses(world).into_iter().find_map(|(address, name)| {
        let holder = holders(world, address).next()?;
        // A return that was too brief for a probe ends no outage.
        let failed_ns =
            ports[usize::from(holder)].failed_ns.and(Some(ports[usize::from(holder)].troubled_ns))?;
        let names = name.map(|name| related(desired, name)).unwrap_or_default();
        let is_banned = |slot: u8| {
            let bans = desired.locations.iter().filter(|it| it.score.is_some_and(|score| score.is_never()));
            bans.filter(|it| names.contains(&*it.resource)).any(|it| it.node == Some(format!("n{slot}")))
        };
        let better = better_nodes(world, holder) & !world.slots(is_banned);
        if better == 0
            || lacks_state(world, world.facts.network.heard[usize::from(holder)], better)
            || Exemption::FailedResource.excuses(world.facts.failures.any_of(desired, &names))
        {
            return None;
        }
        // The long wait is for an outage that all have shared, and for the loss of the router alone.
        let has_shared = |slot: u8| ports[usize::from(slot)].unproven_ns + SLACK_NS > failed_ns;
        let has_neighbour =
            (0..world.plan.nodes).any(|other| other != holder && world.reaches_node(holder, other));
        let is_slow = bits(better).all(has_shared) || has_neighbour;
        let grace_ms = if name.is_some_and(|it| is_costly(world, desired, it)) {
            desired.cluster.grace_period_ms
        } else {
            0
        };
        let has_blocked_ring = world.faults().any(|fault| matches!(fault, Fault::RingOnly(..)));
        let time_ns = MOVED_NS
            + grace_ms * MS
            + if is_slow { SHARED_OUTAGE_WAIT_NS + 3 * SLACK_NS } else { 0 }
            + if has_blocked_ring { RING_CHECKED_NS } else { 0 };
        let how = format!("no client reaches {address} on {holder}, and nodes {better:b} could serve it");
        Some((("clients_served", how), time_ns))
    });
    unserved
        .or_else(|| witness_left_out(world).map(|broken| (broken, STEPPED_BACK_NS + SHARED_OUTAGE_WAIT_NS)))
}

fn witness_left_out(world: &World) -> Option<Broken> {
    let witness = world.upper.story.witness?;
    let has_only_port_faults = world.faults().all(|fault| matches!(fault, Fault::Port(_)));
    let cut_off = world.slots(|slot| !world.reaches_clients(slot));
    let node = bits(cut_off)
        .next()
        .filter(|node| cut_off == 1 << node && *node != witness && has_only_port_faults)?;
    let machine = &world.upper.machines[usize::from(node)];
    let is_idle = machine.agents.running.is_empty() && machine.host.addresses.is_empty();
    let server = bits(better_nodes(world, node)).next()?;
    let members = world.nodes[usize::from(server)].membership().installed().view.members;
    // Without its store, the node does not know that there is a client network.
    let has_lost_store: bool =
        world.upper.story.deeds.iter().any(|(_, deed)| matches!(deed, Deed::Lose(slot) if *slot == node));
    let is_left_out: bool =
        is_idle && members >> witness & 1 == 0 && world.facts.network.can_join(server, witness);
    (is_left_out && !Exemption::LostStore.excuses(has_lost_store))
        .then(|| ("witness_votes", format!("{node} is cut off and idle, and keeps the witness out")))
}

pub(crate) fn pending(world: &World) -> Option<Broken> {
    due(world).map(|(broken, _)| broken)
}

pub(crate) fn overdue(world: &World) -> Option<Broken> {
    due(world)
        .filter(|(_, time_ns)| world.now_ns > world.facts.changed_ns + time_ns)
        .map(|(broken, _)| broken)
}

/// Follows the holders, and judges each move.
pub(crate) fn moved(world: &mut World) -> Option<Broken> {
    world.plan.clients?;
    let served = addresses(world)
        .into_iter()
        .filter_map(|(address, _)| Some((address, holders(world, address).next()?)));
    let mut broken = None;
    for (address, holder) in served.collect::<Vec<(IpAddr, u8)>>() {
        let before = world.facts.ports.holders.insert(address, (holder, world.now_ns));
        if let Some((from, left_ns)) = before.filter(|(from, _)| *from != holder) {
            if !is_move_needed(world, (from, left_ns), holder) {
                broken = Some(("needless_move", format!("{address} has moved from {from} to {holder}")));
            }
            let ports = &mut world.facts.ports.ports;
            let source = &mut ports[usize::from(from)];
            if source.failed_ns.is_some() {
                (source.has_given_way, source.recovered_ns) = (true, None);
            }
            ports[usize::from(holder)].has_given_way = false;
        }
    }
    broken
}

fn is_move_needed(world: &World, (from, left_ns): (u8, u64), to: u8) -> bool {
    let (facts, episode) = (&world.facts.ports, &world.facts.episode);
    let (source, target) = (facts.ports[usize::from(from)], facts.ports[usize::from(to)]);
    let is_starting = left_ns < BEGIN_NS + 2 * SLACK_NS;
    let is_judged_alone = has_only_client_faults(world);
    let has_failed = (episode.impaired | episode.leaving | episode.dead | episode.starved) >> from & 1 == 1;
    if is_starting || !is_judged_alone && (has_failed || !world.facts.failures.is_empty()) {
        return true;
    }
    // No preference is a reason to leave a node that serves for one that is known not to.
    let is_known = target.failed_ns.is_some_and(|failed_ns| failed_ns + SLACK_NS < left_ns)
        && can_prove(world, from, to);
    if is_known && source.failed_ns.is_none() && source.unproven_ns + SLACK_NS < left_ns {
        return false;
    }
    // Without a router, nodes that answer each other on a switch without an uplink pass for the network.
    let has_router = world.plan.clients.is_some_and(|layout| layout.has_router);
    let is_detached =
        |fault: Fault| matches!(fault, Fault::Uplink(side) if side >> to & 1 == 1 && side != 1 << to);
    if Exemption::NoThirdHost.excuses(!has_router && world.plan.faults.iter().any(|it| is_detached(it.2))) {
        return true;
    }
    // To two nodes behind one lost uplink the router is dead for all, so a preference counts again once a port has recovered.
    let locations = world.facts.desired().into_iter().flat_map(|desired| &desired.locations);
    let is_preferred: bool = locations
        .filter(|it| it.score.is_some_and(|score| !score.is_never()))
        .any(|it| it.node == Some(format!("n{to}")));
    let shares_uplink: bool =
        source.failed_ns.is_some() && world.reaches_node(from, to) && !can_prove(world, from, to);
    if is_preferred && shares_uplink && world.now_ns + SLACK_NS >= target.mended_ns + RECOVERY_NS {
        return true;
    }
    // Where nothing else goes wrong and the heartbeats have a network of their own, every move must be for the clients.
    let is_same_outage =
        |worse_ns: u64| target.failed_ns.is_none() && source.failed_ns.is_some_and(|it| it <= worse_ns);
    let was_worse =
        source.worse_ns.is_some_and(|worse_ns| worse_ns + SLACK_NS >= left_ns || is_same_outage(worse_ns));
    let has_waited = |recovered_ns: u64| world.now_ns + SLACK_NS >= recovered_ns + RECOVERY_NS;
    let is_settled = !target.has_given_way || target.recovered_ns.is_some_and(has_waited);
    !is_judged_alone || was_worse || facts.was_any_worse && is_settled
}

/// Whether an `[[address]]` may be on its way to a node that is better off.
pub(crate) fn is_moving(world: &World, number: u8) -> bool {
    let holder = world.facts.ports.holders.get(&configured_address(number).addr());
    world.facts.ports.was_any_worse
        && holder.is_some_and(|(_, seen_ns)| world.now_ns < seen_ns + HANDED_OVER_NS)
}

/// Whether some floating IP has only just fallen silent, as when a node that is cut off steps back.
pub(crate) fn is_any_moving(world: &World) -> bool {
    let mut served = world.facts.ports.holders.iter();
    world.facts.ports.was_any_worse
        && served.any(|(address, (_, seen_ns))| {
            world.now_ns < seen_ns + HANDED_OVER_NS && holders(world, *address).next().is_none()
        })
}

/// Whether a node that has joined may only now be known to reach the clients, because probes have gone unanswered.
pub(crate) fn is_checking(world: &World) -> bool {
    let started = world.nodes.iter().map(|node| node.daemon.started_ns);
    let mended = world.facts.ports.ports.iter().map(|port| port.mended_ns);
    // Nodes that cannot probe each other have no other host than the router, so its return is like that of their ports.
    let is_isolated = world.plan.clients.is_some_and(|layout| layout.isolates_nodes);
    let outages = world.plan.faults.iter().filter(|it| is_isolated && it.2 == Fault::Router);
    let returned = outages.map(|(at_ns, lasts_ns, _)| (BEGIN_NS + at_ns).saturating_add(*lasts_ns));
    let returned = returned.filter(|at_ns| *at_ns <= world.now_ns);
    let joined_ns = started.chain(mended).chain(returned).fold(world.facts.network.met_ns, u64::max);
    let never_answers = world.plan.clients.is_some_and(|layout| layout.isolates_nodes && !layout.has_router);
    (never_answers || world.plan.faults.iter().any(|it| is_of_clients(it.2)))
        && joined_ns > BEGIN_NS + SLACK_NS
        && world.now_ns < joined_ns + CHECKED_NS
}

/// Whether a node has just started, and no server reaches the clients. A preference may then move a floating IP to it.
pub(crate) fn has_started_in_outage(world: &World) -> bool {
    let mut started = world.nodes.iter().map(|node| node.daemon.started_ns);
    started.any(|at_ns| at_ns > BEGIN_NS + SLACK_NS && world.now_ns < at_ns + CHECKED_NS)
        && world.slots(|slot| world.reaches_clients(slot) && world.upper.story.witness != Some(slot)) == 0
}

/// Whether another server reaches the clients, and this one does not.
pub(crate) fn has_better_node(world: &World, slot: u8) -> bool {
    !world.reaches_clients(slot) && better_nodes(world, slot) != 0
}

const fn is_of_clients(fault: Fault) -> bool {
    matches!(fault, Fault::Port(_) | Fault::Router | Fault::Uplink(_))
}

fn has_only_client_faults(world: &World) -> bool {
    let has_own_link = world.plan.links > u8::from(world.plan.clients.is_some_and(|it| it.link.is_some()));
    has_own_link
        && world.upper.story.deeds.is_empty()
        && world.plan.faults.iter().all(|it| is_of_clients(it.2))
}
