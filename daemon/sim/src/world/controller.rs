//! The failover thread: it feeds the controller, and has the world carry out the outputs.

use std::sync::Arc;

use ringbeat_core::failover::{self, Ended, Version};
use ringbeat_core::fencing::Answer;
use ringbeat_core::node::admin::AdminRequest;
use ringbeat_core::node::controller::{
    ActionResult, Check, CheckResult, ClaimResult, ControllerInput, NodeRequest, Output,
};
use ringbeat_core::node::floating::{self, AddressOptions};
use ringbeat_core::node::messages::{ToController, ToSupervisor};
use ringbeat_core::node::restart::LoadedConfiguration;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;
use ringbeat_core::policy::desired::Kind;
use ringbeat_core::policy::plan::Task;
use ringbeat_core::state::Entry;

use super::node::Daemon;
use super::plan::{Fault, MS};
use super::promises::{agreed_status, needless, nothing_old, operations, timely, undisturbed};
use super::resources::Happening;
use super::threads::Thread;
use super::{Event, World};

/// The controller has a round at least so often.
const ROUND_NS: u64 = 1000 * MS;
/// A daemon that has fenced itself is started again after so long, at the most.
const RESTART_MS: u64 = 600;
/// The interval of ping checks and tracks.
const CHECK_NS: u64 = 200 * MS;

/// What the failover thread is given.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    Message(ToController),
    /// A configuration that may be committed soon.
    Pending(Arc<Entry>),
    Committed(Arc<Entry>),
    /// The proposal that was made from this version has an answer.
    Answered(Version),
    /// An input from an administrator or an agent.
    Input(failover::Input),
    /// An administrator confirms that a node is off.
    Confirm(u8),
    Operation(AdminRequest),
    Control(Box<ControllerInput>),
    /// An action has a result.
    Ended {
        id: u64,
        ended: Ended,
    },
    Checked {
        id: u64,
        result: CheckResult,
    },
    Claimed(u64, ClaimResult),
    /// The notify script of this resource has ended.
    ScriptEnded(String),
    /// A fence device has answered.
    Device {
        id: u64,
        answer: Answer,
    },
}

pub(crate) const fn version_of(entry: &Entry) -> Version {
    Version { view: entry.version.view, index: entry.version.index }
}

impl World {
    pub(crate) fn failover_round(&mut self, slot: u8) {
        let (now_ns, wall_ns) = (self.local_ns(slot), self.wall_ns());
        let Daemon { controller, replication, .. } = self.daemon(slot);
        controller
            .handle(ControllerInput::Round { store: replication.replica().condition(), wall_ns }, now_ns);
        while self.drain_controller(slot)
            && let Some(job) = self.daemon(slot).jobs.pop_front()
        {
            self.take_job(slot, job, now_ns);
        }
        let is_up = self.upper.machines[usize::from(slot)].host.outages == 0;
        self.daemon(slot).controller.check_interfaces(|_, _| is_up, now_ns);
        self.daemon(slot).controller.handle(ControllerInput::Tick, now_ns);
        self.drain_controller(slot);
        let next_ns = self.daemon(slot).controller.next_timeout().unwrap_or(u64::MAX);
        self.set_timer(slot, Thread::Failover, next_ns.min(now_ns + ROUND_NS));
    }

    fn take_job(&mut self, slot: u8, job: Job, now_ns: u64) {
        let Daemon { controller, read_ahead, .. } = &mut self.nodes[usize::from(slot)].daemon;
        let reason = "as the dice would have it".to_owned();
        match job {
            Job::Message(message @ ToController::Deliver { .. }) => {
                let (was_apart, before) =
                    (controller.is_apart(), controller.actions().keys().copied().collect());
                controller.handle(message, now_ns);
                self.wrong.extend(was_apart.then(|| nothing_old::broken(controller, &before)).flatten());
                let broken = agreed_status::broken(self, slot);
                self.wrong.extend(broken);
            }
            Job::Message(message) => controller.handle(message, now_ns),
            Job::Input(input) => controller.handle(input, now_ns),
            Job::Pending(entry) => *read_ahead = self.upper.story.read(&entry).map(|it| (entry.version, it)),
            Job::Committed(entry) => self.configure(slot, &entry, now_ns),
            Job::Answered(from) => {
                controller.handle(ControllerInput::ProposalEnded { from, result: Ok(()) }, now_ns)
            }
            Job::Control(input) => controller.handle(*input, now_ns),
            Job::Operation(request) => self.begin_operation(slot, &request),
            Job::Confirm(target) => {
                if controller
                    .request(NodeRequest::Fence { slot: target, reason, is_confirmed: true, stays_off: None })
                    .is_ok()
                {
                    self.wrong.extend(undisturbed::by_confirmation(self, slot, target));
                }
            }
            Job::Ended { id, ended } => controller.handle(
                ControllerInput::ActionEnded(ActionResult { id, ended, reason, error: None }),
                now_ns,
            ),
            Job::Checked { id, result } => {
                controller.check_ended(id, result, now_ns);
            }
            Job::Claimed(id, result) => controller.handle(ControllerInput::ClaimEnded { id, result }, now_ns),
            Job::ScriptEnded(resource) => {
                controller.handle(ControllerInput::ScriptEnded { resource, has_failed: false }, now_ns)
            }
            Job::Device { id, answer } => {
                controller.handle(ControllerInput::DeviceAnswered { id, answer, reason }, now_ns)
            }
        }
    }

