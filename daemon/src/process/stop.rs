//! Signals, and what systemd is told: readiness, status and the watchdog.
//!
//! Listening is the first thing of a start. A signal that comes before the main loop runs is kept for it: what the start
//! had opened is closed in order, and nothing is left over that would look like a daemon.
//!
//! SIGHUP asks for a reload. SIGTERM asks for a clean shutdown. So does SIGINT, except in a unit of `Type=notify`, whose `RestartKillSignal` it is:
//! there it asks for a graceful restart. A daemon of the first release takes it for a shutdown, where another signal would kill it.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ringbeat_control::text::printable;
use ringbeat_mailbox::Wake;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, watch};

/// Returns the cluster id of the next daemon's key, or why that daemon could not take over. It reads files.
pub type SuccessorCheck = Arc<dyn Fn() -> Result<u64, String> + Send + Sync>;

/// Whether this daemon was asked to stop.
pub struct Stop {
    flags: Arc<SharedFlags>,
    wake: Wake,
    /// The status line, in a unit of `Type=notify`.
    status: Option<watch::Sender<String>>,
}

#[derive(Default)]
struct SharedFlags {
    stop: AtomicBool,
    /// A shutdown has begun, for whatever reason.
    is_stopping: AtomicBool,
    /// A signal has asked for it. Only a second signal cuts a shutdown short.
    was_signalled: AtomicBool,
    /// A graceful restart was asked for, and this is the result of the check.
    restart: Mutex<Option<Result<u64, String>>>,
    check: OnceLock<SuccessorCheck>,
    /// Keeps a request that comes during the start.
    reload: Arc<Notify>,
    /// The main loop has run since systemd's watchdog was last fed.
    has_run: AtomicBool,
}

impl SharedFlags {
    fn request_stop(&self, is_signal: bool) {
        let is_second_signal = is_signal && self.was_signalled.swap(true, Ordering::AcqRel);
        if !self.is_stopping.swap(true, Ordering::AcqRel) || is_second_signal {
            self.stop.store(true, Ordering::Release);
        }
    }
}

impl Stop {
    /// From the return on no such signal ends the process by itself; each writes `wake`.
    pub fn listen(wake: Wake) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mut term, mut int, mut hup) = {
            let _inside = runtime.enter();
            (
                signal(SignalKind::terminate())?,
                signal(SignalKind::interrupt())?,
                signal(SignalKind::hangup())?,
            )
        };
        let flags = Arc::new(SharedFlags::default());
        let told = Arc::clone(&flags);
        let is_notify_unit = std::env::var_os("NOTIFY_SOCKET").is_some();
        let (status, mut line) = watch::channel(String::new());
        let stop = Self { flags, wake: wake.clone(), status: is_notify_unit.then_some(status) };
        runtime.spawn(async move {
            while line.changed().await.is_ok() {
                let text = line.borrow_and_update().clone();
                notify_status(&text);
            }
        });
        std::thread::Builder::new().name("ringbeat-signal".to_owned()).spawn(move || {
            runtime.spawn(feed_watchdog(Arc::clone(&told)));
            runtime.block_on(async {
                loop {
                    let is_restart = tokio::select! {
                        _ = term.recv() => false,
                        _ = int.recv() => is_notify_unit,
                        _ = hup.recv() => {
                            tracing::info!("SIGHUP: reloading the node configuration");
                            told.reload.notify_one();
                            continue;
                        }
                    };
                    // The check waits for disks, so neither the main loop nor systemd's watchdog may wait for it.
                    let checked = match told.check.get().filter(|_| is_restart).cloned() {
                        Some(check) => tokio::task::spawn_blocking(move || check()).await.ok(),
                        None => None,
                    };
                    match (checked, told.restart.lock()) {
                        (Some(checked), Ok(mut restart)) => *restart = Some(checked),
                        _ => told.request_stop(true),
                    }
                    wake.signal();
                }
            });
        })?;
        Ok(stop)
    }

    /// Returns a function that asks for a clean shutdown, unless one has begun.
    pub fn requester(&self) -> impl Fn() + Send + use<> {
        let (flags, wake) = (Arc::clone(&self.flags), self.wake.clone());
        move || {
            flags.request_stop(false);
            wake.signal();
        }
    }

    /// Sets the line that `systemctl status` shows. It does not wait for systemd.
    pub fn set_status(&self, text: impl FnOnce() -> String) {
        if let Some(status) = &self.status {
            let text = text();
            if *status.borrow() != text {
                status.send_replace(text);
            }
        }
    }

    /// Notified by SIGHUP, and by anything else that asks for a reload.
    pub fn reload_trigger(&self) -> Arc<Notify> {
        Arc::clone(&self.flags.reload)
    }

    /// Whether it was asked since the last call. Each call shows that the main loop runs.
    pub fn take(&self) -> bool {
        self.flags.has_run.store(true, Ordering::Release);
        self.flags.stop.swap(false, Ordering::AcqRel)
    }

    /// From now on SIGINT can ask for a graceful restart.
    pub fn check_restarts_by(&self, check: SuccessorCheck) {
        let _ = self.flags.check.set(check);
    }

    /// If a graceful restart was asked for since the last call: the result of the [`SuccessorCheck`].
    pub fn take_restart(&self) -> Option<Result<u64, String>> {
        self.flags.restart.try_lock().ok()?.take()
    }
}

/// Tells systemd that the daemon has started. That is not quorum: a node must be able to boot alone.
pub fn notify_ready(status: &str) {
    notify_status(status);
    notify(NotifyState::Ready);
}

fn notify_status(text: &str) {
    notify(NotifyState::Status(&printable(text)));
}

/// Keeps systemd from killing a stalled daemon for which the peers would still wait.
pub fn extend_watchdog(stall_ms: u32) {
    let stall = Duration::from_millis(stall_ms.into());
    if let Some(timeout) = sd_notify::watchdog_enabled()
        && stall > timeout / 2
    {
        notify(NotifyState::Custom(&format!("WATCHDOG_USEC={}", (stall + timeout).as_micros())));
    }
}

async fn feed_watchdog(flags: Arc<SharedFlags>) {
    let Some(timeout) = sd_notify::watchdog_enabled() else { return };
    loop {
        tokio::time::sleep(timeout / 4).await;
        if flags.has_run.swap(false, Ordering::AcqRel) {
            notify(NotifyState::Watchdog);
        }
    }
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
