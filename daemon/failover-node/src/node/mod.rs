//! The failover thread as one pure machine: the controller, agent jobs, health reports, device tests, validation and the
//! watches of a trial and a takeover. The daemon's worker adds the I/O, and the simulator runs the same machine.

mod agents;
mod configuration;
mod interface;
mod jobs;
mod questions;
mod quiet;
mod takeover;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_cluster::state::{Entry, Standing};
use ringbeat_control::{ActionMotive, Event, NodeBuild};
use ringbeat_core::failover::Ended;
use ringbeat_core::failover::inspection::{self, Inspection, is_of_inspection};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::controller::{Check, ClaimEvent, Config, Controller, ControllerInput, Output};
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::restart::RestartState;

pub use self::configuration::{Reading, StoredHistory};
pub use self::interface::{NodeInput, NodeOutput};
pub use self::jobs::{JobOwner, JobTable};
use self::quiet::QuietCheck;
pub use self::takeover::EngineOrder;
use self::takeover::TakeoverPart;
use crate::descriptions::Descriptions;
use crate::health::{Health, Obstacles};
use crate::looks::Looks;
use crate::orders::ping_order;
use crate::report::Reporter;
use crate::scripts::notify_notice;
use crate::trial::TrialWatch;

/// The state of the failover thread.
pub struct FailoverNode {
    controller: Controller,
    jobs: JobTable,
    descriptions: Descriptions,
    /// The fence agents that may leave their target running although they have no metadata.
    legacy_agents: BTreeSet<String>,
    health: Health,
    trial: TrialWatch,
    takeover: TakeoverPart,
    inspection: Inspection,
    looks: Looks,
    quiet: QuietCheck,
    /// See [`Self::revision`].
    revision: u64,
    /// That of the last round.
    store_standing: Standing,
    /// The last configuration that the controller was given, and why this build cannot apply it.
    committed: Option<Arc<Entry>>,
    read_error: Option<String>,
    now_ns: u64,
    /// The wall clock less `now_ns`.
    wall_ahead_ns: u64,
    outputs: VecDeque<NodeOutput>,
}

impl FailoverNode {
    /// A node that knows no view yet.
    pub fn new(config: Config, build: NodeBuild, mutation: Mutation) -> Self {
        Self {
            inspection: Inspection::new(config.own),
            controller: Controller::new(config, mutation),
            jobs: JobTable::default(),
            descriptions: Descriptions::default(),
            legacy_agents: BTreeSet::new(),
            health: Health::new(build, mutation),
            trial: TrialWatch::default(),
            takeover: TakeoverPart::new(mutation),
            looks: Looks::default(),
            quiet: QuietCheck::default(),
            revision: 0,
            store_standing: Standing::Apart,
            committed: None,
            read_error: None,
            now_ns: 0,
            wall_ahead_ns: 0,
            outputs: VecDeque::new(),
        }
    }

