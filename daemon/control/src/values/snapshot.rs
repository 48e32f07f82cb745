//! The whole cluster as one node sees it at one moment.
//!
//! A snapshot holds no resource or fence device parameters. Names, reasons and agent output are raw: escape them with
//! [`printable`](crate::text::printable) before they reach a terminal.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    ActReport, DrillRecord, FailedAction, FailoverPhase, FenceDeviceReport, FencingReport, LinkReport,
    LossForecast, PeerReport, QuorumReport, ServiceRestarts, Stats, Status, StoreState,
};
use crate::admin::OperationReport;

/// A follower gets a snapshot about this often even if nothing changes, so that it can detect a daemon that hangs.
pub const SNAPSHOT_KEEPALIVE: Duration = Duration::from_secs(2);

/// The answer to [`Request::Snapshot`](crate::Request::Snapshot).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterSnapshot {
    /// When it was taken, in ms since 1970.
    pub time_ms: u64,
    /// The highest severity among `problems`.
    pub health: HealthLevel,
    /// Everything that needs attention, critical problems first.
    pub problems: Vec<Problem>,
    /// What leaves the cluster OK: notices, and the warnings that are acknowledged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Problem>,
    /// This node's daemon, view, lease and ring.
    pub status: Status,
    /// Votes and the quorum rule.
    pub quorum: QuorumReport,
    /// All configured nodes, ordered by id.
    pub nodes: Vec<NodeSnapshot>,
    /// The failure detector's state of each node.
    pub peers: Vec<PeerReport>,
    /// This node's heartbeat links.
    pub links: Vec<LinkReport>,
    /// The cluster configuration in force.
    pub configuration: ConfigurationSnapshot,
    /// Resources, failures and fencing.
    pub failover: FailoverSnapshot,
    /// This node's counters.
    pub stats: Stats,
    /// Heartbeat timing of each peer on each link.
    pub timings: Vec<PeerTimings>,
    /// Totals of this daemon's events.
    pub events: EventTotals,
    /// What the loss of each member would do. This and the next four are empty on a witness, and without quorum.
    #[serde(default)]
    pub readiness: Vec<LossForecast>,
    /// The last result of each step of a drill, the oldest first.
    #[serde(default)]
    pub drills: Vec<DrillRecord>,
    /// By track and node: whether it passes.
    #[serde(default)]
    pub tracks: BTreeMap<String, BTreeMap<String, bool>>,
    /// By ping check and node: whether it reaches an address.
    #[serde(default)]
    pub pings: BTreeMap<String, BTreeMap<String, bool>>,
    /// The services that their nodes have restarted in place.
    #[serde(default)]
    pub restarts: Vec<ServiceRestarts>,
    /// By address resource with a `claim`: whether the provider sends it to its holder.
    #[serde(default)]
    pub claims: BTreeMap<String, bool>,
    /// The administrative operations that are under way, or need a person.
    #[serde(default)]
    pub operations: Vec<OperationReport>,
    /// By the id of each link of this node: its hook. A link's `mode` has one word for generic XDP and tc.
    #[serde(default)]
    pub hooks: BTreeMap<String, String>,
}

impl ClusterSnapshot {
    /// The kind and the name of each check, with its result on each node.
    pub fn checks(&self) -> impl Iterator<Item = (&'static str, &String, &BTreeMap<String, bool>)> {
        let tracks = self.tracks.iter().map(|(name, results)| ("track", name, results));
        tracks.chain(self.pings.iter().map(|(name, results)| ("ping check", name, results)))
    }
}

/// How serious a problem is. The levels are those of a Nagios check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthLevel {
    /// No problem.
    #[default]
    Ok,
    /// Redundancy is reduced, or a change is in progress.
    Warning,
    /// A service is down, or the cluster cannot recover from a failure.
    Critical,
}

super::named!(HealthLevel { Ok = "ok", Warning = "warning", Critical = "critical" });

/// Something that needs attention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// How serious it is.
    pub severity: HealthLevel,
    /// A stable name for its class, such as `no_quorum`.
    pub code: String,
    /// Its row in the table of faults. Some codes cover several; release 0.5.0 gives none.
    #[serde(default)]
    pub kind: String,
    /// One line for an administrator.
    pub text: String,
    /// When a node first observed it, in ms since 1970. None for a problem that follows from the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// An administrator has accepted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub acknowledged: bool,
}

/// One node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeSnapshot {
    /// Its id in the node configuration.
    pub id: u8,
    /// Its name.
    pub name: String,
    /// Its membership state.
    pub state: MemberState,
    /// It votes and runs no resources.
    pub witness: bool,
    /// An administrator has put it in standby.
    pub standby: bool,
    /// It is in standby until a failure with `on_fail = "standby"` is cleaned up.
    pub standby_on_fail: bool,
    /// It is in maintenance mode, alone or with the whole cluster.
    pub maintenance: bool,
    /// It has reached `node_failure_threshold`.
    pub flapping: bool,
    /// Its release cannot read the cluster configuration.
    pub outdated: bool,
    /// It is shutting down.
    pub leaving: bool,
    /// Resource instances that are active there.
    pub resources: u32,
}

