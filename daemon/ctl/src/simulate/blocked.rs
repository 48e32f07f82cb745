//! Removes from simulated plans what waits for a fencing that cannot succeed.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_admin::readiness::{StandbyFacts, fence_method};
use ringbeat_control::FenceDeviceReport;
use ringbeat_policy::desired::{Desired, NoQuorumPolicy, Role};
use ringbeat_policy::{Plan, Step, Task};

/// Returns a line for each such fencing. A configured watchdog is taken to be armed.
///
/// `quorate` has an entry for each plan: whether it was made with quorum.
pub(super) fn drop_blocked(
    desired: &Desired,
    tests: &[FenceDeviceReport],
    plans: &mut Vec<Plan>,
    quorate: &[bool],
) -> Vec<String> {
    let armed = plans.iter().flat_map(|plan| plan.nodes.clone()).collect();
    let facts =
        StandbyFacts { armed, device_tests: StandbyFacts::device_tests(tests), ..StandbyFacts::default() };
    let fencing_error = |step: &Step, is_quorate: bool| {
        // Under this policy, nodes without quorum fence themselves and no other node.
        let is_self_fencing = !is_quorate && desired.cluster.no_quorum_policy == NoQuorumPolicy::Suicide;
        let needs_device = step.task == Task::Fence && !is_self_fencing;
        let why = needs_device.then(|| fence_method(desired, &facts, &step.node).err())??;
        Some(format!("cannot fence {}: {why}", step.node))
    };
    let is_blocked = |(plan, is_quorate): (&Plan, &bool)| {
        plan.steps.iter().any(|step| fencing_error(step, *is_quorate).is_some())
    };
    let Some(first) = plans.iter().zip(quorate).position(is_blocked) else {
        return Vec::new();
    };
    let error = |step: &Step| fencing_error(step, quorate[first]);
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

#[cfg(test)]
mod tests {
    use ringbeat_policy::plan;
    use ringbeat_policy::scene::beginning;
    use ringbeat_policy::status::NodeState;

    use super::*;

    #[test]
    fn only_self_fencing_needs_no_device() {
        // The reason for fencing n2 ends with the resource's name.
        let text = "[cluster]\nno_quorum_policy = 'suicide'\n\
                    [[resource]]\nname = 'suicide'\nkind = 'ocf'\nagent = 'site:db'\nmeta.fence = 'required'";
        let desired = ringbeat_admin::stored::parse(text).expect("a configuration");
        for (is_quorate, expected) in [(true, "cannot fence n2: n2 has no fence device"), (false, "")] {
            let mut status = beginning(["n1", "n2", "n3"]);
            status.nodes[1].state = NodeState::Unclean;
            status.nodes[1].probed = false;
            status.quorate = is_quorate;
            let mut plans = vec![plan(&desired, &status)];
            assert!(plans[0].steps.iter().any(|step| step.task == Task::Fence));
            assert_eq!(drop_blocked(&desired, &[], &mut plans, &[is_quorate]).concat(), expected);
        }
    }
}
