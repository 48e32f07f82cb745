//! The kind `postgres`: the shipped decisions, on a model of its servers and of the program that carries out their steps.
//!
//! No administrator repairs anything here, and the client writes until the history ends.

use ringbeat_agents::{Attribute, Scope};
use ringbeat_core::failover::{Act, Key};
use ringbeat_policy::desired::{self, Notes, Role};
use ringbeat_policy::plan::Task;
use ringbeat_postgres::{
    self as machine, Action, ClusterFacts, CopyFacts, DataFacts, Durability, Facts, Lineage, Mutation,
    NodeSet, PrimaryFacts, PrimaryRecord, Receiver, ReplicaFacts, Run, Score, ServerFacts, StreamFacts,
};

use super::runs::{KnownStatus, SCORE, Step, node_name, notified_nodes};
use super::{DATABASE, DatabaseAgent, SENDER_TIMEOUT_NS, Server, Stream, TICK_NS};
use crate::world::World;
use crate::world::plan::MS;
use crate::world::promises::acknowledged;

const RECORD: &str = "db-primary";
const DATA: &str = "db-data";
const SYSTEM_ID: u64 = 7;
/// A replica gets its primary's WAL in so many of a thousand steps, so that the replicas differ.
const TRANSFER_PERMILLE: u64 = 500;

/// What the program does between two actions.
#[derive(Clone, Copy, Debug)]
enum Job {
    Create,
    Launch,
    /// A copy or a rewind, and then a launch.
    Fetch(u8),
    Promote,
}

/// The parts of a server that only this kind has.
#[derive(Debug, Default)]
pub(super) struct PostgresServer {
    has_data: bool,
    source: Option<u8>,
    /// The node from which it has last got WAL, and when.
    received: Option<(u8, u64)>,
    synchronous: NodeSet,
    /// The replicas whose last stream was on a former timeline.
    diverged: NodeSet,
    /// The length of its log before its promotion.
    fork: usize,
    /// With the time at which it ends.
    job: Option<(Job, u64)>,
}

impl PostgresServer {
    pub(super) const fn stop(&mut self) {
        (self.job, self.received) = (None, None);
    }
}

/// One action of the program.
#[derive(Clone, Debug)]
pub(super) struct PostgresRun {
    run: Run,
    began_ns: u64,
    /// It has ended, and its score is being published.
    is_done: bool,
}

fn record_of(notes: &Notes) -> Option<PrimaryRecord> {
    notes.find(None, RECORD).map(|text| text.parse().expect("a record"))
}

impl World {
    pub(super) fn has_postgres(&self) -> bool {
        self.upper
            .database
            .as_ref()
            .is_some_and(|database| matches!(database.agent, DatabaseAgent::Postgres(_)))
    }

    fn postgres(&self, slot: u8) -> &Server {
        &self.upper.database.as_ref().expect("the history has a database").servers[usize::from(slot)]
    }

    // The servers.

    pub(super) fn tick_postgres(&mut self, nodes: &[u8]) {
        for slot in nodes.iter().copied() {
            if self.frozen >> slot & 1 == 0 {
                self.finish_job(slot);
                self.receive_wal(slot);
                self.take_write(slot);
                self.advance_run(slot);
            }
        }
    }

    /// Whether packets pass between the processes of two instances.
    fn are_connected(&self, one: u8, other: u8) -> bool {
        let is_open = |slot: u8| {
            self.postgres(slot).isolated_until_ns <= self.now_ns
                && self.frozen >> slot & 1 == 0
                && self.serves(slot, &Key::of(DATABASE))
        };
        is_open(one) && is_open(other) && self.wires.between(self.plan.links, one, other) != 0
    }

