//! What holds for the whole cluster, and what is wanted of each node.
//!
//! The names are Pacemaker's, with underscores. Deliberately not here: who is a member and how many votes there are;
//! that stands in the daemon's own configuration.

use core::net::IpAddr;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::resource::is_default;
use super::value::Value;
use crate::score::Score;

/// `[cluster]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Properties {
    /// What a part of the cluster without quorum does with its resources.
    pub no_quorum_policy: NoQuorumPolicy,
    /// Resources may run anywhere unless a constraint forbids it; false: nowhere unless one allows it.
    pub symmetric_cluster: bool,
    /// Nothing is touched or watched.
    pub maintenance_mode: bool,
    /// Everything stops.
    pub stop_all_resources: bool,
    /// What runs and is not configured any more is stopped.
    pub stop_orphan_resources: bool,
    /// Recurring monitors that are not configured any more are ended.
    pub stop_orphan_actions: bool,
    /// One start that fails keeps a resource away from the node; false: as `migration_threshold` says.
    pub start_failure_is_fatal: bool,
    /// Each node is asked what it runs before anything is started.
    pub enable_startup_probes: bool,
    /// How much of a node's capacity counts.
    pub placement_strategy: PlacementStrategy,
    /// One of two nodes takes over from a peer that is only silent. `None`: see [`Self::is_availability_first`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability_first: Option<bool>,
    /// It does so only while one of these answers a ping.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<IpAddr>,
    /// The warnings that an administrator has accepted, each as `KIND` or `KIND:NAME`. The planner does not read it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acknowledged: Vec<String>,

    /// How long a node may be unreachable before it is fenced, or without quorum before it stops anything, in ms.
    /// The default is not written, so that builds without this key can read an unchanged configuration.
    #[serde(skip_serializing_if = "is_default_grace")]
    pub grace_period_ms: u64,
    /// The node that a benchmark silences. Only the planner's copy has one. Its time in the grace period stays zero, its loss is not
    /// counted, and its watchdog is not relied on.
    #[serde(skip)]
    pub silenced: Option<String>,
    /// Lost nodes are fenced. Without it what needs fencing is taken for dead unseen.
    pub stonith_enabled: bool,
    /// What fencing does to a node.
    pub stonith_action: FenceAction,
    /// The longest that a fence agent may take for one action, in ms.
    pub stonith_timeout_ms: u64,
    /// After so many failures fencing of a node is tried again only from time to time.
    pub stonith_max_attempts: u32,
    /// A node that lost its quorum has ended itself by its watchdog after so long, in ms. 0: that is not counted on.
    pub stonith_watchdog_timeout_ms: u64,
    /// Several nodes are fenced at once.
    pub concurrent_fencing: bool,
    /// Nodes that were never seen are fenced before anything starts.
    pub startup_fencing: bool,
    /// A node with resources of higher priority is fenced so much later, in ms, when two halves shoot at each other.
    pub priority_fencing_delay_ms: u64,

    /// Actions at once in the cluster. 0: no limit but the nodes' own.
    pub batch_limit: u32,
    /// Actions at once on one node. 0: twice its processors.
    pub node_action_limit: u32,
    /// Live migrations at once on one node. `None`: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration_limit: Option<u32>,
    /// The longest an operation may take that does not say it itself, in ms. `None`: what its agent advises.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation_timeout_ms: Option<u64>,

    /// A node that was lost so often is in standby, as long as there is another one that can run something. 0: however often.
    pub node_failure_threshold: u32,
    /// So long after a node was last lost that is forgotten, in ms. 0: never.
    pub node_failure_timeout_ms: u64,

    /// What ran on a node that was shut down waits for it.
    pub shutdown_lock: bool,
    /// It waits no longer than this, in ms. 0: for ever.
    pub shutdown_lock_limit_ms: u64,

    /// What a node's health does to its resources.
    pub node_health_strategy: HealthStrategy,
    /// With `progressive` every node has this to begin with.
    pub node_health_base: Score,
    /// What green is worth with `progressive` and `custom`.
    pub node_health_green: Score,
    /// What yellow is worth with `progressive` and `custom`.
    pub node_health_yellow: Score,
    /// What red is worth with `progressive` and `custom`.
    pub node_health_red: Score,
}

