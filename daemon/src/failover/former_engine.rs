//! Observes keepalived or Pacemaker on this node from a trial on, and takes the host steps of an unfinished takeover.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use ringbeat_admin::draft::Draft;
use ringbeat_admin::former_engine::TakeoverFiles;
use ringbeat_cluster::state::{Change, Entry};
use ringbeat_core::node::admin::takeover::{EngineKind, EngineState, LocalStep, TakeoverStage};
use ringbeat_failover_node::node::EngineOrder;
use ringbeat_policy::desired::{Desired, Migration, MigrationPhase, Notes};

use crate::messages::{FailoverDoor, FailoverMessage};
use crate::sys::clock::wall_ns;

const INTERVAL: Duration = Duration::from_millis(200);
/// After a takeover, the processes are checked only in one of so many rounds of `IDLE_INTERVAL`.
const IDLE_ROUNDS: u32 = 4;
/// It is well below the time for which the members tolerate a missing command.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// A command that has not written its file for so long is suspended.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const STEP_TIMEOUT_S: &str = "600";
const ERROR_BYTES_MAX: usize = 200;

/// The failover thread's end. The thread exists only on a node that has been in a trial.
pub(super) struct EngineHost {
    files: TakeoverFiles,
    door: FailoverDoor,
    orders: Option<Sender<EngineOrder>>,
}

impl EngineHost {
    pub(super) fn new(files: TakeoverFiles, door: FailoverDoor) -> Self {
        let mut host = Self { files, door, orders: None };
        if engine_of(&host.files).is_some() {
            host.start();
        }
        host
    }

    pub(super) fn configure(&mut self, desired: &Desired) {
        if desired.migration.is_some() && self.orders.is_none() {
            self.start();
        }
    }

    pub(super) fn order(&self, order: EngineOrder) {
        if let Some(orders) = &self.orders {
            let _ = orders.send(order);
        }
    }

    fn start(&mut self) {
        let (sender, orders) = mpsc::channel();
        let observer = HostObserver {
            files: self.files.clone(),
            known: None,
            command: (String::new(), Instant::now()),
            round: 0,
        };
        let door: FailoverDoor = self.door.clone();
        let thread = std::thread::Builder::new().name("ringbeat-former".to_owned()).stack_size(256 << 10);
        match thread.spawn(move || observer.run(&orders, &door)) {
            Ok(_) => self.orders = Some(sender),
            Err(error) => tracing::warn!(%error, "cannot start the thread that watches a takeover"),
        }
    }
}

/// The change that ends the phase of `base`.
pub(super) fn end_of_phase(base: &Entry, phase: Option<MigrationPhase>) -> Option<Change> {
    let whole = base.change.text();
    let (text, notes) = Notes::split(&whole);
    let mut draft: Draft = Draft::parse(text).ok()?;
    draft.set_migration(phase.map(|phase| Migration { phase, ..Migration::default() }).as_ref());
    let owner: &str = if phase.is_some() { "the former engine" } else { "Ringbeat" };
    Some(Change {
        from: base.version,
        author: "takeover watch".to_owned(),
        time_ms: wall_ns() / 1_000_000,
        reason: format!("cluster takeover: its command has ended early or lost a node; {owner} is in charge"),
        value: Notes::join(&draft.text(), notes).into(),
    })
}

struct HostObserver {
    files: TakeoverFiles,
    known: Option<EngineState>,
    /// The text of the command's file, and when it has changed.
    command: (String, Instant),
    round: u32,
}

