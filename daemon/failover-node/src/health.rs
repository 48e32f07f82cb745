//! Health reports: each node sends its build, the details of its failures, the results of its tracks and fence device tests,
//! its faults, and the resources that it could not start, to all members.
//!
//! They are for `ringbeat node`, `resources`, `explain` and `doctor` on any node. `cluster takeover` also takes the other engine's
//! holders from them, and device tests their turns. A report is JSON, is sent whole when
//! it changes and after each view change, and is not persisted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringbeat_agents::listeners::ServicePorts;
use ringbeat_agents::{Agent, Code, Order, Outcome, Report};
use ringbeat_common::view::View;
use ringbeat_control::{Event, FailedAction, FenceDeviceReport, NodeBuild, ServiceRestarts};
use ringbeat_core::failover::inspection::{health_message, health_report};
use ringbeat_core::failover::{Told, Version};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::takeover::EngineState;
use ringbeat_core::node::controller::{CheckResult, Controller};
use ringbeat_health::{Fault, Observer};
use ringbeat_policy::desired::Role;
use ringbeat_policy::plan::Task;
use serde::{Deserialize, Serialize};

use super::descriptions::Descriptions;
use super::device_monitor::DeviceMonitor;
use super::device_turns::{DeviceTurns, DeviceUse};
use super::failures::{Failures, cut};
use super::faults::{FaultReport, MemberFaults};
use super::orders::agent_of;
use super::scripts::{ScriptNotice, ping_notices, track_notices};

const MS: u64 = 1_000_000;
/// The least time between two reports, and between a view change and the next one: a failover goes first. In ns.
const PAUSE_NS: u64 = 50 * MS;
/// So many failures of all nodes are kept, the latest.
const FAILURES_MAX: usize = 1024;
/// A node reports the restarts of so many services, the latest.
const RESTARTS_MAX: usize = 32;

/// What one node reports.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NodeReport {
    failures: Vec<FailedAction>,
    devices: Vec<FenceDeviceReport>,
    /// Releases before 0.3.0 neither send nor read it.
    build: Option<NodeBuild>,
    checks: NodeChecks,
    device_use: DeviceUse,
    #[serde(flatten, skip_deserializing)]
    faults: FaultReport,
}

/// The result of a repeated check of this machine.
#[derive(Clone, Debug)]
pub enum Obstacles {
    /// By resource: why it could not start here.
    Resources(BTreeMap<String, String>),
    /// The ports on which the resources that run here listen.
    Ports(ServicePorts),
    /// A report for [`DiskWatch`](ringbeat_health::watch::DiskWatch).
    Disks {
        /// The daemon's directories whose disks are full.
        full: Vec<String>,
        /// The error of the last write to the state directory.
        error: Option<String>,
    },
    /// The whole list of one of the main loop's observers.
    Faults(Observer, Vec<Fault>),
}

/// The results of a node's repeated checks.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NodeChecks {
    /// By track: its error, if it fails.
    tracks: BTreeMap<String, Option<String>>,
    /// By resource: why it could not start there.
    obstacles: BTreeMap<String, String>,
    /// The ping checks that reach no address.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    failed_pings: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    ports: ServicePorts,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    restarts: Vec<ServiceRestarts>,
    /// In a trial: the resources that the other engine runs there.
    #[serde(skip_serializing_if = "Option::is_none")]
    observed: Option<BTreeMap<String, Role>>,
    /// From a trial on: the other engine itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    engine: Option<EngineState>,
}

/// The events that a report causes.
#[derive(Default)]
pub struct HealthEvents {
    /// Each with its fence device.
    pub devices: Vec<(Event, String)>,
    /// Those of tracks and ping checks.
    pub tracks: Vec<ScriptNotice>,
    /// The ports of some resource have changed.
    pub has_other_ports: bool,
}

/// What a round of [`Health::report`] asks for.
#[derive(Default)]
pub struct HealthWork {
    /// Requests for the metadata of fence agents.
    pub descriptions: Vec<Order>,
    /// Tests of fence devices.
    pub tests: Vec<Order>,
    /// The ids of tests to cancel.
    pub cancelled: Vec<u64>,
    /// This node's report, for the ring.
    pub message: Option<Bytes>,
    /// The faults of this node that have begun or ended.
    pub events: Vec<Event>,
}

