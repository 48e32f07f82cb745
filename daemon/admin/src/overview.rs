//! What runs where, and why something does not: what is true beside what is wanted.
//!
//! The planner says what comes next and why, on the same two texts as the daemon's. Deliberately not here: how it is printed.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use ringbeat_control::{
    ActReport, FailedAction, FailoverPhase, FailoverReport, FenceDeviceReport, InstanceAction, InstanceState,
    StateReport, StoreState,
};
use ringbeat_policy::desired::{Action, Desired, Fence, Resource, Role};
use ringbeat_policy::plan;
use ringbeat_policy::plan::{Placement, Plan, Step, Task};
use ringbeat_policy::signal::{NodeSignal, SignalKind};
use ringbeat_policy::status::{Instance, Migration, NodeState, NodeStatus, Status};
use serde::Serialize;

use crate::outlook::{is_felt, named};
use crate::replicas::ServerReport;
use crate::resource_index::ResourceIndex;

const NO_QUORUM: &str = "no quorum; it may run on other nodes";
const NO_RING: &str = "the ring is not operational; see `ringbeat status`";

/// Why the configuration and the status on this node may be out of date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stale {
    /// Other nodes may have quorum, and have gone on.
    NoQuorum,
    /// The configuration is the one on this node's disk: since the daemon's start no majority has confirmed it.
    Unconfirmed {
        /// The state of the store, as in `short of votes`.
        standing: StoreState,
    },
}

impl Stale {
    /// None if this node's state is current.
    pub fn of(quorate: bool, report: &StateReport) -> Option<Self> {
        if !quorate {
            return Some(Self::NoQuorum);
        }
        unconfirmed_version(report).map(|_| Self::Unconfirmed { standing: report.standing })
    }

    /// The warning for the user.
    pub fn reason(&self) -> String {
        match self {
            Self::NoQuorum => {
                "no quorum: this is the last state known to this node, and may be out of date".to_owned()
            }
            Self::Unconfirmed { standing } => format!(
                "this is the last state known to this node; no majority has confirmed it yet \
                 (store state: {standing})"
            ),
        }
    }
}

/// The newest version on this node's disk, if no version is known to be committed.
pub fn unconfirmed_version(report: &StateReport) -> Option<&str> {
    report.changes.last().filter(|_| report.version.is_none()).map(|change| change.version.as_str())
}

/// The cluster's resources on one page.
#[derive(Clone, Debug, Serialize)]
pub struct Overview {
    /// As in the report, or `no quorum`.
    pub standing: FailoverPhase,
    /// The node that plans.
    pub coordinator: Option<String>,
    /// The version of the cluster configuration in force.
    pub version: Option<String>,
    /// Why this node runs nothing, if there is a reason.
    pub trouble: Option<String>,
    /// What this node is doing.
    pub acts: Vec<ActReport>,
    /// Whether everybody has said what they run.
    pub is_known: bool,
    /// The state of each resource.
    pub resources: Vec<Row>,
    /// Whether this node's view has quorum.
    pub quorate: bool,
    /// Why all this may be out of date.
    pub stale: Option<String>,
    /// The failures that still count.
    pub failed_actions: Vec<FailedAction>,
    /// The last test of each fence device, from each node that tests it.
    pub fence_devices: Vec<FenceDeviceReport>,
}

/// A resource, or a copy of one, on a node; without a node if it runs nowhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Row {
    /// With the number of its copy, as in `web:1`.
    pub resource: String,
    /// The groups, clones and tags that it is in.
    pub within: Vec<String>,
    /// The node.
    pub node: Option<String>,
    /// `Gated` includes an address that is not claimed at its provider yet.
    pub state: InstanceState,
    /// Since the last cleanup.
    pub failures: u32,
    /// What is being done to it, or will be next.
    pub next: Option<String>,
    /// Why it is so, where there is something to say.
    pub why: String,
    /// It is as it is wanted.
    pub is_well: bool,
    /// The action that is changing its state now.
    #[serde(skip)]
    pub action: Option<InstanceAction>,
}

impl Row {
    /// Its own name, without the number of the copy.
    pub fn own(&self) -> String {
        self.resource.split_once(':').map_or(self.resource.as_str(), |(own, _)| own).to_owned()
    }

