//! A replicated database with a client that keeps writing, for the resource `db`.
//!
//! The client sits on each primary's own node, so no gate keeps it from a commit. Only synchronous replication does.
//! `runs` carries out the agents' actions, and `pgsql` and `paf` say what those consist of. `postgres` runs the shipped decisions of that kind.

mod paf;
mod pgsql;
mod postgres;
mod runs;

use std::collections::{BTreeMap, VecDeque};

use ringbeat_cluster::membership::choice::bits;
use ringbeat_core::failover::Key;

use self::runs::{AgentRun, KnownStatus};
use super::plan::MS;
use super::promises::acknowledged;
use super::resources::Happening;
use super::{Event, World};
use crate::invariants::Broken;

/// The name of the resource.
pub(crate) const DATABASE: &str = "db";
/// Between two steps of the servers, the client and the agents.
const TICK_NS: u64 = 5 * MS;
/// A primary lists a replica for so long after its last reply, as with `wal_sender_timeout`.
const SENDER_TIMEOUT_NS: u64 = 400 * MS;

/// The resource agent that runs the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DatabaseAgent {
    /// One synchronous replica, which the primary's agent chooses and gives up.
    Pgsql,
    /// Each commit waits for any one replica, and the replicas compare their positions before a promotion.
    Paf,
    /// The kind `postgres`, perhaps without one of its rules.
    Postgres(ringbeat_postgres::Mutation),
}

/// For each write, the timeline of the primary that has made it. Each promotion begins a timeline.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteLog(Vec<u32>);

impl WriteLog {
    /// Whether it has the first `length` writes of a timeline's primary.
    pub(crate) fn has(&self, timeline: u32, length: usize) -> bool {
        length == 0 || self.0.get(length - 1) == Some(&timeline)
    }

    /// The last timeline and the length. Of two logs, the one with the greater position is the newer.
    fn position(&self) -> (u32, usize) {
        (self.0.last().copied().unwrap_or(0), self.0.len())
    }
}

/// A replica as its primary sees it.
#[derive(Clone, Copy, Debug)]
struct Stream {
    confirmed: usize,
    heard_ns: u64,
}

/// One node's server, and the files of its agent.
#[derive(Debug, Default)]
pub(crate) struct Server {
    pub(crate) log: WriteLog,
    is_running: bool,
    /// Its timeline, while it is a primary.
    pub(crate) timeline: Option<u32>,
    /// The timeline of its last promotion.
    last_timeline: u32,
    streams: BTreeMap<u8, Stream>,
    /// pgsql's `synchronous_standby_names`.
    synchronous: Option<u8>,
    /// It was a primary and has not ended cleanly, so its agent does not start it.
    needs_rebuild: bool,
    /// No replication passes until then.
    isolated_until_ns: u64,
    /// The machine's boot that `is_running` belongs to.
    boot: u32,
    pgsql: pgsql::ElectionNotes,
    paf: paf::ElectionNotes,
    postgres: postgres::PostgresServer,
    /// The first one runs.
    runs: VecDeque<AgentRun>,
    known: Option<KnownStatus>,
}

impl Server {
    fn stop(&mut self) {
        (self.is_running, self.timeline) = (false, None);
        self.streams.clear();
        self.postgres.stop();
    }
}

/// All servers, and what the client knows.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) agent: DatabaseAgent,
    pub(crate) servers: Vec<Server>,
    /// For each timeline, the length of its log at the last acknowledged write.
    pub(crate) acknowledged: BTreeMap<u32, usize>,
    /// The newest one.
    pub(crate) timeline: u32,
    /// The administrator has rebuilt all nodes, and the client has left.
    is_repaired: bool,
    last_call: u64,
}

impl Database {
    pub(crate) fn new(agent: DatabaseAgent, nodes: u8) -> Self {
        let servers: Vec<Server> = (0..nodes).map(|_| Server::default()).collect();
        Self { agent, servers, acknowledged: BTreeMap::new(), timeline: 0, is_repaired: false, last_call: 0 }
    }
}

impl World {
    fn database(&mut self) -> &mut Database {
        self.upper.database.as_mut().expect("the history has a database")
    }

    fn server(&mut self, slot: u8) -> &mut Server {
        &mut self.database().servers[usize::from(slot)]
    }

    pub(crate) fn is_database(&self, key: &Key) -> bool {
        self.upper.database.is_some() && key.resource == DATABASE
    }

    /// The nodes that run the database.
    fn database_nodes(&self) -> Vec<u8> {
        bits(self.slots(|slot| self.upper.story.witness != Some(slot))).collect()
    }

    pub(crate) fn tick_database(&mut self) {
        self.after(TICK_NS, Event::Above(Happening::Database));
        let nodes: Vec<u8> = self.database_nodes();
        for slot in &nodes {
            self.follow_machine(*slot);
        }
        if self.has_postgres() {
            return self.tick_postgres(&nodes);
        }
        if self.calm.is_some() && !self.database().is_repaired {
            self.repair_database();
        }
        for slot in nodes.iter().copied() {
            if self.frozen >> slot & 1 == 0 {
                self.commit(slot, &nodes);
                self.advance_run(slot);
            }
        }
    }