/// Whether a node is a member, and if not, what is known about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberState {
    /// In the view.
    Online,
    /// In the view, but it has not reported its resources yet.
    Pending,
    /// Not in the view.
    Offline,
    /// Not in the view, and fenced since it was last seen.
    Fenced,
    /// Left the view without a clean shutdown, and not fenced. Pacemaker calls this "unclean".
    Lost,
    /// Not seen since the cluster started.
    #[default]
    Unseen,
}

super::named!(MemberState {
    Online = "online",
    Pending = "pending",
    Offline = "offline",
    Fenced = "fenced",
    Lost = "lost",
    Unseen = "unseen",
});

impl MemberState {
    /// Whether the node is in the view.
    pub const fn is_member(self) -> bool {
        matches!(self, Self::Online | Self::Pending)
    }
}

/// The cluster configuration and its store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfigurationSnapshot {
    /// The newest version that this node knows.
    pub version: Option<String>,
    /// When that version was made, in ms since 1970.
    pub changed_ms: Option<u64>,
    /// Who made it.
    pub changed_by: Option<String>,
    /// The state of the configuration store.
    pub store: StoreState,
    /// How to make the store accept changes again.
    pub store_hint: Option<String>,
    /// Why this node's disk does not take writes.
    pub store_error: Option<String>,
    /// The property `stonith_enabled`; none on a witness and without a configuration.
    pub stonith_enabled: Option<bool>,
    /// The property `maintenance_mode`; none on a witness and without a configuration.
    pub maintenance_mode: Option<bool>,
    /// The names of the fence devices.
    pub fence_devices: Vec<String>,
    /// Location constraints that name a node.
    pub locations: Vec<LocationSnapshot>,
}

/// A location constraint that names a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocationSnapshot {
    /// Its name.
    pub name: String,
    /// A resource, group, clone or tag.
    pub resource: String,
    /// The node.
    pub node: String,
    /// The role that it is limited to.
    pub role: Option<String>,
    /// Its score; 1,000,000 is INFINITY.
    pub score: i32,
}

/// Resources, failures and fencing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailoverSnapshot {
    /// What the cluster is doing.
    pub state: FailoverPhase,
    /// The node that plans.
    pub coordinator: Option<String>,
    /// Whether the state of resources is known. It never is on a witness.
    pub known: bool,
    /// Why this may be out of date.
    pub stale: Option<String>,
    /// Why this node runs nothing, or which fencing has failed.
    pub error: Option<String>,
    /// The resources, in the order of the configuration.
    pub resources: Vec<ResourceSnapshot>,
    /// Resources left out to keep the answer within its size limit. Healthy ones are left out first.
    pub resources_omitted: u32,
    /// Actions in progress on this node.
    pub actions: Vec<ActReport>,
    /// Failures that have not been cleaned up.
    pub failed_actions: Vec<FailedAction>,
    /// Finished fencings, oldest first, then pending ones.
    pub fencings: Vec<FencingReport>,
    /// The last test of each fence device from each node.
    pub fence_devices: Vec<FenceDeviceReport>,
}

/// One resource with all its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceSnapshot {
    /// Its name.
    pub name: String,
    /// Its kind and agent, such as `service` or `ocf:heartbeat:pgsql`; empty if it is orphaned.
    pub agent: String,
    /// Its group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The clone of this resource or of its group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clone: Option<String>,
    /// That clone is promotable.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub promotable: bool,
    /// It is configured to be stopped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// It is unmanaged or in maintenance mode.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unmanaged: bool,
    /// It is no longer in the configuration.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub orphaned: bool,
    /// Its `migration_threshold`, if one is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration_threshold: Option<u32>,
    /// How often this daemon has seen it start on another node than before; for a promotable clone, be promoted there.
    pub failovers: u64,
    /// Each node where it runs, has failed or will start, and an entry without a node if it runs nowhere.
    pub instances: Vec<InstanceSnapshot>,
}

impl ResourceSnapshot {
    /// Whether every instance is in its intended state.
    pub fn is_ok(&self) -> bool {
        self.instances.iter().all(|instance| instance.ok)
    }

    /// Whether at least one instance provides the service.
    pub fn is_running(&self) -> bool {
        self.instances.iter().any(|instance| instance.state.is_running())
    }
}