    /// Whether a failure is one of this resource on this node.
    pub fn has_failed_by(&self, failure: &FailedAction) -> bool {
        self.resource == failure.resource && self.node.as_ref() == Some(&failure.node)
    }

    /// Whether a name stands for it.
    pub fn is_of(&self, name: &str) -> bool {
        self.own() == name || self.within.iter().any(|outer| outer == name)
    }
}

impl Overview {
    /// `status` is none while members have still to report.
    pub fn new(
        desired: &Desired,
        report: FailoverReport,
        status: Option<&Status>,
        stale: Option<&Stale>,
    ) -> Self {
        // Without a committed configuration the status is blank, and without a ring it is that of an earlier view.
        let is_blank = stale.is_some() && report.version.is_none();
        let is_apart = report.standing == FailoverPhase::Apart;
        let status = status.filter(|_| !is_blank && !is_apart);
        Self::with_rows(desired, report, status.map(|status| (status, rows(desired, status))), stale)
    }

    /// Like [`Self::new`], for a status that is current and whose rows are made already.
    pub(crate) fn with_rows(
        desired: &Desired,
        report: FailoverReport,
        known: Option<(&Status, Vec<Row>)>,
        stale: Option<&Stale>,
    ) -> Self {
        let phase = report.standing;
        let is_apart = phase == FailoverPhase::Apart;
        let (status, rows) = known.unzip();
        let mut resources = rows.unwrap_or_else(|| unknown(desired, &report, stale));
        let failed_actions = status.map(|status| current_failures(&report, status)).unwrap_or_default();
        mark_failing(&mut resources, &failed_actions);
        Self {
            resources,
            failed_actions,
            fence_devices: report.fence_devices,
            quorate: stale != Some(&Stale::NoQuorum),
            stale: stale.map(Stale::reason).or_else(|| is_apart.then(|| NO_RING.to_owned())),
            is_known: status.is_some(),
            standing: match stale {
                Some(Stale::NoQuorum) if phase == FailoverPhase::Empty => FailoverPhase::NoQuorum,
                Some(_) if phase == FailoverPhase::Empty => FailoverPhase::Reporting,
                _ => report.standing,
            },
            coordinator: report.coordinator,
            version: report.version,
            trouble: report.trouble,
            acts: report.acts,
        }
    }

    /// Everything that should run does.
    pub fn is_well(&self) -> bool {
        self.trouble.is_none() && self.stale.is_none() && self.resources.iter().all(|row| row.is_well)
    }
}

/// A service that its node is restarting counts as running in the status.
pub fn mark_failing(rows: &mut [Row], failures: &[FailedAction]) {
    for failure in failures.iter().filter(|failure| failure.is_restarting) {
        for row in
            rows.iter_mut().filter(|row| row.has_failed_by(failure) && row.state == InstanceState::Started)
        {
            row.state = InstanceState::Failing;
            row.is_well = false;
            row.why = format!("{}; its node is restarting it", failure.reason);
        }
    }
}

fn unknown(desired: &Desired, report: &FailoverReport, stale: Option<&Stale>) -> Vec<Row> {
    let why = match report.standing {
        FailoverPhase::Witness => "this node is a witness",
        _ if stale == Some(&Stale::NoQuorum) => NO_QUORUM,
        FailoverPhase::Apart => NO_RING,
        _ => "not all nodes have reported their resource status yet",
    };
    let index = ResourceIndex::new(desired);
    let row = |name: &String| Row {
        resource: name.clone(),
        within: index.containers(name),
        node: None,
        state: InstanceState::Unknown,
        failures: 0,
        next: None,
        why: why.to_owned(),
        is_well: false,
        action: None,
    };
    desired.resources.iter().map(|resource| row(&resource.name)).collect()
}

/// A row for each place where something runs, has failed, or will run; and for what runs nowhere.
pub fn rows(desired: &Desired, status: &Status) -> Vec<Row> {
    rows_of(desired, status, &plan(desired, status))
}

