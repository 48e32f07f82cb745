//! The result of a reload of the node configuration.

use serde::{Deserialize, Serialize};

/// The answer to [`Request::Reload`](crate::Request::Reload).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadReport {
    /// The file that the daemon has read.
    pub file: String,
    /// Its `cluster.version`.
    pub version: u64,
    /// The file was only checked.
    pub dry_run: bool,
    /// The changes that the daemon has accepted. Those that need a joint quorum are complete once all nodes have them.
    pub applied: Vec<ChangedKey>,
    /// The changes that take effect at the next start.
    pub needs_restart: Vec<ChangedKey>,
    /// Problems that did not prevent the reload.
    pub warnings: Vec<String>,
}

/// A key whose effective value differs from the running one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedKey {
    /// Such as `cluster.version`, `link.0.profile` or `node.n4`.
    pub key: String,
    /// The value before; none if it is new.
    pub before: Option<String>,
    /// The value after; none if it is removed.
    pub after: Option<String>,
}