    fn receive_wal(&mut self, slot: u8) {
        let replica: &Server = self.postgres(slot);
        let Some(source) =
            replica.postgres.source.filter(|_| replica.is_running && replica.timeline.is_none())
        else {
            return;
        };
        let (sender, (timeline, length)) = (self.postgres(source), replica.log.position());
        if !sender.is_running || !self.are_connected(slot, source) {
            return;
        }
        if !sender.log.has(timeline, length) {
            // It gets nothing, but reports its own position as any replica does.
            if sender.timeline.is_some() {
                let stream = Stream { confirmed: length, heard_ns: self.now_ns };
                self.server(source).streams.insert(slot, stream);
                self.server(source).postgres.diverged.insert(slot);
            }
            return;
        }
        let writes: Vec<u32> = sender.log.0[length..].to_vec();
        if self.dice.permille(TRANSFER_PERMILLE) {
            let now_ns: u64 = self.now_ns;
            self.server(source)
                .streams
                .insert(slot, Stream { confirmed: length + writes.len(), heard_ns: now_ns });
            self.server(source).postgres.diverged.remove(&slot);
            self.server(slot).log.0.extend(writes);
            self.server(slot).postgres.received = Some((source, now_ns));
        }
    }

    fn take_write(&mut self, slot: u8) {
        let now_ns: u64 = self.now_ns;
        let server: &mut Server = self.server(slot);
        server.streams.retain(|_, stream| now_ns < stream.heard_ns + SENDER_TIMEOUT_NS);
        let Some(timeline) = server.timeline else { return };
        server.log.0.push(timeline);
        let list: &NodeSet = &server.postgres.synchronous;
        let confirmed = list.iter().filter_map(|replica| Some(server.streams.get(replica)?.confirmed)).max();
        let length: Option<usize> = if list.is_empty() { Some(server.log.0.len()) } else { confirmed };
        if let Some(length) = length.filter(|length| *length > server.postgres.fork)
            && self.database().acknowledged.get(&timeline) < Some(&length)
        {
            self.database().acknowledged.insert(timeline, length);
            self.wrong.extend(acknowledged::after_commit(self, slot));
        }
    }

    fn begin_server_job(&mut self, slot: u8, job: Job) {
        let longest_ms: u64 = if matches!(job, Job::Fetch(_)) { 400 } else { 60 };
        let end_ns: u64 = self.now_ns + self.dice.within(5, longest_ms) * MS;
        self.server(slot).postgres.job = Some((job, end_ns));
    }

    fn finish_job(&mut self, slot: u8) {
        let now_ns: u64 = self.now_ns;
        let Some((job, _)) = self.server(slot).postgres.job.take_if(|(_, end_ns)| *end_ns <= now_ns) else {
            return;
        };
        match job {
            Job::Create => self.server(slot).postgres.has_data = true,
            Job::Launch => self.server(slot).is_running = true,
            Job::Fetch(source) if self.postgres(source).is_running && self.are_connected(slot, source) => {
                self.server(slot).log = self.postgres(source).log.clone();
                self.server(slot).postgres.has_data = true;
                self.begin_server_job(slot, Job::Launch);
            }
            Job::Fetch(_) => {}
            Job::Promote => {
                self.server(slot).postgres.fork = self.postgres(slot).log.0.len();
                self.promote_server(slot);
            }
        }
    }

    // The program.

    pub(super) fn postgres_action(&mut self, slot: u8, act: &Act, mutation: Mutation) -> Vec<Step> {
        let has_instance: bool = self.upper.machines[usize::from(slot)].agents.running.contains_key(&act.key);
        let has_data: bool = self.postgres(slot).postgres.has_data;
        let mut steps: Vec<Step> = match self.postgres(slot).postgres.job {
            Some((Job::Create, _)) => Vec::new(),
            _ => self.publish(slot, DATA, if has_data { "copy" } else { "none" }),
        };
        let candidate: Option<u8> = notified_nodes(act, "promote").first().copied();
        let action: Action = match act.task {
            Task::Demote | Task::Stop => return vec![Step::StopServer],
            // The promotion of another node does not wait for this server.
            Task::Start if candidate.is_some_and(|node| node != slot) => {
                steps.extend(self.publish(slot, SCORE, Score::Never.text()));
                return steps;
            }
            Task::Start => Action::Start,
            Task::Monitor(_) if !has_instance => return self.publish(slot, SCORE, Score::Never.text()),
            _ if !has_instance => return steps,
            Task::Probe | Task::Monitor(_) => Action::Tend,
            Task::NotifyBefore(desired::Action::Stop) if self.postgres(slot).timeline.is_some() => {
                Action::Release(notified_nodes(act, "stop").into_iter().collect())
            }
            Task::NotifyBefore(desired::Action::Promote) if let Some(candidate) = candidate => {
                Action::Prepare(candidate)
            }
            Task::Promote => Action::Promote,
            _ => return Vec::new(),
        };
        let run: Run = Run::new(action, Durability::Synchronous, mutation);
        steps.push(Step::Postgres(Box::new(PostgresRun { run, began_ns: self.now_ns, is_done: false })));
        steps
    }

