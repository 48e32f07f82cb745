//! Fencing leaves one side of a partition running, and a failure that outlasts a reboot disturbs only its own node.

use ringbeat_core::failover::Act;
use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::Task;
use ringbeat_policy::score::Score;

use crate::invariants::Broken;
use crate::world::World;

/// The devices of this world need less than such a turn, in ms.
const TURN_MIN_MS: u64 = 1000;

/// Whether nothing but a partition has this node fenced, and the configuration leaves the order to the daemons.
pub(crate) fn is_by_turn(world: &World, target: u8) -> bool {
    let facts = &world.facts;
    let has_turns = |desired: &Desired| {
        let turn_ms = desired.cluster.priority_fencing_delay_ms;
        let has_priorities =
            desired.resources.iter().any(|it| it.meta.priority.is_some_and(|it| it != Score::ZERO));
        (turn_ms == 0 || turn_ms >= TURN_MIN_MS && !has_priorities)
            && !facts.failures.condemn(desired, target)
    };
    facts.episode.dead == 0
        && !facts.episode.has_stall
        && facts.failures.devices == 0
        && world.upper.story.desired.iter().all(|desired| has_turns(desired))
}

/// A request of `slot` takes effect after `slot` itself was powered off, and both fencings were [by turn](is_by_turn).
pub(crate) fn mutual(slot: u8, target: u8) -> Broken {
    ("one_survivor", format!("{slot} was fenced, and takes {target} along"))
}

/// A node loses power for the `count`-th time.
pub(crate) fn repeated(world: &World, target: u8, count: u32) -> Option<Broken> {
    (world.is_corrupt(target) && count > 2)
        .then(|| ("fenced_again", format!("{target} is fenced {count} times for one resource")))
}

/// The only faults of a history with a corrupt node are on that node.
pub(crate) fn healthy_stopped(world: &World, slot: u8, act: &Act) -> Option<Broken> {
    let is_other = world.upper.story.corrupted_by_crash.is_some_and(|corrupt| corrupt != slot);
    (is_other && world.is_stormy() && act.task == Task::Stop)
        .then(|| ("healthy_instance", format!("{slot} begins to stop {}", act.key.resource)))
}
