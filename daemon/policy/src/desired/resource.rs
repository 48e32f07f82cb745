//! Resources, groups, clones and templates, as a user writes them.
//!
//! What is left out is taken from the template, then from the group or clone around the resource, then from
//! `[defaults]`, then from the defaults that are named here. Deliberately not here: what an agent makes of its
//! parameters.

use core::net::IpAddr;
use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Desired;
use super::constraint::{is_yes, yes};
use super::value::Value;
use crate::score::Score;

/// `[[resource]]`, and `[[template]]`: one thing that is started, watched and stopped.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resource {
    /// Its name; groups, clones, tags and templates share the same names.
    pub name: String,
    /// Takes whatever is not written here from this template.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// Who runs it. It may only be missing where the template has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// The agent: `heartbeat:nginx` (ocf), the unit (systemd), the script (lsb). The built-in kinds have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// What the agent is told.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, Value>,
    /// How each action is run; an action that is not here has the kind's defaults.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<Operation>,
    /// How the cluster treats it.
    #[serde(default, skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
    /// What it needs of a node's capacity, by the names of the nodes' `utilization`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub utilization: BTreeMap<String, i64>,
}

/// Who runs a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A service address; parameters `address` (with its prefix) and, optionally, `interface`.
    Address,
    /// A process that the daemon runs; parameter `command`, a list without a shell.
    Service,
    /// A unit of systemd.
    Systemd,
    /// An agent after the OCF standard.
    Ocf,
    /// A script in `/etc/init.d`.
    Lsb,
    /// PostgreSQL with replicas and a floating IP. [`Desired::expand`] replaces it by what it stands for.
    Postgres,
}

/// What is done to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Start it.
    Start,
    /// Stop it.
    Stop,
    /// Ask how it is: once as a probe, or again and again.
    Monitor,
    /// Make it promoted.
    Promote,
    /// Make it unpromoted.
    Demote,
    /// Tell a copy of a clone what happens to the others.
    Notify,
    /// Take over changed parameters without a restart.
    ReloadAgent,
    /// Hand it over alive, on the node that has it.
    MigrateTo,
    /// Take it over alive.
    MigrateFrom,
}

/// What a resource is on a node, or is wanted to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Not running.
    #[default]
    Stopped,
    /// Running; of a resource that cannot be promoted.
    Started,
    /// Running, and not promoted.
    Unpromoted,
    /// Running, and promoted.
    Promoted,
}

/// One action of a resource: how often, how long, and what if it fails.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Operation {
    /// The action.
    pub action: Action,
    /// Between two monitors, in ms. 0: it runs once, when it is needed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub interval_ms: u64,
    /// The longest that it may take, in ms. Default: `[cluster]`'s `operation_timeout_ms`, or else the agent's advice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// A monitor that runs in this role only. Default: whenever it is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// What happens if it fails. Default: `fence` for a stop (`block` without fencing), else `restart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_fail: Option<OnFail>,
    /// How thorough a monitor is (`OCF_CHECK_LEVEL`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub depth: u8,
}

/// What happens when an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFail {
    /// Nothing: it counts as a success. Of a stop, where only the lease keeps it single: as `block`.
    Ignore,
    /// Demote it, and promote it again; for a monitor of the promoted role and for `promote`.
    Demote,
    /// Stop it and start it again, here or elsewhere.
    Restart,
    /// Move everything away from the node.
    Standby,
    /// Fence the node.
    Fence,
    /// Stop it, and start it nowhere.
    Stop,
    /// Touch it no more until somebody cleans up.
    Block,
}

