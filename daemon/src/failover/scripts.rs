//! The thread that runs `[[track]]` checks, `[[notify]]` scripts and the commands for providers. It exists only once there is one.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ringbeat_core::node::controller::{CheckResult, ClaimResult, ClaimRun};
use ringbeat_mailbox::{LOSSLESS, Sender, mailbox};
use ringbeat_policy::desired::{NotifyScript, NotifyState, STATE_PLACEHOLDER, Track};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep_until};

use crate::messages::{FailoverDoor, FailoverMessage};
use crate::netstack::carrier;
use crate::sys::clock::boot_ns;
use ringbeat_agents::{FreezeWatch, Script};

enum Job {
    /// Repeats a check until the sender of `cancelled` is dropped.
    Track {
        id: u64,
        track: Track,
        freeze: FreezeWatch,
        cancelled: watch::Receiver<()>,
    },
    Claim(ClaimRun, watch::Receiver<()>),
    Notify {
        resource: String,
        /// The path and the state, for the event.
        name: String,
        script: Script,
    },
}

/// The failover thread's end of the thread.
pub(super) struct Scripts {
    door: FailoverDoor,
    freeze: FreezeWatch,
    thread: Option<Sender<Job>>,
    /// The tracks and claims that can be cancelled.
    tracks: BTreeMap<u64, watch::Sender<()>>,
    claims: BTreeMap<u64, watch::Sender<()>>,
}

impl Scripts {
    pub(super) const fn new(door: FailoverDoor, freeze: FreezeWatch) -> Self {
        Self { door, freeze, thread: None, tracks: BTreeMap::new(), claims: BTreeMap::new() }
    }

    /// Answers with [`FailoverMessage::Tracked`] after each run.
    pub(super) fn start_track(&mut self, id: u64, track: Track) {
        let (cancel, cancelled) = watch::channel(());
        self.tracks.insert(id, cancel);
        self.send(Job::Track { id, track, freeze: self.freeze.clone(), cancelled });
    }

    /// Answers with [`FailoverMessage::Claimed`].
    pub(super) fn claim(&mut self, run: ClaimRun) {
        let (id, (cancel, cancelled)) = (run.id, watch::channel(()));
        self.claims.insert(id, cancel);
        self.send(Job::Claim(run, cancelled));
        if self.thread.is_none() {
            self.door.tell(FailoverMessage::Claimed {
                id,
                result: ClaimResult::Failed("cannot start a thread".to_owned()),
            });
        }
    }

    pub(super) fn stop_track(&mut self, id: u64) {
        self.tracks.remove(&id);
    }

    pub(super) fn stop_claim(&mut self, id: u64) {
        self.claims.remove(&id);
    }

    /// Answers with [`FailoverMessage::ScriptEnded`].
    pub(super) fn notify(&mut self, state: NotifyState, script: NotifyScript) {
        let NotifyScript { resource, command, user, group, timeout_ms, .. } = script;
        let words: Vec<String> =
            command.iter().map(|word| word.replace(STATE_PLACEHOLDER, state.word())).collect();
        let name = format!("{} ({})", command.first().map_or("", String::as_str), state.word());
        self.send(Job::Notify {
            name: name.clone(),
            resource: resource.clone(),
            script: script_of(&words, user, group, timeout_ms),
        });
        if self.thread.is_none() {
            let result = Err("cannot start a thread".to_owned());
            self.door.tell(FailoverMessage::ScriptEnded { resource, script: name, result });
        }
    }

    fn send(&mut self, job: Job) {
        if self.thread.is_none() {
            let started = start(self.door.clone());
            self.thread = started
                .inspect_err(|error| tracing::error!(%error, "cannot start the thread for scripts"))
                .ok();
        }
        if let Some(thread) = &self.thread {
            thread.send(job);
        }
    }
}

fn start(door: FailoverDoor) -> io::Result<Sender<Job>> {
    let (sender, mut jobs) = mailbox(LOSSLESS, None);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(2).build()?;
    let accept = async move {
        while let Some(job) = jobs.recv().await {
            match job {
                Job::Track { id, track, freeze, cancelled } => {
                    spawn_local(repeat(id, track, freeze, cancelled, door.clone()))
                }
                Job::Claim(run, cancelled) => spawn_local(claim(run, cancelled, door.clone())),
                Job::Notify { resource, name, script } => {
                    spawn_local(notify(resource, name, script, door.clone()))
                }
            };
        }
    };
    let run = move || LocalSet::new().block_on(&runtime, accept);
    std::thread::Builder::new().name("ringbeat-scripts".to_owned()).spawn(run)?;
    Ok(sender)
}

async fn notify(resource: String, name: String, script: Script, door: FailoverDoor) {
    door.tell(FailoverMessage::ScriptEnded { resource, script: name, result: script.run().await });
}

async fn claim(run: ClaimRun, mut cancelled: watch::Receiver<()>, door: FailoverDoor) {
    let result = if run.begin_by_ns.is_some_and(|by_ns| boot_ns() > by_ns) || cancelled.has_changed().is_err()
    {
        ClaimResult::Expired
    } else {
        provider_script(&run.command, run.address, run.node, run.timeout_ms)
            .status(async { _ = cancelled.changed().await })
            .await
            .map_or_else(ClaimResult::Failed, ClaimResult::Exited)
    };
    door.tell(FailoverMessage::Claimed { id: run.id, result });
}

async fn repeat(
    id: u64,
    track: Track,
    freeze: FreezeWatch,
    mut cancelled: watch::Receiver<()>,
    door: FailoverDoor,
) {
    loop {
        let next = Instant::now() + Duration::from_millis(track.interval_ms());
        // A running script is not interrupted, so that its timeout ends it and it is reaped.
        let (result, was_frozen) = freeze.observe(check(&track)).await;
        // A script may have asked a frozen service.
        if result.is_ok() || !was_frozen || track.interface.is_some() {
            let result = result.map_or_else(CheckResult::Failed, |()| CheckResult::Passed);
            door.tell(FailoverMessage::Tracked { id, name: track.name.clone(), result });
        }
        tokio::select! {
            biased;
            _ = cancelled.changed() => return,
            () = sleep_until(next) => {}
        }
    }
}

async fn check(track: &Track) -> Result<(), String> {
    if let Some(interface) = &track.interface {
        return carrier::fault(interface).map_or(Ok(()), |fault| Err(format!("{interface}: {fault}")));
    }
    script_of(&track.command, track.user.clone(), track.group.clone(), track.timeout_ms()).run().await
}

/// A run of `claim` or `claim_check`.
pub(super) fn provider_script(command: &[String], address: IpAddr, node: String, timeout_ms: u64) -> Script {
    let environment: Vec<(String, String)> =
        vec![("RINGBEAT_ADDRESS".to_owned(), address.to_string()), ("RINGBEAT_NODE".to_owned(), node)];
    Script { environment, ..script_of(command, None, None, timeout_ms) }
}

fn script_of(command: &[String], user: Option<String>, group: Option<String>, timeout_ms: u64) -> Script {
    Script {
        path: command.first().cloned().unwrap_or_default(),
        arguments: command.iter().skip(1).cloned().collect(),
        environment: Vec::new(),
        user,
        group,
        timeout: Duration::from_millis(timeout_ms),
    }
}
