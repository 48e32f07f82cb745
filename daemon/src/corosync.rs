//! Starts the service for Corosync's client libraries, and connects it to the rest of the daemon.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use ringbeat_config::Config;
use ringbeat_control::{LinkReport, Request, RingReport};
use ringbeat_core::node::messages::ToController;
use ringbeat_core::quorum::Verdict;
use ringbeat_corosync::channel::{QuorumVerdict, ServerEnd, Update, UpdateSender};
use ringbeat_corosync::{Engine, ListenError, Listeners, Server, ServerSetup};
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::Notify;

use crate::control::{AskSender, Reply};
use crate::exit::{Exit, Refusal};
use crate::messages::FailoverDoor;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

/// Between the ring's thread and failover's.
const PRIORITY: i32 = 55;
/// Time for the log's thread to write why the daemon was killed.
const LAST_WORDS: Duration = Duration::from_millis(50);

/// After a lost token, peers probe a node's ring for at least so long before they leave it out, in ns.
const RING_CHECK_NS: u64 = 400_000_000;

/// Binds the sockets if the service is on. This comes before the links' ports, which a running corosync may hold too.
pub fn listen(config: &Config) -> Result<Option<Listeners>, Refusal> {
    config.corosync().map(|_| Listeners::bind()).transpose().map_err(|error| {
        let exit = if matches!(error, ListenError::InUse { .. }) { Exit::Running } else { Exit::Failed };
        Refusal::new(exit, &error)
    })
}

/// The main loop's end of the service.
pub struct CorosyncService {
    updates: UpdateSender,
    verdict: Option<QuorumVerdict>,
}

impl CorosyncService {
    /// Starts the thread. `outgoing` is the configuration in force until a change of the node list is done.
    pub fn start(
        (config, outgoing): (&Config, Option<&Config>),
        listeners: Listeners,
        (ring, updates): (ServerEnd, UpdateSender),
        (asks, failover): (AskSender, FailoverDoor),
        reload: Arc<Notify>,
    ) -> io::Result<Self> {
        let setup = ServerSetup { config: config.clone(), outgoing: outgoing.cloned(), listeners, ring };
        let priority = config.cluster().realtime().then_some(PRIORITY);
        let sender = updates.clone();
        thread::Builder::new().name("ringbeat-corosync".to_owned()).spawn(move || {
            let engine =
                DaemonEngine { asks, failover, reload, updates: sender, courtesy: Courtesy::enter(priority) };
            match Server::new(setup, engine) {
                Ok(server) => server.run(),
                Err(error) => tracing::error!(%error, "cannot serve Corosync's clients"),
            }
        })?;
        Ok(Self { updates, verdict: None })
    }

    /// Renews the deadline of this node's quorum: seven eighths of the time after which peers drop a node whose thread stalls.
    /// `beat_ns` is the time of the last heartbeat, if the view has other members.
    pub fn renew(&self, config: &Config, now_ns: u64, beat_ns: Option<u64>) {
        let stall_ns = u64::from(config.cluster().daemon_stall_ms()) * 1_000_000;
        let ring_ns = u64::from(config.ring().totem().token_ms) * 1_000_000 + RING_CHECK_NS;
        let early = |limit_ns: u64| limit_ns - limit_ns / 8;
        let beats_ns = beat_ns.map_or(u64::MAX, |at_ns| at_ns + early(stall_ns.max(config.timeout_ns())));
        self.updates.validity().renew(beats_ns.min(now_ns + early(stall_ns)), early(ring_ns));
    }

    /// This node is alone, so no peer can drop it. A stall must not stop the last node's resources.
    pub fn clear_deadline(&self) {
        self.updates.validity().clear();
    }

    /// Passes on the quorum of the view with this epoch, if it has changed.
    pub fn set_verdict(&mut self, epoch: u64, verdict: &Verdict) {
        let Verdict { votes, expected, needed, .. } = *verdict;
        let verdict = QuorumVerdict { epoch, quorate: verdict.decided(), votes, expected, needed };
        if self.verdict.replace(verdict) != Some(verdict) {
            self.updates.send(Update::Verdict(verdict));
        }
    }
}

struct DaemonEngine {
    asks: AskSender,
    failover: FailoverDoor,
    reload: Arc<Notify>,
    updates: UpdateSender,
    courtesy: Courtesy,
}

impl DaemonEngine {
    /// The server must not hang with the main loop, because it has to report the loss of quorum then.
    fn ask(&self, request: Request) -> Option<Reply> {
        self.asks.ask(request, || self.updates.validity().left().is_some())
    }
}

impl Engine for DaemonEngine {
    fn links(&self) -> Vec<LinkReport> {
        if let Some(Reply::Links(links)) = self.ask(Request::Link) { links } else { Vec::new() }
    }

    fn ring(&self) -> RingReport {
        if let Some(Reply::Status(status)) = self.ask(Request::Status) {
            status.ring
        } else {
            RingReport::default()
        }
    }

    fn device_vote(&self, epoch: u64, votes: bool) {
        self.ask(Request::QuorumDevice { epoch, votes });
    }

    fn reload(&self) {
        self.reload.notify_one();
    }

    fn renew_view(&self) {
        self.failover.send(ToController::Renew);
    }

    fn shut_down(&self) {
        let _ = kill_process(getpid(), Signal::TERM);
    }

    fn kill(&self) {
        thread::sleep(LAST_WORDS);
        std::process::exit(Exit::Killed as i32);
    }

    fn on_round(&mut self) {
        self.courtesy.look(boot_ns());
    }
}
