//! Of two primaries that meet after a partition, the one with the clients stays, because it has the latest commits.
//!
//! The clients are where the primary's floating IP was started last, whichever agent holds it.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_core::failover::{Act, Key};
use ringbeat_policy::desired::{Kind, Role};
use ringbeat_policy::plan::Task;

use super::timely::servers;
use crate::invariants::Broken;
use crate::world::World;

/// A resource is started. Once two primaries have met, a start follows from the choice between them, and cannot justify it.
pub(crate) fn note_start(world: &mut World, slot: u8, name: &str) {
    let members: u64 = world.nodes[usize::from(slot)].daemon.failover.controller().view().members;
    let has_primary = |node: &u8| {
        let mut processes = world.upper.machines[usize::from(*node)].agents.running.values();
        processes.any(|process| process.role == Role::Promoted)
    };
    if bits(members).filter(has_primary).count() < 2 {
        world.upper.last_starts.insert(name.to_owned(), slot);
    }
}

/// An action begins.
pub(crate) fn broken(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let desired = world.facts.desired().filter(|_| act.task == Task::Demote)?;
    let controller = world.nodes[usize::from(slot)].daemon.failover.controller();
    let episode = &world.facts.episode;
    let has_other_cause: bool = !controller.machine().member().is_quorate()
        || !world.facts.failures.is_empty()
        || !episode.changes.resources.is_empty()
        || episode.changes.emptied | episode.leaving != 0;
    if has_other_cause {
        return None;
    }

    let key: &Key = &act.key;
    let is_primary = |node: &u8| {
        let process = world.upper.machines[usize::from(*node)].agents.running.get(key);
        process.is_some_and(|process| process.role == Role::Promoted)
    };
    let rival: u8 = bits(controller.view().members & !(1 << slot)).find(is_primary)?;
    let clone = desired.clones.iter().find(|clone| clone.of == key.resource)?;
    let with_primary = desired.colocations.iter().filter(|colocation| {
        colocation.with.as_ref() == Some(&clone.name) && colocation.with_role == Some(Role::Promoted)
    });
    let mut followers = with_primary.filter_map(|colocation| {
        desired.resources.iter().find(|resource| Some(&resource.name) == colocation.resource.as_ref())
    });
    // An agent's address that runs twice is stopped on both nodes first. A gated one may be silent, and then has no clients.
    let address = followers.find(|follower| {
        let is_silent: bool =
            follower.kind == Some(Kind::Address) && servers(world, follower) >> slot & 1 == 0;
        world.upper.last_starts.get(&follower.name) == Some(&slot) && !is_silent
    })?;
    Some(("latest_primary", format!("{slot} has {}, and is demoted in favour of {rival}", address.name)))
}
