//! Starts `pacemakerd`, restarts it after a crash, and stops it before the node leaves.
//!
//! Pacemaker fences a node that leaves the membership while Pacemaker runs on it. A clean shutdown therefore stops the
//! local Pacemaker first, even if this daemon did not start it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringbeat_agents::{Exit, ForeignDaemon};
use ringbeat_health::{Fault, FaultKind};
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::faults::FaultObserver;

const PACEMAKERD: &str = "/usr/sbin/pacemakerd";
/// Gives `pacemakerd` the environment that its systemd unit would.
const LAUNCHER: &str = r#"set -a
for file in /etc/default/pacemaker /etc/default/sbd /etc/sysconfig/pacemaker /etc/sysconfig/sbd; do
    [ ! -r "$file" ] || . "$file"
done
exec "$0""#;
/// Names the systemd unit to start instead of a child process. The drop-in for `corosync.service` sets it.
const UNIT_VARIABLE: &str = "RINGBEAT_PACEMAKER_UNIT";
/// Pacemaker's exit code for "do not respawn".
const EXIT_FATAL: i32 = 100;
/// The IPC endpoints of `pacemakerd`, and of the executor, which outlives a crash of `pacemakerd`.
const MAIN_ENDPOINT: &str = "pacemakerd";
const EXECUTOR_ENDPOINT: &str = "lrmd";
/// The name of `pacemaker-controld`, as the kernel truncates it.
const CONTROLLER_NAME: &str = "pacemaker-contr";
/// The delay before a restart doubles from the first to the last. A run as long as the last resets it.
const DELAY_FIRST: Duration = Duration::from_secs(1);
const DELAY_LAST: Duration = Duration::from_secs(60);
/// How long a starting `pacemakerd` may take until it can be stopped.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long systemd may take to execute `pacemakerd`.
const EXEC_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a shutdown tries to stop Pacemaker if `pacemakerd` keeps crashing.
const STOP_ATTEMPTS: usize = 3;

/// The main loop's handle.
pub(super) struct Supervisor {
    shared: Arc<SharedState>,
    phase: ShutdownPhase,
}

#[derive(Clone, Copy)]
enum ShutdownPhase {
    NotAsked,
    Waiting,
    Over,
}

#[derive(Default)]
struct SharedState {
    service_up: Notify,
    stop: Notify,
    is_stopped: AtomicBool,
    faults: FaultObserver,
}

impl Supervisor {
    /// `resume` is a file that names the process that has stopped Pacemaker. If this process executes the daemon again,
    /// as it does when it discovers nodes, Pacemaker must come back, whoever had started it.
    pub(super) fn spawn(starts_pacemaker: bool, resume: PathBuf) -> io::Result<Self> {
        let process = process_identity();
        let starts_pacemaker = starts_pacemaker || fs::read_to_string(&resume).is_ok_and(|it| it == process);
        let shared = Arc::new(SharedState::default());
        let theirs = Arc::clone(&shared);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("ringbeat-pcmk".to_owned()).spawn(move || {
            tokio::task::LocalSet::new().block_on(&runtime, async {
                let running = if starts_pacemaker { keep_running(&theirs).await } else { None };
                if !starts_pacemaker {
                    theirs.stop.notified().await;
                }
                if stop(running, &theirs.faults).await {
                    let _ = fs::write(resume, process);
                }
                theirs.is_stopped.store(true, Ordering::Release);
            });
        })?;
        Ok(Self { shared, phase: ShutdownPhase::NotAsked })
    }

    pub(super) fn service_is_up(&self) {
        self.shared.service_up.notify_one();
    }

    pub(super) fn stop_first(&mut self, is_asked: bool) -> bool {
        match self.phase {
            ShutdownPhase::NotAsked if is_asked => {
                self.shared.stop.notify_one();
                self.phase = ShutdownPhase::Waiting;
                false
            }
            ShutdownPhase::Waiting if is_asked || self.shared.is_stopped.load(Ordering::Acquire) => {
                self.phase = ShutdownPhase::Over;
                true
            }
            _ => is_asked,
        }
    }
}

