//! Once nothing goes wrong any more, the last desired state is known to all, and all that it wants runs, can be reached, and
//! runs nowhere else.

use ringbeat_cluster::state::Standing;
use ringbeat_core::failover::{Failover, Key};
use ringbeat_core::node::admin::OperationName;
use ringbeat_policy::desired::{Desired, Kind, Role};

use crate::world::World;

/// What is not yet as it should be.
pub(crate) fn missing(world: &World) -> Option<String> {
    let parts = || (0u8..).zip(world.nodes.iter());
    if let Some((slot, node)) = parts().find(|(_, node)| node.replica().standing() != Standing::Settled) {
        return Some(format!("the state of {slot} stands at {:?}", node.replica().standing()));
    }
    if world.upper.wishes > 0 {
        return Some("a change has not come about".to_owned());
    }
    let mut pending = super::operations::pending(world);
    if let Some((slot, operation)) =
        pending.find(|(_, it)| it.name != OperationName::ChangeNodes || world.can_change_end())
    {
        return Some(format!("{slot} has {operation:?}"));
    }
    let committed =
        |slot: u8| world.nodes[usize::from(slot)].replica().committed().map(|entry| entry.version);
    if let Some((slot, _)) = parts().find(|(slot, _)| committed(*slot) != committed(0)) {
        return Some(format!("{slot} knows of {:?}, and 0 of {:?}", committed(slot), committed(0)));
    }
    let last = world.nodes[0].replica().committed()?;
    let desired = world.upper.story.value(&last.change.value)?;
    desired
        .resources
        .iter()
        .find_map(|resource| wrong(world, desired, &resource.name))
        .or_else(|| unrest(world))
        .or_else(|| world.unhealed_postgres())
}

fn wrong(world: &World, desired: &Desired, name: &str) -> Option<String> {
    let resource = desired.resources.iter().find(|resource| resource.name == name)?;
    let clone = desired.clones.iter().find(|clone| clone.of == name);
    let away = |slot: &u8| {
        let name = format!("n{slot}");
        world.upper.story.witness == Some(*slot)
            || desired.nodes.iter().any(|node| node.name == name && node.standby)
    };
    let wanted = match resource.meta.target_role {
        Some(Role::Stopped) => 0,
        _ if clone.is_some() => (0..world.plan.nodes).filter(|slot| !away(slot)).count(),
        _ => 1,
    };
    if let Some(address) = resource.address().filter(|_| resource.kind == Some(Kind::Address)) {
        let has_it =
            |slot: &u8| world.upper.machines[usize::from(*slot)].host.addresses.contains_key(&address);
        let (found, served) =
            ((0..world.plan.nodes).filter(has_it).count(), super::floating::holders(world, address).count());
        let is_wrong = served != wanted || found > wanted + usize::from(resource.flag("hot_standby"));
        return is_wrong.then(|| {
            format!("{name} is on {found} nodes and served by {served}, and should be by {wanted}")
        });
    }
    let key = Key { resource: name.to_owned(), copy: None };
    let there = |slot: &u8| world.upper.machines[usize::from(*slot)].agents.running.get(&key);
    let found = (0..world.plan.nodes).filter(|slot| there(slot).is_some());
    if found.clone().count() != wanted {
        let found: Vec<u8> = found.collect();
        return Some(format!("{name} runs on {found:?}, and should on {wanted} nodes"));
    }
    let promoted =
        found.clone().filter(|slot| there(slot).is_some_and(|it| it.role == Role::Promoted)).count();
    if clone.is_some_and(|clone| clone.promotable) && wanted > 0 && promoted != 1 {
        return Some(format!("{name} is promoted on {promoted} nodes"));
    }
    let agents = |slot: u8| &world.upper.machines[usize::from(slot)].agents;
    let promotion = found.clone().filter_map(|slot| agents(slot).promoted.get(&key)).max();
    let is_unaware =
        |slot: &u8| clone.is_some_and(|it| it.notify) && agents(*slot).heard.get(&key) < promotion;
    if let Some(slot) = found.clone().find(is_unaware) {
        return Some(format!("{slot} has not been notified of the last promotion of {name}"));
    }
    let silent = found.clone().find(|slot| !world.serves(*slot, &key))?;
    Some(format!("{name} runs on {silent}, and cannot be reached there"))
}

/// Why failover has not come to rest.
fn unrest(world: &World) -> Option<String> {
    if let Some(slot) =
        world.nodes.iter().position(|node| !node.daemon.failover.controller().notifications().is_idle())
    {
        return Some(format!("{slot} runs notify scripts"));
    }
    let machines = (0u8..).zip(world.nodes.iter().map(|node| node.daemon.failover.controller().machine()));
    let leads = |(slot, machine): &(u8, &Failover)| machine.member().coordinator() == Some(*slot);
    let Some((slot, machine)) = machines.into_iter().find(leads) else {
        return Some("nobody coordinates".to_owned());
    };
    match machine.plan() {
        Some(plan) if plan.is_idle() => None,
        Some(plan) => Some(format!("{slot} has still to do:\n{plan}")),
        None => Some(format!("{slot} has no plan")),
    }
}
