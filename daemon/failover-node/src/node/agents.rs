//! Turns the controller's outputs into jobs for the agents, and leads each outcome to the part that waits for it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_agents::{Action, Agent, AttributeCall, Code, Order, Outcome, Report, Scope, Service};
use ringbeat_control::Event;
use ringbeat_core::failover::{Act, Ended, Input, Key};
use ringbeat_core::node::admin::ReloadOrder;
use ringbeat_core::node::controller::{
    ActionResult, AttributeRefusal, ControllerInput, DeviceOrder, FenceMethod,
};
use ringbeat_policy::desired::{Fence, Resource};
use ringbeat_policy::plan::Task;

use super::{FailoverNode, JobOwner, NodeOutput};
use crate::members::reload_order;
use crate::orders::{agent_of, device_order, look_at, order_of};
use crate::outcomes::{self, ended_by};

impl FailoverNode {
    /// Names the fence agents that were configured before an upgrade from 0.3.0 or earlier.
    pub fn set_legacy_agents(&mut self, agents: BTreeSet<String>) {
        self.legacy_agents = agents;
    }

    pub(super) fn begin_job(&mut self, owner: JobOwner, order: Order) {
        let id: u64 = self.jobs.begin(owner);
        self.outputs.push_back(NodeOutput::Job(Box::new(Order { id, ..order })));
    }

    /// Cancels a job whose owner still waits for its outcome.
    pub(super) fn cancel_job(&mut self, owner: &JobOwner) {
        if let Some(id) = self.jobs.id(owner) {
            self.outputs.push_back(NodeOutput::Cancel(id));
        }
    }

    /// Cancels a job that its owner has forgotten.
    pub(super) fn abandon_job(&mut self, owner: &JobOwner) {
        self.cancel_job(owner);
        self.jobs.end(owner);
    }

    pub(super) fn run(&mut self, act: Act, begin_by_ns: Option<u64>) {
        match order_of(&act, &self.descriptions) {
            Ok(mut order) => {
                // Only fencing ends a server that runs outside its cgroup.
                if matches!(order.agent, Agent::Ocf { .. }) {
                    order.accepts_hung &= self.controller.machine().member().is_behind_gate(&act.key);
                }
                let id: u64 = self.jobs.begin(JobOwner::Action(act.id));
                self.outputs
                    .push_back(NodeOutput::Run { act, order: Box::new(Order { id, begin_by_ns, ..order }) });
            }
            Err(reason) => self.feed(ControllerInput::ActionEnded(ActionResult {
                id: act.id,
                ended: Ended::Unable,
                reason,
                error: None,
            })),
        }
    }

    /// Once a resource runs, its agent is asked which parameters it can reload.
    pub(super) fn end_action(&mut self, act: &Act, ended: Ended) {
        self.jobs.end(&JobOwner::Action(act.id));
        let runs: bool = matches!(ended, Ended::Well | Ended::Promoted)
            && matches!(act.task, Task::Start | Task::MigrateFrom | Task::Probe);
        if runs
            && let Ok(agent @ Agent::Ocf { .. }) = agent_of(&act.resource)
            && self.descriptions.find(&agent).is_none()
            && let Some(order) = self.descriptions.ask(&agent)
        {
            self.begin_job(JobOwner::Description(order.id), order);
        }
    }

    /// A service gets a signal, and any other resource an action of its agent.
    pub(super) fn reload(&mut self, reload: ReloadOrder) {
        match reload_order(&reload, &self.descriptions) {
            Ok(Order { agent: Agent::Service(_), .. }) => self.outputs.push_back(NodeOutput::Signal(reload)),
            Ok(order) => self.begin_job(JobOwner::Reload(reload.id), order),
            Err(reason) => {
                self.feed(ControllerInput::ReloadEnded { id: reload.id, ended: Ended::Failed, reason })
            }
        }
    }

    pub(super) fn switch(&mut self, order: DeviceOrder) {
        let id: u64 = self.jobs.begin(JobOwner::Device(order.id));
        self.outputs.push_back(NodeOutput::Job(Box::new(device_order(id, order))));
    }

    /// Supervises a service that was left running. Without a definition, kills the resource's processes.
    pub(super) fn adopt(&mut self, key: Key, definition: Option<(Arc<Resource>, Fence)>) {
        let name: String = key.name();
        let order: Option<Order> = if let Some((resource, fence)) = definition {
            look_at(0, &name, &resource, fence)
        } else {
            tracing::warn!(
                resource = name,
                "stopping an orphaned resource: it is still running but no longer configured"
            );
            Some(Order::new(0, &name, Action::Stop, Agent::Service(Box::new(Service::new(Vec::new())))))
        };
        if let Some(order) = order {
            self.begin_job(JobOwner::Adoption(key), order);
        }
    }

