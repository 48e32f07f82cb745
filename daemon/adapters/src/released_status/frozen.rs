//! The status as 0.2.0 reads it. Never add a field or a word: released commands refuse what they do not know.
//!
//! A new fact goes into `StatusDetails`. A new variant gets the nearest existing word here.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_core::policy::desired::{Action, Health, Moment, Role, Value};
use ringbeat_core::policy::status::{
    Changed, Failed, HardError, Instance, Lock, Migration, NodeState, NodeStatus,
};
use ringbeat_core::policy::{Score, Status};
use serde::Serialize;

type Word = &'static str;

#[derive(Serialize)]
pub(super) struct FrozenStatus {
    now: Moment,
    quorate: bool,
    majority: bool,
    #[serde(skip_serializing_if = "is_default")]
    pair: bool,
    node: Vec<FrozenNode>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    instance: Vec<FrozenInstance>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    lock: Vec<FrozenLock>,
}

impl From<Status> for FrozenStatus {
    fn from(it: Status) -> Self {
        Self {
            now: it.now,
            quorate: it.quorate,
            majority: it.majority,
            pair: it.pair,
            node: it.nodes.into_iter().map(Into::into).collect(),
            instance: it.instances.into_iter().map(Into::into).collect(),
            lock: it.locks.into_iter().map(Into::into).collect(),
        }
    }
}

#[derive(Serialize)]
struct FrozenNode {
    name: String,
    state: Word,
    #[serde(skip_serializing_if = "is_default")]
    standby: bool,
    #[serde(skip_serializing_if = "is_default")]
    flapping: bool,
    #[serde(skip_serializing_if = "is_default")]
    outdated: bool,
    #[serde(skip_serializing_if = "is_default")]
    leaving: bool,
    #[serde(skip_serializing_if = "is_default")]
    released: bool,
    #[serde(skip_serializing_if = "is_default")]
    left_blocked: bool,
    unreachable_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    may_rejoin: bool,
    probed: bool,
    #[serde(skip_serializing_if = "is_default")]
    silent: bool,
    #[serde(skip_serializing_if = "is_default")]
    notes: BTreeMap<String, Value>,
    #[serde(skip_serializing_if = "is_default")]
    attributes: BTreeMap<String, Value>,
    #[serde(skip_serializing_if = "is_default")]
    health: BTreeMap<String, Health>,
}

impl From<NodeStatus> for FrozenNode {
    fn from(it: NodeStatus) -> Self {
        Self {
            name: it.name,
            state: state(it.state),
            standby: it.standby,
            flapping: it.flapping,
            outdated: it.outdated,
            leaving: it.leaving,
            released: it.released,
            left_blocked: it.left_blocked,
            unreachable_ms: it.unreachable_ms,
            may_rejoin: it.may_rejoin,
            probed: it.probed,
            silent: it.silent,
            notes: it.notes,
            attributes: it.attributes,
            health: it.health,
        }
    }
}

#[derive(Serialize)]
struct FrozenInstance {
    resource: String,
    node: String,
    copy: Option<u32>,
    role: Word,
    failed: Option<FrozenFailure>,
    #[serde(skip_serializing_if = "is_default")]
    cleaned: bool,
    #[serde(skip_serializing_if = "is_default")]
    fail_count: u32,
    #[serde(skip_serializing_if = "is_default")]
    start_failed: bool,
    hard_error: Option<Word>,
    last_failure: Option<Moment>,
    in_flight: Option<Word>,
    migration: Option<Word>,
    promotion_score: Option<Score>,
    changed: Option<Word>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    monitors: Vec<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<IpAddr>,
    #[serde(skip_serializing_if = "is_default")]
    unleased: bool,
    untold: Option<Word>,
    #[serde(skip_serializing_if = "is_default")]
    unsought: bool,
    #[serde(skip_serializing_if = "is_default")]
    unverified: bool,
}

impl From<Instance> for FrozenInstance {
    fn from(it: Instance) -> Self {
        Self {
            resource: it.resource,
            node: it.node,
            copy: it.copy,
            role: role(it.role),
            failed: it.failed.map(Into::into),
            cleaned: it.cleaned,
            fail_count: it.fail_count,
            start_failed: it.start_failed,
            hard_error: it.hard_error.map(error_scope),
            last_failure: it.last_failure,
            in_flight: it.in_flight.map(action),
            migration: it.migration.map(migration),
            promotion_score: it.promotion_score,
            changed: it.changed.map(change),
            monitors: it.monitors,
            addresses: it.addresses,
            unleased: it.unleased,
            untold: it.untold.map(action),
            unsought: it.unsought,
            unverified: it.unverified,
        }
    }
}

#[derive(Serialize)]
struct FrozenFailure {
    action: Word,
    #[serde(skip_serializing_if = "is_default")]
    interval_ms: u64,
}

impl From<Failed> for FrozenFailure {
    fn from(it: Failed) -> Self {
        Self { action: action(it.action), interval_ms: it.interval_ms }
    }
}

#[derive(Serialize)]
struct FrozenLock {
    resource: String,
    node: String,
    since: Moment,
}

impl From<Lock> for FrozenLock {
    fn from(it: Lock) -> Self {
        Self { resource: it.resource, node: it.node, since: it.since }
    }
}

const fn state(it: NodeState) -> Word {
    match it {
        NodeState::Online => "online",
        NodeState::Pending => "pending",
        NodeState::Offline => "offline",
        NodeState::Unclean => "unclean",
        NodeState::Unseen => "unseen",
    }
}

const fn role(it: Role) -> Word {
    match it {
        Role::Stopped => "stopped",
        Role::Started => "started",
        Role::Unpromoted => "unpromoted",
        Role::Promoted => "promoted",
    }
}

const fn action(it: Action) -> Word {
    match it {
        Action::Start => "start",
        Action::Stop => "stop",
        Action::Monitor => "monitor",
        Action::Promote => "promote",
        Action::Demote => "demote",
        Action::Notify => "notify",
        Action::ReloadAgent => "reload_agent",
        Action::MigrateTo => "migrate_to",
        Action::MigrateFrom => "migrate_from",
    }
}

const fn migration(it: Migration) -> Word {
    match it {
        Migration::Ordered => "ordered",
        Migration::Sent => "sent",
        Migration::Awaited => "awaited",
        Migration::Arrived => "arrived",
    }
}

const fn error_scope(error: HardError) -> Word {
    match error {
        HardError::Node => "node",
        HardError::Cluster => "cluster",
    }
}

const fn change(it: Changed) -> Word {
    match it {
        Changed::Reload => "reload",
        Changed::Restart => "restart",
    }
}

/// The configuration's own types are written as they are. A new variant stops the build here, and needs a frozen form.
const _: fn(Health, Value) = |health, value| {
    let (Health::Green | Health::Yellow | Health::Red | Health::Score(_)) = health;
    let (Value::Text(_) | Value::List(_)) = value;
};

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
