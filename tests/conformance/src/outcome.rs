//! What is compared: where each resource is active after a transition, in which role, and which nodes were fenced.

use std::collections::BTreeSet;
use std::fmt;

use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::status::NodeState;
use ringbeat_policy::{Plan, Status, Task};

/// Facts such as `db on n1 promoted` and `fence n2`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome(BTreeSet<String>);

impl Outcome {
    pub(crate) fn of(plan: &Plan, after: &Status) -> Self {
        let mut outcome = Self::default();
        let is_off =
            |name: &str| after.nodes.iter().any(|node| node.name == name && node.state == NodeState::Offline);
        for it in after.instances.iter().filter(|it| it.role.is_active() && !is_off(&it.node)) {
            outcome.add_active(&it.resource, it.copy, &it.node, it.role == Role::Promoted);
        }
        plan.steps
            .iter()
            .filter(|step| step.task == Task::Fence)
            .for_each(|step| outcome.add_fenced(&step.node));
        outcome
    }

    /// `number` is that of a globally unique instance.
    pub(crate) fn add_active(&mut self, resource: &str, number: Option<u32>, node: &str, is_promoted: bool) {
        let number = number.map(|number| format!(":{number}")).unwrap_or_default();
        self.0.insert(format!("{resource}{number} on {node}{}", if is_promoted { " promoted" } else { "" }));
    }

    /// Ringbeat places no fence device. They are planned as resources only because they count as load in Pacemaker.
    pub(crate) fn without_fence_devices(mut self, desired: &Desired) -> Self {
        let devices = desired
            .resources
            .iter()
            .filter(|it| it.agent.as_ref().is_some_and(|it| it.starts_with("stonith:")));
        let devices: BTreeSet<&str> = devices.map(|device| device.name.as_str()).collect();
        self.0.retain(|fact| {
            !fact.contains(" on ") || !fact.split([' ', ':']).next().is_some_and(|it| devices.contains(it))
        });
        self
    }

    pub(crate) fn add_fenced(&mut self, node: &str) {
        self.0.insert(format!("fence {node}"));
    }

    /// On one line, with the first few facts of each side.
    pub(crate) fn difference(&self, actual: &Self) -> String {
        let only = |one: &Self, other: &Self| {
            let facts: Vec<&str> = one.0.difference(&other.0).map(String::as_str).collect();
            match facts.split_at_checked(4) {
                Some((first, rest)) if !rest.is_empty() => {
                    format!("{} and {} more", first.join(", "), rest.len())
                }
                _ => facts.join(", "),
            }
        };
        format!("only Pacemaker [{}], only Ringbeat [{}]", only(self, actual), only(actual, self))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|fact| writeln!(out, "  {fact}"))
    }
}
