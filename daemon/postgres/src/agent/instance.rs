//! Gathers the facts for a [`Run`], carries out its steps, and publishes the result.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use postgres::error::SqlState;
use ringbeat_postgres::{
    Action, DataFacts, Facts, Lineage, Mutation, NodeId, NodeSet, ReplicaFacts, Run, Score, ServerFacts,
    ServerState, Step,
};

use super::accounts::{self, PeerLogin};
use super::cluster::{Cluster, NodeAttribute};
use super::configuration::{self, SOURCE};
use super::keeper::{self, Job, KeeperState};
use super::postmaster::{self, within};
use super::session::Session;
use super::settings::{Settings, meta};
use super::{data_directory, slots, status};

const RELOAD_PATIENCE: Duration = Duration::from_secs(2);
/// A primary restarts by itself after the crash of a backend. If that takes longer, a replica is faster.
const RECOVERY_PATIENCE: Duration = Duration::from_secs(3);
const PEER_PATIENCE: Duration = Duration::from_millis(1500);
/// The startup process ends the receiver of a former source at once, unless a query blocks the replay.
const RECEIVER_PATIENCE: Duration = Duration::from_millis(200);

/// A server ignores all its files while one of them has an error.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server does not reload its configuration; correct the error that the view pg_file_settings shows"
)]
struct ReloadRefused;

/// This node's instance during one action.
pub(super) struct Instance<'a> {
    pub(super) settings: &'a Settings,
    pub(super) cluster: Cluster,
    session: Option<Session>,
    peers: BTreeMap<NodeId, Session>,
    /// Why the local server or its data cannot be read.
    error: Option<String>,
}

/// Gives up on a server that does not answer. Its thread ends with the process.
fn with_patience<T: Send + 'static>(ask: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, answer) = mpsc::channel();
    std::thread::spawn(move || sender.send(ask()));
    answer.recv_timeout(PEER_PATIENCE).context("the other server does not answer")?
}

impl<'a> Instance<'a> {
    pub(super) fn new(settings: &'a Settings) -> Result<Self> {
        Ok(Self {
            settings,
            cluster: Cluster::read(&settings.name)?,
            session: None,
            peers: BTreeMap::new(),
            error: None,
        })
    }

    /// The nodes in one of the lists of a notification.
    pub(super) fn notified(&self, list: &str) -> NodeSet {
        meta(&format!("notify_{list}_uname"))
            .split_whitespace()
            .filter_map(|name| self.cluster.id(name))
            .collect()
    }

    pub(super) fn session(&mut self) -> Result<&mut Session> {
        self.connected().map(|(session, _)| session)
    }

    fn connected(&mut self) -> Result<(&mut Session, &Cluster)> {
        let session: Session = match self.session.take() {
            Some(session) => session,
            None => {
                let directory =
                    postmaster::socket_directory(self.settings).context("the server does not listen yet")?;
                Session::local(self.settings, &directory)?
            }
        };
        Ok((self.session.insert(session), &self.cluster))
    }

    /// A monitor or a start. Returns whether the server is a primary. Only a primary fails, because restarting a replica repairs
    /// nothing that its keeper does not.
    pub(super) fn tend(&mut self, action: Action) -> Result<bool> {
        let is_primary: bool = postmaster::is_primary(self.settings);
        // The agent cannot log in without them.
        if postmaster::pid(self.settings).is_some()
            && configuration::add_access_rules(self.settings).unwrap_or(false)
        {
            postmaster::reload(self.settings);
        }
        match self.introduce().and_then(|()| self.run(action)) {
            Ok(state) => {
                if state == ServerState::Busy {
                    self.report_data()?;
                }
                if let Err(error) = self.keep_accounts_and_slots() {
                    eprintln!("cannot update the roles or slots: {error:#}");
                }
                Ok(matches!(state, ServerState::Primary(_)))
            }
            // A failover would only move the clients that have taken all connections.
            Err(error) if is_primary && sql_state(&error) == Some(&SqlState::TOO_MANY_CONNECTIONS) => {
                Ok(true)
            }
            // A server with such a file would not start again.
            Err(error) if is_primary && error.is::<ReloadRefused>() => {
                self.cluster.publish(NodeAttribute::Status, Some(&error.to_string())).map(|()| true)
            }
            Err(error) if is_primary => {
                self.withdraw()?;
                Err(error)
            }
            Err(error) => {
                self.error = Some(format!("{error:#}"));
                self.report(&ServerState::Starting, Score::Never).map(|()| false)
            }
        }
    }

    /// Publishes what the other nodes need to know of this one.
    fn introduce(&mut self) -> Result<()> {
        let host: Result<String> = self.settings.own_address().map(|address| address.to_string());
        for (attribute, value) in
            [(NodeAttribute::Host, host), (NodeAttribute::Verifier, accounts::own_verifier(self.settings))]
        {
            // A server that runs goes on with what was published before.
            if value.is_ok() || postmaster::pid(self.settings).is_none() {
                self.cluster.publish(attribute, Some(&value?))?;
            }
        }
        self.report_data()
    }