/// How the cluster treats a resource; of a group, clone or template for all that is in it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Meta {
    /// How much it wants to stay where it is. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_stickiness: Option<Score>,
    /// After so many failures it leaves a node. 0: never. Default: after a crash loop, or five failures in ten minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration_threshold: Option<u32>,
    /// Failures are forgotten so long after the last one, in ms. Default: never, 0 too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_timeout_ms: Option<u64>,
    /// The most that it may become. Default: all that it can be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_role: Option<Role>,
    /// False: it is watched, and left as it is. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_managed: Option<bool>,
    /// True: it is neither touched nor watched. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<bool>,
    /// Resources with more are placed first, and keep running where not all can. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<Score>,
    /// What to do if it is found active more often than it may be. Default: `stop_unexpected` for what the lease keeps
    /// single (all but one were silent, and that one goes on), else `stop_start`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multiple_active: Option<MultipleActive>,
    /// It can move alive (`migrate_to` and `migrate_from`). Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_migrate: Option<bool>,
    /// False: colocations in which it follows do not move what it follows. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub critical: Option<bool>,
    /// The health of nodes does not count for it: for the agents that watch that health. Default: false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_unhealthy_nodes: Option<bool>,
    /// What keeps it single. Default: `lease` for addresses and services, else `required`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// How long its node may be unreachable before it is taken over, in ms. Default: 0 under a lease unless it is promoted,
    /// else `grace_period_ms`. Fencing never comes before the grace period is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover_delay_ms: Option<u64>,
    /// How long another node must have been preferred before it moves there, in ms. Default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failback_delay_ms: Option<u64>,
    /// False: only the monitors among its operations watch it. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_monitor: Option<bool>,
    /// False: failed starts stand until a cleanup, even if they leave it without a node. Default: true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_failed_starts: Option<bool>,
}

/// What keeps a resource from running twice when its node is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fence {
    /// The lease in the kernel: it starts elsewhere in the first view without the lost node. Only what the kernel's
    /// gate can isolate may rely on it: addresses and services. See [`Desired::fence`] for what they do by themselves.
    Lease,
    /// It starts elsewhere once the lost node is fenced.
    Required,
    /// Nothing: it may run twice without harm.
    None,
}

/// What to do with a resource that is active more often than it may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MultipleActive {
    /// Stop all, then start one.
    StopStart,
    /// Stop those that are too many; the one in its place goes on.
    StopUnexpected,
    /// Stop all. One starts again with the next plan only.
    StopOnly,
    /// Touch none until somebody cleans up.
    Block,
}

/// `[[group]]`: resources that run on one node, started in their order and stopped in the opposite one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The names of its resources, the first to start first.
    pub members: Vec<String>,
    /// False: the members start and stop in parallel.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub ordered: bool,
    /// False: the members may run on different nodes.
    #[serde(default = "yes", skip_serializing_if = "is_yes")]
    pub colocated: bool,
    /// For all members that do not say it themselves.
    #[serde(default, skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

impl Default for Group {
    fn default() -> Self {
        Self {
            name: String::new(),
            members: Vec::new(),
            ordered: true,
            colocated: true,
            meta: Meta::default(),
        }
    }
}

/// `[[clone]]`: a resource or a group that runs in several copies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clone {
    /// Its name.
    pub name: String,
    /// The resource or group that is copied.
    pub of: String,
    /// Copies in the cluster. Default: one for each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clone_max: Option<u32>,
    /// Instances that must run before a resource that is ordered after the clone may. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clone_min: Option<u32>,
    /// Copies on one node. Default: 1; more only if they are globally unique.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clone_node_max: Option<u32>,
    /// Each copy is a thing of its own with a number, and not one like the others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub globally_unique: bool,
    /// Where it waits for another clone, or goes with it, each copy looks at the one on its own node alone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub interleave: bool,
    /// The copies are told before and after others start, stop or change their role.
    #[serde(default, skip_serializing_if = "is_default")]
    pub notify: bool,
    /// Copies start one after the other.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ordered: bool,
    /// Copies can be promoted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub promotable: bool,
    /// Promoted copies in the cluster. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_max: Option<u32>,
    /// Promoted copies on one node. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_node_max: Option<u32>,
    /// For all copies that do not say it themselves.
    #[serde(default, skip_serializing_if = "Meta::is_empty")]
    pub meta: Meta,
}

/// `[[tag]]`: a name for several resources at once, in constraints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tag {
    /// Its name.
    pub name: String,
    /// What it stands for.
    pub members: Vec<String>,
}