impl Properties {
    /// Whether availability comes first. Pacemaker's way to ask for that, under `two_node`, is to turn off fencing and quorum.
    pub fn is_availability_first(&self, is_two_node: bool) -> bool {
        let is_implied = is_two_node && self.no_quorum_policy == NoQuorumPolicy::Ignore;
        !self.stonith_enabled && self.availability_first.unwrap_or(is_implied)
    }

    /// Adds what the heartbeat profile asks for. Only the planner's copy has that.
    pub const fn extend_grace(&mut self, extra_ms: u64) {
        self.grace_period_ms = self.grace_period_ms.saturating_add(extra_ms);
    }
}

const GRACE_PERIOD_MS: u64 = 3000;

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
const fn is_default_grace(period_ms: &u64) -> bool {
    *period_ms == GRACE_PERIOD_MS
}

impl Default for Properties {
    fn default() -> Self {
        Self {
            no_quorum_policy: NoQuorumPolicy::Stop,
            symmetric_cluster: true,
            maintenance_mode: false,
            stop_all_resources: false,
            stop_orphan_resources: true,
            stop_orphan_actions: true,
            start_failure_is_fatal: true,
            enable_startup_probes: true,
            placement_strategy: PlacementStrategy::Default,
            availability_first: None,
            gateways: Vec::new(),
            acknowledged: Vec::new(),
            grace_period_ms: GRACE_PERIOD_MS,
            silenced: None,
            stonith_enabled: true,
            stonith_action: FenceAction::Reboot,
            stonith_timeout_ms: 60_000,
            stonith_max_attempts: 10,
            stonith_watchdog_timeout_ms: 0,
            concurrent_fencing: true,
            startup_fencing: true,
            priority_fencing_delay_ms: 0,
            batch_limit: 0,
            node_action_limit: 0,
            migration_limit: None,
            operation_timeout_ms: None,
            node_failure_threshold: 0,
            node_failure_timeout_ms: 600_000,
            shutdown_lock: false,
            shutdown_lock_limit_ms: 0,
            node_health_strategy: HealthStrategy::None,
            node_health_base: Score::ZERO,
            node_health_green: Score::ZERO,
            node_health_yellow: Score::ZERO,
            node_health_red: Score::MINUS_INFINITY,
        }
    }
}

/// What a part of the cluster without quorum does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoQuorumPolicy {
    /// Stops everything.
    #[default]
    Stop,
    /// Keeps what it has, and starts nothing that it had not.
    Freeze,
    /// Demotes what is promoted, and stops everything else.
    Demote,
    /// Its nodes fence themselves.
    Suicide,
    /// Goes on as if it had quorum.
    Ignore,
}

/// How much of a node's capacity counts for placement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlacementStrategy {
    /// Nothing: of equal nodes the one with the fewest resources is taken.
    #[default]
    Default,
    /// A node must have room; of equal ones the one with the fewest resources is taken.
    Utilization,
    /// A node must have room; of equal ones the one with most room is taken.
    Balanced,
    /// A node must have room; resources are packed on as few nodes as can be.
    Minimal,
}

/// What fencing does to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FenceAction {
    /// Off and on again.
    #[default]
    Reboot,
    /// Off.
    Off,
}

/// What a node's health does to its resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthStrategy {
    /// Nothing.
    #[default]
    None,
    /// A red one has to go.
    MigrateOnRed,
    /// A yellow one has to go too.
    OnlyGreen,
    /// The sum of all health attributes and of `node_health_base` is a score for all resources.
    Progressive,
    /// The sum of all health attributes is.
    Custom,
}

/// One health attribute of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// All is well.
    Green,
    /// Something wants a look.
    Yellow,
    /// Something is broken.
    Red,
    /// A score of its own.
    #[serde(untagged)]
    Score(Score),
}

/// `[[node]]`: what is wanted of one node. Nodes of which nothing is wanted need not be here.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// Its name, as in the daemon's configuration.
    pub name: String,
    /// It runs no resources.
    #[serde(default, skip_serializing_if = "is_default")]
    pub standby: bool,
    /// What is on it is neither touched nor watched.
    #[serde(default, skip_serializing_if = "is_default")]
    pub maintenance: bool,
    /// What rules and colocations can ask for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// What it has room for, in units of the user's own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub utilization: BTreeMap<String, i64>,
    /// How it is, by what was looked at.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub health: BTreeMap<String, Health>,
}
