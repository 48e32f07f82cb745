//! Starts the service for Corosync's client libraries, and connects it to the rest of the daemon.

mod blackbox;
mod process_alias;
mod recovery;
mod reload;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use ringbeat_cluster::quorum::{Verdict, Why};
use ringbeat_config::Config;
use ringbeat_control::Request;
use ringbeat_core::node::admin::RecoveryCause;
use ringbeat_core::node::messages::ToController;
use ringbeat_corosync::channel::{QuorumVerdict, ServerEnd, Update, UpdateSender};
use ringbeat_corosync::{
    Command, CommandError, Engine, ListenError, Listeners, Server, ServerSetup, Statistics,
};
use ringbeat_health::{Fault, FaultKind};
use rustix::process::{Signal, getpid, kill_process};
use tokio::sync::Notify;

use self::process_alias::ProcessAlias;
use crate::control::server::{ControlHandle, Reply};
use crate::process::exit::{Exit, Refusal};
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
    has_clients: Arc<AtomicBool>,
    _alias: Option<ProcessAlias>,
}

impl CorosyncService {
    /// Starts the thread. `outgoing` is the configuration in force until a change of the node list is done.
    pub fn start(
        (config, outgoing): (&Config, Option<&Config>),
        listeners: Listeners,
        (ring, updates): (ServerEnd, UpdateSender),
        control: ControlHandle,
        shut_down: impl Fn() + Send + 'static,
    ) -> io::Result<Self> {
        let setup = ServerSetup { config: config.clone(), outgoing: outgoing.cloned(), listeners, ring };
        let priority = config.cluster().realtime().then_some(PRIORITY);
        let (sender, reload) = (updates.clone(), Arc::new(Notify::new()));
        control.spawn(reload::serve_peers(control.clone(), Arc::clone(&reload)));
        let alias = ProcessAlias::start(shut_down, exit_as_killed).inspect_err(|error| {
            tracing::warn!(%error, "cannot start /bin/sh, so `pcs cluster kill` will not end ringbeatd");
        });
        let has_clients: Arc<AtomicBool> = Arc::default();
        let shared = Arc::clone(&has_clients);
        thread::Builder::new().name("ringbeat-corosync".to_owned()).spawn(move || {
            let engine = DaemonEngine {
                control,
                reload,
                updates: sender,
                courtesy: Courtesy::enter(priority),
                has_clients: shared,
            };
            match Server::new(setup, engine) {
                Ok(server) => server.run(),
                Err(error) => crate::faults::raise(
                    Fault::new(FaultKind::ThreadFailed).about("serve Corosync's clients").with(error),
                ),
            }
        })?;
        Ok(Self { updates, verdict: None, has_clients, _alias: alias.ok() })
    }

    /// Whether a client is connected.
    pub fn has_clients(&self) -> bool {
        self.has_clients.load(Ordering::Relaxed)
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
        let is_waiting =
            matches!(verdict.why, Why::NoView | Why::WaitsForAll { .. } | Why::SurvivorOutside { .. });
        let verdict =
            QuorumVerdict { epoch, quorate: verdict.decided(), votes, expected, needed, is_waiting };
        if self.verdict.replace(verdict) != Some(verdict) {
            self.updates.send(Update::Verdict(verdict));
        }
    }
}

struct DaemonEngine {
    control: ControlHandle,
    reload: Arc<Notify>,
    updates: UpdateSender,
    courtesy: Courtesy,
    has_clients: Arc<AtomicBool>,
}

fn exit_as_killed() {
    thread::sleep(LAST_WORDS);
    std::process::exit(Exit::Killed as i32);
}

impl Engine for DaemonEngine {
    fn request_statistics(&self) {
        let (control, updates) = (self.control.clone(), self.updates.clone());
        self.control.spawn(async move {
            let reading = match control.ask(Request::Snapshot { follow: false }).await {
                Reply::Sample(it) => {
                    Some(Statistics { links: it.links, timings: it.timings, ring: it.status.ring })
                }
                _ => None,
            };
            updates.send(Update::Statistics(reading.map(Box::new)));
        });
    }

    fn device_vote(&self, epoch: u64, votes: bool) -> bool {
        self.control.try_send(Request::QuorumDevice { epoch, votes })
    }

    fn execute(&self, client: u64, command: Command) {
        let (control, updates) = (self.control.clone(), self.updates.clone());
        self.control.spawn(async move {
            let (what, result) = match command {
                Command::Reload => ("cannot complete the reload", reload::run(&control).await),
                Command::CancelWait => (
                    "cannot cancel wait_for_all",
                    recovery::run(&control, RecoveryCause::Unblock, "quorum.cancel_wait_for_all was set")
                        .await,
                ),
                Command::LowerExpected(_) => (
                    "cannot lower the expected votes",
                    recovery::run(&control, RecoveryCause::ExpectedVotes, "the expected votes were lowered")
                        .await,
                ),
                Command::DumpEvents => {
                    let written = blackbox::dump(control.events().kept(None, None)).await;
                    ("cannot write the blackbox", written.map_err(|why| (CommandError::Refused, why)))
                }
            };
            let result = result.inspect_err(|(_, why)| tracing::warn!("{what}: {why}"));
            updates.send(Update::Completed(client, result.map_err(|(error, _)| error)));
        });
    }

    fn reload(&self) {
        self.reload.notify_one();
    }

    fn renew_view(&self) {
        self.control.failover().send(ToController::Renew);
    }

    fn shut_down(&self) {
        let _ = kill_process(getpid(), Signal::TERM);
    }

    fn kill(&self) {
        exit_as_killed();
    }

    fn on_round(&mut self, has_clients: bool) {
        self.has_clients.store(has_clients, Ordering::Relaxed);
        self.courtesy.look(boot_ns());
    }
}