/// Returns at the request to stop, with the `pacemakerd` that is known to run.
async fn keep_running(shared: &SharedState) -> Option<ForeignDaemon> {
    shared.until_stop(shared.service_up.notified()).await?;
    if let Some(unit) = std::env::var(UNIT_VARIABLE).ok().filter(|unit| !unit.is_empty()) {
        if let Err(why) = start_unit(&unit).await {
            shared.faults.report(down(why));
            // An administrator may start it.
            while find(MAIN_ENDPOINT).await.is_none() {
                shared.until_stop(sleep(DELAY_FIRST)).await?;
            }
            shared.faults.report(None);
        }
        return shared.until_stop(std::future::pending()).await;
    }
    let (mut delay, mut is_wanted) = (DELAY_FIRST, true);
    loop {
        let started = match find(MAIN_ENDPOINT).await {
            Some(running) => {
                tracing::info!(pid = running.pid(), "Pacemaker is already running");
                Ok(running)
            }
            None if is_wanted => start().await,
            // An administrator may start it again.
            None => {
                shared.until_stop(sleep(DELAY_FIRST)).await?;
                continue;
            }
        };
        let cause = match started {
            Ok(running) => {
                shared.faults.report(None);
                let since = Instant::now();
                let Some(exit) = shared.until_stop(running.exited()).await else { return Some(running) };
                if since.elapsed() >= DELAY_LAST {
                    delay = DELAY_FIRST;
                }
                is_wanted = is_crash(exit, find(EXECUTOR_ENDPOINT).await.is_some());
                format!("pacemakerd {exit}")
            }
            Err(error) => format!("cannot start Pacemaker: {error}"),
        };
        if is_wanted {
            shared.faults.report(down(format!("{cause}; the next start is after {} s", delay.as_secs())));
            shared.until_stop(sleep(delay)).await?;
            delay = DELAY_LAST.min(delay * 2);
        } else {
            let hint = "start pacemakerd, or restart ringbeatd";
            shared.faults.report(down(format!("{cause} and is not restarted; {hint}")));
        }
    }
}

impl SharedState {
    /// None if the request to stop comes first.
    async fn until_stop<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.stop.notified() => None,
            value = future => Some(value),
        }
    }
}

/// Whether an exit calls for a restart. Where the status is unknown, subdaemons that still run show a crash.
fn is_crash(exit: Exit, has_subdaemons: bool) -> bool {
    match exit {
        Exit::Exited(0 | EXIT_FATAL) | Exit::Signalled(libc::SIGTERM | libc::SIGINT) => false,
        Exit::Exited(_) | Exit::Signalled(_) => true,
        Exit::Unknown | Exit::Unanswering => has_subdaemons,
    }
}

async fn start() -> io::Result<ForeignDaemon> {
    if !Path::new(PACEMAKERD).exists() {
        return Err(io::Error::other(format!("{PACEMAKERD} is missing; install the pacemaker package")));
    }
    let running = ForeignDaemon::start(&["/bin/sh", "-c", LAUNCHER, PACEMAKERD]).await?;
    tracing::info!(pid = running.pid(), "Pacemaker started");
    Ok(running)
}

fn down(why: String) -> Option<Fault> {
    Some(Fault::new(FaultKind::PacemakerDown).with(why))
}

/// systemd then restarts Pacemaker after a crash, and stops it before this daemon.
async fn start_unit(unit: &str) -> Result<(), String> {
    // The job mode keeps this start from cancelling a stop that is already queued.
    let command = ["/usr/bin/env", "systemctl", "--job-mode=fail", "start", "--", unit];
    let outcome = match ForeignDaemon::start(&command).await {
        Ok(systemctl) => match systemctl.exited().await {
            Exit::Exited(0) => {
                // systemd answers before the exec, and a shutdown right now must find the process.
                let since = Instant::now();
                while find_starting().is_none() && since.elapsed() < EXEC_TIMEOUT {
                    sleep(Duration::from_millis(50)).await;
                }
                tracing::info!(unit, "Pacemaker started");
                return Ok(());
            }
            exit => format!("systemctl {exit}"),
        },
        Err(error) => error.to_string(),
    };
    Err(format!("could not start {unit}: {outcome}; see `systemctl status {unit}`"))
}

/// The id and start time of this process. `exec` keeps both.
fn process_identity() -> String {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let started = stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(19));
    format!("{} {}", std::process::id(), started.unwrap_or_default())
}

