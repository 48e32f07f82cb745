//! What runs where, what is being done about it, who was fenced, and what nodes say of a wanted state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{FailoverPhase, FencingOutcome, StatusDetails};
use crate::admin::OperationReport;

/// Failover as a node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverReport {
    /// What the cluster is doing.
    pub standing: FailoverPhase,
    /// The node that plans.
    pub coordinator: Option<String>,
    /// The version of the desired state that is carried out.
    pub version: Option<String>,
    /// What is true, as TOML; none while members have still to report.
    /// Its fields are those of 0.5.0; later ones are in [`StatusDetails`](crate::StatusDetails).
    pub status: Option<String>,
    /// What this node is doing, the oldest first.
    pub acts: Vec<ActReport>,
    /// Nodes that were fenced, the oldest first, then those that are being fenced from here.
    pub fencings: Vec<FencingReport>,
    /// Nodes that somebody has had turned on from here, and how that went the last time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub turned_on: Vec<FencingReport>,
    /// Why this node runs nothing, or which nodes could not be fenced while something waits for that.
    pub trouble: Option<String>,
    /// The last failure of each resource on each node, as far as this daemon has heard of it. It may have been cleaned up since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_actions: Vec<FailedAction>,
    /// The last test of each fence device, from each node that tests it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fence_devices: Vec<FenceDeviceReport>,
    /// By node and running resource: the parameters that can change without a restart.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reloadable: BTreeMap<String, BTreeMap<String, Vec<String>>>,
    /// By `address` resource: the node that has prepared its takeover.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub successors: BTreeMap<String, String>,
    /// Further facts about the nodes and instances of the status.
    #[serde(default)]
    pub status_details: StatusDetails,
    /// The operations of the whole cluster that are under way.
    #[serde(default)]
    pub operations: Vec<OperationReport>,
    /// By node name. Absent nodes and witnesses have no entry.
    #[serde(default)]
    pub builds: BTreeMap<String, NodeBuild>,
}

/// An operation on a resource that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailedAction {
    /// The resource, with the number of its copy, as in `web:1`.
    pub resource: String,
    /// Where it failed.
    pub node: String,
    /// `start`, `stop`, `monitor` and so on; `run` for a service whose process has ended.
    pub operation: String,
    /// When, in ms since 1970; 0 if that is not known.
    pub time_ms: u64,
    /// The exit code of the agent or the service; none after a timeout or a signal.
    pub exit_code: Option<i32>,
    /// Why it failed.
    pub reason: String,
    /// The last lines that the agent or the service wrote.
    pub output: Vec<String>,
    /// The node is restarting the service, which has not recovered yet.
    pub is_restarting: bool,
}

/// A fence device as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FenceDeviceReport {
    /// Its name.
    pub device: String,
    /// The node that tests it.
    pub node: String,
    /// Why the test fails; none if it succeeds.
    pub error: Option<String>,
    /// Since when it fails or succeeds, in ms since 1970.
    pub since_ms: u64,
}

/// An action that is under way on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActReport {
    /// As in plans: `start`, `stop`.
    pub task: String,
    /// The resource, with the number of its copy, as in `web:1`.
    pub resource: String,
    /// For how long, in ms.
    pub for_ms: u64,
}

/// A node that somebody wanted to be fenced, or to be turned on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingReport {
    /// No two that have ended have the same; none of one that is pending.
    #[serde(default)]
    pub id: String,
    /// Its name.
    pub node: String,
    /// The node that did it.
    #[serde(default)]
    pub by: String,
    /// Why.
    pub reason: String,
    /// When it ended, or, as long as it is pending, when it began, in ms since 1970.
    pub time_ms: u64,
    /// How it has ended.
    pub outcome: FencingOutcome,
    /// How it was done, where no device was asked, or what kept the last one from it.
    pub text: String,
}

impl FencingReport {
    /// Whether it has not ended.
    pub fn is_pending(&self) -> bool {
        self.outcome == FencingOutcome::Pending
    }
}

/// Whether the nodes could carry out a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InspectionReport {
    /// What they have found.
    pub findings: Vec<FindingReport>,
    /// Nodes that are here and have not answered in time.
    pub silent: Vec<String>,
    /// Nodes that are not here.
    pub away: Vec<String>,
}

/// Something that is not as it would have to be on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingReport {
    /// The node.
    pub node: String,
    /// The resource or the fence device; empty: all that is wanted.
    pub of: String,
    /// What is wrong.
    pub what: String,
    /// What to do about it.
    pub hint: String,
    /// It cannot work like this; else nobody knows whether it will.
    pub is_error: bool,
}

/// The build of one daemon.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeBuild {
    /// The release, such as `0.3.0`.
    pub version: String,
    /// The first digits of the commit, or `unknown`.
    pub commit: String,
}

impl NodeBuild {
    /// A build of this release and commit.
    pub fn new(version: &str, commit: &str) -> Self {
        Self { version: version.to_owned(), commit: commit.to_owned() }
    }
}