    /// The first primary is chosen by what all nodes report.
    pub(super) fn report_data(&mut self) -> Result<()> {
        if self.cluster.record()?.is_some() {
            return self.cluster.publish(NodeAttribute::Data, None);
        }
        // No other node may choose by an outdated report.
        if keeper::state(self.settings).activity.is_some() {
            return self.cluster.publish(NodeAttribute::Data, None);
        }
        let report: String = data_directory::report(self.data_facts());
        self.cluster.publish(NodeAttribute::Data, Some(&report))
    }

    pub(super) fn keep_accounts_and_slots(&mut self) -> Result<()> {
        let (settings, is_primary) = (self.settings, postmaster::is_primary(self.settings));
        if self.session.is_none() && !is_primary {
            return Ok(());
        }
        let (session, cluster) = self.connected()?;
        if is_primary && let ServerFacts::Primary(primary) = session.facts(settings, cluster)? {
            accounts::keep(session, cluster)?;
            return slots::keep(session, cluster, Some(&primary));
        }
        slots::keep(session, cluster, None)
    }

    /// The instance has no server that could be promoted.
    pub(super) fn withdraw(&mut self) -> Result<()> {
        self.cluster.publish(NodeAttribute::Score, Some(Score::Never.text()))?;
        self.cluster.publish(NodeAttribute::Lag, None)?;
        self.cluster.publish(NodeAttribute::Status, None)
    }

    pub(super) fn report(&mut self, state: &ServerState, score: Score) -> Result<()> {
        self.cluster.publish(NodeAttribute::Score, Some(score.text()))?;
        let KeeperState { activity, error, .. } = keeper::state(self.settings);
        let mut text: String = status::text(
            state,
            self.settings,
            &self.cluster,
            activity,
            self.error.as_deref().or(error.as_deref()),
        );
        if data_directory::is_disk_full(self.settings) {
            text.insert_str(0, "its disk is full; ");
        }
        let session: Option<&Session> =
            self.session.as_ref().filter(|_| matches!(state, ServerState::Streaming(_)));
        let lag: Option<String> = session.map(|session| status::rounded_lag(session.lag_bytes).to_string());
        self.cluster.publish(NodeAttribute::Lag, lag.as_deref())?;
        self.cluster.publish(NodeAttribute::Status, Some(&text))
    }

    pub(super) fn run(&mut self, action: Action) -> Result<ServerState> {
        let is_preparation: bool = matches!(action, Action::Prepare(_));
        let (mut run, began) = (Run::new(action, self.settings.durability, Mutation::None), Instant::now());
        loop {
            let server: ServerFacts = postmaster::asking(self.settings, || self.server_facts())?;
            self.cluster = Cluster::read(&self.settings.name)?;
            let facts = Facts {
                cluster: self.cluster.facts()?,
                server,
                is_disk_full: data_directory::is_disk_full(self.settings),
                elapsed_ms: began.elapsed().as_millis() as u64,
            };
            // It must not take effect at some later failover.
            if facts.cluster.is_forced && !facts.cluster.promoted.is_empty() {
                self.cluster.publish(NodeAttribute::Force, None)?;
            }
            match run.next(facts) {
                // Until the promotion is over, a replica's words would only delay it.
                Step::Done(standing) if is_preparation && standing.score != Score::Never => {
                    self.cluster.publish(NodeAttribute::Score, Some(standing.score.text()))?;
                    return Ok(standing.state);
                }
                Step::Done(standing) => {
                    return self.report(&standing.state, standing.score).map(|()| standing.state);
                }
                Step::Fail(state) => {
                    self.report(&state, Score::Never)?;
                    bail!(
                        "{}",
                        self.cluster.get(self.cluster.own, NodeAttribute::Status).unwrap_or_default()
                    );
                }
                Step::Wait => std::thread::sleep(
                    (began.elapsed() / 20).clamp(Duration::from_millis(1), Duration::from_millis(50)),
                ),
                Step::Ask(node) => {
                    let answer = self.ask(node).inspect_err(|error| self.error = Some(format!("{error:#}")));
                    run.take_answer(node, answer.ok().flatten());
                }
                Step::Compare(primary) => {
                    let lineage =
                        self.compare(primary).inspect_err(|error| self.error = Some(format!("{error:#}")));
                    run.take_lineage(lineage.unwrap_or(Lineage::Compatible));
                }
                step => self.change(step)?,
            }
        }
    }

    fn data_facts(&mut self) -> DataFacts {
        data_directory::inspect(self.settings)
            .inspect_err(|error| self.error = Some(format!("{error:#}")))
            .unwrap_or(DataFacts::Unreadable)
    }

