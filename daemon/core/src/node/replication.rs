//! The ring and what it carries: process groups, the replica of the cluster configuration, and the controller's messages.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_cluster::cpg::{self, Groups};
use ringbeat_cluster::limits::RING_MESSAGE_MAX;
use ringbeat_cluster::srp::{self, Params, Ring};
use ringbeat_cluster::state::{
    self, Change, Entry, Outcome, Place, ProposeError, Record, Replica, StoreRole, is_of_state,
};
use ringbeat_common::view::View;

use super::messages::{ToController, ToReplication, ToSupervisor, ViewStatus};
use crate::failover::inspection::is_of_inspection;
use crate::failover::is_of_failover;
use crate::mutation::Mutation;

/// What the thread is to do.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Output {
    /// Sends a frame to these slots.
    Send { to: u64, bytes: Bytes },
    /// Sends the queued frames now.
    Flush,
    /// For the members of process groups. [`Replication::groups`] is as of this output.
    Group(cpg::Output),
    /// Writes a record; [`Replication::stored`] follows once it is durable.
    Store(Record),
    /// A cluster configuration is being written. It may never be committed, but can be parsed meanwhile.
    Pending(Arc<Entry>),
    /// A cluster configuration is committed. The controller gets it in order with its messages.
    Committed(Arc<Entry>),
    /// The answer to the proposal with this number.
    Answer { number: u64, outcome: Outcome },
    /// A message for the supervisor.
    Supervisor(ToSupervisor),
    /// A message for the controller.
    Controller(ToController),
}

/// Totals since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Messages delivered.
    pub delivered: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Rings that lost their token.
    pub lost: u64,
}

/// The machine of the ring thread.
pub struct Replication {
    ring: Ring,
    groups: Groups,
    replica: Replica,
    /// Messages that the ring had no room for, each with whether it needs safe delivery.
    waiting: VecDeque<(Bytes, bool)>,
    /// The view installed last, and the last one whose ring was operational.
    installed: (View, ViewStatus),
    regular: View,
    /// The newest version that was given as [`Output::Pending`] or committed.
    pending: Place,
    /// As the supervisor knows it.
    role: StoreRole,
    /// Rises whenever the replica may have changed.
    revision: u64,
    counters: Counters,
    now_ns: u64,
    mutation: Mutation,
    outputs: VecDeque<Output>,
}

impl Replication {
    /// `record` is what the store has.
    pub fn new(params: Params, config: state::Config, record: Record, mutation: Mutation) -> Self {
        let own = config.own;
        let replica = Replica::mutated(config, record, mutation.of_cluster());
        let mut machine = Self {
            ring: Ring::mutated(own, params, mutation.of_cluster()),
            groups: Groups::mutated(own, mutation.of_cluster()),
            role: replica.role(),
            replica,
            waiting: VecDeque::new(),
            installed: (View::NONE, ViewStatus::default()),
            regular: View::NONE,
            pending: Place::NONE,
            revision: 0,
            counters: Counters::default(),
            now_ns: 0,
            mutation,
            outputs: VecDeque::new(),
        };
        machine.drain_replica();
        machine
    }

    /// Takes a message of another thread. `wall_s` is the wall clock, in seconds.
    pub fn receive(&mut self, message: ToReplication, now_ns: u64, wall_s: u64) {
        self.now_ns = now_ns;
        match message {
            ToReplication::Freeze => self.handle(srp::Input::Freeze, now_ns),
            ToReplication::Form(view, status) => {
                self.installed = (view, status);
                self.handle(srp::Input::Form { view }, now_ns);
            }
            ToReplication::Quorum { view, quorate } => {
                if view == self.installed.0 {
                    self.installed.1.quorate = Some(quorate);
                }
                // A loss counts at once. A gain must not count for the view before.
                if !quorate || view == self.regular {
                    self.outputs.push_back(Output::Controller(ToController::Quorum(quorate)));
                }
            }
            ToReplication::Abandon(view) => self.handle(srp::Input::Abandon { view }, now_ns),
            ToReplication::Recover(view) => {
                self.update_replica(state::Input::Recover { view, now_s: wall_s })
            }
            ToReplication::Fenced { slot, view } => self.update_replica(state::Input::Fenced { slot, view }),
            ToReplication::Submit(messages) => self.waiting.extend(messages),
            ToReplication::NextVoters(next) => self.replica.set_next(next),
        }
    }

    /// Takes a frame, a new payload size or a timeout.
    pub fn handle(&mut self, input: srp::Input, now_ns: u64) {
        self.now_ns = now_ns;
        self.ring.handle(input, now_ns);
    }

    /// See [`Ring::take_loss`].
    pub fn take_loss(&mut self) -> bool {
        self.ring.take_loss()
    }

    /// Sets the ring's parameters after a reload. They count from the next view on.
    pub const fn set_params(&mut self, params: Params) {
        self.ring.set_params(params);
    }

    /// Sends a message that [`Self::groups_mut`] has made.
    pub fn submit(&mut self, bytes: Bytes, now_ns: u64) {
        self.now_ns = now_ns;
        self.waiting.push_back((bytes, false));
    }

    /// The last record is durable.
    pub fn stored(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        self.update_replica(state::Input::Stored);
    }

