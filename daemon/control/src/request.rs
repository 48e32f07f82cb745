//! What may be asked.

use serde::{Deserialize, Serialize};

use crate::{DiscoveryStep, KeyStep, TestStep, WaitCondition};

/// One request: a JSON object whose `request` is the name in `snake_case`, with the fields beside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case", from = "Wire")]
pub enum Request {
    /// Answered by a [`Status`](crate::Status).
    Status,
    /// Answered by a list of [`LinkReport`](crate::LinkReport), in the order of their ids.
    Link,
    /// Answered by a list of [`PeerReport`](crate::PeerReport), in the order of their ids, this node among them.
    Peers,
    /// Answered by a [`Stats`](crate::Stats).
    Stats,
    /// Answered by a list of [`EventRecord`](crate::EventRecord), oldest first; with `follow` by one line for each.
    Events {
        /// Keep telling, one line an event, until the connection is closed.
        follow: bool,
        /// Only events after this sequence number.
        since: Option<u64>,
        /// Only the newest so many of those that are kept; with `follow` this bounds what comes first.
        limit: Option<u32>,
    },
    /// Answered by a [`ClusterSnapshot`](crate::ClusterSnapshot).
    Snapshot {
        /// Send another one after each change, and about every [`SNAPSHOT_KEEPALIVE`](crate::SNAPSHOT_KEEPALIVE).
        follow: bool,
    },
    /// Answered by a [`SnapshotUpdate`](crate::SnapshotUpdate) now, after each change, and about every second.
    Updates,
    /// Answered by a [`WaitReport`](crate::WaitReport) when the condition is met, and by one without a revision every
    /// [`WAIT_KEEPALIVE`](crate::WAIT_KEEPALIVE) before that. The daemon then closes the connection.
    Wait {
        /// The condition.
        until: WaitCondition,
    },
    /// Answered by an [`EventLogReport`](crate::EventLogReport).
    EventLog,
    /// Starts, polls or stops a test session; answered by a [`TestReport`](crate::TestReport).
    TestSession {
        /// Which of them.
        step: TestStep,
    },
    /// Announces a planned restart of the daemon; answered by a [`HandoverReport`](crate::HandoverReport).
    Handover {
        /// For how long the daemon will be away at most. The limit is 10 s, or `daemon_stall_ms` if that is longer.
        ms: u32,
    },
    /// Answered by a [`QuorumReport`](crate::QuorumReport), as the one below.
    Quorum,
    /// What the quorum device says of a view. It is asked anew after every change of members, and forgotten if it does not
    /// say so again within its `timeout_ms`.
    QuorumDevice {
        /// The epoch of the view; if another one is installed by now, nothing changes.
        epoch: u64,
        /// Whether it gives its votes.
        votes: bool,
    },
    /// Shows or changes the node list that discovery keeps; answered by a [`DiscoveryReport`](crate::DiscoveryReport).
    Discovery {
        /// Which of them.
        step: DiscoveryStep,
    },
    /// Reads the node configuration again; answered by a [`ReloadReport`](crate::ReloadReport).
    Reload {
        /// Only report what would change.
        dry_run: bool,
    },
    /// Answered by a [`KeysReport`](crate::KeysReport), as the two below.
    Keys,
    /// Whether a step of a key change may be made. One that would part this node from another is refused.
    MayChangeKeys {
        /// Which.
        step: KeyStep,
        /// The nodes that may be left behind, a bit for each id, the lowest for 1.
        without: u64,
    },
    /// Reads the key files anew, and uses and accepts what they say.
    TakeKeys {
        /// As above.
        without: u64,
    },
    /// Answered by a [`StateReport`](crate::StateReport).
    State {
        /// With the value of this version, if it is remembered, instead of the last one.
        at: Option<String>,
    },
    /// Changes the cluster's state; answered by [`Committed`](crate::Committed) once it is on the disks of a majority.
    Propose {
        /// The version that it was made from; none for the first one. Refused if that is not the last any more.
        from: Option<String>,
        /// By whom.
        author: String,
        /// What for.
        reason: String,
        /// The new state.
        value: String,
        /// It is a text of its own and no edit: the view ends with it.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        whole: bool,
    },
    /// Asks all nodes whether they could carry out a state; answered by an [`InspectionReport`](crate::InspectionReport).
    Inspect {
        /// The resources, with what their templates say, and the fence devices that are to be looked at, written as a state.
        wanted: String,
    },
    /// Answered by a [`FailoverReport`](crate::FailoverReport), as all below.
    Failover,
    /// Forgets failures of resources.
    Cleanup {
        /// Of one; none: of all.
        resource: Option<String>,
        /// On the node of this name; none: on all.
        node: Option<String>,
    },
    /// Ends a node by its fence devices, whatever it runs.
    Fence {
        /// Its name.
        node: String,
        /// Why.
        reason: String,
        /// Somebody has made sure that it is off: no device is needed. Refused for a node that takes part in the view.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        confirmed: bool,
        /// Whether it stays off, or is turned on again; none: as the desired state's `stonith_action` says.
        #[serde(skip_serializing_if = "Option::is_none")]
        stays_off: Option<bool>,
    },
    /// Has all fence devices of a node give it power again. Refused for a node that takes part in the view.
    TurnOn {
        /// Its name.
        node: String,
        /// Why.
        reason: String,
    },
    /// Sets an attribute of the node that is asked, until it starts anew.
    SetAttribute {
        /// Its name.
        name: String,
        /// Its value; none takes it back.
        value: Option<String>,
    },
}