/// This node's part, and what all have reported.
#[derive(Default)]
pub struct Health {
    build: Option<NodeBuild>,
    own: Failures,
    own_checks: NodeChecks,
    checks: BTreeMap<u8, NodeChecks>,
    pub(crate) faults: MemberFaults,
    monitor: DeviceMonitor,
    own_use: DeviceUse,
    turns: DeviceTurns,
    mutation: Mutation,
    /// The view and the desired state by which devices were assigned to this node.
    assigned: (View, Option<Version>),
    /// The last report in this view.
    sent: Option<NodeReport>,
    is_changed: bool,
    not_before_ns: u64,
    /// By resource and slot.
    failures: BTreeMap<(String, u8), FailedAction>,
    devices: BTreeMap<u8, Vec<FenceDeviceReport>>,
    /// With the view in which it was reported: in a later one, the node may run a release that reports none.
    builds: BTreeMap<u8, (View, NodeBuild)>,
}

impl Health {
    /// For a node with this build.
    pub fn new(build: NodeBuild, mutation: Mutation) -> Self {
        Self { build: Some(build), faults: MemberFaults::new(mutation), mutation, ..Self::default() }
    }

    /// When the next report is due, in ns.
    pub fn next_timeout(&self) -> Option<u64> {
        self.is_changed.then_some(self.not_before_ns).into_iter().chain(self.faults.next_timeout()).min()
    }

    /// Whether the members may have yet to get this node's newest report.
    pub(crate) const fn has_unsent_report(&self) -> bool {
        self.is_changed
    }

    pub(crate) fn failed_actions(&self) -> Vec<FailedAction> {
        self.failures.values().cloned().collect()
    }

    pub(crate) fn fence_devices(&self) -> Vec<FenceDeviceReport> {
        self.devices.values().flatten().cloned().collect()
    }

    /// By resource and node: why it could not start there.
    pub(crate) fn obstacles(&self, controller: &Controller) -> BTreeMap<(String, String), String> {
        let all = self.checks.iter().flat_map(|(slot, checks)| checks.obstacles.iter().map(|it| (*slot, it)));
        all.map(|(slot, (resource, why))| ((resource.clone(), controller.nodes().name(slot)), why.clone()))
            .collect()
    }

    pub(crate) fn restarts(&self, controller: &Controller) -> Vec<ServiceRestarts> {
        let mut all: Vec<ServiceRestarts> = Vec::new();
        for (slot, checks) in &self.checks {
            for restarts in &checks.restarts {
                all.push(ServiceRestarts { node: controller.nodes().name(*slot), ..restarts.clone() });
            }
        }
        all
    }

    /// The ports on which each resource listens on any member.
    pub(crate) fn ports(&self) -> ServicePorts {
        let mut all = ServicePorts::new();
        for (resource, ports) in self.checks.values().flat_map(|checks| &checks.ports) {
            all.entry(resource.clone()).or_default().extend(ports);
        }
        all
    }

    pub(crate) fn observed(&self, slot: u8) -> Option<&BTreeMap<String, Role>> {
        self.checks.get(&slot)?.observed.as_ref()
    }

    pub(crate) fn set_observed(&mut self, roles: Option<BTreeMap<String, Role>>) {
        self.is_changed |=
            std::mem::replace(&mut self.own_checks.observed, roles) != self.own_checks.observed;
    }

    pub(crate) fn engine(&self, slot: u8) -> Option<&EngineState> {
        self.checks.get(&slot)?.engine.as_ref()
    }

    /// By node. This node's is known without a ring.
    pub(crate) fn engines(&self, controller: &Controller) -> BTreeMap<String, EngineState> {
        let all = self.checks.iter().chain([(&controller.nodes().own, &self.own_checks)]);
        all.filter_map(|(slot, checks)| {
            checks.engine.clone().map(|engine| (controller.nodes().name(*slot), engine))
        })
        .collect()
    }

    pub(crate) fn set_engine(&mut self, engine: &EngineState) {
        if self.own_checks.engine.as_ref() != Some(engine) {
            self.own_checks.engine = Some(engine.clone());
            self.is_changed = true;
        }
    }

    /// Takes a new result of a check.
    pub fn set_obstacles(&mut self, obstacles: Obstacles, now_ns: u64, wall_ms: u64) {
        match obstacles {
            Obstacles::Resources(_) if self.mutation == Mutation::ObstaclesUnshared => {}
            Obstacles::Resources(found) => {
                self.own_checks.obstacles =
                    found.into_iter().map(|(resource, why)| (resource, cut(&why).to_owned())).collect();
            }
            Obstacles::Ports(ports) => self.own_checks.ports = ports,
            Obstacles::Disks { full, error } => {
                return self.faults.disks.take_report(full, error.map(|error| cut(&error).to_owned()));
            }
            Obstacles::Faults(observer, faults) => {
                return self.faults.observe(observer, faults, now_ns, wall_ms);
            }
        }
        self.is_changed = true;
    }

