//! What the lease does not keep single never begins to start, or to be promoted, while a node outside the view may still have
//! it: that one is fenced first.

use ringbeat_core::failover::Act;
use ringbeat_policy::desired::{Fence, Role};
use ringbeat_policy::plan::Task;

use crate::invariants::Broken;
use crate::world::World;

pub(crate) fn broken(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let is_cloned = world.upper.cloned.contains(&act.key.resource);
    let brings = match act.task {
        Task::Start | Task::MigrateFrom => !is_cloned,
        Task::Promote => true,
        _ => false,
    };
    if !brings || act.fence != Fence::Required {
        return None;
    }
    let members = act.view.members;
    let lost = (0..world.plan.nodes).filter(|other| members >> other & 1 == 0).find(|other| {
        let mut theirs = world.lone(*other).filter(|(key, _)| **key == act.key);
        let has_it = theirs.any(|(_, process)| act.task != Task::Promote || process.role == Role::Promoted);
        has_it && world.serves(*other, &act.key)
    })?;
    let how = format!(
        "{slot} begins to {} {} while {lost} is lost, not fenced, and has it",
        act.task, act.key.resource
    );
    (!super::single_active::is_unprotected(world, &act.key.resource)).then_some(("fence_before_start", how))
}
