//! The failover thread: it feeds the shipped machine, and has the world carry out the outputs.

use std::sync::Arc;

use ringbeat_agents::Code;
use ringbeat_cluster::state::Entry;
use ringbeat_control::Event;
use ringbeat_core::failover;
use ringbeat_core::failover::inspection::{MemberRequest, is_of_inspection};
use ringbeat_core::node::admin::AdminRequest;
use ringbeat_core::node::controller::NodeRequest;
use ringbeat_core::node::floating::{self, AddressOptions};
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;
use ringbeat_failover_node::node::{NodeInput, NodeOutput, Reading, StoredHistory};
use ringbeat_failover_node::trial::Observation;
use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::plan::Task;

use super::World;
use super::node::Daemon;
use super::plan::{Fault, MS};
use super::promises::{agreed_status, held, needless, nothing_old, operations, undisturbed};
use super::story::Story;
use super::threads::Thread;

/// The controller has a round at least so often.
const ROUND_NS: u64 = 1000 * MS;
/// A daemon that has fenced itself is started again after so long, at the most.
const RESTART_MS: u64 = 600;

/// What the failover thread is given.
#[derive(Clone, Debug)]
pub(crate) enum Job {
    Message(ToController),
    /// A configuration that may be committed soon.
    Pending(Arc<Entry>),
    Committed(Arc<Entry>),
    /// An administrator's cleanup or fencing.
    Input(failover::Input),
    /// The command `resource cleanup`, which also forgets the pauses of guests.
    Cleanup,
    /// An administrator confirms that a node is off.
    Confirm(u8),
    Operation(AdminRequest),
    Ask(MemberRequest),
    Node(Box<NodeInput>),
}

impl From<NodeInput> for Job {
    fn from(input: NodeInput) -> Self {
        Self::Node(Box::new(input))
    }
}

/// How a node reads a configuration. Until the trouble ends, an old build can read only the first.
pub(crate) fn read_as(story: &Story, slot: u8, is_calm: bool) -> impl Fn(&Entry) -> Reading {
    move |entry| (story.read(entry).expect("a configuration"), read_error(story, slot, is_calm, entry))
}

fn read_error(story: &Story, slot: u8, is_calm: bool, entry: &Entry) -> Option<String> {
    let is_first: bool = story.value(&entry.change.value).is_some_and(|desired| *desired == story.desired[0]);
    (story.old_builds >> slot & 1 == 1 && !is_calm && !is_first).then(|| "it has an unknown key".to_owned())
}

impl World {
    pub(crate) fn failover_round(&mut self, slot: u8) {
        let (now_ns, wall_ns) = (self.local_ns(slot), self.wall_ns());
        let Daemon { failover, replication, .. } = self.daemon(slot);
        failover.handle(NodeInput::Round { store: replication.replica().condition(), wall_ns }, now_ns);
        while self.drain_controller(slot)
            && let Some(job) = self.daemon(slot).jobs.pop_front()
        {
            self.take_job(slot, job, now_ns);
        }
        let is_up: bool = self.has_service_carrier(slot);
        self.daemon(slot).failover.controller_mut().check_interfaces(|_, _| is_up, now_ns);
        // The model's carriers go at once.
        self.daemon(slot).failover.controller_mut().check_cables(|_, _| None, now_ns);
        self.daemon(slot).failover.handle(NodeInput::Tick, now_ns);
        self.drain_controller(slot);
        let next_ns = self.daemon(slot).failover.next_timeout().unwrap_or(u64::MAX);
        self.set_timer(slot, Thread::Failover, next_ns.min(now_ns + ROUND_NS));
    }

    fn take_job(&mut self, slot: u8, job: Job, now_ns: u64) {
        let Daemon { failover, read_ahead, .. } = &mut self.nodes[usize::from(slot)].daemon;
        match job {
            Job::Message(ToController::Deliver { from, bytes }) if !is_of_inspection(&bytes) => {
                let was_apart: bool = failover.controller().is_apart();
                let before = failover.controller().actions().keys().copied().collect();
                failover.handle(NodeInput::Message(ToController::Deliver { from, bytes }), now_ns);
                if was_apart {
                    self.wrong.extend(nothing_old::broken(failover.controller(), &before));
                }
                let broken = agreed_status::broken(self, slot);
                self.wrong.extend(broken);
            }
            Job::Message(message) => failover.handle(NodeInput::Message(message), now_ns),
            Job::Node(input) => failover.handle(*input, now_ns),
            Job::Input(input) => failover.controller_mut().handle(input, now_ns),
            Job::Cleanup => {
                _ = failover.controller_mut().request(NodeRequest::Cleanup { resource: None, slot: None });
            }
            Job::Pending(entry) => {
                *read_ahead = self.upper.story.read(&entry).map(|desired| (entry.version, desired))
            }
            Job::Committed(entry) => self.configure(slot, &entry, now_ns),
            Job::Operation(request) => self.begin_operation(slot, &request),
            Job::Ask(request) => {
                failover.ask(request, now_ns);
            }
            Job::Confirm(target) => {
                let request = NodeRequest::Fence {
                    slot: target,
                    reason: "it is off".to_owned(),
                    is_confirmed: true,
                    stays_off: None,
                };
                if failover.controller_mut().request(request).is_ok() {
                    self.wrong.extend(undisturbed::by_confirmation(self, slot, target));
                }
            }
        }
    }