    /// Takes a result of a track after the controller has. It counts once `rise` or `fall` have changed the attribute.
    pub fn note_track(&mut self, name: String, result: &CheckResult, controller: &Controller) {
        let error = match (controller.machine().member().attributes().get(&name).map(String::as_str), result)
        {
            (Some("0"), CheckResult::Failed(error)) => Some(cut(error).to_owned()),
            (Some("1"), CheckResult::Passed) => None,
            _ => return,
        };
        if self.own_checks.tracks.get(&name).map(Option::is_some) != Some(error.is_some()) {
            self.own_checks.tracks.insert(name, error);
            self.is_changed = true;
        }
    }

    /// The build of each member.
    pub fn builds(&self, controller: &Controller) -> BTreeMap<String, NodeBuild> {
        let current = self.builds.iter().filter(|(_, (view, _))| *view == controller.view());
        let peers = current.map(|(slot, (_, build))| (controller.nodes().name(*slot), build.clone()));
        peers.chain(self.build.clone().map(|build| (controller.nodes().own_name(), build))).collect()
    }

    /// Takes what a service's supervisor reports.
    pub fn supervised(&mut self, report: &Report, now_ns: u64, wall_ms: u64) {
        self.faults.take_agent_report(report, now_ns);
        self.is_changed |= self.own.supervised(report, wall_ms);
        if let Report::Died { resource, why, again_in: Some(_), .. } = report {
            let restarts: &mut Vec<ServiceRestarts> = &mut self.own_checks.restarts;
            let before: u64 =
                restarts.extract_if(.., |known| known.resource == *resource).map(|known| known.count).sum();
            restarts.insert(
                0,
                ServiceRestarts {
                    resource: resource.clone(),
                    node: String::new(),
                    count: before + 1,
                    time_ms: wall_ms,
                    exit: cut(why).to_owned(),
                },
            );
            restarts.truncate(RESTARTS_MAX);
            self.is_changed = true;
        }
    }

    /// Reads the results that no input announces.
    fn poll_pings(&mut self, controller: &Controller) {
        let attributes = controller.machine().member().attributes();
        let pings =
            controller.desired().into_iter().flat_map(|desired| &desired.reaches).map(|reach| &reach.name);
        let failed: BTreeSet<String> =
            pings.filter(|name| attributes.get(*name).is_some_and(|value| value == "0")).cloned().collect();
        self.is_changed |= failed != self.own_checks.failed_pings;
        self.own_checks.failed_pings = failed;
    }

    fn insert(&mut self, slot: u8, failure: FailedAction) {
        self.failures.insert((failure.resource.clone(), slot), failure);
        if self.failures.len() > FAILURES_MAX
            && let Some(oldest) = self.failures.iter().min_by_key(|(_, it)| it.time_ms).map(|it| it.0.clone())
        {
            self.failures.remove(&oldest);
        }
    }

    /// Forgets what was true only while these nodes kept reporting it.
    fn expire(&mut self, is_expired: impl Fn(u8) -> bool) {
        let expired = self.failures.iter_mut().filter(|((_, slot), _)| is_expired(*slot));
        expired.for_each(|(_, failure)| failure.is_restarting = false);
        self.devices.retain(|slot, _| !is_expired(*slot));
    }

    /// To be called in each round: tests devices, and sends this node's report when it has changed.
    pub fn report(
        &mut self,
        controller: &Controller,
        descriptions: &mut Descriptions,
        now_ns: u64,
        wall_ms: u64,
    ) -> HealthWork {
        let mut work = HealthWork::default();
        let node: &str = controller.nodes().names.get(&controller.nodes().own).map_or("", String::as_str);
        let events: Option<Vec<Event>> = self.faults.poll(node, now_ns, wall_ms);
        self.is_changed |= events.is_some();
        let events: Vec<Event> = events.unwrap_or_default();
        self.poll_pings(controller);
        if controller.is_apart() {
            self.is_changed = false;
            return HealthWork { events, ..work };
        }
        if self.assigned != (controller.view(), controller.version()) {
            work = self.assign_devices(controller, descriptions, now_ns);
        }
        self.test_devices(&mut work, controller, descriptions, now_ns);
        HealthWork { message: self.message(node, controller.is_witness(), now_ns), events, ..work }
    }