impl HostObserver {
    fn run(mut self, orders: &Receiver<EngineOrder>, door: &FailoverDoor) {
        loop {
            self.report(door);
            let is_idle: bool = self.known.as_ref().is_some_and(|known| !known.is_unfinished());
            match orders.recv_timeout(if is_idle { IDLE_INTERVAL } else { INTERVAL }) {
                Ok(order) => {
                    let result: Result<(), String> = take_step(&self.files, &order);
                    self.report(door);
                    door.tell(FailoverMessage::EngineStepEnded { step: order.step, result });
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn report(&mut self, door: &FailoverDoor) {
        let found: EngineState = self.observe();
        if self.known.as_ref() != Some(&found) {
            self.known = Some(found.clone());
            door.tell(FailoverMessage::Engine(found));
        }
    }

    /// The claim is read before the lock, and both before the engine: without either, no step of a command changes the rest.
    fn observe(&mut self) -> EngineState {
        let read_claim = || {
            Some(
                fs::read_to_string(self.files.claim())
                    .ok()?
                    .lines()
                    .skip(1)
                    .map(str::to_owned)
                    .collect::<Vec<String>>(),
            )
        };
        let claim: Option<Vec<String>> = read_claim();
        let is_busy: bool = is_locked(&self.files.lock());
        let kind: Option<EngineKind> = engine_of(&self.files);
        let stage: Option<TakeoverStage> = kind.and_then(|kind| stage_of(&self.files, kind));
        // A new command writes its claim before its stage.
        let mut found =
            EngineState { kind, stage, claim: claim.or_else(read_claim), is_busy, ..EngineState::default() };
        found.is_disabled = kind.is_some_and(|kind| self.files.units(kind).exists());
        found.has_command = self.has_command();
        self.round = (self.round + 1) % IDLE_ROUNDS;
        let is_due: bool = self.round == 0 || found.is_unfinished() || self.known.as_ref() != Some(&found);
        found.is_running = is_due && kind.is_some_and(is_running);
        found
    }

    fn has_command(&mut self) -> bool {
        if !is_locked(&self.files.command()) {
            return false;
        }
        let text: String = fs::read_to_string(self.files.command()).unwrap_or_default();
        if text != self.command.0 {
            self.command = (text, Instant::now());
        }
        self.command.1.elapsed() < COMMAND_TIMEOUT
    }
}

fn stage_of(files: &TakeoverFiles, kind: EngineKind) -> Option<TakeoverStage> {
    TakeoverStage::parse(fs::read_to_string(files.stage(kind)).ok()?.lines().next()?)
}

/// A node may have files of both engines. An unfinished takeover comes first, and one that was rolled back last.
fn engine_of(files: &TakeoverFiles) -> Option<EngineKind> {
    let find = |has: &dyn Fn(EngineKind) -> bool| EngineKind::ALL.into_iter().find(|kind| has(*kind));
    find(&|kind| stage_of(files, kind).is_some_and(|stage| stage != TakeoverStage::Ended))
        .or_else(|| find(&|kind| files.units(kind).exists()))
        .or_else(|| find(&|kind| files.stage(kind).exists()))
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// It starts no process, because it is asked for as long as the daemon runs.
fn is_running(kind: EngineKind) -> bool {
    let read = |path: &str| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    match kind {
        EngineKind::Pacemaker => read("/proc/net/unix").lines().any(|line| {
            let socket: &str = line.trim_end_matches('@');
            socket.ends_with("@pacemakerd") || socket.ends_with("/pacemakerd")
        }),
        EngineKind::Keepalived => {
            let pids: String =
                ["/run/keepalived.pid", "/sys/fs/cgroup/system.slice/keepalived.service/cgroup.procs"]
                    .map(read)
                    .join("\n");
            pids.split_whitespace().any(|pid| {
                let arguments: String = read(&format!("/proc/{pid}/cmdline"));
                let is_ipvs_checker: bool =
                    arguments.split('\0').any(|argument| ["--check", "-C"].contains(&argument));
                // A process that has exited has no arguments.
                read(&format!("/proc/{pid}/comm")) == "keepalived\n"
                    && !arguments.is_empty()
                    && !is_ipvs_checker
            })
        }
    }
}

fn take_step(files: &TakeoverFiles, order: &EngineOrder) -> Result<(), String> {
    let Some(kind) = order.kind.filter(|_| order.step != LocalStep::Revoke) else {
        return match fs::remove_file(files.claim()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("cannot remove {}: {error}", files.claim().display()))
            }
            _ => Ok(()),
        };
    };
    // With many addresses it is too long for an argument.
    let path = files.runtime.join("step");
    let script: String = files.local_script(kind, order.step, &order.configured, &order.kept);
    let run = || {
        files.create_runtime()?;
        fs::write(&path, &script)?;
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", STEP_TIMEOUT_S, "sh", "-e"])
            .arg(&path)
            .env("LC_ALL", "C")
            .env_remove("NOTIFY_SOCKET");
        command.stdin(Stdio::null()).stdout(Stdio::null()).output()
    };
    let output = run().map_err(|error| format!("cannot run {}: {error}", path.display()))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last: String =
            errors.trim().lines().next_back().map_or_else(|| output.status.to_string(), str::to_owned);
        return Err(last[..last.floor_char_boundary(ERROR_BYTES_MAX)].replace(char::is_control, " "));
    }
    if matches!(order.step, LocalStep::Yield | LocalStep::Stop) && is_running(kind) {
        return Err(format!("{} still runs after SIGKILL", kind.name()));
    }
    Ok(())
}
