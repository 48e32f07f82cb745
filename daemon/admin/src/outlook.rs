//! What the cluster would do about a change: the steps that are felt, and what would be left without a node.
//!
//! The planner of the daemon answers, from what is true now. Deliberately not here: probes, monitors and notices.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_core::node::admin::rehearse;
use ringbeat_policy::desired::{Desired, OperationPhase, StoredOperation};
use ringbeat_policy::plan;
use ringbeat_policy::plan::{Step, Task};
use ringbeat_policy::scene::settle;
use ringbeat_policy::status::Status;
use serde::Serialize;

use crate::resource_index::ResourceIndex;

/// What follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Outlook {
    /// In their order.
    pub steps: Vec<Deed>,
    /// What runs now and would run nowhere then, though nobody wants it stopped.
    pub stranded: Vec<Stranded>,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deed {
    /// As in plans: `start`, `stop`.
    pub task: String,
    /// None where it is done to a whole node.
    pub resource: Option<String>,
    /// Where.
    pub node: String,
    /// Why the planner chose the step.
    pub reason: String,
}

/// A resource without a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Stranded {
    /// Its name.
    pub resource: String,
    /// Why no node can run it.
    pub reason: String,
}

impl Outlook {
    /// For a desired state without faults.
    pub fn new(desired: &Desired, status: &Status) -> Self {
        let (plans, then) = settle(desired, status.clone());
        let steps = plans.iter().flat_map(|plan| &plan.steps).filter(|step| is_felt(step.task));
        let last = plan(desired, &then);
        let (index, running) = (ResourceIndex::new(desired), running(status));
        let placed: BTreeSet<&str> =
            last.placements.iter().filter(|it| it.node.is_some()).map(|it| it.resource.as_str()).collect();
        // In reverse, so that the first placement of a clone gives the reason.
        let reasons: BTreeMap<&str, &String> =
            last.placements.iter().rev().map(|it| (it.resource.as_str(), &it.reason)).collect();
        let mut stranded = Vec::new();
        for name in desired.resources.iter().map(|resource| resource.name.as_str()) {
            if running.contains(name)
                && !placed.contains(name)
                && !index.is_stopped(name)
                && let Some(&reason) = reasons.get(name)
            {
                stranded.push(Stranded { resource: name.to_owned(), reason: reason.clone() });
            }
        }
        Self { steps: steps.map(Deed::of).collect(), stranded }
    }
}

impl Outlook {
    /// For an operation that passes through these phases.
    pub fn of_operation(
        operation: &StoredOperation,
        phases: &[OperationPhase],
        desired: &Desired,
        status: &Status,
    ) -> Self {
        let (plans, _) = rehearse(operation, phases, desired, status);
        let steps = plans.iter().flat_map(|plan| &plan.steps).filter(|step| is_felt(step.task));
        Self { steps: steps.map(Deed::of).collect(), stranded: Vec::new() }
    }

    /// The primaries that are demoted, and that their agent will not start again. Each with its node.
    pub fn final_demotions<'a>(&'a self, desired: &'a Desired) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.steps.iter().filter(|step| step.task == Task::Demote.to_string()).filter_map(|step| {
            let name: &str = step.resource.as_deref()?.split(':').next()?;
            let resource = desired.resources.iter().find(|it| it.name == name)?;
            desired.whole(resource).is_demotion_final().then_some((name, step.node.as_str()))
        })
    }
}

/// What a demotion costs if [`Resource::is_demotion_final`](ringbeat_policy::desired::Resource::is_demotion_final).
pub const FINAL_DEMOTION: &str =
    "its agent cannot take a former primary back, so that one then needs a new copy of the data";

impl Deed {
    /// As in `stop web on n1`.
    pub fn line(&self) -> String {
        match &self.resource {
            Some(resource) => format!("{} {resource} on {}", self.task, self.node),
            None => format!("{} {}", self.task, self.node),
        }
    }

    fn of(step: &Step) -> Self {
        let resource = step.resource.as_ref().map(|name| named(name, step.copy));
        Self { task: step.task.to_string(), resource, node: step.node.clone(), reason: step.reason.clone() }
    }
}

/// A resource with the number of its copy.
pub fn named(resource: &str, copy: Option<u32>) -> String {
    copy.map_or_else(|| resource.to_owned(), |copy| format!("{resource}:{copy}"))
}

/// The first few of some names, and the number of the others.
pub fn short_list(mut names: Vec<String>) -> String {
    const NAMES_MAX: usize = 5;
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    names.join(", ") + &if more == 0 { String::new() } else { format!(" and {more} more") }
}

/// Whether somebody outside may notice it.
pub fn is_felt(task: Task) -> bool {
    match task {
        Task::Fence | Task::Demote | Task::Stop | Task::MigrateTo | Task::MigrateFrom => true,
        Task::Start | Task::Reload | Task::Promote => true,
        Task::Probe | Task::EndMonitor(_) | Task::Monitor(_) | Task::Release => false,
        Task::NotifyBefore(_) | Task::NotifyAfter(_) => false,
    }
}

fn running(status: &Status) -> BTreeSet<&str> {
    status.instances.iter().filter(|it| it.role.is_active()).map(|it| it.resource.as_str()).collect()
}

/// The resources that a change removes and that run, or may: without a status, all that it removes.
pub fn removed_running(before: &Desired, after: &Desired, status: Option<&Status>) -> Vec<String> {
    let running: Option<BTreeSet<&str>> = status.map(running);
    let kept: BTreeSet<&str> = after.resources.iter().map(|it| it.name.as_str()).collect();
    let removed = before.resources.iter().map(|it| it.name.as_str()).filter(|name| !kept.contains(name));
    removed.filter(|name| running.as_ref().is_none_or(|it| it.contains(name))).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::desired::Role;
    use ringbeat_policy::scene::beginning;

    use super::*;

    #[test]
    fn it_says_what_is_felt_and_what_is_left_without_a_node() {
        let text = "[[node]]\nname = \"n1\"\n[[node]]\nname = \"n2\"\nstandby = true\n\
                    [[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = { command = \"/bin/web\" }\n";
        let desired: Desired = toml::from_str(text).expect("a desired state");
        let (_, status) = settle(&desired, beginning(["n1", "n2"]));
        assert_eq!(Outlook::new(&desired, &status), Outlook::default(), "nothing is to be done");
        let mut both = desired.clone();
        both.nodes[0].standby = true;
        let outlook = Outlook::new(&both, &status);
        let steps: Vec<(&str, &str)> =
            outlook.steps.iter().map(|step| (step.task.as_str(), step.node.as_str())).collect();
        assert_eq!(steps, [("stop", "n1")]);
        assert_eq!(outlook.stranded.len(), 1, "{outlook:?}");
        both.resources[0].meta.target_role = Some(Role::Stopped);
        assert!(Outlook::new(&both, &status).stranded.is_empty(), "it is wanted so");
    }
}