    /// A view begins, and with it a new queue for device tests. Returns the tests to cancel.
    pub fn begin_view(&mut self) -> Vec<u64> {
        self.turns = DeviceTurns::default();
        self.sent = None;
        self.is_changed = true;
        self.monitor.interrupt()
    }

    fn test_devices(
        &mut self,
        work: &mut HealthWork,
        controller: &Controller,
        descriptions: &Descriptions,
        now_ns: u64,
    ) {
        let is_switching: bool = controller.devices().is_switching() || controller.is_querying_power();
        let is_fencing: bool = controller.machine().pending_fencings().next().is_some();
        let is_announced: bool =
            self.turns.is_any_switching() && self.mutation != Mutation::PowerOnUnannounced;
        if (is_switching || is_fencing || is_announced) && self.mutation != Mutation::DeviceTestUnyielding {
            work.cancelled.extend(self.monitor.interrupt());
            self.monitor.forget_unconfirmed();
        } else {
            let has_turn = |switch: &str, ticket: u64| {
                self.turns.is_first(controller.nodes().own, switch, ticket)
                    || self.mutation == Mutation::DeviceTestsUnordered
            };
            work.tests = self.monitor.poll(descriptions, has_turn, now_ns / MS);
        }
        let used = DeviceUse { tickets: self.monitor.tickets(), is_switching };
        self.is_changed |= used != self.own_use;
        self.own_use = used;
    }

    fn message(&mut self, node: &str, is_witness: bool, now_ns: u64) -> Option<Bytes> {
        if now_ns < self.not_before_ns || !std::mem::take(&mut self.is_changed) {
            return None;
        }
        let (failures, devices) = (self.own.latest().to_vec(), self.monitor.reports());
        let faults: FaultReport = self.faults.report(node);
        let report = if is_witness {
            NodeReport { faults, ..NodeReport::default() }
        } else {
            NodeReport {
                failures,
                devices,
                build: self.build.clone(),
                checks: self.own_checks.clone(),
                device_use: self.own_use.clone(),
                faults,
            }
        };
        let is_news = self.sent.as_ref() != Some(&report);
        let text = is_news.then(|| serde_json::to_vec(&report).ok()).flatten()?;
        (self.sent, self.not_before_ns) = (Some(report), now_ns + PAUSE_NS);
        Some(health_message(&text))
    }

    /// The view or the desired state has changed.
    fn assign_devices(
        &mut self,
        controller: &Controller,
        descriptions: &mut Descriptions,
        now_ns: u64,
    ) -> HealthWork {
        let view = controller.view();
        if std::mem::replace(&mut self.assigned, (view, controller.version())).0 != view {
            self.expire(|slot| !view.has(slot));
            self.faults.forget_absent(controller);
            self.checks.retain(|slot, _| view.has(*slot));
            self.not_before_ns = now_ns + PAUSE_NS;
        }
        self.is_changed = true;
        let Some(desired) = controller.desired().filter(|_| !controller.is_witness()) else {
            return HealthWork::default();
        };
        self.faults.resources.forget(|name| controller.machine().member().definition(name).is_none());
        self.own_checks.tracks.retain(|name, _| desired.tracks.iter().any(|it| it.name == *name));
        let nodes = controller.machine().member().resource_nodes().map(|(slot, name)| (name, view.has(slot)));
        let own = controller.nodes().names.get(&controller.nodes().own).map_or("", String::as_str);
        let cancelled: Vec<u64> = self.monitor.assign(desired, own, &nodes.collect::<Vec<_>>());
        // Any node may have to fence, and has to know by then whether an agent can power off.
        let agents = desired.fence_devices.iter().map(|device| Agent::Fence(device.agent.clone()));
        let ask = |agent: Agent| {
            descriptions.find(&agent).is_none_or(Result::is_err).then(|| descriptions.ask(&agent))?
        };
        HealthWork { descriptions: agents.filter_map(ask).collect(), cancelled, ..HealthWork::default() }
    }

