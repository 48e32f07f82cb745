//! Facts about nodes and resources that [`FailoverReport::status`](crate::FailoverReport::status) cannot carry.
//!
//! The command of the previous release refuses a status with a field that it does not know.

use serde::{Deserialize, Serialize};

/// Additions to the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StatusDetails {
    /// The nodes that have any.
    pub nodes: Vec<NodeDetails>,
    /// The instances that have any.
    pub instances: Vec<InstanceDetails>,
}

/// Additions to a node of the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeDetails {
    /// Its name.
    pub name: String,
    /// Its daemon has exited without stopping its resources.
    pub left_blocked: bool,
    /// It is one of two nodes, and the other one continues without it by the tie-breaking vote.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lost_tie: bool,
    /// How long it has been lost or without quorum, while a delay still runs.
    pub unreachable_ms: Option<u64>,
    /// It was lost while no view had quorum, so it may be about to rejoin.
    pub may_rejoin: bool,
    /// How long that may take, if it is less than usual.
    pub rejoin_ms: Option<u64>,
    /// Where partitions can fence each other: its place in their order, from 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fence_turn: Option<u32>,
}

/// Additions to an instance of the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct InstanceDetails {
    /// The resource.
    pub resource: String,
    /// The node.
    pub node: String,
    /// The number of a globally unique clone instance.
    pub copy: Option<u32>,
    /// Its agent has reported a permanent error.
    pub hard_error: Option<ErrorScope>,
}

/// Where an agent's error is permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ErrorScope {
    /// On all nodes.
    Cluster,
    /// On that node. A scope of a later release reads as this.
    #[serde(other)]
    Node,
}