/// What is read. Only variants with braces refuse unknown fields.
#[derive(Deserialize)]
#[serde(tag = "request", rename_all = "snake_case", deny_unknown_fields)]
enum Wire {
    Status {},
    Link {},
    Peers {},
    Stats {},
    Events {
        #[serde(default)]
        follow: bool,
        #[serde(default)]
        since: Option<u64>,
        #[serde(default)]
        limit: Option<u32>,
    },
    Snapshot {
        #[serde(default)]
        follow: bool,
    },
    Updates {},
    Wait {
        until: WaitCondition,
    },
    EventLog {},
    TestSession {
        step: TestStep,
    },
    Handover {
        ms: u32,
    },
    Quorum {},
    QuorumDevice {
        epoch: u64,
        votes: bool,
    },
    Discovery {
        step: DiscoveryStep,
    },
    Reload {
        #[serde(default)]
        dry_run: bool,
    },
    Keys {},
    MayChangeKeys {
        step: KeyStep,
        #[serde(default)]
        without: u64,
    },
    TakeKeys {
        #[serde(default)]
        without: u64,
    },
    State {
        #[serde(default)]
        at: Option<String>,
    },
    Propose {
        #[serde(default)]
        from: Option<String>,
        author: String,
        #[serde(default)]
        reason: String,
        value: String,
        #[serde(default)]
        whole: bool,
    },
    Inspect {
        wanted: String,
    },
    Failover {},
    Cleanup {
        #[serde(default)]
        resource: Option<String>,
        #[serde(default)]
        node: Option<String>,
    },
    Fence {
        node: String,
        #[serde(default)]
        reason: String,
        #[serde(default)]
        confirmed: bool,
        #[serde(default)]
        stays_off: Option<bool>,
    },
    TurnOn {
        node: String,
        #[serde(default)]
        reason: String,
    },
    SetAttribute {
        name: String,
        #[serde(default)]
        value: Option<String>,
    },
}

impl From<Wire> for Request {
    fn from(wire: Wire) -> Self {
        match wire {
            Wire::Status {} => Self::Status,
            Wire::Link {} => Self::Link,
            Wire::Peers {} => Self::Peers,
            Wire::Stats {} => Self::Stats,
            Wire::Events { follow, since, limit } => Self::Events { follow, since, limit },
            Wire::Snapshot { follow } => Self::Snapshot { follow },
            Wire::Updates {} => Self::Updates,
            Wire::Wait { until } => Self::Wait { until },
            Wire::TestSession { step } => Self::TestSession { step },
            Wire::EventLog {} => Self::EventLog,
            Wire::Handover { ms } => Self::Handover { ms },
            Wire::Quorum {} => Self::Quorum,
            Wire::QuorumDevice { epoch, votes } => Self::QuorumDevice { epoch, votes },
            Wire::Discovery { step } => Self::Discovery { step },
            Wire::Reload { dry_run } => Self::Reload { dry_run },
            Wire::Keys {} => Self::Keys,
            Wire::MayChangeKeys { step, without } => Self::MayChangeKeys { step, without },
            Wire::TakeKeys { without } => Self::TakeKeys { without },
            Wire::State { at } => Self::State { at },
            Wire::Propose { from, author, reason, value, whole } => {
                Self::Propose { from, author, reason, value, whole }
            }
            Wire::Inspect { wanted } => Self::Inspect { wanted },
            Wire::Failover {} => Self::Failover,
            Wire::Cleanup { resource, node } => Self::Cleanup { resource, node },
            Wire::Fence { node, reason, confirmed, stays_off } => {
                Self::Fence { node, reason, confirmed, stays_off }
            }
            Wire::TurnOn { node, reason } => Self::TurnOn { node, reason },
            Wire::SetAttribute { name, value } => Self::SetAttribute { name, value },
        }
    }
}