    /// Takes one input.
    pub fn handle(&mut self, input: NodeInput, now_ns: u64) {
        self.now_ns = now_ns;
        match input {
            NodeInput::Round { store, wall_ns } => {
                self.wall_ahead_ns = wall_ns.saturating_sub(now_ns);
                if std::mem::replace(&mut self.store_standing, store.standing) != store.standing {
                    self.revision += 1;
                }
                self.feed(ControllerInput::Round { store, wall_ns });
            }
            NodeInput::Message(message) => self.receive(message),
            NodeInput::Agent(report) => self.take_report(report),
            NodeInput::Tracked { id, name, result } => {
                let is_running: bool = self.controller.check_ended(id, result.clone(), now_ns);
                if is_running {
                    self.health.note_track(name, &result, &self.controller);
                }
            }
            NodeInput::Claimed { id, result } => self.feed(ControllerInput::ClaimEnded { id, result }),
            NodeInput::ScriptEnded { resource, script, result } => {
                self.feed(ControllerInput::ScriptEnded {
                    resource: resource.clone(),
                    has_failed: result.is_err(),
                });
                self.outputs.push_back(NodeOutput::Notice(notify_notice(
                    resource,
                    &script,
                    result,
                    &self.controller,
                )));
            }
            NodeInput::Signalled { id, result } => {
                let ended: Ended = if result.is_ok() { Ended::Well } else { Ended::Failed };
                self.feed(ControllerInput::ReloadEnded {
                    id,
                    ended,
                    reason: result.err().unwrap_or_default(),
                });
            }
            NodeInput::ProposalEnded { from, result } => {
                self.feed(ControllerInput::ProposalEnded { from, result })
            }
            NodeInput::Obstacles(obstacles) => {
                // This node shows its own faults before they have passed the ring.
                self.revision += u64::from(matches!(obstacles, Obstacles::Faults(..)));
                self.health.set_obstacles(obstacles, now_ns, self.wall_ms())
            }
            NodeInput::Observed(found) => {
                self.trial.observe(found, &mut self.health, &mut self.controller, now_ns)
            }
            NodeInput::Engine(found) => self.observe_engine(found),
            NodeInput::EngineStepEnded { step, result } => self.end_engine_step(step, result),
            NodeInput::Validate { question, wanted } => self.validate(question, *wanted),
            NodeInput::FilesChecked { question, findings } => {
                self.looks.seen(question, findings);
                self.end_validations();
            }
            NodeInput::Answer { question, findings } => self.answer(question, findings),
            NodeInput::Drain => self.feed(ControllerInput::Drain),
            NodeInput::Tick => self.tick(),
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<NodeOutput> {
        while self.outputs.is_empty() {
            if let Some(output) = self.controller.poll_output() {
                self.follow_controller(output);
            } else {
                let output: inspection::Output = self.inspection.poll_output()?;
                self.follow_inspection(output);
            }
        }
        self.outputs.pop_front()
    }

    /// When the next round is due. There is also one at least every second.
    pub fn next_timeout(&self) -> Option<u64> {
        [
            self.controller.next_timeout(),
            self.inspection.next_timeout(),
            self.health.next_timeout(),
            self.looks.next_timeout(),
            self.quiet.next_timeout(self.now_ns),
            self.takeover.poll_at_ns,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The state for the next daemon. A new field does not compile until it is classified here.
    pub fn save(&self) -> RestartState {
        let Self {
            controller,
            // Members report again in the next view, devices are tested again, and the other engine is observed again.
            health: _,
            trial: _,
            // The next daemon revokes the claim of a command, and goes on from the stage on disk.
            takeover: _,
            // Agents are asked again.
            jobs: _,
            descriptions: _,
            // An open question ends with its client, or names this node as silent.
            inspection: _,
            looks: _,
            // A client that waits connects again.
            quiet: _,
            revision: _,
            // From the store and the state directory.
            committed: _,
            read_error: _,
            legacy_agents: _,
            // Of one round.
            store_standing: _,
            now_ns: _,
            wall_ahead_ns: _,
            outputs: _,
        } = self;
        controller.save()
    }

    /// The controller, for queries.
    pub const fn controller(&self) -> &Controller {
        &self.controller
    }

    /// The controller, for the calls that return an answer. Their outputs come through [`Self::poll_output`].
    pub const fn controller_mut(&mut self) -> &mut Controller {
        &mut self.controller
    }

    /// The jobs whose outcomes are awaited.
    pub const fn jobs(&self) -> &JobTable {
        &self.jobs
    }

    /// What reports are made of. `version` names the last change of the configuration's text.
    pub const fn reporter(&self, version: Option<String>, now_ns: u64) -> Reporter<'_> {
        Reporter {
            controller: &self.controller,
            health: &self.health,
            version,
            now_ns,
            trouble: &self.read_error,
        }
    }

    fn feed(&mut self, input: ControllerInput) {
        self.controller.handle(input, self.now_ns);
    }

    /// Other parts than the controller have messages in the ring too, and follow its views.
    fn receive(&mut self, message: ToController) {
        match &message {
            ToController::Deliver { from, bytes } if is_of_inspection(bytes) => {
                let Some(events) = self.health.hear(*from, bytes, &self.controller) else {
                    return self.inspection.handle(
                        inspection::Input::Deliver { from: *from, bytes: bytes.clone() },
                        self.now_ns,
                    );
                };
                self.revision += 1;
                let failing = self.health.fence_devices().into_iter().filter(|test| test.error.is_some());
                self.controller.set_failing_devices(failing.map(|test| test.device).collect());
                if events.has_other_ports {
                    self.outputs.push_back(NodeOutput::Ports(self.health.ports()));
                }
                for (event, resource) in events.devices {
                    self.outputs.push_back(NodeOutput::Event { event, resource, stamp_ns: self.now_ns });
                }
                return self.outputs.extend(events.tracks.into_iter().map(NodeOutput::Notice));
            }
            ToController::Regular { view, .. } => {
                // A fencing may need the device's only session.
                if self.controller.view().members & !view.members != 0 {
                    self.abandon_job(&JobOwner::FencingTest);
                    self.takeover.fencing_test.interrupt();
                }
                for id in self.health.begin_view() {
                    self.abandon_job(&JobOwner::DeviceTest(id));
                }
                if let Some(number) = self.quiet.begin_view() {
                    self.inspection.withdraw(number);
                }
                self.inspection.handle(inspection::Input::Regular { members: view.members }, self.now_ns);
            }
            _ => {}
        }
        if !matches!(message, ToController::MayBegin { .. } | ToController::Watchdog(_)) {
            self.outputs.push_back(NodeOutput::StatusChanged);
            // Addresses are checked at rest too, and a result that matters goes through the ring.
            self.revision += u64::from(!matches!(message, ToController::Address { .. }));
        }
        self.feed(ControllerInput::Message(message));
    }

    fn tick(&mut self) {
        self.feed(ControllerInput::Tick);
        // A lost instance leaves the agents' status when its delay is over, which no message announces.
        if self.controller.machine().member().has_lost_primary() {
            self.outputs.push_back(NodeOutput::StatusChanged);
        }
        if self.inspection.next_timeout().is_some_and(|at_ns| at_ns <= self.now_ns) {
            self.inspection.handle(inspection::Input::Timeout, self.now_ns);
        }
        for notice in self.trial.poll(&mut self.health, &self.controller, self.now_ns) {
            self.outputs.push_back(NodeOutput::Notice(notice));
        }
        self.end_validations();
        self.watch_takeover();
        // These outputs precede the controller's, so a test is cancelled before a fencing uses its device.
        let wall_ms: u64 = self.wall_ms();
        let work = self.health.report(&self.controller, &mut self.descriptions, self.now_ns, wall_ms);
        self.outputs.extend(work.events.into_iter().map(NodeOutput::Fault));
        for id in work.cancelled {
            self.abandon_job(&JobOwner::DeviceTest(id));
        }
        for order in work.descriptions {
            self.begin_job(JobOwner::Description(order.id), order);
        }
        for order in work.tests {
            self.begin_job(JobOwner::DeviceTest(order.id), order);
        }
        if let Some(bytes) = work.message {
            self.submit(bytes);
        }
    }

    fn follow_controller(&mut self, output: Output) {
        let output: NodeOutput = match output {
            Output::Run { act, begin_by_ns } => return self.run(act, begin_by_ns),
            Output::Reload(reload) => return self.reload(reload),
            Output::Reloaded { question, results } => return self.answer_reload(question, results),
            Output::Adopt { key, definition } => return self.adopt(key, definition),
            Output::Device(order) => return self.switch(order),
            Output::Cancel(id) => return self.abandon_job(&JobOwner::Action(id)),
            Output::CancelReload(id) => return self.cancel_job(&JobOwner::Reload(id)),
            Output::CancelDevice(id) => return self.cancel_job(&JobOwner::Device(id)),
            Output::Propose(proposal) => return self.propose(proposal),
            Output::StartCheck { id, check: Check::Ping(reach) } => {
                return self.begin_job(JobOwner::Ping(id), ping_order(id, &reach));
            }
            Output::StartCheck { id, check: Check::Track(track) } => NodeOutput::StartTrack { id, track },
            Output::StopCheck(id) => match self.jobs.end(&JobOwner::Ping(id)) {
                Some(job) => NodeOutput::Cancel(job),
                None => NodeOutput::StopTrack(id),
            },
            Output::Ended { act, ended } => {
                self.end_action(&act, ended);
                NodeOutput::Ended { act, ended }
            }
            Output::ClaimEvent { resource, event } => {
                NodeOutput::Event { event: claim_event(event), resource, stamp_ns: self.now_ns }
            }
            Output::Told(told) => {
                self.quiet.note_action();
                let exit_code: Option<i32> = self.health.note_told(&told, &self.controller, self.wall_ms());
                NodeOutput::Told { told, exit_code }
            }
            Output::AttributeAnswer { id, result } => NodeOutput::AttributeAnswer { id, result },
            Output::Forget(key) => NodeOutput::Forget(key),
            Output::Script { state, script } => NodeOutput::Script { state, script },
            Output::Claim(run) => NodeOutput::Claim(run),
            Output::CancelClaim(id) => NodeOutput::CancelClaim(id),
            Output::WithdrawProposal => NodeOutput::WithdrawProposal,
            Output::Absent(report) => NodeOutput::Absent(report),
            Output::Save(running) => NodeOutput::Save(running),
            Output::Unconfirmed(desired) => NodeOutput::Unconfirmed(desired),
            Output::Draining(until_ns) => NodeOutput::Draining(until_ns),
            Output::Released => return self.release(),
            Output::SelfFence(reason) => NodeOutput::SelfFence(reason),
            Output::Supervisor(message) => {
                if let ToSupervisor::Renew(view) = message {
                    self.quiet.note_renewal(view);
                }
                NodeOutput::Supervisor(message)
            }
            Output::Replication(message) => NodeOutput::Replication(message),
        };
        self.outputs.push_back(output);
    }

    fn submit(&mut self, bytes: Bytes) {
        self.outputs.push_back(NodeOutput::Replication(ToReplication::Submit(vec![(bytes, false)])));
    }

    const fn wall_ms(&self) -> u64 {
        (self.now_ns + self.wall_ahead_ns) / 1_000_000
    }
}

fn claim_event(event: ClaimEvent) -> Event {
    let action = "claim".to_owned();
    match event {
        ClaimEvent::Pending(why) => Event::Ordered {
            action,
            target: None,
            reason: format!("{why}; not serving until it is claimed"),
            motive: Some(ActionMotive::Other),
        },
        ClaimEvent::Held => Event::Done { action },
        ClaimEvent::Failed(reason) => Event::ResourceFailed { action: Some(action), reason, exit_code: None },
    }
}
