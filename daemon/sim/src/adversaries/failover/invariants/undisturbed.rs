//! An outage shorter than the grace period fences no node and restarts nothing that needs fencing. If it is one of the whole
//! network, it restarts nothing at all.

use ringbeat_core::failover::Act;
use ringbeat_core::policy::desired::Fence;
use ringbeat_core::policy::plan::Task;

use super::Broken;
use crate::adversaries::failover::plan::Fault;
use crate::adversaries::failover::world::World;

/// The last fault so far, in a history that has only short outages.
fn last_blip(world: &World, now_ns: u64) -> Option<Fault> {
    let mut past = world.plan.faults.iter().filter(|(at_ns, _)| *at_ns <= now_ns);
    past.next_back().map(|(_, fault)| *fault).filter(|_| world.plan.has_only_blips)
}

pub(crate) fn broken_by_fencing(world: &World, now_ns: u64, target: u8) -> Option<Broken> {
    last_blip(world, now_ns).map(|blip| ("undisturbed", format!("{target} is fenced after {blip:?}")))
}

pub(crate) fn broken(world: &World, now_ns: u64, slot: u8, act: &Act) -> Option<Broken> {
    let blip = last_blip(world, now_ns)?;
    let is_change = matches!(act.task, Task::Start | Task::Stop | Task::Promote | Task::Demote);
    let must_stay = act.fence == Fence::Required || matches!(blip, Fault::Blackout(_));
    let how = format!("{slot} begins to {} {} after {blip:?}", act.task, act.key.resource);
    (is_change && must_stay).then_some(("undisturbed", how))
}
