//! Health reports: each node sends its build, the details of its failures and the results of its fence device tests to all members.
//!
//! They are for `ringbeat node`, `resources`, `explain` and `doctor` on any node; no decision depends on them. A report is JSON, is sent whole
//! when it changes and after each view change, and is not persisted.

use std::collections::BTreeMap;

use ringbeat_agents::{Agent, Code, Outcome, Report};
use ringbeat_common::view::View;
use ringbeat_control::{BuildReport, Event, FailedAction, FenceDeviceReport, NodeBuild};
use ringbeat_core::failover::inspection::{health_message, health_report};
use ringbeat_core::failover::{Told, Version};
use ringbeat_core::policy::plan::Task;
use serde::{Deserialize, Serialize};

use super::device_monitor::DeviceMonitor;
use super::failures::Failures;
use super::orders::agent_of;
use super::runner::ActionRunner;
use crate::messages::MainMessage;
use crate::sys::clock::{boot_ns, wall_ns};
use bytes::Bytes;
use ringbeat_core::node::controller::Controller;
use ringbeat_mailbox::Sender;

const MS: u64 = 1_000_000;
/// The least time between two reports, and between a view change and the next one: a failover goes first. In ns.
const PAUSE_NS: u64 = 50 * MS;
/// So many failures of all nodes are kept, the latest.
const FAILURES_MAX: usize = 1024;

/// What one node reports.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NodeReport {
    failures: Vec<FailedAction>,
    devices: Vec<FenceDeviceReport>,
    /// Releases before 0.3.0 neither send nor read it.
    build: Option<NodeBuild>,
}

fn own_build() -> NodeBuild {
    NodeBuild::new(ringbeat_version::RELEASE, ringbeat_version::COMMIT)
}

