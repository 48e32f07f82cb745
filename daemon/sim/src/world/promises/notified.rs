//! Once all has settled, the holder's MASTER script was the last to finish, and no other node's scripts take it for master.

use std::net::IpAddr;

use ringbeat_cluster::membership::choice::bits;
use ringbeat_policy::desired::{NotifyState, Resource};

use super::floating::holders;
use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::facts::related;

/// A run of a notify script.
#[derive(Debug)]
pub(crate) struct ScriptRun {
    pub(crate) slot: u8,
    /// None while it runs, and if it has died with its daemon.
    pub(crate) ended_ns: Option<u64>,
    /// Its node was not the only holder when it ended.
    pub(crate) was_late: bool,
    pub(crate) resource: String,
    pub(crate) state: NotifyState,
}

pub(crate) fn broken(world: &World) -> Option<Broken> {
    world.facts.desired()?.resources.iter().find_map(|resource| {
        broken_among(world, resource, holders(world, resource.address()?).next()?, world.slots(|_| true))
    })
}

/// The same for one address, and the nodes that can join its holder.
pub(crate) fn broken_among(world: &World, address: &Resource, holder: u8, members: u64) -> Option<Broken> {
    let resource =
        &world.facts.desired()?.notify_scripts.iter().find(|it| it.resource == address.name)?.resource;
    let runs = world.upper.scripts.iter().filter(|run| run.resource == *resource);
    let last = runs.clone().filter(|run| run.state == NotifyState::Master).max_by_key(|run| run.ended_ns);
    let is_unreported = |run: &ScriptRun| {
        let has_restarted = run.ended_ns < Some(world.facts.started_ns[usize::from(run.slot)]);
        (run.was_late || super::single_active::is_availability_first(world))
            && (has_restarted || members >> run.slot & 1 == 0)
    };
    if last.is_none_or(|run| run.slot != holder && !Exemption::LateScript.excuses(is_unreported(run))) {
        return Some(("notified", format!("{holder} holds {resource}, and the last MASTER is {last:?}")));
    }
    bits(members).filter(|slot| world.upper.story.witness != Some(*slot)).find_map(|slot| {
        let state = runs.clone().rfind(|run| run.slot == slot).map(|run| run.state);
        let expected = if slot == holder { NotifyState::Master } else { NotifyState::Backup };
        let desired = world.facts.desired()?;
        let is_banned = state == Some(NotifyState::Fault)
            && slot != holder
            && world.facts.failures.ban(desired, &related(desired, resource), slot);
        (state != Some(expected) && !Exemption::FailedResource.excuses(is_banned))
            .then(|| ("notified", format!("{holder} holds {resource}, and {slot} was last told {state:?}")))
    })
}

/// No node begins MASTER in a view in which another member serves the address.
pub(crate) fn beside_holder(world: &World, slot: u8, resource: &str) -> Option<Broken> {
    let view = world.nodes[usize::from(slot)].daemon.failover.controller().view();
    let is_member =
        |other: &u8| *other != slot && world.nodes[usize::from(*other)].membership().installed().view == view;
    let holder = holders(world, address_of(world, resource)?).find(is_member)?;
    Some(("notified", format!("{slot} runs MASTER, and {holder} holds {resource}")))
}

fn address_of(world: &World, resource: &str) -> Option<IpAddr> {
    world.facts.desired()?.resources.iter().find(|it| it.name == resource)?.address()
}

/// The running script of a resource has ended.
pub(crate) fn note_end(world: &mut World, slot: u8, resource: &str) {
    let was_late = address_of(world, resource).is_some_and(|it| !holders(world, it).eq([slot]));
    if let Some(run) =
        world.upper.scripts.iter_mut().rfind(|run| run.slot == slot && run.resource == resource)
    {
        (run.ended_ns, run.was_late) = (Some(world.now_ns), was_late);
    }
}