/// Waits until Pacemaker has stopped, which its `shutdown-escalation` bounds. Returns whether it was running.
async fn stop(mut known: Option<ForeignDaemon>, faults: &FaultObserver) -> bool {
    let mut was_running = false;
    for _ in 0..STOP_ATTEMPTS {
        let running = match known.take() {
            Some(running) => running,
            None => match find(MAIN_ENDPOINT).await.or_else(find_starting) {
                Some(running) => running,
                None if find(EXECUTOR_ENDPOINT).await.is_none() => break,
                // After a crash, only a new `pacemakerd` can stop the subdaemons in the right order.
                None => match start().await {
                    Ok(running) => running,
                    Err(error) => {
                        tracing::error!(%error, "cannot stop Pacemaker's subdaemons");
                        break;
                    }
                },
            },
        };
        let text = "shutting down: waiting for Pacemaker to stop; a second SIGTERM leaves at once, and Pacemaker then \
                    fences this node";
        faults.report(down(text.to_owned()));
        let terminate = async {
            let _ = timeout(STARTUP_TIMEOUT, async {
                while !can_be_stopped(&running) {
                    sleep(Duration::from_millis(50)).await;
                }
            })
            .await;
            running.terminate();
            std::future::pending().await
        };
        let exit: Exit = tokio::select! {
            exit = running.exited() => exit,
            never = terminate => never,
        };
        tracing::info!(%exit, "Pacemaker has stopped");
        was_running = true;
    }
    faults.report(None);
    was_running
}

/// Without its handler, SIGTERM kills `pacemakerd` and leaves the subdaemons running. With it, `pacemakerd` signals the
/// controller once and waits forever. That signal is lost if the controller is between `fork` and `exec`.
fn can_be_stopped(pacemakerd: &ForeignDaemon) -> bool {
    pacemakerd.handles_sigterm() && processes_named(CONTROLLER_NAME).next().is_some()
}

/// The process that serves one of Pacemaker's IPC endpoints. It must be root's, because any user can bind such a name.
async fn find(endpoint: &str) -> Option<ForeignDaemon> {
    // libqb pads an abstract name to the whole of `sun_path`. It can also be set to use files.
    let stream = match UnixStream::connect(format!("\0{endpoint:\0<107}")).await {
        Ok(stream) => stream,
        Err(_) => UnixStream::connect(format!("/run/{endpoint}")).await.ok()?,
    };
    ForeignDaemon::find(stream.peer_cred().ok().filter(|peer| peer.uid() == 0)?.pid()?)
}

/// A `pacemakerd` of root in this network namespace, which may not serve its endpoint yet. If a shutdown missed it, its
/// subdaemons would lose the service while they start. That is fatal to Pacemaker, which then shuts the next daemon down.
fn find_starting() -> Option<ForeignDaemon> {
    processes_named("pacemakerd")
        .filter(|entry| entry.metadata().is_ok_and(|it| it.uid() == 0))
        .find_map(|entry| ForeignDaemon::find(entry.file_name().to_str()?.parse().ok()?))
}

/// Their entries in `/proc`, for this network namespace.
fn processes_named(name: &str) -> impl Iterator<Item = fs::DirEntry> {
    let network = |process: &Path| fs::read_link(process.join("ns/net")).ok();
    let own = network(Path::new("/proc/self"));
    fs::read_dir("/proc").into_iter().flatten().flatten().filter(move |entry| {
        let path = entry.path();
        fs::read_to_string(path.join("comm")).is_ok_and(|it| it.strip_suffix('\n') == Some(name))
            && own.is_some()
            && network(&path) == own
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_crash_calls_for_a_restart() {
        for exit in [Exit::Exited(0), Exit::Exited(EXIT_FATAL), Exit::Signalled(libc::SIGTERM)] {
            assert!(!is_crash(exit, true), "{exit}");
        }
        for exit in [Exit::Exited(69), Exit::Signalled(libc::SIGKILL), Exit::Signalled(libc::SIGSEGV)] {
            assert!(is_crash(exit, false), "{exit}");
        }
        assert!(is_crash(Exit::Unknown, true) && !is_crash(Exit::Unknown, false));
    }

    #[test]
    fn a_shutdown_waits_for_pacemaker_or_a_second_request() {
        let waiting = || {
            let mut supervisor = Supervisor { shared: Arc::default(), phase: ShutdownPhase::NotAsked };
            assert_eq!([false, true, false].map(|is_asked| supervisor.stop_first(is_asked)), [false; 3]);
            supervisor
        };
        assert!(waiting().stop_first(true));
        let mut supervisor = waiting();
        supervisor.shared.is_stopped.store(true, Ordering::Release);
        // The request is passed on once: a second one would cut short the stop of Ringbeat's own resources.
        assert_eq!([false, false, true].map(|is_asked| supervisor.stop_first(is_asked)), [true, false, true]);
    }
}