/// Like [`rows`], for a plan that is made already.
pub(crate) fn rows_of(desired: &Desired, status: &Status, plan: &Plan) -> Vec<Row> {
    let index = ResourceIndex::new(desired);
    let instances = by_name(&status.instances, |instance| &instance.resource);
    let placements = by_name(&plan.placements, |placement| &placement.resource);
    let felt: Vec<(usize, &Step)> =
        plan.steps.iter().enumerate().filter(|(_, step)| is_felt(step.task)).collect();
    let steps = by_name(&felt, |(_, step)| step.resource.as_deref().unwrap_or_default());
    let mut names: Vec<&str> = plan.placements.iter().map(|placement| placement.resource.as_str()).collect();
    names.dedup();
    let rows = |name: &str| {
        // Steps without a resource apply to a whole node.
        let mut own: Vec<_> = [name, ""].iter().filter_map(|it| steps.get(it)).flatten().collect();
        own.sort_by_key(|(position, _)| *position);
        Scene {
            desired,
            index: &index,
            status,
            name,
            instances: instances.get(name).map_or(&[], Vec::as_slice),
            placements: placements.get(name).map_or(&[], Vec::as_slice),
            steps: own.into_iter().map(|(_, step)| *step).collect(),
        }
        .rows()
    };
    names.into_iter().flat_map(rows).collect()
}

const fn state_of(role: Role) -> InstanceState {
    match role {
        Role::Stopped => InstanceState::Stopped,
        Role::Started => InstanceState::Started,
        Role::Unpromoted => InstanceState::Unpromoted,
        Role::Promoted => InstanceState::Promoted,
    }
}

fn by_name<'a, T>(items: &'a [T], name: impl Fn(&'a T) -> &'a str) -> BTreeMap<&'a str, Vec<&'a T>> {
    let mut groups: BTreeMap<&str, Vec<&T>> = BTreeMap::new();
    items.iter().for_each(|item| groups.entry(name(item)).or_default().push(item));
    groups
}

/// One resource with all its copies.
struct Scene<'a> {
    desired: &'a Desired,
    index: &'a ResourceIndex<'a>,
    status: &'a Status,
    name: &'a str,
    instances: &'a [&'a Instance],
    placements: &'a [&'a Placement],
    steps: Vec<&'a Step>,
}