    fn configure(&mut self, slot: u8, entry: &Arc<Entry>, now_ns: u64) {
        self.daemon(slot).applied = entry.version;
        let story: &Story = &self.upper.story;
        let Daemon { failover, read_ahead, replication, .. } = &mut self.nodes[usize::from(slot)].daemon;
        let ahead = read_ahead.take_if(|(version, _)| *version == entry.version).map(|(_, desired)| desired);
        let Some(desired) = ahead.or_else(|| story.read(entry)) else { return };
        // A witness reads no configuration.
        let (desired, error) = if failover.controller().is_witness() {
            Reading::default()
        } else {
            (desired, read_error(story, slot, self.calm.is_some(), entry))
        };
        let before: Option<Arc<Desired>> = failover.controller().desired().cloned();
        failover.commit(
            entry,
            (Arc::clone(&desired), error),
            StoredHistory {
                history: &replication.replica().record().history,
                read: &read_as(story, slot, self.calm.is_some()),
            },
            now_ns,
        );
        self.record_commit(slot, before.as_deref(), entry);
        self.use_configuration(slot, &desired);
    }

    fn use_configuration(&mut self, slot: u8, desired: &Desired) {
        self.tell_addresses(slot, floating::Input::Options(AddressOptions::of(desired)));
        if desired.is_trial() {
            // The other engine has all resources on the first node.
            let held = desired.resources.iter().filter(|_| slot == 0);
            let roles = held.map(|resource| (resource.name.clone(), Role::Started)).collect();
            let attributes = [("site".to_owned(), slot.to_string())].into();
            self.tell_failover(slot, NodeInput::Observed(Observation { roles, attributes }));
        }
    }

    /// Returns whether the daemon still lives.
    fn drain_controller(&mut self, slot: u8) -> bool {
        while self.nodes[usize::from(slot)].is_alive
            && let Some(output) = self.daemon(slot).failover.poll_output()
        {
            if let Some(digest) = &mut self.digest {
                digest.add(self.now_ns, slot, &output);
            }
            self.record_controller(slot, &output);
            self.controller_says(slot, output);
        }
        self.nodes[usize::from(slot)].is_alive
    }

