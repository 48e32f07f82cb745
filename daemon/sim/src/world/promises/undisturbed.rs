//! What must not happen in a history whose only faults are graceful restarts, clean shutdowns or short outages.

use ringbeat_core::failover::Act;
use ringbeat_policy::desired::{Fence, NotifyState};
use ringbeat_policy::plan::Task;

use super::single_active::NOTICE_NS;
use crate::invariants::Broken;
use crate::world::plan::MS;
use crate::world::{BEGIN_NS, World};

/// What is to stay as it is. No node is fenced in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steady {
    /// Resources, and the states of notify scripts.
    Everything,
    /// Resources.
    Resources,
    /// Resources that need fencing.
    Fenced,
}

fn steady(world: &World) -> Option<Steady> {
    let (from_ns, steady) = world.upper.story.steady?;
    (world.now_ns >= BEGIN_NS + from_ns && world.is_stormy()).then_some(steady)
}

pub(crate) fn by_action(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let must_stay = steady(world)? != Steady::Fenced || act.fence == Fence::Required;
    let is_change = matches!(act.task, Task::Start | Task::Stop | Task::Promote | Task::Demote);
    (is_change && must_stay)
        .then(|| ("undisturbed", format!("{slot} begins to {} {}", act.task, act.key.resource)))
}

pub(crate) fn by_script(world: &World, slot: u8, state: NotifyState) -> Option<Broken> {
    let is_late = |at_ns: u64| world.now_ns > BEGIN_NS + at_ns + 1500 * MS;
    if state == NotifyState::Stop && world.upper.story.refusal_ns.is_some_and(is_late) {
        return Some(("prompt_stop", format!("{slot} runs its stop script long after its shutdown began")));
    }
    (steady(world)? == Steady::Everything).then(|| ("undisturbed", format!("{slot} runs a notify script")))
}

pub(crate) fn by_fencing(world: &World, target: u8) -> Option<Broken> {
    if world.upper.story.leaver == Some(target) {
        return Some(("left_cleanly", format!("{target} has shut down cleanly, and is fenced")));
    }
    steady(world).map(|_| ("undisturbed", format!("{target} is fenced")))
}

/// A watchdog resets a node.
pub(crate) fn by_reset(world: &World, slot: u8) -> Option<Broken> {
    steady(world).map(|_| ("undisturbed", format!("the watchdog of {slot} resets it")))
}

/// A node that has been running and within reach for a while cannot be declared off.
pub(crate) fn by_confirmation(world: &World, slot: u8, target: u8) -> Option<Broken> {
    (world.now_ns > world.facts.network.heard_since_ns(slot, target)? + NOTICE_NS)
        .then(|| ("truly_off", format!("{slot} accepts that {target} is off")))
}