    pub(super) fn take_report(&mut self, report: Report) {
        self.health.supervised(&report, self.now_ns, self.wall_ms());
        match report {
            Report::Failing { .. } | Report::StopVerified { .. } | Report::UnitOrdered { .. } => {}
            Report::Extended { order, timeout } => {
                if let Some(&JobOwner::Action(id)) = self.jobs.owner(order) {
                    self.feed(ControllerInput::ActionExtended { id, timeout_ms: timeout.as_millis() as u64 });
                }
            }
            Report::KilledAtStop { resource } => {
                self.outputs.push_back(NodeOutput::Event {
                    event: Event::ServiceKilled,
                    resource,
                    stamp_ns: self.now_ns,
                });
            }
            Report::UnitRestarted { resource, at_ns } => self.outputs.push_back(NodeOutput::Event {
                event: Event::ServiceDied {
                    exit: "systemd has seen it end".to_owned(),
                    restart_in_ms: Some(0),
                },
                resource,
                stamp_ns: at_ns,
            }),
            Report::Escaped { resource } => self.feed(Input::Escaped(Key::of(&resource)).into()),
            Report::Outcome(outcome) => self.take_outcome(outcome),
            Report::Attribute(call) => self.take_attribute(call),
            Report::Killed { resource } => {
                tracing::warn!(
                    resource,
                    "the agent cannot stop the instance, so its processes were killed behind the gate; it stays stopped on this \
                     node until `ringbeat resource cleanup`"
                );
                self.feed(Input::Ban { instance: resource }.into());
            }
            Report::Died { resource, why, again_in, at_ns, .. } => {
                self.controller.note_exit(&resource);
                let restart_in_ms = again_in.map(|pause| pause.as_millis() as u64);
                self.outputs.push_back(NodeOutput::Event {
                    event: Event::ServiceDied { exit: why, restart_in_ms },
                    resource,
                    stamp_ns: at_ns,
                });
            }
            Report::Changed { resource, code, reason } => {
                self.feed(Input::Changed { key: Key::of(&resource), ended: ended_by(code), reason }.into())
            }
            Report::Restarted { resource, pid, at_ns } => self.outputs.push_back(NodeOutput::Event {
                event: Event::ServiceRestarted { pid },
                resource,
                stamp_ns: at_ns,
            }),
            Report::Log { resource, text, dropped } => {
                if dropped > 0 {
                    tracing::info!(resource, dropped, "the resource wrote too much output; some was dropped");
                }
                for line in text.lines() {
                    tracing::info!(resource, "{line}");
                }
            }
        }
    }

    fn take_attribute(&mut self, call: AttributeCall) {
        let id: u64 = call.id;
        let action: Option<u64> = match self.jobs.owner(call.order) {
            Some(JobOwner::Action(action)) => Some(*action),
            Some(_) => None,
            None => {
                let result = Err(AttributeRefusal::Cancelled);
                return self.outputs.push_back(NodeOutput::AttributeAnswer { id, result });
            }
        };
        let is_ban: bool = call.attribute.scope == Scope::Ban;
        if let Some(input) = outcomes::attribute_input(call, action) {
            self.feed(input);
        }
        if is_ban {
            self.outputs.push_back(NodeOutput::AttributeAnswer { id, result: Ok(()) });
        }
    }

    fn take_outcome(&mut self, outcome: Outcome) {
        let Some(owner) = self.jobs.owner(outcome.id).cloned() else { return };
        // Monitors and ping checks report again and again, so the controller says when these have ended.
        if !matches!(owner, JobOwner::Action(_) | JobOwner::Ping(_)) {
            self.jobs.end(&owner);
        }
        match owner {
            JobOwner::Action(id) => {
                let outcome = Outcome { id, ..outcome };
                self.health.note_outcome(&outcome, &self.controller, self.wall_ms());
                outcomes::finish(outcome, &mut self.controller, self.now_ns);
            }
            JobOwner::Reload(id) => self.feed(outcomes::reload_result(Outcome { id, ..outcome })),
            JobOwner::Adoption(key) => {
                let is_killed: bool = outcome.action == Action::Stop && outcome.code == Code::Success;
                let ended: Ended = if is_killed { Ended::Stopped } else { ended_by(outcome.code) };
                self.feed(Input::Changed { key, ended, reason: outcome.reason }.into());
            }
            JobOwner::Device(id) => {
                // The result of a power-on stays on this node.
                self.revision += 1;
                let answer = outcomes::device_answer(&outcome);
                self.feed(ControllerInput::DeviceAnswered { id, answer, reason: outcome.reason })
            }
            JobOwner::DeviceTest(id) => {
                self.health.note_test(&Outcome { id, ..outcome }, self.now_ns, self.wall_ms())
            }
            JobOwner::FencingTest => self.takeover.fencing_test.take_outcome(&outcome, self.now_ns),
            JobOwner::Ping(id) => {
                self.controller.check_ended(id, outcomes::ping_result(&outcome), self.now_ns);
            }
            JobOwner::Description(id) => {
                self.descriptions.heard(&Outcome { id, ..outcome });
                self.share_metadata();
                self.end_validations();
            }
            JobOwner::Unit(id) => {
                self.looks.heard(&Outcome { id, ..outcome });
                self.end_validations();
            }
        }
    }

    /// Passes on what the agents' metadata says.
    pub(super) fn share_metadata(&mut self) {
        for (agent, parameters) in self.descriptions.take_reloadable() {
            self.controller.handle(Input::Reloadable { agent, parameters }, self.now_ns);
        }
        for device in self.controller.desired().cloned().iter().flat_map(|desired| &desired.fence_devices) {
            let description = self.descriptions.find(&Agent::Fence(device.agent.clone()));
            let has_status: bool = matches!(description, Some(Ok(metadata)) if metadata.can(Action::Status));
            let method = match description {
                Some(Ok(metadata)) => {
                    // Should it time out later, it is still no script without metadata.
                    self.legacy_agents.remove(&device.agent);
                    match (metadata.only_reboots(), metadata.can(Action::Reboot)) {
                        (true, _) => FenceMethod::Reboot,
                        (_, true) => FenceMethod::Power,
                        _ => FenceMethod::Fabric,
                    }
                }
                Some(Err(_)) if self.legacy_agents.contains(&device.agent) => FenceMethod::Fabric,
                _ => continue,
            };
            let agent: String = device.agent.clone();
            self.controller.handle(ControllerInput::FenceMethod { agent, method, has_status }, self.now_ns);
        }
    }
}