    /// Proposes a change of the cluster configuration, and returns the number of its answer.
    pub fn propose(&mut self, change: &Change, now_ns: u64) -> Result<u64, ProposeError> {
        self.now_ns = now_ns;
        let number = self.replica.propose(change);
        self.drain_replica();
        number
    }

    /// Drops a proposal whose answer is no longer awaited. It may be committed all the same.
    pub fn withdraw(&mut self, number: u64) {
        self.replica.withdraw(number);
        self.drain_replica();
    }

    /// The next output. Deliveries are processed one at a time as their outputs are taken, so nothing is buffered twice.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outputs.pop_front() {
                return Some(output);
            }
            if let Some(output) = self.groups.poll_output() {
                match output {
                    cpg::Output::First { bytes } => self.ring.submit_first(bytes),
                    output => return Some(Output::Group(output)),
                }
            } else if let Some(output) = self.ring.poll_output() {
                if let Some(output) = self.route(output) {
                    return Some(output);
                }
            } else if !self.submit_waiting() {
                return None;
            }
        }
    }

    fn route(&mut self, output: srp::Output) -> Option<Output> {
        match output {
            srp::Output::Send { to, bytes } => return Some(Output::Send { to, bytes }),
            srp::Output::Flush => return Some(Output::Flush),
            srp::Output::Deliver { from, bytes } => {
                self.counters.delivered += 1;
                self.counters.bytes += bytes.len() as u64;
                if is_of_state(&bytes) {
                    self.update_replica(state::Input::Deliver { from, bytes });
                } else if is_of_failover(&bytes) || is_of_inspection(&bytes) {
                    return Some(Output::Controller(ToController::Deliver { from, bytes }));
                } else {
                    self.groups.delivered(from, bytes);
                }
            }
            srp::Output::Transitional { members } => {
                self.outputs.push_back(Output::Controller(ToController::Transitional(members)));
                self.update_replica(state::Input::Transitional);
                self.groups.transitional(members);
            }
            srp::Output::Regular { view } => {
                let (status, protocol) = (self.installed.1, self.ring.params().protocol);
                self.regular = view;
                self.outputs.push_back(Output::Controller(ToController::Regular { view, status, protocol }));
                self.outputs
                    .push_back(Output::Supervisor(ToSupervisor::RingFormed { view, stamp_ns: self.now_ns }));
                self.groups.regular(view.members);
                self.replica.set_outvoted(status.has_survivor_outside);
                self.update_replica(state::Input::Regular { view });
            }
            srp::Output::Lost { view } => {
                self.counters.lost += 1;
                return Some(Output::Supervisor(ToSupervisor::RingLost(view)));
            }
        }
        None
    }

    /// Returns whether any message left the queue.
    fn submit_waiting(&mut self) -> bool {
        let Some((bytes, _)) = self.waiting.front() else { return false };
        if bytes.len() > RING_MESSAGE_MAX {
            // It would block all others for ever.
            tracing::error!(bytes = bytes.len(), "dropped a message that is too long for the ring");
            self.waiting.pop_front();
            return true;
        }
        self.ring.submit_all(&mut self.waiting, self.now_ns)
    }

    fn update_replica(&mut self, input: state::Input) {
        self.replica.handle(input);
        self.drain_replica();
    }

    fn drain_replica(&mut self) {
        self.revision += 1;
        while let Some(output) = self.replica.poll_output() {
            match output {
                state::Output::Submit { bytes, safe } => self.waiting.push_back((bytes, safe)),
                state::Output::Store(record) => {
                    if let Some(last) = record.history.head().filter(|last| last.version > self.pending) {
                        self.pending = last.version;
                        self.outputs.push_back(Output::Pending(Arc::clone(last)));
                    }
                    self.outputs.push_back(Output::Store(record));
                    if self.mutation == Mutation::AnsweredBeforeDurable {
                        self.replica.handle(state::Input::Stored);
                    }
                }
                state::Output::Committed { .. } => {
                    if let Some(entry) = self.replica.committed() {
                        self.pending = self.pending.max(entry.version);
                        self.outputs.push_back(Output::Committed(Arc::clone(entry)));
                    }
                }
                state::Output::Answer { number, outcome } => {
                    self.outputs.push_back(Output::Answer { number, outcome });
                }
            }
        }
    }

    /// The store's role for the supervisor, once after each change. To be called at the end of a round, because the role
    /// passes through other values while a view begins.
    pub fn changed_role(&mut self) -> Option<ToSupervisor> {
        let role = self.replica.role();
        (std::mem::replace(&mut self.role, role) != role).then_some(ToSupervisor::Store(role))
    }

    /// Whether clients may submit messages. The daemon's own go first.
    pub fn has_room(&self) -> bool {
        self.waiting.is_empty() && self.ring.has_room()
    }

    /// Whether clients that were told to slow down may go on.
    pub fn has_ease(&self) -> bool {
        self.waiting.is_empty() && self.ring.has_ease()
    }

    /// The ring.
    pub const fn ring(&self) -> &Ring {
        &self.ring
    }

    /// The process groups.
    pub const fn groups(&self) -> &Groups {
        &self.groups
    }

    /// The process groups, for the requests of clients.
    pub const fn groups_mut(&mut self) -> &mut Groups {
        &mut self.groups
    }

    /// The replica of the cluster configuration.
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Changes whenever [`Self::replica`] may have.
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Totals since the start.
    pub const fn counters(&self) -> Counters {
        self.counters
    }
}