    fn controller_says(&mut self, slot: u8, output: NodeOutput) {
        let (now_ns, machine) = (self.local_ns(slot), &mut self.upper.machines[usize::from(slot)]);
        match output {
            NodeOutput::Run { act, order } => {
                let id: u64 = order.id;
                let is_late: bool = order.begin_by_ns.is_some_and(|by_ns| now_ns > by_ns);
                self.nodes[usize::from(slot)].daemon.agent_jobs.insert(id, *order);
                if is_late {
                    return self.end_job(slot, id, Code::Cancelled);
                }
                machine.note_start(&act, None);
                self.act(slot, act);
            }
            NodeOutput::Ended { act, ended } => {
                machine.note_start(&act, Some(ended));
                self.note(|| format!("{slot} has done {} {}: {ended:?}", act.task, act.key.resource));
            }
            NodeOutput::Job(order) => self.begin_job(slot, &order),
            NodeOutput::Cancel(id) => self.end_job(slot, id, Code::Cancelled),
            NodeOutput::Script { state, script } => self.run_script(slot, state, script.resource),
            NodeOutput::Forget(key) => drop(machine.starts.remove(&key)),
            NodeOutput::Absent(report) => {
                if self.disk_waits(slot, DurableFile::Absent).is_none() && !self.upper.story.loses_absent_file
                {
                    self.nodes[usize::from(slot)].disk.absent = report;
                }
            }
            NodeOutput::Propose { from, change } => self.propose_notes(slot, from, &change),
            NodeOutput::Save(running) => machine.saved.running = running,
            NodeOutput::StartTrack { id, track } => self.start_track(slot, id, track.name),
            NodeOutput::StopTrack(id) => {
                self.daemon(slot).tracks.remove(&id);
            }
            NodeOutput::Claim(run) => self.call_provider(slot, &run),
            // The request is on its way all the same.
            NodeOutput::CancelClaim(_) => {}
            NodeOutput::Event { event, resource, .. } => {
                self.note(|| format!("{slot}: {resource}: {event:?}"));
                if let Event::FenceDeviceFailed { tested_from, error } = event
                    && self.upper.story.session_ns.is_some()
                    && self.upper.story.devices.fails == 0
                {
                    self.wrong.push((
                        "healthy_device",
                        format!("{tested_from} reports {resource} as failed: {error}"),
                    ));
                }
            }
            NodeOutput::Fault(event) => self.note(|| format!("{slot}: {event:?}")),
            NodeOutput::Notice(notice) => self.note(|| format!("{slot}: {}", notice.text)),
            NodeOutput::AttributeAnswer { id, result } => self.answer_tool(slot, id, result.is_ok()),
            // The simulated agents read the status itself, and the simulated machines have no files to check.
            NodeOutput::StatusChanged | NodeOutput::Ports(_) => {}
            NodeOutput::Query { question, .. }
            | NodeOutput::Validate { question, .. }
            | NodeOutput::StartTest { question, .. }
            | NodeOutput::Measure { question, .. } => {
                self.tell_failover(slot, NodeInput::Answer { question, findings: Vec::new() })
            }
            NodeOutput::EndMigration { base, phase } => self.propose_phase(slot, &base, phase, None),
            NodeOutput::EngineStep(order) => self.begin_local_step(slot, order.step, !order.kept.is_empty()),
            NodeOutput::Unconfirmed(desired) | NodeOutput::InForce(desired) => {
                self.use_configuration(slot, &desired)
            }
            NodeOutput::Draining(until_ns) => {
                self.daemon(slot).restart.set_busy(until_ns);
                self.continue_restart(slot);
            }
            NodeOutput::Signal(reload) => {
                self.wrong.extend(operations::reload(self, slot, &reload.key));
                self.daemon(slot)
                    .failover
                    .handle(NodeInput::Signalled { id: reload.id, result: Ok(()) }, now_ns);
            }
            NodeOutput::Answers { findings, .. } => {
                self.note(|| format!("{slot} has the answers {findings:?}"))
            }
            NodeOutput::WithdrawProposal => {
                let daemon = self.daemon(slot);
                daemon
                    .proposal
                    .take()
                    .into_iter()
                    .for_each(|(number, _)| daemon.replication.withdraw(number));
                self.wake(slot, Thread::Ring);
            }
            NodeOutput::Told { told, .. } => {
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
            NodeOutput::Released => {
                // What a hold leaves running has no supervisor, as after a crash.
                let has_ungated = machine.has_ungated();
                let configurations = || held::configurations(self, slot);
                let is_maintained: bool = configurations()
                    .any(|desired| self.nodes_with(desired, |node| node.maintenance) >> slot & 1 == 1);
                let leaves_ungated: bool =
                    has_ungated && configurations().any(super::facts::holds::has_holds);
                self.facts.episode.dead |= u64::from(leaves_ungated) << slot;
                self.facts.holds.departed |= u64::from(is_maintained) << slot;
                self.tell_main(slot, Input::Message(ToSupervisor::Released));
            }
            NodeOutput::SelfFence(reason) => {
                self.note(|| format!("{slot} fences itself: {reason}"));
                self.upper.met.ended_itself += 1;
                self.observe();
                self.wrong.extend(needless::fencing(self, slot));
                let lasts_ns = self.dice.within(20, RESTART_MS) * MS;
                self.befall(lasts_ns, Fault::Kill(slot));
            }
            NodeOutput::Supervisor(message) => {
                if let ToSupervisor::Prepare { view, .. } = message {
                    self.upper.plans.prepared(slot, view, self.upper.number);
                }
                let daemon = self.daemon(slot);
                if let ToSupervisor::Address(order) = &message {
                    let running = daemon.failover.controller().actions().get(&order.id);
                    daemon.address_acts.extend(running.map(|it| (order.id, it.act.clone())));
                }
                self.tell_main(slot, Input::Message(message));
            }
            // Histories without resources test the ring with messages of their own, and count its frames.
            NodeOutput::Replication(ToReplication::Submit(messages))
                if !self.upper.story.has_resources()
                    && messages.iter().all(|(bytes, _)| is_of_inspection(bytes)) => {}
            NodeOutput::Replication(message) => self.tell_ring(slot, message),
        }
    }
}
