//! Rules for each action as it begins.

use ringbeat_core::failover::{Act, Key};
use ringbeat_core::node::controller::brings_up;
use ringbeat_policy::plan::Task;

use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::facts::holds::is_marked;
use crate::world::plan::MS;

/// A member of a group never starts while the one before it is still starting, or has failed to.
pub(crate) fn out_of_turn(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let desired = world.nodes[usize::from(slot)]
        .daemon
        .failover
        .controller()
        .desired()
        .filter(|_| act.task == Task::Start)?;
    let mut pairs = desired.groups.iter().flat_map(|group| group.members.windows(2));
    let first = &pairs.find(|pair| pair[1] == act.key.resource)?[0];
    let is_unmanaged =
        desired.resources.iter().any(|resource| resource.name == *first && is_marked(desired, resource));
    let process = world.upper.machines[usize::from(slot)].agents.running.get(&Key::of(first))?;
    (!process.is_up
        && !Exemption::UnmanagedMember
            .excuses(is_unmanaged && world.facts.failures.ban(desired, &[first.as_str()].into(), slot)))
    .then(|| ("in_turn", format!("{slot} begins to start {} before {first} is up", act.key.resource)))
}

/// A start that was refused before it did anything is not followed by a stop. That would be refused too, and get the node fenced.
pub(crate) fn stops_refused(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let was_refused = world.nodes[usize::from(slot)].daemon.refused.contains(&act.key);
    (was_refused && act.task == Task::Stop).then(|| {
        ("refused_start", format!("{slot} begins to stop {}, whose start it has refused", act.key.resource))
    })
}

/// Nothing is brought up long after the node has installed a later view, however long its failover thread has stalled.
pub(crate) fn of_former_view(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let node = &world.nodes[usize::from(slot)];
    let is_late =
        node.membership().installed().view != act.view && world.now_ns > node.daemon.installed_ns + 150 * MS;
    (is_late && brings_up(act.task))
        .then(|| ("nothing_old", format!("{slot} begins to {} {} late", act.task, act.key.resource)))
}