    fn server_facts(&mut self) -> Result<ServerFacts> {
        let began: Instant = Instant::now();
        loop {
            let state: KeeperState = keeper::state(self.settings);
            if state.activity.is_some() {
                return Ok(ServerFacts::Busy);
            }
            ensure!(
                keeper::is_running(self.settings),
                "the server has ended; see {}",
                self.settings.log().display()
            );
            if state.server.is_none() {
                ensure!(
                    postmaster::pid(self.settings).is_none(),
                    "a server that the cluster has not started is running; stop it"
                );
                return Ok(ServerFacts::Down(self.data_facts()));
            }
            let settings: &Settings = self.settings;
            let error: anyhow::Error =
                match self.connected().and_then(|(session, cluster)| session.facts(settings, cluster)) {
                    Ok(facts) => return self.without_pending_list(facts),
                    Err(error) => error,
                };
            self.session = None;
            if self.settings.data.join("standby.signal").exists() {
                let is_refusal: bool =
                    sql_state(&error).is_some_and(|state| *state != SqlState::CANNOT_CONNECT_NOW);
                self.error = is_refusal.then(|| format!("{error:#}"));
                return Ok(ServerFacts::Starting { source: configuration::written_source(self.settings) });
            }
            if began.elapsed() > RECOVERY_PATIENCE
                || sql_state(&error) == Some(&SqlState::TOO_MANY_CONNECTIONS)
            {
                return Err(error.context("the primary does not answer"));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// A list that was written and has not taken effect could do so at any later reload, when its replicas are no holders any more.
    fn without_pending_list(&mut self, mut facts: ServerFacts) -> Result<ServerFacts> {
        if let ServerFacts::Primary(primary) = &mut facts
            && !primary.synchronous.contains(&0)
            && configuration::written_standby_names(self.settings)
                != Some(configuration::standby_names(&self.cluster, &primary.synchronous))
        {
            configuration::write_primary(self.settings, &self.cluster, &primary.synchronous)?;
            postmaster::reload(self.settings);
            primary.is_applied = false;
        }
        Ok(facts)
    }

    fn login(&self, node: NodeId) -> Result<PeerLogin> {
        PeerLogin::new(self.settings, &self.cluster, node)
    }

    fn ask(&mut self, node: NodeId) -> Result<Option<ReplicaFacts>> {
        let (login, session, cluster) = (self.login(node)?, self.peers.remove(&node), self.cluster.clone());
        let (session, facts) = with_patience(move || {
            let mut session: Session = session.map_or_else(|| Session::remote(&login), Ok)?;
            let facts: Option<ReplicaFacts> = session.replica_facts(&cluster)?;
            Ok((session, facts))
        })?;
        self.peers.insert(node, session);
        Ok(facts)
    }

    fn compare(&mut self, primary: NodeId) -> Result<Lineage> {
        let (login, replayed) = (self.login(primary)?, self.session()?.replayed()?);
        with_patience(move || Session::remote(&login)?.lineage(replayed))
    }

    /// Carries out a step that changes something.
    fn change(&mut self, step: Step) -> Result<()> {
        let settings: &Settings = self.settings;
        match step {
            Step::Store(record) => {
                self.cluster.store(&record)?;
                self.cluster.publish(NodeAttribute::Force, None)
            }
            Step::SetSynchronous(list) => {
                configuration::write_primary(settings, &self.cluster, &list)?;
                self.reload("synchronous_standby_names", &configuration::standby_names(&self.cluster, &list))
            }
            Step::Follow(source) => self.follow(source),
            Step::Promote => self.session()?.execute("SELECT pg_promote(false)"),
            Step::Create => self.begin(&Job::Create, None),
            Step::Launch(source) => self.begin(&Job::Launch, source),
            Step::Copy(source) => self.begin(&Job::Copy(self.login(source)?), Some(source)),
            Step::Rewind(source) => self.begin(&Job::Rewind(self.login(source)?), Some(source)),
            Step::Ask(_) | Step::Compare(_) | Step::Wait | Step::Done(_) | Step::Fail(_) => {
                unreachable!("the run takes it")
            }
        }
    }

    /// The server that the job launches follows `source`.
    fn begin(&mut self, job: &Job, source: Option<NodeId>) -> Result<()> {
        let login: Option<PeerLogin> = source.map(|node| self.login(node)).transpose()?;
        configuration::write_replica(self.settings, login.as_ref())?;
        self.session = None;
        keeper::ask(self.settings, job)
    }

    /// Returns once the server has this value.
    fn reload(&mut self, name: &str, value: &str) -> Result<()> {
        postmaster::reload(self.settings);
        let Some(session) = &mut self.session else { return Ok(()) };
        ensure!(
            within(RELOAD_PATIENCE, || session.setting(name).is_ok_and(|present| present == value)),
            ReloadRefused
        );
        Ok(())
    }

    fn follow(&mut self, source: Option<NodeId>) -> Result<()> {
        let login: Option<PeerLogin> = source.map(|node| self.login(node)).transpose()?;
        configuration::write_replica(self.settings, login.as_ref())?;
        let former: Option<Pid> =
            self.session.as_ref().and_then(|session| session.receiver_pid).map(Pid::from_raw);
        self.reload(SOURCE, &source.map(|node| node.to_string()).unwrap_or_default())?;
        if let Some(receiver) = former
            && !within(RECEIVER_PATIENCE, || kill(receiver, None).is_err())
        {
            let _ = kill(receiver, Signal::SIGTERM);
        }
        Ok(())
    }
}

fn sql_state(error: &anyhow::Error) -> Option<&SqlState> {
    error.downcast_ref::<postgres::Error>()?.code()
}
