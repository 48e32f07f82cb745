//! A resource that is no clone never begins to start on a node while another node of the same view runs it; nor is a
//! copy promoted while another one is.

use ringbeat_core::failover::Act;

use super::Broken;
use crate::adversaries::failover::world::World;

pub(crate) fn broken(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let members = world.ring_of(slot)?.view.members & !(1 << slot);
    let other = world.rivals(act).into_iter().find(|other| members >> other & 1 != 0)?;
    let how =
        format!("{slot} begins to {} {} while {other} has it in the same view", act.task, act.key.resource);
    Some(("single_active", how))
}
