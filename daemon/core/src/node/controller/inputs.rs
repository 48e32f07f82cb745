//! The controller's inputs, and the part that takes each.

use ringbeat_cluster::state::StoreCondition;
use ringbeat_policy::desired::Moment;

use super::{
    ActionResult, AttributeRequest, ClaimResult, Controller, DeviceJob, FenceMethod, RunningAction, place_of,
};
use crate::failover::inspection::{Question, ResourceReload};
use crate::failover::{Ended, Input, Version};
use crate::fencing::Answer;
use crate::mutation::Mutation;
use crate::node::messages::ToController;
use crate::node::restart::LoadedConfiguration;

/// The supervisor's permission to begin holds for so long, in ns. An action that was queued or stalled for longer asks again.
const PERMISSION_NS: u64 = 100_000_000;
/// The wall clock was set if it is off by more than this, in ns.
const CLOCK_STEP_NS: u64 = 1_000_000_000;

/// What has happened.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ControllerInput {
    /// A round begins. Rules with times and failure timeouts go by the wall clock, which may be set.
    Round { store: StoreCondition, wall_ns: u64 },
    /// A message of another thread.
    Message(ToController),
    /// An input that needs no other step, such as a resource that has failed by itself.
    Failover(Input),
    /// A cluster configuration is committed.
    Committed(LoadedConfiguration),
    /// An agent has a result. A monitor has one each time it reports.
    ActionEnded(ActionResult),
    /// This action has not begun within its permission, and asks for another.
    ActionLate(u64),
    /// An action may take longer than its default timeout.
    ActionExtended {
        /// The action.
        id: u64,
        /// Its new timeout.
        timeout_ms: u64,
    },
    /// An agent sets an attribute, or deletes it.
    Attribute(AttributeRequest),
    /// The proposal that was made `from` this version has an answer, or could not be made.
    ProposalEnded { from: Version, result: Result<(), String> },
    /// A fence agent has ended.
    DeviceAnswered { id: DeviceJob, answer: Answer, reason: String },
    /// How a fence agent works, by its metadata.
    FenceMethod { agent: String, method: FenceMethod, has_status: bool },
    /// The running notify script of this resource has ended.
    ScriptEnded { resource: String, has_failed: bool },
    /// A command for the provider has ended.
    ClaimEnded { id: u64, result: ClaimResult },
    /// A member asks for a reload of resources.
    Reload { question: Question, request: ResourceReload },
    /// A reload has ended. Other ids are ignored.
    ReloadEnded { id: u64, ended: Ended, reason: String },
    /// A graceful restart is asked for.
    Drain,
    /// The round ends, after all waiting inputs.
    Tick,
}

impl From<Input> for ControllerInput {
    fn from(input: Input) -> Self {
        Self::Failover(input)
    }
}

impl From<ToController> for ControllerInput {
    fn from(message: ToController) -> Self {
        Self::Message(message)
    }
}

impl Controller {
    /// Takes one input.
    pub fn handle(&mut self, input: impl Into<ControllerInput>, now_ns: u64) {
        self.now_ns = now_ns;
        self.take(input.into(), now_ns);
    }

    fn take(&mut self, input: ControllerInput, now_ns: u64) {
        match input {
            ControllerInput::Round { store, wall_ns } => {
                self.store = store;
                self.ledger.set_standing(store.standing);
                let ahead_ns = wall_ns.saturating_sub(now_ns);
                if ahead_ns.abs_diff(self.wall_ahead_ns) > CLOCK_STEP_NS {
                    self.wall_ahead_ns = ahead_ns;
                    self.give(Input::Calendar { now: Moment(wall_ns / 1_000_000_000) });
                }
            }
            ControllerInput::Message(message) => self.receive(message, now_ns),
            ControllerInput::Failover(input) => self.give(input),
            ControllerInput::Committed(loaded) if loaded.is_partial => self.configure_partly(loaded, true),
            ControllerInput::Committed(LoadedConfiguration { version, desired, .. }) => {
                self.version = Some(version);
                let planned = self.admin.configure(&desired, true);
                self.save_operations();
                self.commit(version, &desired);
                self.apply(version, &planned);
            }
            ControllerInput::ActionEnded(result) => self.action_ended(result, now_ns),
            ControllerInput::ActionLate(id) => self.retry(id),
            ControllerInput::ActionExtended { id, timeout_ms } => self.actions.extend(id, timeout_ms),
            ControllerInput::Attribute(request) => self.request_attribute(request),
            ControllerInput::ProposalEnded { from, result: Ok(()) } => self.ledger.answer(from, now_ns),
            ControllerInput::ProposalEnded { result: Err(why), .. } => self.ledger.give_up(&why),
            ControllerInput::DeviceAnswered { id: DeviceJob::Unfencing(number), answer, reason } => {
                self.unfencing.answered(number, answer, &reason, now_ns)
            }
            ControllerInput::DeviceAnswered { id: id @ DeviceJob::PowerQuery(_), answer, .. } => {
                self.take_power_status(id, answer)
            }
            ControllerInput::DeviceAnswered { id, answer, reason } => {
                self.devices.answered(id, answer, &reason, now_ns, self.wall_ms())
            }
            ControllerInput::FenceMethod { agent, method, has_status } => {
                if has_status && method == FenceMethod::Power {
                    self.power_queries.agents.insert(agent.clone());
                } else {
                    self.power_queries.agents.remove(&agent);
                }
                self.devices.methods.insert(agent, method);
            }
            ControllerInput::ScriptEnded { resource, has_failed } => {
                self.notifications.end(&resource, has_failed, now_ns)
            }
            ControllerInput::ClaimEnded { id, result } => self.claim_ended(id, &result, now_ns),
            ControllerInput::Reload { question, request } => self.reload(question, &request),
            ControllerInput::ReloadEnded { id, ended, reason } => {
                self.reloads.end(id, ended, reason);
                self.answer_reloads();
            }
            ControllerInput::Drain => self.drain(),
            ControllerInput::Tick => self.tick(now_ns),
        }
    }

