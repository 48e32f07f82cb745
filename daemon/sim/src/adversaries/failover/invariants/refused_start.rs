//! A start that was refused before it did anything is not followed by a stop. That stop would be refused too, and a failed stop
//! has its node fenced.

use ringbeat_core::failover::Act;
use ringbeat_core::policy::plan::Task;

use super::Broken;

/// `was_refused`: the last thing that happened to the resource on this node is a refused start.
pub(crate) fn broken(slot: u8, act: &Act, was_refused: bool) -> Option<Broken> {
    (was_refused && act.task == Task::Stop).then(|| {
        ("refused_start", format!("{slot} begins to stop {}, whose start it has refused", act.key.resource))
    })
}
