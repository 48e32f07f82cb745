//! What the lease does not keep single never begins to start, or to be promoted, while a node outside the view may
//! still have it.

use ringbeat_core::failover::Act;

use super::Broken;
use crate::adversaries::failover::world::World;

pub(crate) fn broken(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let members = world.ring_of(slot)?.view.members;
    let lost = world.rivals(act).into_iter().find(|other| members >> other & 1 == 0)?;
    let how = format!(
        "{slot} begins to {} {} while {lost} is lost, not fenced, and has it",
        act.task, act.key.resource
    );
    Some(("fence_before_start", how))
}
