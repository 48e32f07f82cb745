//! What the cluster is wanted to be: resources, constraints, nodes and properties, as one value.
//!
//! It is what `ringbeat config apply FILE` reads, what the nodes keep a copy of, and what the planner plans for: the
//! same names everywhere. Reading a file (TOML) or a message (JSON) into it finds unknown keys and wrong types;
//! [`Desired::check`] finds all other faults. The order of resources in the file matters: of equal ones the first is
//! placed first.
//!
//! Deliberately not here: formats that do not tell their types, for scores, values and what is left out need them.

mod address;
mod alert;
mod built_in;
mod check;
mod claim;
mod constraint;
mod defaults;
mod device;
mod environment;
mod instances;
mod memory;
mod migration;
mod notes;
mod notify;
mod operations;
mod outlets;
mod pattern;
mod postgres;
mod property;
mod reach;
mod resource;
mod route;
mod routing_rule;
mod rule;
mod time_zone;
mod track;
mod value;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use address::{VIRTUAL_MACS_MAX, is_link_local};
pub use alert::{ALERTS_MAX, Alert, AlertClass, RECIPIENTS_MAX};
pub use built_in::{ADDRESS as ADDRESS_PARAMETERS, NODE_ADDRESSES_MAX, SERVICE_PARAMETERS};
pub use check::{
    CONSTRAINTS_MAX, COPIES_MAX, DEVICES_MAX, Fault, MEMBERS_MAX, NAME_BYTES_MAX, OPERATIONS_MAX,
    RESOURCES_MAX, RULE_DEPTH_MAX, VALUE_BYTES_MAX, VALUES_MAX,
};
pub use claim::{CLAIM_CALLS_PER_HOUR, CLAIMS_MAX, ProviderClaim};
pub use constraint::{Colocation, Discovery, Location, Order, OrderKind, ResourceSet};
pub use defaults::{DEFAULT_STICKINESS, DEFAULT_TIMEOUT_MS, FAILURE_WINDOW_S, WINDOW_FAILURES_MAX};
pub use device::{Device, FenceDevice, FenceLevel, Level};
pub use environment::{ENVIRONMENT_BYTES_MAX, is_reserved_variable, is_variable_name};
pub use instances::CLONE_INSTANCES_MAX;
pub use memory::{FAILURES_MAX, FENCINGS_MAX, Failures, Fencing, Losses, Memory};
pub use migration::{Migration, MigrationPhase};
pub use notes::{NOTES_MAX, Notes};
pub use notify::{NOTIFY_SCRIPTS_MAX, NotifyScript, NotifyState, STATE_PLACEHOLDER};
pub use operations::known_operations;
pub use operations::{OperationKind, OperationPhase, StoredOperation};
pub use pattern::ResourcePattern;
pub use postgres::{POSTGRES_AGENT, implied_names};
pub use property::{
    FenceAction, Health, HealthStrategy, NoQuorumPolicy, Node, PlacementStrategy, Properties,
};
pub use reach::{REACH_ADDRESSES_MAX, REACHES_MAX, Reach};
pub use resource::{
    Action, Clone, Fence, Group, Kind, Meta, MultipleActive, OnFail, Operation, Resource, Role, Tag,
};
pub use route::{ROUTES_MAX, Route, RouteKind};
pub use routing_rule::RoutingRule;
pub use rule::{AttributeTest, CalendarTest, Comparison, Condition, Facts, Period, Rule, ValueKind};
pub use time_zone::TimeZone;
pub use track::{TRACKS_MAX, Track};
pub use value::{Calendar, Moment, Value};

/// The whole desired state. An empty one is a cluster without resources.
#[derive(std::clone::Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Desired {
    /// What holds for the whole cluster.
    #[serde(default)]
    pub cluster: Properties,
    /// For all resources that do not say it themselves.
    #[serde(default, skip_serializing_if = "Meta::is_empty")]
    pub defaults: Meta,
    /// Environment variables of OCF agents, LSB scripts and fence agents.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub agent_environment: BTreeMap<String, Value>,
    /// What is wanted of nodes.
    #[serde(default, rename = "node", skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Node>,
    /// What resources can build on.
    #[serde(default, rename = "template", skip_serializing_if = "Vec::is_empty")]
    pub templates: Vec<Resource>,
    /// The resources.
    #[serde(default, rename = "resource", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<Resource>,
    /// Resources that stay together.
    #[serde(default, rename = "group", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<Group>,
    /// Resources and groups in several copies.
    #[serde(default, rename = "clone", skip_serializing_if = "Vec::is_empty")]
    pub clones: Vec<Clone>,
    /// Names for several resources.
    #[serde(default, rename = "tag", skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<Tag>,
    /// Where resources may run.
    #[serde(default, rename = "location", skip_serializing_if = "Vec::is_empty")]
    pub locations: Vec<Location>,
    /// Which run together.
    #[serde(default, rename = "colocation", skip_serializing_if = "Vec::is_empty")]
    pub colocations: Vec<Colocation>,
    /// Which wait for which.
    #[serde(default, rename = "order", skip_serializing_if = "Vec::is_empty")]
    pub orders: Vec<Order>,
    /// What turns nodes off.
    #[serde(default, rename = "fence_device", skip_serializing_if = "Vec::is_empty")]
    pub fence_devices: Vec<FenceDevice>,
    /// Devices that belong together.
    #[serde(default, rename = "fence_level", skip_serializing_if = "Vec::is_empty")]
    pub fence_levels: Vec<FenceLevel>,
    /// Whom nodes should reach.
    #[serde(default, rename = "reach", skip_serializing_if = "Vec::is_empty")]
    pub reaches: Vec<Reach>,
    /// Scripts that run on events.
    #[serde(default, rename = "alert", skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<Alert>,
    /// Checks that set node attributes.
    #[serde(default, rename = "track", skip_serializing_if = "Vec::is_empty")]
    pub tracks: Vec<Track>,
    /// Scripts that run when a node's state for a resource changes.
    #[serde(default, rename = "notify", skip_serializing_if = "Vec::is_empty")]
    pub notify_scripts: Vec<NotifyScript>,
    /// Set while another cluster engine has the resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
    /// What agents have written down, and what the cluster remembers. It stands in no file.
    #[serde(skip)]
    pub notes: Notes,
}

impl Desired {
    /// Whether they differ in their notes at the most.
    pub fn wants_the_same(&self, other: &Self) -> bool {
        let Self {
            cluster,
            defaults,
            agent_environment,
            nodes,
            templates,
            resources,
            groups,
            clones,
            tags,
            locations,
            colocations,
            orders,
            fence_devices,
            fence_levels,
            reaches,
            alerts,
            tracks,
            notify_scripts,
            migration,
            notes: _,
        } = self;
        (cluster, defaults, nodes) == (&other.cluster, &other.defaults, &other.nodes)
            && (templates, resources) == (&other.templates, &other.resources)
            && (groups, clones, tags) == (&other.groups, &other.clones, &other.tags)
            && (locations, colocations, orders) == (&other.locations, &other.colocations, &other.orders)
            && (fence_devices, fence_levels, reaches)
                == (&other.fence_devices, &other.fence_levels, &other.reaches)
            && (alerts, tracks, notify_scripts) == (&other.alerts, &other.tracks, &other.notify_scripts)
            && *agent_environment == other.agent_environment
            && *migration == other.migration
    }
}