/// A resource on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceSnapshot {
    /// The node; none if the resource runs nowhere.
    pub node: Option<String>,
    /// The instance number, in a globally unique clone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u32>,
    /// Its state.
    pub state: InstanceState,
    /// Whether that is the intended state.
    pub ok: bool,
    /// Failures since the last cleanup.
    pub fail_count: u32,
    /// The action in progress, or the next one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The reason for the state or the action.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// It is a replica, and its agent reports that it does not follow the primary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub detached: bool,
    /// What the server of a `postgres` resource does, in its agent's words.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    /// By how much WAL such a server lags, while it streams: 0, or a power of two from 1 MiB on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_bytes: Option<u64>,
    /// The action that is changing its state now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<InstanceAction>,
}

/// An action that changes the state of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceAction {
    /// It is being started.
    Start,
    /// It is being stopped.
    Stop,
    /// It is being promoted.
    Promote,
    /// It is being demoted.
    Demote,
}

/// The state of a resource on one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceState {
    /// Running in the promoted role.
    Promoted,
    /// Running in the unpromoted role.
    Unpromoted,
    /// Running.
    Started,
    /// In a live migration.
    Migrating,
    /// Its process has died, and the node is restarting it.
    Failing,
    /// An operation has failed.
    Failed,
    /// Running behind a closed gate, so it serves no client.
    Gated,
    /// It may still run on a lost node.
    Lost,
    /// Not running.
    Stopped,
    /// Not known on this node.
    #[default]
    #[serde(other)]
    Unknown,
}

super::named!(InstanceState {
    Promoted = "promoted",
    Unpromoted = "unpromoted",
    Started = "started",
    Migrating = "migrating",
    Failing = "failing",
    Failed = "failed",
    Gated = "gated",
    Lost = "lost",
    Stopped = "stopped",
    Unknown = "unknown",
});

impl InstanceState {
    /// Every state.
    pub const EVERY: [Self; 10] = [
        Self::Promoted,
        Self::Unpromoted,
        Self::Started,
        Self::Migrating,
        Self::Failing,
        Self::Failed,
        Self::Gated,
        Self::Lost,
        Self::Stopped,
        Self::Unknown,
    ];

    /// Whether an instance in this state provides its service.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Promoted | Self::Unpromoted | Self::Started | Self::Migrating)
    }
}

/// Heartbeat timing of one peer on one link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerTimings {
    /// The link's id.
    pub link: u8,
    /// The peer's name.
    pub peer: String,
    /// Round-trip times.
    pub round_trip: TimeBuckets,
    /// Differences between successive one-way times.
    pub jitter: TimeBuckets,
    /// Gaps between successive heartbeats.
    pub silence: TimeBuckets,
}

/// A histogram of durations: `[upper bound in ns, samples]` for each bucket that is not empty, in ascending order. There are
/// four buckets per power of two, so a bound is at most 25 % above its samples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeBuckets(pub Vec<(u64, u64)>);

impl TimeBuckets {
    /// The number of samples.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// The samples that were added after `earlier`.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before =
            |bound| earlier.0.iter().find(|(known, _)| *known == bound).map_or(0, |(_, count)| *count);
        let added = self.0.iter().map(|&(bound, count)| (bound, count.saturating_sub(before(bound))));
        Self(added.filter(|(_, count)| *count != 0).collect())
    }

    /// The upper bound of the bucket that holds a quantile, in ns; none without samples.
    pub fn quantile_ns(&self, permille: u64) -> Option<u64> {
        let (rank, mut seen) = ((self.total() * permille).div_ceil(1000), 0);
        self.0.iter().find_map(|&(bound, count)| {
            seen += count;
            (seen >= rank).then_some(bound)
        })
    }
}

/// Totals of events since the daemon started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventTotals {
    /// Events by kind.
    pub kinds: BTreeMap<String, u64>,
    /// Events that came too fast to be counted.
    pub missed: u64,
    /// Time from a peer's last heartbeat to the event that reported the failure, by event kind.
    pub detection: BTreeMap<String, DetectionTimes>,
}

/// Detection latencies of one kind of failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DetectionTimes {
    /// Their distribution.
    pub buckets: TimeBuckets,
    /// Their sum, in ns.
    pub sum_ns: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_of_an_interval_ignore_earlier_samples() {
        let (earlier, later) = (TimeBuckets(vec![(10, 90)]), TimeBuckets(vec![(10, 91), (20, 8), (40, 1)]));
        let added = later.since(&earlier);
        assert_eq!([later.quantile_ns(500), added.quantile_ns(500)], [Some(10), Some(20)]);
        assert_eq!(added.quantile_ns(1000), Some(40));
        assert_eq!(later.since(&later).quantile_ns(500), None);
    }

    #[test]
    fn every_instance_state_is_listed_and_new_ones_are_unknown() {
        assert_eq!(InstanceState::EVERY, InstanceState::ALL);
        assert_eq!(serde_json::from_str("\"paused\"").ok(), Some(InstanceState::Unknown));
    }
}