impl Meta {
    /// Nothing is said.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// These, and from `outer` what is not said here.
    #[must_use]
    pub fn or(&self, outer: &Self) -> Self {
        Self {
            resource_stickiness: self.resource_stickiness.or(outer.resource_stickiness),
            migration_threshold: self.migration_threshold.or(outer.migration_threshold),
            failure_timeout_ms: self.failure_timeout_ms.or(outer.failure_timeout_ms),
            target_role: self.target_role.or(outer.target_role),
            is_managed: self.is_managed.or(outer.is_managed),
            maintenance: self.maintenance.or(outer.maintenance),
            priority: self.priority.or(outer.priority),
            multiple_active: self.multiple_active.or(outer.multiple_active),
            allow_migrate: self.allow_migrate.or(outer.allow_migrate),
            critical: self.critical.or(outer.critical),
            allow_unhealthy_nodes: self.allow_unhealthy_nodes.or(outer.allow_unhealthy_nodes),
            fence: self.fence.or(outer.fence),
            takeover_delay_ms: self.takeover_delay_ms.or(outer.takeover_delay_ms),
            failback_delay_ms: self.failback_delay_ms.or(outer.failback_delay_ms),
            default_monitor: self.default_monitor.or(outer.default_monitor),
            retry_failed_starts: self.retry_failed_starts.or(outer.retry_failed_starts),
        }
    }
}

impl Desired {
    /// What keeps a resource of this kind single, with what was said of it. `pair`: see
    /// [`Status::pair`](crate::Status::pair).
    ///
    /// An address never runs twice without harm, and where nobody is fenced only the lease is left to keep it single.
    pub fn fence(&self, kind: Option<Kind>, said: Option<Fence>, pair: bool) -> Fence {
        let can_fence = self.cluster.stonith_enabled;
        let usual = match kind.map_or(Fence::Required, Kind::fence) {
            Fence::Lease if pair && can_fence => Fence::Required,
            usual => usual,
        };
        let fits = |said: &Fence| match said {
            // Said for a group, or for all: the kernel can isolate some of them only.
            Fence::Lease => kind.map(Kind::fence) == Some(Fence::Lease),
            Fence::Required => can_fence || kind != Some(Kind::Address),
            Fence::None => kind != Some(Kind::Address),
        };
        said.filter(fits).unwrap_or(usual)
    }

    /// The same for a resource with what its template says, which may also [ask for the lease](Resource::is_leased_agent).
    pub fn fence_of(&self, resource: &Resource, said: Option<Fence>, pair: bool) -> Fence {
        if resource.is_leased_agent() { Fence::Lease } else { self.fence(resource.kind, said, pair) }
    }

    /// The names of the OCF resources and systemd units that the lease protects.
    pub fn leased_agents(&self) -> impl Iterator<Item = &str> {
        self.leased_where(Resource::is_leased_agent)
    }

    /// The names of the resources whose primary the lease protects.
    pub fn leased_primaries(&self) -> impl Iterator<Item = &str> {
        self.leased_where(Resource::has_leased_primary)
    }

    fn leased_where(&self, is_wanted: fn(&Resource) -> bool) -> impl Iterator<Item = &str> {
        let asking = self.resources.iter().filter(|resource| resource.meta.fence == Some(Fence::Lease));
        asking.filter(move |resource| is_wanted(&self.whole(resource))).map(|resource| &*resource.name)
    }

    /// The meta attributes of all resources, templates, groups and clones, and the defaults.
    pub fn metas(&self) -> impl Iterator<Item = &Meta> {
        let metas = self.resources.iter().chain(&self.templates).map(|it| &it.meta);
        let metas =
            metas.chain(self.groups.iter().map(|it| &it.meta)).chain(self.clones.iter().map(|it| &it.meta));
        metas.chain([&self.defaults])
    }

    /// The grace period or the longest takeover delay, in ms.
    pub fn longest_delay_ms(&self) -> u64 {
        let delays = self.metas().filter_map(|meta| meta.takeover_delay_ms);
        delays.fold(self.cluster.grace_period_ms, u64::max)
    }

