//! A member of a group never begins to start while the one before it is still starting, or has not managed to.

use ringbeat_core::failover::{Act, Key};
use ringbeat_core::policy::plan::Task;

use super::Broken;
use crate::adversaries::failover::world::World;

pub(crate) fn broken(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let groups = world.desired().groups.iter().filter(|_| act.task == Task::Start);
    let mut pairs = groups.flat_map(|group| group.members.windows(2));
    let first = &pairs.find(|pair| pair[1] == act.key.resource)?[0];
    let is_open = world.is_starting(slot, &Key { resource: first.clone(), copy: None });
    is_open.then(|| ("in_turn", format!("{slot} begins to start {} before {first} is up", act.key.resource)))
}
