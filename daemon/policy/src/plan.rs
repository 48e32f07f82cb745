//! What is to be done: where each resource goes, and the steps that bring it there.
//!
//! A plan is a value: the coordinator runs it, `ringbeat simulate` prints it, golden files keep it. A step may begin
//! once all steps that it waits for have succeeded; if one fails, the coordinator plans anew from what is true then.
//! Deliberately not here: limits on how much runs at once. They are the coordinator's, by the cluster's properties.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::desired::{Action, Moment, Role};
use super::score::Score;
use super::status::Lock;

/// Placements and steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// When it was made.
    pub now: Moment,
    /// The names of the nodes, in the order of [`Placement::scores`].
    pub nodes: Vec<String>,
    /// Each resource, and each copy of a clone.
    pub placements: Vec<Placement>,
    /// The steps; each waits only for steps before it.
    pub steps: Vec<Step>,
    /// Resources that wait for a node; they belong into the next status.
    pub locks: Vec<Lock>,
    /// Unreachable nodes that are still waited for. A new plan is due when the first wait ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
    /// What could not be done as it is wanted, and why.
    pub remarks: Vec<String>,
    /// The moves to which `failback_delay_ms` applies, whether they are due or not.
    #[serde(skip)]
    pub failbacks: Vec<Failback>,
}

/// A move of a healthy resource to a node that it prefers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failback {
    /// The resource.
    pub resource: String,
    /// The preferred node.
    pub node: String,
    /// Its `failback_delay_ms`.
    pub delay_ms: u64,
}

/// A node whose grace period, or the takeover delay of one of its resources, is not over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wait {
    /// The node.
    pub node: String,
    /// Until the first of its delays ends, in ms.
    pub remaining_ms: u64,
    /// The node must not be fenced yet: its [`Task::Fence`] only holds back the steps behind it.
    pub defers_fencing: bool,
}

/// Where one resource, or one copy of it, belongs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    /// The resource.
    pub resource: String,
    /// The number of the copy, of clones.
    pub copy: Option<u32>,
    /// The node that is to run it.
    pub node: Option<String>,
    /// In which role.
    pub role: Role,
    /// The score on each node; none where it is not allowed at all.
    pub scores: Vec<Option<Score>>,
    /// Why it is there, or nowhere.
    pub reason: String,
    /// The administrator wants it to run nowhere.
    #[serde(skip)]
    pub is_wish: bool,
}

/// One thing to do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// What.
    pub task: Task,
    /// The resource; none for a whole node.
    pub resource: Option<String>,
    /// The number of the copy, of clones.
    pub copy: Option<u32>,
    /// The node that does it; of [`Task::Fence`] the one that it is done to.
    pub node: String,
    /// The numbers of the steps that must have succeeded, by their place in [`Plan::steps`].
    pub after: Vec<u32>,
    /// It is under way already: its result is waited for, and it is not begun again.
    pub in_flight: bool,
    /// Of [`Task::Fence`]: `priority_fencing_delay_ms` passes first, for the node may be fencing too, and has more to
    /// lose.
    #[serde(default)]
    pub is_preferred: bool,
    /// Of [`Task::Fence`]: a reboot has not helped, so the node is not powered on again if the others can do without its vote.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stays_off: bool,
    /// Why.
    pub reason: String,
    /// The same, for programs.
    #[serde(skip)]
    pub motive: Motive,
}

/// What is behind a step, where the events alone would not show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Motive {
    /// The resource's node shuts down.
    Shutdown,
    /// It is in standby.
    Standby,
    /// `target_role` or `stop_all_resources` stops the resource.
    Stopped,
    /// This location constraint moves it.
    Location(String),
    /// One does because this track or ping check fails.
    Check(String),
    /// Anything else.
    #[default]
    Other,
}