    fn action_ended(&mut self, result: ActionResult, now_ns: u64) {
        // Nothing waits for the result of a monitor.
        let is_monitor = self.actions.running.get(&result.id).is_some_and(RunningAction::is_monitor);
        let due = if is_monitor { Some(result) } else { self.ledger.hold(result, now_ns) };
        due.into_iter().for_each(|it| self.end(it.id, it.ended, it.reason, it.error));
    }

    fn receive(&mut self, message: ToController, now_ns: u64) {
        match message {
            ToController::Regular { view, status, protocol } => {
                self.extend_grace(status.extra_grace_ms);
                self.begin_power_queries(view);
                self.enter(view, status, protocol);
            }
            ToController::Transitional(_) => {
                self.is_apart = true;
                self.give(Input::Transitional);
            }
            ToController::Quorum(quorate) => self.give(Input::Quorum { quorate }),
            ToController::Deliver { from, bytes } => self.give(Input::Deliver { from, bytes }),
            ToController::MayBegin { id, may, .. } if self.former_leases.has_asked(id) => {
                self.end_former_leases(may)
            }
            ToController::MayBegin { id, may, at_ns } if self.claims.has_call(id) => {
                self.outputs.extend(self.claims.permit(id, may.then_some(at_ns + PERMISSION_NS), now_ns));
            }
            ToController::MayBegin { id, may, at_ns } if may || self.mutation == Mutation::ViewUnchecked => {
                self.actions.running.entry(id).and_modify(|running| running.waits = false);
                self.dispatch(id, Some(at_ns + PERMISSION_NS));
            }
            ToController::MayBegin { id, .. } => {
                self.end(id, Ended::Cancelled, "the membership changed".to_owned(), None);
            }
            ToController::Address { id, result } => self.address_result(id, result),
            ToController::AddressLost { address, why } => {
                if let Some(key) = self.addresses.0.get(&address).cloned() {
                    self.give(Input::Changed { key, ended: Ended::Failed, reason: why });
                }
            }
            ToController::RoutingError { address, error } => self.publish_routing_error(address, error),
            ToController::FaultyPorts(ports) => self.publish_faulty_ports(ports),
            ToController::ClientsLost(is_lost) => self.give(Input::ClientsLost(is_lost)),
            ToController::Withdrawn(view) => self.give(Input::Withdrawn { view }),
            ToController::TakenOver(starts) => {
                for act in starts.iter().map(|start| start.act.clone()) {
                    self.addresses.0.extend(place_of(&act.resource).map(|(it, _)| (it, act.key.clone())));
                    self.actions.running.insert(act.id, RunningAction { act, since_ns: now_ns, waits: true });
                }
                self.give(Input::TakenOver(starts));
            }
            ToController::Watchdog(is_armed) => self.give(Input::Watchdog { is_armed }),
            ToController::NextRoster(next) => self.config.next = next,
            ToController::Heard { machines, daemons, restarting } => {
                self.restarting_peers.hear(restarting, daemons, now_ns);
                self.survival.heard = machines;
                self.devices.power_off.hear(if self.mutation == Mutation::PowerOffTrusted {
                    0
                } else {
                    machines
                });
                self.change_authority(|it| it.heard = daemons);
            }
            ToController::Restarted(slot) => self.devices.power_off.restarted(slot),
            ToController::SilenceEnded { id, has_run } => self.admin.end_silence(id, has_run),
            ToController::Renew => self.give(Input::Renew),
            ToController::Leaving => {
                self.busy_until_ns = Some(0);
                if self.mutation != Mutation::HoldKept {
                    self.drain.cancel();
                }
                self.save_active(false);
                self.give(Input::Leaving);
            }
        }
        if self.view.is_some() {
            self.notifications.follow(&self.machine, self.presumption.is_availability_first, now_ns);
            self.follow_claims();
        }
    }
}