/// This node's part, and what all have reported.
#[derive(Default)]
pub(super) struct Health {
    own: Failures,
    monitor: DeviceMonitor,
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
    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.is_changed.then_some(self.not_before_ns)
    }

    pub(super) fn failed_actions(&self) -> Vec<FailedAction> {
        self.failures.values().cloned().collect()
    }

    pub(super) fn fence_devices(&self) -> Vec<FenceDeviceReport> {
        self.devices.values().flatten().cloned().collect()
    }

    pub(super) fn builds(&self, controller: &Controller) -> BuildReport {
        let current = self.builds.iter().filter(|(_, (view, _))| *view == controller.view());
        let mut report = BuildReport::default();
        report.builds.extend(current.map(|(slot, (_, build))| (controller.name(*slot), build.clone())));
        report.builds.insert(controller.name(controller.own()), own_build());
        report
    }

    /// Takes what a service's supervisor reports.
    pub(super) fn supervised(&mut self, report: &Report) {
        self.is_changed |= self.own.supervised(report, wall_ns() / MS);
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

    /// To be called in each round: tests devices, and returns this node's report if it is to be sent.
    pub(super) fn report(
        &mut self,
        controller: &Controller,
        runner: &mut ActionRunner,
        now_ns: u64,
    ) -> Option<Bytes> {
        if controller.is_witness() || controller.is_apart() {
            self.is_changed = false;
            return None;
        }
        if self.assigned != (controller.view(), controller.version()) {
            self.assign_devices(controller, runner, now_ns);
        }
        if controller.devices().pending().next().is_none()
            && controller.machine().pending_fencings().next().is_none()
        {
            let tests = self.monitor.poll(&runner.descriptions, now_ns / MS);
            tests.into_iter().for_each(|order| runner.agents.order(order));
        } else {
            self.monitor.interrupt().into_iter().for_each(|id| runner.agents.cancel(id));
        }
        if now_ns < self.not_before_ns || !std::mem::take(&mut self.is_changed) {
            return None;
        }
        let (failures, devices) = (self.own.latest().to_vec(), self.monitor.reports());
        let report = NodeReport { failures, devices, build: Some(own_build()) };
        let is_news = self.sent.as_ref() != Some(&report);
        let text = is_news.then(|| serde_json::to_vec(&report).ok()).flatten()?;
        (self.sent, self.not_before_ns) = (Some(report), now_ns + PAUSE_NS);
        Some(health_message(&text))
    }

    /// The view or the desired state has changed.
    fn assign_devices(&mut self, controller: &Controller, runner: &mut ActionRunner, now_ns: u64) {
        let view = controller.view();
        if std::mem::replace(&mut self.assigned, (view, controller.version())).0 != view {
            self.expire(|slot| !view.has(slot));
            self.sent = None;
            self.not_before_ns = now_ns + PAUSE_NS;
        }
        self.is_changed = true;
        let Some(desired) = controller.desired() else { return };
        let nodes = controller.machine().resource_nodes().map(|(slot, name)| (name, view.has(slot)));
        let own = controller.names().get(&controller.own()).map_or("", String::as_str);
        self.monitor.assign(desired, own, &nodes.collect::<Vec<_>>());
        // Any node may have to fence, and has to know by then whether an agent can power off.
        for agent in desired.fence_devices.iter().map(|device| Agent::Fence(device.agent.clone())) {
            if runner.descriptions.find(&agent).is_none_or(Result::is_err) {
                runner.descriptions.ask(&agent).into_iter().for_each(|order| runner.agents.order(order));
            }
        }
    }

    /// Takes a message of the ring. Whether it was a health report.
    pub(super) fn hear(
        &mut self,
        from: u8,
        message: &[u8],
        controller: &Controller,
        main: &Sender<MainMessage>,
    ) -> bool {
        let Some(text) = health_report(message) else { return false };
        let report = (!controller.is_witness()).then(|| serde_json::from_slice::<NodeReport>(text).ok());
        let Some(NodeReport { failures, mut devices, build }) = report.flatten() else { return true };
        self.builds.extend(build.map(|build| (from, (controller.view(), build))));
        let (node, before) = (controller.name(from), self.devices.remove(&from).unwrap_or_default());
        self.expire(|slot| slot == from);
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
            main.send(MainMessage::Noted { event, resource: device, stamp_ns: boot_ns() });
        }
        self.devices.insert(from, devices);
        true
    }

    /// Takes the details of an outcome. Whether it was that of a device test, which needs nothing else.
    pub(super) fn note_outcome(&mut self, outcome: &Outcome, controller: &Controller) -> bool {
        if self.monitor.heard(outcome, boot_ns() / MS, wall_ns() / MS) {
            self.is_changed = true;
            return true;
        }
        let Some(act) = controller.actions().get(&outcome.id).map(|running| &running.act) else {
            return false;
        };
        let is_absent = act.task == Task::Probe && outcome.code == Code::NotRunning;
        if outcome.code == Code::Success && act.task == Task::Stop {
            self.own.forget_evidence(&outcome.resource);
        } else if !matches!(outcome.code, Code::Success | Code::Cancelled)
            && !is_absent
            && let Ok(agent) = agent_of(&act.resource)
        {
            self.own.agent_ended(&agent, outcome);
            // A probe is done whatever it finds, so the journal has no failure of it.
            if act.task == Task::Probe && !outcome.code.is_running() {
                self.own.record(&outcome.resource, Some("probe".to_owned()), &outcome.reason, wall_ns() / MS);
                self.is_changed = true;
            }
        }
        false
    }

    /// Takes an event of the journal. A node of an older release sends no report, so this is all that is known of its failures.
    /// Returns the exit code of a failure on this node.
    pub(super) fn note_told(&mut self, told: &Told, controller: &Controller) -> Option<i32> {
        let Told::Failed { slot, key, task, reason } = told else { return None };
        let (resource, time_ms) = (key.name(), wall_ns() / MS);
        // Any news of a failed resource repeats the event, without a reason.
        let is_known =
            || self.failures.get(&(resource.clone(), *slot)).is_some_and(|it| time_ms < it.time_ms + 1000);
        if task.is_none() && reason.is_empty() && is_known() {
            return None;
        }
        let operation = task.map(|task| task.to_string());
        let failure = if *slot == controller.own() {
            self.is_changed = true;
            self.own.record(&resource, operation, reason, time_ms).clone()
        } else {
            Failures::default().record(&resource, operation, reason, time_ms).clone()
        };
        let (node, exit_code) = (controller.name(*slot), failure.exit_code);
        self.insert(*slot, FailedAction { node, ..failure });
        exit_code
    }
}
