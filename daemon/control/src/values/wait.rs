//! Waiting for the cluster: the request `wait`, and the lines of `updates`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ClusterSnapshot, LinkReport, Status};

/// A client that waits gets a line about this often, so that it can detect a daemon that hangs.
pub const WAIT_KEEPALIVE: Duration = Duration::from_secs(1);

/// What [`Request::Wait`](crate::Request::Wait) waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum WaitCondition {
    /// The state of the configuration, the resources, the operations or the fencings may differ from that of a revision.
    Change {
        /// Without one, the condition is met at once.
        after: Option<u64>,
    },
    /// Every member has acted on all that this daemon accepted before the request, and has nothing left to do or to report.
    /// The cluster may still wait for a time or for an absent node, which the answer to `failover` shows.
    Quiet,
}

/// A line of the answer to [`Request::Wait`](crate::Request::Wait).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitReport {
    /// The revision at which the condition was met; none while the wait goes on. Revisions can only be compared for equality.
    pub revision: Option<u64>,
}

/// A line of the answer to [`Request::Updates`](crate::Request::Updates).
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotUpdate {
    /// The first snapshot, or one after a change.
    Changed(Box<ClusterSnapshot>),
    /// The last snapshot still holds, apart from these.
    Unchanged(Box<LiveReadings>),
}

/// The parts of a snapshot that a screen shows, and that differ from one second to the next.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LiveReadings {
    /// When they were taken, in ms since 1970.
    pub time_ms: u64,
    /// This node's daemon, view, lease and ring.
    pub status: Status,
    /// This node's heartbeat links.
    pub links: Vec<LinkReport>,
}

impl LiveReadings {
    /// Copies them from a snapshot.
    pub fn of(snapshot: &ClusterSnapshot) -> Self {
        Self { time_ms: snapshot.time_ms, status: snapshot.status.clone(), links: snapshot.links.clone() }
    }

    /// Puts them into an earlier snapshot.
    pub fn apply(self, snapshot: &mut ClusterSnapshot) {
        (snapshot.time_ms, snapshot.status, snapshot.links) = (self.time_ms, self.status, self.links);
    }
}

/// [`SnapshotUpdate::Unchanged`] on the socket. A snapshot is sent as it is, so that all followers share its line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnchangedLine {
    /// The readings.
    pub unchanged: LiveReadings,
}
