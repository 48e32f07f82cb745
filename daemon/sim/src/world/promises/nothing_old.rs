//! No action begins by a message that is delivered after its view has ended. Clone instances may still be notified then.

use std::collections::BTreeSet;

use ringbeat_core::node::controller::Controller;
use ringbeat_policy::plan::Task;

use crate::invariants::Broken;

/// `before` has the actions that ran before such a message.
pub(crate) fn broken(controller: &Controller, before: &BTreeSet<u64>) -> Option<Broken> {
    let new = controller.actions().values().map(|it| &it.act).filter(|act| !before.contains(&act.id));
    // A cleanup's probe belongs to no view.
    let act = new.into_iter().find(|act| !matches!(act.task, Task::NotifyAfter(_) | Task::Probe))?;
    Some((
        "nothing_old",
        format!("{} begins to {} {} after its view", controller.nodes().own, act.task, act.key.resource),
    ))
}