impl Scene<'_> {
    fn rows(&self) -> Vec<Row> {
        let (instances, placements) = (self.instances.iter().copied(), self.placements);
        let runs = instances.clone().any(|instance| instance.role.is_active());
        let has_place = placements.iter().any(|placement| placement.node.is_some());
        let shown: Vec<&Instance> = instances
            .filter(|it| {
                it.role.is_active() || it.fail_count > 0 || it.failed.is_some() || it.in_flight.is_some()
            })
            .collect();
        let mut rows: Vec<Row> = shown.iter().map(|it| self.of_instance(it, placements, runs)).collect();
        for placement in placements {
            let Some(node) = &placement.node else { continue };
            let is_shown =
                |it: &&Instance| it.node == *node && (it.copy.is_none() || it.copy == placement.copy);
            if !shown.iter().any(is_shown) {
                let next = self.next(node, placement.copy);
                rows.push(self.row(
                    (Some(node), placement.copy),
                    InstanceState::Stopped,
                    next,
                    &placement.reason,
                ));
            }
        }
        // Copies without a node are no fault while others run: there are as many as there can be.
        let is_configured = self.index.resource(self.name).is_some();
        if let Some(first) = placements.first().filter(|_| !runs && !has_place && is_configured) {
            // The absent nodes may have quorum.
            let is_unknown = !self.status.quorate
                && !self.index.is_stopped(self.name)
                && self.status.nodes.iter().any(|node| node.state != NodeState::Online);
            let (state, why) = if is_unknown {
                (InstanceState::Unknown, NO_QUORUM)
            } else {
                (InstanceState::Stopped, &*first.reason)
            };
            rows.push(self.row((None, None), state, None, why));
        }
        rows
    }

    fn of_instance(&self, instance: &Instance, placements: &[&Placement], runs: bool) -> Row {
        let node = &instance.node;
        let node_state = self.status.nodes.iter().find(|known| known.name == *node).map(|known| known.state);
        let is_lost = matches!(node_state, Some(NodeState::Unclean | NodeState::Unseen));
        let place = placements.iter().find(|placement| {
            placement.node.as_ref() == Some(node)
                && (instance.copy.is_none() || placement.copy == instance.copy)
        });
        let next = match instance.in_flight {
            Some(action) if !matches!(action, Action::Monitor | Action::Notify) => {
                let why = self.next(node, instance.copy).map(|(_, why)| why);
                Some((format!("{} under way", action.word()), why.unwrap_or_default()))
            }
            _ => self.next(node, instance.copy),
        };
        let is_active = instance.role.is_active();
        let state = match instance.role {
            _ if is_active && is_lost => InstanceState::Lost,
            _ if instance.failed.is_some() && (is_active || !runs && !self.index.is_stopped(self.name)) => {
                InstanceState::Failed
            }
            _ if instance.migration.is_some_and(Migration::is_partial) => InstanceState::Migrating,
            _ if is_active && self.is_gated(instance) => InstanceState::Gated,
            role => state_of(role),
        };
        let reason = match place {
            _ if state == InstanceState::Gated => {
                "its node's gate is closed (no valid lease), so its traffic is blocked".to_owned()
            }
            Some(place) => place.reason.clone(),
            None if is_active => placements.first().map(|place| place.reason.clone()).unwrap_or_default(),
            None => {
                format!("it failed here; clear the failure with `ringbeat resource cleanup {}`", self.name)
            }
        };
        let mut row = self.row((Some(node), instance.copy), state, next, &reason);
        row.failures = instance.fail_count;
        row.action = match instance.in_flight {
            Some(Action::Start) => Some(InstanceAction::Start),
            Some(Action::Stop) => Some(InstanceAction::Stop),
            Some(Action::Promote) => Some(InstanceAction::Promote),
            Some(Action::Demote) => Some(InstanceAction::Demote),
            _ => None,
        };
        if !is_active && runs {
            // It runs elsewhere.
            row.is_well = row.next.is_none();
        } else if state == state_of(instance.role) && is_active && row.next.is_none() {
            row.is_well = true;
            if !self.is_left_alone(node) {
                row.why.clear();
            }
            self.mark_address(&mut row, node);
            if row.why.is_empty() && self.index.resource(self.name).is_some_and(Resource::is_postgres) {
                row.why = ServerReport::of(self.name, node, self.status).status;
            }
        }
        row
    }

    /// A started address may still lack its claim or its routes.
    fn mark_address(&self, row: &mut Row, node: &str) {
        let Some(node) = self.status.nodes.iter().find(|it| it.name == node) else { return };
        if is_unclaimed(self.desired, self.index, self.name, node) {
            row.state = InstanceState::Gated;
            row.is_well = false;
            "not serving: it is not claimed at the provider yet".clone_into(&mut row.why);
        } else if let Some(NodeSignal::RoutingError { error, .. }) =
            node.signal(&SignalKind::RoutingError.about(self.name))
        {
            row.why = error;
            row.is_well = false;
        }
    }

    fn row(
        &self,
        (node, copy): (Option<&String>, Option<u32>),
        state: InstanceState,
        next: Option<(String, String)>,
        reason: &str,
    ) -> Row {
        let (next, why) = next.unzip();
        Row {
            resource: named(self.name, copy),
            within: self.index.containers(self.name),
            node: node.cloned(),
            state,
            failures: 0,
            is_well: state == InstanceState::Stopped && next.is_none() && self.index.is_stopped(self.name),
            next,
            why: why.unwrap_or_else(|| reason.to_owned()),
            action: None,
        }
    }

    /// The first thing that the plan does to it there, and why.
    fn next(&self, node: &str, copy: Option<u32>) -> Option<(String, String)> {
        let of_node = self.steps.iter().filter(|step| step.node == node);
        let mut own = of_node.filter(|step| match &step.resource {
            None => step.task == Task::Fence,
            Some(_) => copy.is_none() || step.copy == copy,
        });
        let step = own.next()?;
        let starts_again = own.any(|step| step.task == Task::Start);
        let what = match step.task {
            Task::Fence => "fence its node".to_owned(),
            Task::Stop if starts_again => "restart".to_owned(),
            task => task.to_string(),
        };
        Some((what, step.reason.clone()))
    }

    /// Whether it depends on the lease, and its node has none or has not opened its gate.
    fn is_gated(&self, instance: &Instance) -> bool {
        let Status { quorate, majority, pair, nodes, .. } = self.status;
        let is_closed = !quorate || !majority || nodes.iter().any(|it| it.name == instance.node && it.silent);
        let is_leased = || {
            self.index.resource(self.name).is_some_and(|resource| {
                let said: Option<Fence> = self.index.meta(self.name).fence;
                self.desired.fence_of(&self.desired.whole(resource), said, *pair) == Fence::Lease
            })
        };
        is_closed && !instance.unleased && is_leased()
    }

    /// Whether the cluster does not look after it there.
    fn is_left_alone(&self, node: &str) -> bool {
        self.index.is_unmanaged(self.name)
            || self.desired.nodes.iter().any(|wanted| wanted.name == node && wanted.maintenance)
    }
}

