//! Removes from simulated plans what waits for a fencing that cannot succeed.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_admin::readiness::{StandbyFacts, fence_method};
use ringbeat_control::FenceDeviceReport;
use ringbeat_core::policy::desired::{Desired, Role};
use ringbeat_core::policy::{Plan, Step, Task};

/// Returns a line for each such fencing. A configured watchdog is taken to be armed.
pub(super) fn drop_blocked(
    desired: &Desired,
    tests: &[FenceDeviceReport],
    plans: &mut Vec<Plan>,
) -> Vec<String> {
    let armed = plans.iter().flat_map(|plan| plan.nodes.clone()).collect();
    let facts =
        StandbyFacts { armed, device_tests: StandbyFacts::device_tests(tests), ..StandbyFacts::default() };
    let error = |step: &Step| {
        // A node without quorum fences itself.
        let needs_device = step.task == Task::Fence && !step.reason.ends_with("suicide");
        let why = needs_device.then(|| fence_method(desired, &facts, &step.node).err())??;
        Some(format!("cannot fence {}: {why}", step.node))
    };
    let Some(first) = plans.iter().position(|plan| plan.steps.iter().any(|it| error(it).is_some())) else {
        return Vec::new();
    };
    plans.truncate(first + 1);
    let plan = &mut plans[first];
    let errors = plan.steps.iter().filter_map(error).collect();
    let (mut numbers, mut waiting) = (BTreeMap::new(), BTreeSet::new());
    for (number, step) in (0u32..).zip(std::mem::take(&mut plan.steps)) {
        let after: Option<Vec<u32>> = step.after.iter().map(|it| numbers.get(it).copied()).collect();
        if let Some(after) = after.filter(|_| error(&step).is_none()) {
            numbers.insert(number, plan.steps.len() as u32);
            plan.steps.push(Step { after, ..step });
        } else {
            waiting.insert((step.task, step.resource, step.copy));
        }
    }
    for place in &mut plan.placements {
        let waits = |task: Task| waiting.contains(&(task, Some(place.resource.clone()), place.copy));
        if waits(Task::Start) {
            (place.node, place.role) = (None, Role::Stopped);
        } else if waits(Task::Promote) {
            place.role = Role::Unpromoted;
        } else {
            continue;
        }
        "it waits for a fencing that cannot succeed".clone_into(&mut place.reason);
    }
    errors
}
