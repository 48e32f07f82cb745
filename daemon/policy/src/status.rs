//! What is true now: nodes, where each resource runs and in which role, what failed, what is under way.
//!
//! The coordinator puts it together from the installed view and from what all nodes report. It is text too, so that
//! `ringbeat simulate failover` can plan for a status that was written down. Deliberately not here: history. What an
//! operation did is told as what is true after it.

use core::net::IpAddr;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::desired::{Action, Health, Moment, Role, Value};
use super::score::Score;

/// All that the planner knows of the present.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Status {
    /// The time, for rules, bans that end, and failures that are forgotten.
    #[serde(default)]
    pub now: Moment,
    /// The installed view has quorum.
    #[serde(default = "yes")]
    pub quorate: bool,
    /// Its nodes have a majority of the votes. Without it there is no lease, whatever else gives quorum.
    #[serde(default = "yes")]
    pub majority: bool,
    /// Of two nodes one may go on alone, so no lease ever outlives the loss of the other one. What a lease would keep
    /// single is kept so by fencing then, if lost nodes are fenced.
    #[serde(default, skip_serializing_if = "is_false")]
    pub pair: bool,
    /// Every configured node. One that is not here runs nothing and can run nothing.
    #[serde(default, rename = "node")]
    pub nodes: Vec<NodeStatus>,
    /// What is known of resources on nodes.
    #[serde(default, rename = "instance", skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<Instance>,
    /// Resources that wait for a node that was shut down, as [`Plan::locks`](super::plan::Plan::locks) said.
    #[serde(default, rename = "lock", skip_serializing_if = "Vec::is_empty")]
    pub locks: Vec<Lock>,
}

fn yes() -> bool {
    true
}

impl Default for Status {
    fn default() -> Self {
        Self {
            now: Moment(0),
            quorate: true,
            majority: true,
            pair: false,
            nodes: Vec::new(),
            instances: Vec::new(),
            locks: Vec::new(),
        }
    }
}

impl Status {
    /// Whether the node with this name is a member that has reported.
    pub fn is_online(&self, node: &str) -> bool {
        self.nodes.iter().any(|it| it.name == node && it.state == NodeState::Online)
    }
}

/// One node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Whether it takes part.
    #[serde(default)]
    pub state: NodeState,
    /// It runs no resources until that failure is forgotten: something failed there, and `on_fail` is `standby`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub standby: bool,
    /// It was lost as often as `node_failure_threshold` says, and not long ago.
    #[serde(default, skip_serializing_if = "is_false")]
    pub flapping: bool,
    /// Its build cannot read the desired state. What runs there is stopped, and nothing new is started.
    #[serde(default, skip_serializing_if = "is_false")]
    pub outdated: bool,
    /// It wants to leave, and waits until nothing runs on it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub leaving: bool,
    /// It is unclean only for what it was told to leave running when it left.
    #[serde(default, skip_serializing_if = "is_false")]
    pub released: bool,
    /// Its daemon has ended without stopping its resources: after a failed stop, or as the peer of a sole survivor.
    #[serde(default, skip_serializing_if = "is_false")]
    pub left_blocked: bool,
    /// It is one of two nodes, and the other one continues without it by the tie-breaking vote.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lost_tie: bool,
    /// How long it has been lost, or a member without quorum, in ms. None: it is neither, or every delay is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable_ms: Option<u64>,
    /// It went missing while no view had quorum, so it may be about to rejoin.
    #[serde(default, skip_serializing_if = "is_false")]
    pub may_rejoin: bool,
    /// How long that may take, in ms, if it is not the usual time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin_ms: Option<u64>,
    /// Where partitions can fence each other: one without a majority waits for the first turn of its members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence_turn: Option<u32>,
    /// Whatever is not in [`Status::instances`] is known not to run there. False: it has to be looked for.
    #[serde(default = "yes")]
    pub probed: bool,
    /// The kernel's gate of services is shut there: what only the lease keeps single runs, and does not serve.
    #[serde(default, skip_serializing_if = "is_false")]
    pub silent: bool,
    /// Attributes that agents have written down for good; they go before the desired state's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, Value>,
    /// Attributes that last until the node starts anew; they go before all others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// The same for its health.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub health: BTreeMap<String, Health>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
fn is_false(value: &bool) -> bool {
    !*value
}

impl NodeStatus {
    /// A node in the view that runs nothing.
    pub fn online(name: &str) -> Self {
        Self {
            name: name.to_string(),
            state: NodeState::Online,
            standby: false,
            flapping: false,
            outdated: false,
            leaving: false,
            released: false,
            left_blocked: false,
            lost_tie: false,
            unreachable_ms: None,
            may_rejoin: false,
            rejoin_ms: None,
            fence_turn: None,
            probed: true,
            silent: false,
            notes: BTreeMap::new(),
            attributes: BTreeMap::new(),
            health: BTreeMap::new(),
        }
    }
}