    fn publish(&mut self, slot: u8, name: &str, value: &str) -> Vec<Step> {
        let is_known: bool =
            self.known_status(slot).and_then(|known| known.transient(slot, name)).as_deref() == Some(value);
        Vec::from_iter((!is_known).then(|| Step::transient(slot, name, Some(value.to_owned()))))
    }

    pub(super) fn postgres_step(&mut self, slot: u8, mut run: Box<PostgresRun>) -> Vec<Step> {
        let Some(known) = self.known_status(slot).filter(|_| !run.is_done) else { return Vec::new() };
        let elapsed_ms: u64 = (self.now_ns - run.began_ns) / MS;
        let facts = Facts {
            cluster: self.cluster_facts(slot, &known),
            server: self.server_facts(slot),
            is_disk_full: false,
            elapsed_ms,
        };
        let step: machine::Step = run.run.next(facts);
        if !matches!(step, machine::Step::Wait | machine::Step::Done(_) | machine::Step::Ask(_)) {
            self.note(|| format!("{slot} postgres: {step:?}"));
        }
        let mut steps: Vec<Step> = Vec::new();
        match step {
            machine::Step::Store(record) => {
                let (name, value) = (RECORD.to_owned(), Some(record.to_string()));
                steps.push(Step::Set(Attribute { scope: Scope::Cluster, node: String::new(), name, value }));
            }
            machine::Step::SetSynchronous(list) => self.server(slot).postgres.synchronous = list,
            machine::Step::Follow(source) => {
                let server = &mut self.server(slot).postgres;
                (server.source, server.received) = (source, None);
            }
            machine::Step::Launch(source) => {
                self.server(slot).postgres.source = source;
                self.begin_server_job(slot, Job::Launch);
            }
            machine::Step::Create => {
                self.begin_server_job(slot, Job::Create);
                steps.push(Step::transient(slot, DATA, None));
            }
            machine::Step::Copy(source) | machine::Step::Rewind(source) => {
                self.server(slot).stop();
                self.server(slot).postgres.source = Some(source);
                self.begin_server_job(slot, Job::Fetch(source));
            }
            machine::Step::Promote => self.begin_server_job(slot, Job::Promote),
            machine::Step::Ask(node) => {
                let answer: Option<ReplicaFacts> = match self.server_facts(node) {
                    ServerFacts::Replica(replica) if self.are_connected(slot, node) => Some(replica),
                    _ => None,
                };
                run.run.take_answer(node, answer);
            }
            machine::Step::Compare(primary) => {
                let (timeline, length) = self.postgres(slot).log.position();
                let source: &Server = self.postgres(primary);
                let has_diverged: bool = source.timeline.is_some()
                    && self.are_connected(slot, primary)
                    && !source.log.has(timeline, length);
                run.run.take_lineage(if has_diverged { Lineage::Diverged } else { Lineage::Compatible });
            }
            machine::Step::Wait => {}
            machine::Step::Done(standing) => {
                run.is_done = true;
                steps.extend(self.publish(slot, SCORE, standing.score.text()));
            }
            machine::Step::Fail(_) => {
                return [self.publish(slot, SCORE, Score::Never.text()), vec![Step::Fail]].concat();
            }
        }
        // Anything can happen between two steps.
        steps.extend((!run.is_done).then_some(Step::Sleep(TICK_NS)));
        steps.push(Step::Postgres(run));
        steps
    }