/// What a step does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// See whether the resource runs there.
    Probe,
    /// Make sure that a node runs nothing.
    Fence,
    /// End the recurring monitor with this interval, in ms.
    EndMonitor(u64),
    /// Make it unpromoted.
    Demote,
    /// Stop it.
    Stop,
    /// Hand it over alive.
    MigrateTo,
    /// Take it over alive.
    MigrateFrom,
    /// Start it.
    Start,
    /// Take over changed parameters.
    Reload,
    /// Make it promoted.
    Promote,
    /// Begin the recurring monitor with this interval, in ms.
    Monitor(u64),
    /// Tell a copy that others are about to do this.
    NotifyBefore(Action),
    /// Tell a copy that others have done this.
    NotifyAfter(Action),
    /// Tell a node that wants to leave that nothing runs on it any more.
    Release,
}

impl Plan {
    /// Nothing is to be done.
    pub fn is_idle(&self) -> bool {
        self.steps.is_empty()
    }

    /// The step is a fencing that is not due yet.
    pub fn is_deferred(&self, step: &Step) -> bool {
        step.task == Task::Fence
            && self.waits.iter().any(|wait| wait.defers_fencing && wait.node == step.node)
    }

    /// The placements of a resource: one, or one for each copy.
    pub fn of<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = &'a Placement> {
        self.placements.iter().filter(move |placement| placement.resource == resource)
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Probe => f.write_str("probe"),
            Self::Fence => f.write_str("fence"),
            Self::EndMonitor(interval) => write!(f, "cancel monitor {interval} ms of"),
            Self::Demote => f.write_str("demote"),
            Self::Stop => f.write_str("stop"),
            Self::MigrateTo => f.write_str("migrate_to"),
            Self::MigrateFrom => f.write_str("migrate_from"),
            Self::Start => f.write_str("start"),
            Self::Reload => f.write_str("reload"),
            Self::Promote => f.write_str("promote"),
            Self::Monitor(interval) => write!(f, "monitor {interval} ms"),
            Self::NotifyBefore(action) => write!(f, "notify before {}", action.word()),
            Self::NotifyAfter(action) => write!(f, "notify after {}", action.word()),
            Self::Release => f.write_str("release"),
        }
    }
}

/// A name with the number of the copy, as `web:0`.
pub fn named(resource: &str, copy: Option<u32>) -> String {
    copy.map_or_else(|| resource.to_string(), |copy| format!("{resource}:{copy}"))
}

impl fmt::Display for Plan {
    /// Placements with their scores, then the numbered steps.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for placement in &self.placements {
            let name = named(&placement.resource, placement.copy);
            let place = placement.node.as_deref().unwrap_or("nowhere");
            write!(f, "{name}: {place}")?;
            if placement.role != Role::Stopped && placement.role != Role::Started {
                write!(f, " {}", placement.role.word())?;
            }
            let scores = self.nodes.iter().zip(&placement.scores);
            let scores = scores.filter_map(|(node, score)| Some(format!("{node} {}", (*score)?)));
            let scores: Vec<String> = scores.collect();
            writeln!(f, " ({}) [{}]", placement.reason, scores.join(", "))?;
        }
        for (number, step) in self.steps.iter().enumerate() {
            write!(f, "{number}. {}", step.task)?;
            if let Some(resource) = &step.resource {
                write!(f, " {}", named(resource, step.copy))?;
            }
            match step.task {
                Task::Fence | Task::Release => write!(f, " {}", step.node)?,
                _ => write!(f, " on {}", step.node)?,
            }
            if step.in_flight {
                write!(f, ", in progress")?;
            }
            if self.is_deferred(step) {
                write!(f, ", unless it returns in time")?;
            }
            if step.is_preferred {
                write!(f, ", after the priority delay")?;
            }
            if step.stays_off {
                write!(f, ", and leave it off")?;
            }
            if !step.after.is_empty() {
                let after: Vec<String> = step.after.iter().map(u32::to_string).collect();
                write!(f, ", after {}", after.join(" "))?;
            }
            writeln!(f, ": {}", step.reason)?;
        }
        for lock in &self.locks {
            writeln!(f, "{} waits for {} since {}", lock.resource, lock.node, lock.since)?;
        }
        for wait in &self.waits {
            writeln!(f, "waiting for {}, at most {} ms more", wait.node, wait.remaining_ms)?;
        }
        for remark in &self.remarks {
            writeln!(f, "remark: {remark}")?;
        }
        Ok(())
    }
}
