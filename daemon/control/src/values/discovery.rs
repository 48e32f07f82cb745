//! The node list of a cluster whose corosync.conf names no nodes.

use serde::{Deserialize, Serialize};

/// What [`Request::Discovery`](crate::Request::Discovery) asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DiscoveryStep {
    /// Changes nothing.
    Show,
    /// Makes the nodes found the cluster's node list.
    Confirm {
        /// Refused unless this many were found.
        nodes: usize,
    },
    /// Adds a waiting node.
    Add {
        /// Its name.
        node: String,
    },
    /// Removes a stopped node.
    Remove {
        /// Its name.
        node: String,
    },
}

/// The answer to every step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveryReport {
    /// The version of the confirmed list; none before it is confirmed.
    pub version: Option<u32>,
    /// The nodes of the list, then the other nodes that are heard.
    pub nodes: Vec<DiscoveredNodeReport>,
    /// What needs an administrator.
    pub warnings: Vec<String>,
}

/// A node that is listed or heard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredNodeReport {
    /// Its id in the confirmed list.
    pub id: Option<u8>,
    /// Its name.
    pub name: String,
    /// One for each ring.
    pub addresses: Vec<String>,
    /// "found" before the list is confirmed; then "up" or "silent" in it, and "waiting" or "foreign" outside it.
    pub state: String,
}
