//! The cluster's state and its history.

use serde::{Deserialize, Serialize};

use super::StoreState;

/// The state as a node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateReport {
    /// Whether the store accepts changes, or why not.
    pub standing: StoreState,
    /// What somebody has to do for them to come about again.
    pub hint: Option<String>,
    /// The version that was asked for, or the last that is known to be committed: none before the first, and after a start
    /// until the members have agreed.
    pub version: Option<String>,
    /// What it says.
    pub value: Option<String>,
    /// The version of all that is committed: later than the other one if the cluster has written something down beside the text since.
    #[serde(default)]
    pub written: Option<String>,
    /// The changes that are remembered, the oldest first: up to the last committed one, or all while none is known to be.
    pub changes: Vec<ChangeReport>,
    /// When this node's disk has last taken something, in ns of its boot-time clock; none since this daemon's start.
    #[serde(default)]
    pub durable_ns: Option<u64>,
    /// Why this node's disk does not take it.
    pub trouble: Option<String>,
}

/// A change of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeReport {
    /// Its version: epoch of the view, node that proposed the view, number in it.
    pub version: String,
    /// The node that proposed it.
    pub node: u8,
    /// By whom.
    pub author: String,
    /// When, in ms since 1970 by that node's clock.
    pub time_ms: u64,
    /// What for.
    pub reason: String,
    /// Bytes of the state from there on.
    pub bytes: u64,
}

/// A proposal that has come about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    /// Its version.
    pub version: String,
}