    /// A witness reads no configuration, and an old build only the first.
    fn configure(&mut self, slot: u8, entry: &Entry, now_ns: u64) {
        let (story, Daemon { controller, read_ahead, .. }) =
            (&self.upper.story, &mut self.nodes[usize::from(slot)].daemon);
        let ahead = read_ahead.take_if(|(version, _)| *version == entry.version).map(|it| it.1);
        let Some(desired) = ahead.or_else(|| story.read(entry)) else { return };
        let desired = if controller.is_witness() { Arc::default() } else { desired };
        let is_first = story.value(&entry.change.value).is_some_and(|it| Arc::ptr_eq(it, &story.desired[0]));
        let mut loaded = LoadedConfiguration::whole(version_of(entry), Arc::clone(&desired));
        if story.old_builds >> slot & 1 == 1 && self.calm.is_none() && !is_first && !controller.is_witness() {
            let history = self.upper.machines[usize::from(slot)].record.history.entries().iter().rev();
            let mut readable = history.filter(|it| {
                story.value(&it.change.value).is_some_and(|it| Arc::ptr_eq(it, &story.desired[0]))
            });
            let last = readable
                .find(|it| it.version < entry.version)
                .filter(|_| controller.machine().member().is_unconfirmed());
            let last = last.and_then(|it| Some((version_of(it), story.read(it)?)));
            (loaded.is_partial, loaded.fallback) = (true, last);
        }
        controller.handle(ControllerInput::Committed(loaded), now_ns);
        self.daemon(slot).configured = Some(entry.clone());
        self.tell_addresses(slot, floating::Input::Options(AddressOptions::of(&desired)));
    }

    /// Returns whether the daemon still lives.
    fn drain_controller(&mut self, slot: u8) -> bool {
        while self.nodes[usize::from(slot)].is_alive
            && let Some(output) = self.daemon(slot).controller.poll_output()
        {
            if let Some(digest) = &mut self.digest {
                digest.add(self.now_ns, slot, &output);
            }
            self.controller_says(slot, output);
        }
        self.nodes[usize::from(slot)].is_alive
    }