    fn cluster_facts(&self, own: u8, known: &KnownStatus) -> ClusterFacts {
        let nodes: Vec<u8> = self.database_nodes();
        let having = |is_meant: fn(&ringbeat_policy::status::Instance) -> bool| -> NodeSet {
            let has_instance = |slot: &u8| {
                let mut instances = known.status.instances.iter();
                known.is_online(*slot)
                    && instances
                        .any(|it| it.resource == DATABASE && it.node == node_name(*slot) && is_meant(it))
            };
            nodes.iter().copied().filter(has_instance).collect()
        };
        let data = |slot: &u8| (*slot, known.transient(*slot, DATA).map(|text| data_facts(text == "copy")));
        let is_ready = |slot: &u8| known.transient(*slot, SCORE).as_deref() == Some(Score::Successor.text());
        ClusterFacts {
            own,
            record: record_of(&known.notes),
            running: having(|it| it.role.is_active()),
            promoted: having(|it| {
                it.role == Role::Promoted && it.in_flight != Some(desired::Action::Promote)
            }),
            ready: nodes.iter().copied().filter(is_ready).collect(),
            data: nodes.iter().map(data).collect(),
            is_forced: false,
        }
    }

    fn server_facts(&self, slot: u8) -> ServerFacts {
        let Server { log, is_running, timeline, streams, postgres, .. } = self.postgres(slot);
        let position: u64 = log.0.len() as u64;
        match postgres.job {
            Some((Job::Create | Job::Fetch(_), _)) => ServerFacts::Busy,
            Some((Job::Launch, _)) => ServerFacts::Starting { source: postgres.source },
            _ if !is_running => ServerFacts::Down(data_facts(postgres.has_data)),
            _ if timeline.is_none() => {
                let sender = postgres.received.filter(|(_, at_ns)| self.now_ns < at_ns + SENDER_TIMEOUT_NS);
                let receiver: Receiver =
                    sender.map_or(Receiver::Absent, |(node, _)| Receiver::Streaming(node));
                ServerFacts::Replica(ReplicaFacts {
                    source: postgres.source,
                    receiver,
                    position: Some(position),
                })
            }
            _ => {
                let stream = |(node, stream): (&u8, &Stream)| {
                    let flushed: u64 = stream.confirmed as u64;
                    let sent: u64 =
                        if postgres.diverged.contains(node) { postgres.fork as u64 } else { flushed };
                    (*node, StreamFacts { is_streaming: true, sent, flushed, replayed: flushed })
                };
                ServerFacts::Primary(PrimaryFacts {
                    synchronous: postgres.synchronous.clone(),
                    is_applied: true,
                    position,
                    fork: postgres.fork as u64,
                    streams: streams.iter().map(stream).collect(),
                })
            }
        }
    }

    // The promises.

    /// Whether the record lets none of these nodes be promoted, or its holders cannot be compared.
    pub(super) fn lacks_postgres_candidate(&self, nodes: u64) -> bool {
        let Some(record) = self.facts.desired().and_then(|desired| record_of(&desired.notes)) else {
            return true;
        };
        let has_data = |slot: &u8| nodes >> slot & 1 == 1 && self.postgres(*slot).postgres.has_data;
        let can_compare = |slot: &u8| has_data(slot) && self.postgres(*slot).isolated_until_ns <= self.now_ns;
        !has_data(&record.primary)
            && !record.holders.iter().all(|slot| record.is_successor(*slot) && can_compare(slot))
    }

    /// Without any command, each server follows the primary again, and can succeed it.
    pub(crate) fn unhealed_postgres(&self) -> Option<String> {
        let record: PrimaryRecord = record_of(&self.facts.desired().filter(|_| self.has_postgres())?.notes)?;
        let replicas: NodeSet =
            self.database_nodes().into_iter().filter(|slot| *slot != record.primary).collect();
        let primary: &Server = self.postgres(record.primary);
        let is_healed: bool = primary.timeline.is_some()
            && primary.postgres.synchronous == replicas
            && record.holders == replicas;
        (!is_healed).then(|| {
            format!("the database has {record:?}, and commits wait for {:?}", primary.postgres.synchronous)
        })
    }
}

const fn data_facts(has_data: bool) -> DataFacts {
    let copy =
        CopyFacts { system_id: SYSTEM_ID, timeline: 1, position: 0, was_primary: true, is_clean: true };
    if has_data { DataFacts::Copy(copy) } else { DataFacts::Empty }
}
