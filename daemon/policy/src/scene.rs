//! A status and what plans make of it: for what-if, and for tests.
//!
//! Deliberately not here: time, and failures that nobody has asked for.

use std::collections::BTreeMap;

use super::desired::{Desired, Role};
use super::plan::{Plan, Step, Task};
use super::status::{Instance, NodeState, NodeStatus, Status};

/// Plans in a row after which it is given up that nothing is left to do.
const PLANS_MAX: usize = 32;

/// Positions in [`Status::instances`], by resource and node.
type InstancePositions = BTreeMap<(String, String), Vec<usize>>;

/// A status in which all of these nodes are there, and nothing runs.
pub fn beginning<'n>(nodes: impl IntoIterator<Item = &'n str>) -> Status {
    Status { nodes: nodes.into_iter().map(NodeStatus::online).collect(), ..Status::default() }
}

/// Plans and carries out until nothing is left to do: the plans, and what is true then.
pub fn settle(desired: &Desired, mut status: Status) -> (Vec<Plan>, Status) {
    let mut plans = Vec::new();
    while plans.len() < PLANS_MAX {
        let plan = super::plan(desired, &status);
        if plan.is_idle() {
            break;
        }
        status = carry_out(desired, &status, &plan);
        plans.push(plan);
    }
    (plans, status)
}

/// The status after all steps of a plan.
pub fn carry_out(desired: &Desired, status: &Status, plan: &Plan) -> Status {
    let mut after = status.clone();
    after.locks.clone_from(&plan.locks);
    let mut positions: InstancePositions = positions_in(&after);
    for step in &plan.steps {
        if matches!(step.task, Task::Fence | Task::Release) {
            apply(desired, &mut after, step);
            positions = positions_in(&after);
            continue;
        }
        let key: (String, String) = (step.resource.clone().unwrap_or_default(), step.node.clone());
        let known: &mut Vec<usize> = positions.entry(key).or_default();
        let count: usize = after.instances.len();
        update(desired, instance(desired, &mut after, step, known.iter().copied()), step);
        known.extend(count..after.instances.len());
    }
    after
}

fn positions_in(status: &Status) -> InstancePositions {
    let mut positions = InstancePositions::new();
    for (position, instance) in status.instances.iter().enumerate() {
        positions.entry((instance.resource.clone(), instance.node.clone())).or_default().push(position);
    }
    positions
}

/// One step that succeeded.
pub fn apply(desired: &Desired, status: &mut Status, step: &Step) {
    if matches!(step.task, Task::Fence | Task::Release) {
        for node in status.nodes.iter_mut().filter(|node| node.name == step.node) {
            node.state = NodeState::Offline;
            node.leaving = false;
            node.probed = true;
        }
        status.instances.retain(|instance| instance.node != step.node);
        return;
    }
    let count: usize = status.instances.len();
    update(desired, instance(desired, status, step, 0..count), step);
}

fn update(desired: &Desired, instance: &mut Instance, step: &Step) {
    let promotable = is_promotable(desired, step.resource.as_deref().unwrap_or_default());
    instance.in_flight = None;
    instance.unverified &= step.task != Task::Probe;
    if matches!(step.task, Task::Start | Task::MigrateFrom | Task::Stop) {
        instance.migration = None;
    }
    match step.task {
        Task::Start | Task::MigrateFrom => {
            instance.role = if promotable { Role::Unpromoted } else { Role::Started };
            instance.changed = None;
            instance.failed = None;
            instance.addresses.clear();
            instance.unleased = false;
        }
        Task::Stop => {
            instance.role = Role::Stopped;
            instance.addresses.clear();
            instance.unleased = false;
            instance.monitors.clear();
        }
        Task::Probe if promotable && instance.role == Role::Started => instance.role = Role::Unpromoted,
        Task::Promote => instance.role = Role::Promoted,
        Task::Demote => {
            instance.role = Role::Unpromoted;
            instance.failed = None;
        }
        Task::Reload => instance.changed = None,
        Task::Monitor(interval) => instance.monitors.push(interval),
        Task::EndMonitor(interval) => instance.monitors.retain(|monitor| *monitor != interval),
        _ => {}
    }
}

fn instance<'s>(
    desired: &Desired,
    status: &'s mut Status,
    step: &Step,
    mut candidates: impl Iterator<Item = usize>,
) -> &'s mut Instance {
    let resource = step.resource.clone().unwrap_or_default();
    let copy = step.copy.filter(|_| is_unique(desired, &resource));
    let same = |instance: &Instance| {
        (instance.copy == copy || copy.is_none())
            && instance.resource == resource
            && instance.node == step.node
    };
    let place = candidates.find(|position| same(&status.instances[*position])).unwrap_or_else(|| {
        status.instances.push(Instance {
            resource: resource.clone(),
            node: step.node.clone(),
            copy,
            ..Default::default()
        });
        status.instances.len() - 1
    });
    &mut status.instances[place]
}

/// The member of each resource that runs on just one. Of a clone only the promoted role counts.
pub fn holders(desired: &Desired, status: &Status) -> BTreeMap<String, String> {
    let mut found: BTreeMap<&String, Option<&String>> = BTreeMap::new();
    for it in status.instances.iter().filter(|it| it.role.is_active() && status.is_online(&it.node)) {
        if it.role == Role::Promoted || !is_cloned(desired, &it.resource) {
            found.entry(&it.resource).and_modify(|node| *node = None).or_insert(Some(&it.node));
        }
    }
    found.into_iter().filter_map(|(name, node)| Some((name.clone(), node?.clone()))).collect()
}

/// Whether copies of it are promoted.
pub fn is_promotable(desired: &Desired, resource: &str) -> bool {
    desired.clone_of(resource).is_some_and(|clone| clone.promotable)
}

/// Whether its copies are told apart.
pub fn is_unique(desired: &Desired, resource: &str) -> bool {
    desired.clone_of(resource).is_some_and(|clone| clone.globally_unique)
}

/// Whether it runs in several copies.
pub fn is_cloned(desired: &Desired, resource: &str) -> bool {
    desired.clone_of(resource).is_some()
}
