//! The release and commit that each node runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The part of the answer to [`Request::Failover`](crate::Request::Failover) that names each node's build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BuildReport {
    /// By node name. Absent nodes, witnesses and releases before 0.3.0 have no entry.
    pub builds: BTreeMap<String, NodeBuild>,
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