/// Whether a resource that runs on this node waits for its claim. Nothing is claimed in maintenance.
fn is_unclaimed(desired: &Desired, index: &ResourceIndex<'_>, name: &str, node: &NodeStatus) -> bool {
    index.resource(name).is_some_and(|it| desired.whole(it).claim().is_some())
        && node.signal(&SignalKind::Claimed.about(name)).is_none()
        && !index.is_unmanaged(name)
        && !desired.nodes.iter().any(|it| it.name == node.name && it.maintenance)
}

/// Whether a member is claiming an address at its provider.
pub fn has_pending_claim(desired: &Desired, status: &Status) -> bool {
    let index = ResourceIndex::new(desired);
    status.instances.iter().filter(|it| it.role.is_active() && !it.addresses.is_empty()).any(|instance| {
        let node = status.nodes.iter().find(|it| it.name == instance.node && it.state == NodeState::Online);
        node.is_some_and(|node| is_unclaimed(desired, &index, &instance.resource, node))
    })
}

/// How many resources run on a node.
pub fn count_on(status: &Status, node: &str) -> usize {
    let is_there = |instance: &&Instance| instance.node == node && instance.role.is_active();
    status.instances.iter().filter(is_there).count()
}

/// The last failure of each resource on each node where it has not been cleaned up, or is being restarted.
pub fn current_failures(report: &FailoverReport, status: &Status) -> Vec<FailedAction> {
    let of_instance = |instance: &Instance| {
        let has_failed = instance.fail_count > 0 || instance.failed.is_some();
        let details = report.failed_actions.iter().find(|failure| {
            failure.node == instance.node && failure.resource == named(&instance.resource, instance.copy)
        });
        match details {
            Some(details) if has_failed || details.is_restarting && instance.role.is_active() => {
                Some(FailedAction {
                    is_restarting: details.is_restarting && instance.role.is_active(),
                    ..details.clone()
                })
            }
            _ => has_failed.then(|| without_details(instance)),
        }
    };
    status.instances.iter().filter_map(of_instance).collect()
}

/// Details are not persisted, so a restart of the daemons leaves only what the cluster has stored.
fn without_details(instance: &Instance) -> FailedAction {
    let stored = if instance.start_failed { "start" } else { "an operation" };
    FailedAction {
        resource: named(&instance.resource, instance.copy),
        node: instance.node.clone(),
        operation: instance.failed.map_or(stored, |failed| failed.action.word()).to_owned(),
        time_ms: instance.last_failure.map_or(0, |moment| moment.0 * 1000),
        reason: format!("see `journalctl -u ringbeatd` on {}", instance.node),
        ..FailedAction::default()
    }
}

/// Whether no action is in progress or planned. `plan` is called only if none is in progress.
pub fn is_idle<P: Borrow<Plan>>(status: &Status, plan: impl FnOnce() -> P) -> bool {
    // An action on a lost node never ends.
    let is_online =
        |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Online);
    !status.instances.iter().any(|it| it.in_flight.is_some() && is_online(&it.node)) && {
        let plan = plan();
        plan.borrow().is_idle() && plan.borrow().waits.is_empty()
    }
}