/// Whether a node takes part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// In the installed view.
    #[default]
    Online,
    /// In the view, but it has not yet said what it runs: nothing is started there.
    Pending,
    /// Not in the view, and known to run nothing: it said that it goes, or it was fenced.
    Offline,
    /// It was lost. It may still run what it had, but for what only the lease keeps single.
    Unclean,
    /// Not heard since the cluster started: nobody knows what it runs.
    Unseen,
}

/// What is known of one resource, or one copy of it, on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// The resource's own name, not that of its group or clone.
    pub resource: String,
    /// The node.
    pub node: String,
    /// The number of the copy; only of globally unique clones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<u32>,
    /// What it is there. `stopped`: it was looked for, and does not run.
    #[serde(default)]
    pub role: Role,
    /// The last operation that failed. It stays here when the resource is stopped, until it is started there again or
    /// demoted, or somebody cleans up: `on_fail` counts for so long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<Failed>,
    /// Somebody has cleaned up, and its agent has yet to say whether it is well: until then it is left alone.
    #[serde(default, skip_serializing_if = "is_false")]
    pub cleaned: bool,
    /// Failures since the last cleanup.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub fail_count: u32,
    /// It did not start there since the last cleanup.
    #[serde(default, skip_serializing_if = "is_false")]
    pub start_failed: bool,
    /// Its agent reported there that another attempt is of no use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard_error: Option<HardError>,
    /// When it last failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Moment>,
    /// An action that was begun and whose result is not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<Action>,
    /// How far a live migration has come at this end of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
    /// How much the agent wants it promoted there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion_score: Option<Score>,
    /// The configuration is another one than it was started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<Changed>,
    /// The intervals of the monitors that watch it, in ms.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub monitors: Vec<u64>,
    /// The addresses that it may hold there. None: the configured one, if it is an address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// No lease ends it: fencing was to keep it single when it was started there.
    #[serde(default, skip_serializing_if = "is_false")]
    pub unleased: bool,
    /// What was last done to this copy of a clone with `notify`, if the others may not have heard of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub untold: Option<Action>,
    /// Only its failures are known, from before the node started anew: whether it runs there has still to be looked for.
    #[serde(default, skip_serializing_if = "is_false")]
    pub unsought: bool,
    /// An earlier daemon has left it so, or the record may be stale. It is probed, and nothing is done to it or built on it until then.
    #[serde(default, skip_serializing_if = "is_false")]
    pub unverified: bool,
    /// It is a primary behind a shut gate, and another node may have been promoted since the gate was last open.
    #[serde(default, skip_serializing_if = "is_false")]
    pub superseded: bool,
}

impl Status {
    /// Whether a superseded primary has a successor on a member. The other instances were notified of its loss then, and are not
    /// notified of its demotion and its stop.
    pub fn is_replaced(&self, instance: &Instance) -> bool {
        let is_online =
            |name: &str| self.nodes.iter().any(|node| node.name == name && node.state == NodeState::Online);
        let is_successor = |other: &Instance| {
            other.resource == instance.resource
                && other.role == Role::Promoted
                && !other.superseded
                && is_online(&other.node)
        };
        instance.superseded && self.instances.iter().any(is_successor)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
fn is_zero(value: &u32) -> bool {
    *value == 0
}

/// Where a failure is permanent, by the agent's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HardError {
    /// On the node: `OCF_ERR_ARGS`, `OCF_ERR_UNIMPLEMENTED`, `OCF_ERR_PERM` or `OCF_ERR_INSTALLED`.
    Node,
    /// On all nodes: `OCF_ERR_CONFIGURED`.
    Cluster,
}

/// An operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failed {
    /// What it was.
    pub action: Action,
    /// Of a recurring monitor: its interval, in ms.
    #[serde(default, skip_serializing_if = "is_zero_ms")]
    pub interval_ms: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
fn is_zero_ms(value: &u64) -> bool {
    *value == 0
}

/// What one end knows of a live migration. A failure there, or a stop, takes it back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Migration {
    /// At the source: `migrate_to` was ordered. Unless it is in flight it has never begun.
    Ordered,
    /// At the source: `migrate_to` has succeeded.
    Sent,
    /// At the target: it may come at any time, or be there, and `migrate_from` has yet to end.
    Awaited,
    /// At the target: `migrate_from` has succeeded.
    Arrived,
}

impl Migration {
    /// Something of the resource may be at this end, but it cannot be said to run there.
    pub const fn is_partial(self) -> bool {
        matches!(self, Self::Sent | Self::Awaited)
    }
}

/// What a changed configuration asks of a running resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Changed {
    /// The agent can take it over while it runs.
    Reload,
    /// It has to be started anew.
    Restart,
}

/// A resource that waits for the node that it was on when that was shut down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lock {
    /// The resource.
    pub resource: String,
    /// Its node.
    pub node: String,
    /// When the node was shut down.
    pub since: Moment,
}