    /// A resource with what its template says.
    pub fn whole<'a>(&self, resource: &'a Resource) -> Cow<'a, Resource> {
        let template =
            self.templates.iter().find(|template| Some(&template.name) == resource.template.as_ref());
        template.map_or(Cow::Borrowed(resource), |template| Cow::Owned(resource.over(template)))
    }
}

impl Resource {
    /// The address that it holds where it runs, if it is one; of a resource with what its template says.
    pub fn address(&self) -> Option<IpAddr> {
        let text = self.parameters.get("address").filter(|_| self.kind == Some(Kind::Address))?.text()?;
        let (address, prefix) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let longest = if address.is_ipv4() { 32 } else { 128 };
        (prefix.parse::<u8>().ok()? <= longest).then_some(address)
    }

    /// Whether it is an OCF resource or a systemd unit that asks for the lease itself; of a resource with what its template says.
    /// A lease that such a resource only inherits means fencing.
    pub fn is_leased_agent(&self) -> bool {
        self.kind.is_some_and(Kind::has_lease_on_request) && self.meta.fence == Some(Fence::Lease)
    }

    /// The same for an OCF resource, of which the lease protects the promoted instance.
    pub fn has_leased_primary(&self) -> bool {
        self.kind == Some(Kind::Ocf) && self.is_leased_agent()
    }

    /// Whether a parameter is set to true.
    pub fn flag(&self, name: &str) -> bool {
        self.parameters.get(name).and_then(Value::text) == Some("true")
    }

    /// This resource with what its template says and it does not; operations are added by action, interval and role.
    #[must_use]
    pub fn over(&self, template: &Self) -> Self {
        let same = |one: &Operation, other: &Operation| {
            (one.action, one.interval_ms, one.role) == (other.action, other.interval_ms, other.role)
        };
        let added =
            template.operations.iter().filter(|theirs| !self.operations.iter().any(|own| same(own, theirs)));
        let with = |own: &BTreeMap<String, Value>, theirs: &BTreeMap<String, Value>| {
            let mut all = theirs.clone();
            all.extend(own.clone());
            all
        };
        let mut utilization = template.utilization.clone();
        utilization.extend(self.utilization.clone());
        let kind: Option<Kind> = self.kind.or(template.kind);
        let mut meta: Meta = self.meta.or(&template.meta);
        let inherits_lease: bool = self.meta.fence.is_none() && meta.fence == Some(Fence::Lease);
        if inherits_lease && kind.is_some_and(Kind::has_lease_on_request) {
            meta.fence = Some(Fence::Required);
        }
        Self {
            name: self.name.clone(),
            template: None,
            kind,
            agent: self.agent.clone().or_else(|| template.agent.clone()),
            parameters: with(&self.parameters, &template.parameters),
            operations: self.operations.iter().chain(added).cloned().collect(),
            meta,
            utilization,
        }
    }
}

impl Action {
    /// Its name, as in files.
    pub fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Monitor => "monitor",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Notify => "notify",
            Self::ReloadAgent => "reload_agent",
            Self::MigrateTo => "migrate_to",
            Self::MigrateFrom => "migrate_from",
        }
    }
}

impl Role {
    /// Its name, as in files.
    pub fn word(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Started => "started",
            Self::Unpromoted => "unpromoted",
            Self::Promoted => "promoted",
        }
    }

    /// It runs, in whatever role.
    pub fn is_active(self) -> bool {
        self != Self::Stopped
    }
}

impl Kind {
    /// Whether the lease can protect it, but only if the resource itself says so.
    pub const fn has_lease_on_request(self) -> bool {
        matches!(self, Self::Ocf | Self::Systemd)
    }

    /// What keeps a resource of this kind single, unless it says otherwise.
    pub fn fence(self) -> Fence {
        match self {
            Self::Address | Self::Service | Self::Postgres => Fence::Lease,
            Self::Systemd | Self::Ocf | Self::Lsb => Fence::Required,
        }
    }
}

/// What need not be written.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