    /// Takes a message of the ring. If it is a health report, returns its events.
    pub fn hear(&mut self, from: u8, message: &[u8], controller: &Controller) -> Option<HealthEvents> {
        let (text, mut events) = (health_report(message)?, HealthEvents::default());
        if controller.is_witness() {
            self.faults.hear(from, text, None);
            return Some(events);
        }
        let report: serde_json::Result<NodeReport> = serde_json::from_slice(text);
        self.faults.hear(from, text, report.as_ref().err());
        let Ok(NodeReport { failures, mut devices, build, checks, device_use, .. }) = report else {
            return Some(events);
        };
        self.turns.take_report(from, device_use);
        self.builds.extend(build.map(|build| (from, (controller.view(), build))));
        let (node, before) = (controller.nodes().name(from), self.devices.remove(&from).unwrap_or_default());
        self.expire(|slot| slot == from);
        let known = self.checks.entry(from).or_default();
        let [old, new]: [&NodeChecks; 2] =
            if self.mutation == Mutation::CheckEventsInverted { [&checks, known] } else { [known, &checks] };
        events.tracks = track_notices((from, &node), &old.tracks, &new.tracks);
        events.tracks.extend(ping_notices((from, &node), &old.failed_pings, &new.failed_pings));
        events.has_other_ports = known.ports != checks.ports;
        *known = checks;
        for failure in failures {
            self.insert(from, FailedAction { node: node.clone(), ..failure });
        }
        for report in &mut devices {
            report.node.clone_from(&node);
            let had_failed = before.iter().any(|it| it.device == report.device && it.error.is_some());
            let device = report.device.clone();
            let tested_from = node.clone();
            let event = match &report.error {
                Some(error) if !had_failed => Event::FenceDeviceFailed { tested_from, error: error.clone() },
                None if had_failed => Event::FenceDeviceRecovered { tested_from },
                _ => continue,
            };
            events.devices.push((event, device));
        }
        self.devices.insert(from, devices);
        Some(events)
    }

    /// Takes the outcome of a device test.
    pub fn note_test(&mut self, outcome: &Outcome, now_ns: u64, wall_ms: u64) {
        self.is_changed |= self.monitor.heard(outcome, now_ns / MS, wall_ms);
    }

    /// Takes the details of an action's outcome.
    pub fn note_outcome(&mut self, outcome: &Outcome, controller: &Controller, wall_ms: u64) {
        let Some(act) = controller.actions().get(&outcome.id).map(|running| &running.act) else { return };
        let is_absent = act.task == Task::Probe && outcome.code == Code::NotRunning;
        if outcome.code == Code::Success && act.task == Task::Stop {
            self.own.forget_evidence(&outcome.resource);
            self.faults.resources.stopped(&outcome.resource);
            if let Some(position) =
                self.own_checks.restarts.iter().position(|known| known.resource == outcome.resource)
            {
                self.own_checks.restarts.remove(position);
                self.is_changed = true;
            }
        } else if !matches!(outcome.code, Code::Success | Code::Cancelled)
            && !is_absent
            && let Ok(agent) = agent_of(&act.resource)
        {
            self.own.agent_ended(&agent, outcome);
            // A probe is done whatever it finds, so the journal has no failure of it.
            if act.task == Task::Probe && !outcome.code.is_running() {
                self.own.record(&outcome.resource, Some("probe".to_owned()), &outcome.reason, wall_ms);
                self.is_changed = true;
            }
        }
    }

    /// Takes an event of the journal. A node of an older release sends no report, so this is all that is known of its failures.
    /// Returns the exit code of a failure on this node.
    pub fn note_told(&mut self, told: &Told, controller: &Controller, time_ms: u64) -> Option<i32> {
        if let Told::Cleaned { resource, slot } = told
            && slot.is_none_or(|slot| slot == controller.nodes().own)
        {
            self.faults.resources.forget(|name| resource.as_ref().is_none_or(|cleaned| cleaned == name));
        }
        let Told::Failed { slot, key, task, reason } = told else { return None };
        let resource = key.name();
        // Any news of a failed resource repeats the event, without a reason.
        let is_known =
            || self.failures.get(&(resource.clone(), *slot)).is_some_and(|it| time_ms < it.time_ms + 1000);
        if task.is_none() && reason.is_empty() && is_known() {
            return None;
        }
        let operation = task.map(|task| task.to_string());
        let failure = if *slot == controller.nodes().own {
            self.is_changed = true;
            self.own.record(&resource, operation, reason, time_ms).clone()
        } else {
            Failures::default().record(&resource, operation, reason, time_ms).clone()
        };
        let (node, exit_code) = (controller.nodes().name(*slot), failure.exit_code);
        self.insert(*slot, FailedAction { node, ..failure });
        exit_code
    }
}
