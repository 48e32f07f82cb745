//! What the loss of a node would do, and what drills and restarts have shown.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// What the loss of one node would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LossForecast {
    /// The lost node.
    pub node: String,
    /// No effect is an outage.
    pub ready: bool,
    /// Resources that stay as they are have none.
    pub effects: Vec<LossEffect>,
    /// A start that would be tried first, and fail. The times of the effects leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
}

/// Resources with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossEffect {
    /// The first of them.
    pub resources: Vec<String>,
    /// How many more there are.
    pub omitted: usize,
    /// All of them.
    #[serde(skip)]
    pub all: Vec<String>,
    /// The steps of a takeover that no check covers, and no drill with this configuration.
    #[serde(default)]
    pub untested: Vec<String>,
    /// What would become of them.
    #[serde(flatten)]
    pub outcome: LossOutcome,
}

/// What would become of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum LossOutcome {
    /// It would run nowhere, or have no promoted instance.
    Outage { reason: String },
    /// It would start or be promoted on `node`. `after_ms` leaves out the run time of agents, and of a fence device if `fenced`.
    Takeover { node: String, after_ms: u64, promoted: bool, fenced: bool },
    /// It would stop, because the configuration allows it no other node.
    Pinned,
}

impl LossEffect {
    /// Whether the resources would be down against the configuration's intent.
    pub const fn is_outage(&self) -> bool {
        matches!(self.outcome, LossOutcome::Outage { .. })
    }
}

impl fmt::Display for LossEffect {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.resources.join(", "))?;
        if self.omitted > 0 {
            write!(out, " and {} more", self.omitted)?;
        }
        match &self.outcome {
            LossOutcome::Outage { reason } => write!(out, " would be down: {reason}"),
            LossOutcome::Pinned => out.write_str(" would stop, as no other node is allowed"),
            LossOutcome::Takeover { node, after_ms, promoted, fenced } => {
                write!(out, " would {} on {node} after ", if *promoted { "be promoted" } else { "start" })?;
                match after_ms {
                    ..1000 => write!(out, "{after_ms} ms")?,
                    _ => write!(out, "{:.1} s", *after_ms as f64 / 1e3)?,
                }
                out.write_str(if *fenced { " and fencing" } else { "" })?;
                if self.untested.is_empty() {
                    Ok(())
                } else {
                    write!(out, "; untested: {}", self.untested.join(", and "))
                }
            }
        }
    }
}

/// The last result of one step of a drill.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillRecord {
    /// The resource, group or clone that was moved; none for a fencing.
    pub resource: Option<String>,
    /// The node that was tested.
    pub node: String,
    /// When it began, in ms since 1970.
    pub time_ms: u64,
    /// The node has passed.
    pub passed: bool,
    /// The cluster configuration has changed since.
    pub outdated: bool,
    /// All resources that were to start on the node.
    #[serde(skip)]
    pub moved: BTreeSet<String>,
}

impl DrillRecord {
    /// As in `the move of web to n2`.
    pub fn name(&self) -> String {
        match &self.resource {
            Some(resource) => format!("the move of {resource} to {}", self.node),
            None => format!("the fencing of {}", self.node),
        }
    }
}

/// How often a node has restarted a service in place since its last start by the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRestarts {
    /// The service.
    pub resource: String,
    /// Its node.
    pub node: String,
    /// The number of restarts.
    pub count: u64,
    /// When its process last ended, in ms since 1970.
    pub time_ms: u64,
    /// How it ended.
    pub exit: String,
}