    fn controller_says(&mut self, slot: u8, output: Output) {
        let (now_ns, machine) = (self.local_ns(slot), &mut self.upper.machines[usize::from(slot)]);
        match output {
            Output::Run { act, begin_by_ns: Some(by_ns) } if now_ns > by_ns => {
                self.daemon(slot).controller.handle(ControllerInput::ActionLate(act.id), now_ns);
            }
            Output::Run { act, .. } => {
                machine.note_start(&act, None);
                self.act(slot, act);
            }
            Output::Ended { act, ended } => {
                machine.note_start(&act, Some(ended));
                self.note(|| format!("{slot} has done {} {}: {ended:?}", act.task, act.key.resource));
            }
            Output::Cancel(id) => {
                machine.agents.monitors.remove(&id);
                self.daemon(slot).cancelled.insert(id);
            }
            Output::Script { state, script } => self.run_script(slot, state, script.resource),
            Output::Device(order) => self.switch(slot, &order),
            Output::Forget(key) => drop(machine.starts.remove(&key)),
            Output::Adopt { key, definition } => {
                if definition.as_ref().is_none_or(|(resource, _)| resource.kind == Some(Kind::Service)) {
                    self.look_at_left(slot, key, definition.is_none());
                }
            }
            Output::Absent(report) => {
                if self.disk_waits(slot, DurableFile::Absent).is_none() && !self.upper.story.loses_absent_file
                {
                    self.nodes[usize::from(slot)].disk.absent = report;
                }
            }
            Output::Propose(proposal) => self.propose_notes(slot, &proposal),
            Output::Save(running) => machine.saved.running = running,
            Output::StartCheck { id, check } => {
                self.daemon(slot).checks.insert(id, check);
                let (session, wait_ns) =
                    (self.nodes[usize::from(slot)].session, self.dice.within(MS, CHECK_NS));
                self.after(wait_ns, Event::Above(Happening::Checks { slot, session, id }));
            }
            Output::StopCheck(id) => drop(self.daemon(slot).checks.remove(&id)),
            Output::Claim(run) => self.call_provider(slot, &run),
            // The request is on its way all the same.
            Output::CancelClaim(_) => {}
            Output::ClaimEvent { resource, event } => {
                self.note(|| format!("{slot}: claim of {resource}: {event:?}"))
            }
            Output::Unconfirmed(desired) => {
                self.tell_addresses(slot, floating::Input::Options(AddressOptions::of(&desired)))
            }
            Output::Draining(until_ns) => {
                self.daemon(slot).restart.set_busy(until_ns);
                self.continue_restart(slot);
            }
            Output::Reload(reload) => {
                self.wrong.extend(operations::reload(self, slot, &reload.key));
                let (session, wait_ns) =
                    (self.nodes[usize::from(slot)].session, self.dice.within(MS, 500 * MS));
                self.after(wait_ns, Event::Above(Happening::Reloaded { slot, session, id: reload.id }));
            }
            Output::Reloaded { results, .. } => self.note(|| format!("{slot} has reloaded {results:?}")),
            Output::WithdrawProposal => {
                let daemon = self.daemon(slot);
                daemon
                    .proposal
                    .take()
                    .into_iter()
                    .for_each(|(number, _)| daemon.replication.withdraw(number));
                self.wake(slot, Thread::Ring);
            }
            Output::Told(told) => {
                if let failover::Told::Ordered {
                    task: Task::MigrateTo,
                    target: Some(target),
                    key: Some(key),
                    ..
                } = &told
                {
                    // It may arrive at any time.
                    self.facts.episode.ungated |= 1 << target;
                    self.daemon(*target).refused.remove(key);
                }
                self.upper.met.fenced +=
                    u64::from(matches!(told, failover::Told::Fenced { is_dead: true, .. }));
                self.note(|| format!("{slot} {told:?}"));
            }
            Output::Released => {
                // What a node in maintenance leaves running has no supervisor, as after a crash.
                let has_ungated = machine.has_ungated();
                self.facts.episode.dead |=
                    u64::from(has_ungated && timely::is_maintained(self, slot)) << slot;
                self.tell_main(slot, Input::Message(ToSupervisor::Released));
            }
            Output::SelfFence(reason) => {
                self.note(|| format!("{slot} fences itself: {reason}"));
                self.upper.met.ended_itself += 1;
                self.observe();
                self.wrong.extend(needless::fencing(self, slot));
                let lasts_ns = self.dice.within(20, RESTART_MS) * MS;
                self.befall(lasts_ns, Fault::Kill(slot));
            }
            Output::Supervisor(message) => {
                if let ToSupervisor::Prepare { view, .. } = message {
                    self.upper.plans.prepared(slot, view, self.upper.number);
                }
                let daemon = self.daemon(slot);
                if let ToSupervisor::Address(order) = &message {
                    let running = daemon.controller.actions().get(&order.id);
                    daemon.address_acts.extend(running.map(|it| (order.id, it.act.clone())));
                }
                self.tell_main(slot, Input::Message(message));
            }
            Output::Replication(message) => self.tell_ring(slot, message),
        }
    }

    /// Ping checks and tracks pass while the service interface has its carrier.
    pub(crate) fn run_check(&mut self, slot: u8, id: u64) {
        let (node, is_up) =
            (&self.nodes[usize::from(slot)], self.upper.machines[usize::from(slot)].host.outages == 0);
        let result = match node.daemon.checks.get(&id) {
            None => return,
            Some(Check::Ping(_)) => CheckResult::Reached(is_up.into()),
            Some(Check::Track(_)) if is_up => CheckResult::Passed,
            Some(Check::Track(_)) => CheckResult::Failed("no carrier".to_owned()),
        };
        self.after(CHECK_NS, Event::Above(Happening::Checks { slot, session: node.session, id }));
        self.tell_failover(slot, Job::Checked { id, result });
    }
}