    /// A server ends with its machine, or with its process.
    fn follow_machine(&mut self, slot: u8) {
        let machine = &self.upper.machines[usize::from(slot)];
        let (boot, has_process) = (machine.boot, machine.agents.running.contains_key(&Key::of(DATABASE)));
        let server: &mut Server = self.server(slot);
        if std::mem::replace(&mut server.boot, boot) != boot {
            server.needs_rebuild |= server.timeline.is_some();
            server.runs.clear();
            server.stop();
        } else if !has_process && !server.runs.front().is_some_and(AgentRun::launches_postgres) {
            server.stop();
        }
    }

    /// A primary takes a write, sends it to the replicas that it reaches, and acknowledges what enough of them have.
    fn commit(&mut self, primary: u8, nodes: &[u8]) {
        let Some(timeline) = self.server(primary).timeline else { return };
        let (now_ns, agent) = (self.now_ns, self.database().agent);
        if !self.database().is_repaired {
            self.server(primary).log.0.push(timeline);
        }
        for replica in nodes.iter().copied().filter(|replica| *replica != primary) {
            if self.can_stream(primary, replica) {
                let from: usize = self.server(replica).log.0.len();
                let writes: Vec<u32> = self.server(primary).log.0[from..].to_vec();
                self.server(replica).log.0.extend(&writes);
                let stream = Stream { confirmed: from + writes.len(), heard_ns: now_ns };
                self.server(primary).streams.insert(replica, stream);
            }
        }

        let server: &mut Server = self.server(primary);
        server.streams.retain(|_, stream| now_ns < stream.heard_ns + SENDER_TIMEOUT_NS);
        let length: Option<usize> = match (agent, server.synchronous) {
            (DatabaseAgent::Pgsql, None) => Some(server.log.0.len()),
            (DatabaseAgent::Pgsql, Some(replica)) => {
                server.streams.get(&replica).map(|stream| stream.confirmed)
            }
            (DatabaseAgent::Paf | DatabaseAgent::Postgres(_), _) => {
                server.streams.values().map(|stream| stream.confirmed).max()
            }
        };
        if let Some(length) = length
            && !self.database().is_repaired
            && self.database().acknowledged.insert(timeline, length) != Some(length)
        {
            self.wrong.extend(acknowledged::after_commit(self, primary));
        }
    }

    fn can_stream(&self, primary: u8, replica: u8) -> bool {
        let Some(database) = &self.upper.database else { return false };
        let [source, target] = [primary, replica].map(|slot| &database.servers[usize::from(slot)]);
        let (timeline, length) = target.log.position();
        let key: Key = Key::of(DATABASE);
        target.is_running
            && target.timeline.is_none()
            && source.log.has(timeline, length)
            && source.isolated_until_ns.max(target.isolated_until_ns) <= self.now_ns
            && self.frozen >> replica & 1 == 0
            && self.wires.between(self.plan.links, primary, replica) != 0
            && self.serves(primary, &key)
            && self.serves(replica, &key)
    }

    /// Whether a replica runs beside a primary that does not list it.
    pub(crate) fn is_detached_replica(&self, slot: u8) -> bool {
        let Some(Database { servers, .. }) = &self.upper.database else { return false };
        let replica: &Server = &servers[usize::from(slot)];
        replica.is_running
            && replica.timeline.is_none()
            && servers
                .iter()
                .any(|primary| primary.timeline.is_some() && !primary.streams.contains_key(&slot))
    }

    /// A node loses the clients' network, which carries the replication, while its carrier stays.
    pub(crate) fn isolate_server(&mut self, slot: u8, length_ns: u64) {
        self.server(slot).isolated_until_ns = self.now_ns + length_ns;
    }

    fn promote_server(&mut self, slot: u8) {
        let database: &mut Database = self.database();
        database.timeline += 1;
        let (timeline, is_judged) = (database.timeline, !database.is_repaired);
        let server: &mut Server = self.server(slot);
        (server.timeline, server.last_timeline, server.synchronous) = (Some(timeline), timeline, None);
        if is_judged {
            server.log.0.push(timeline);
            self.note(|| format!("{slot} is the primary of timeline {timeline}"));
            let broken: Option<Broken> = acknowledged::after_promotion(self, slot);
            self.wrong.extend(broken);
        }
    }

    /// All nodes get the newest data, and lose their lock files.
    fn repair_database(&mut self) {
        let database: &mut Database = self.database();
        database.is_repaired = true;
        let logs = database.servers.iter().map(|server| &server.log);
        let newest: WriteLog = logs.max_by_key(|log| log.position()).cloned().unwrap_or_default();
        for server in &mut database.servers {
            (server.log, server.needs_rebuild, server.isolated_until_ns) = (newest.clone(), false, 0);
        }
    }

    /// Whether the agent, by its own rules, promotes the instance of none of these nodes.
    pub(crate) fn lacks_database_candidate(&self, nodes: u64) -> bool {
        let Some(database) = &self.upper.database else { return false };
        if self.has_postgres() {
            return self.lacks_postgres_candidate(nodes);
        }
        !bits(nodes).any(|slot| {
            let server: &Server = &database.servers[usize::from(slot)];
            let Some(desired) = self.nodes[usize::from(slot)].daemon.failover.controller().desired() else {
                return true;
            };
            let is_eligible: bool = match database.agent {
                DatabaseAgent::Pgsql => pgsql::may_be_elected(&desired.notes, slot),
                DatabaseAgent::Paf | DatabaseAgent::Postgres(_) => paf::has_score(&desired.notes, slot),
            };
            is_eligible && (server.is_running || !server.needs_rebuild)
        })
    }
}
