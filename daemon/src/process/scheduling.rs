//! Real-time scheduling, as far as it is wanted and granted: what each thread asks for first, and what is said of it.
//!
//! Deliberately not here: the system calls (`sys::realtime`).

use std::sync::{Arc, Mutex};

use ringbeat_config::Config;
use ringbeat_control::Realtime;

use crate::sys::realtime::{self, PROBE_PRIORITY, Share};

/// What status says of a probe thread that has not asked yet.
pub(crate) const STARTING: &str = "starting";

pub(crate) fn prepare(config: &Config) -> Realtime {
    if !config.cluster().realtime() {
        let off = "normal: realtime = false".to_owned();
        return Realtime { probe: off.clone(), memory: off, granted: false };
    }
    let memory = match realtime::lock_memory() {
        Ok(()) => format!("locked, up to {} MiB of data", realtime::LOCKED_MAX >> 20),
        Err(error) => format!("not locked: {error}"),
    };
    if let Err(error) = realtime::set_budget() {
        tracing::warn!(%error, "cannot set a CPU budget for the real-time threads");
    }
    Realtime { probe: STARTING.to_owned(), memory, granted: false }
}

/// What the beating thread does first, and again when its load changes. It passes its shortest interval, and the probes
/// of one beat.
pub(crate) fn enter_probe(
    config: &Config,
    granted: &Arc<Mutex<Realtime>>,
    by_deadline: bool,
) -> impl FnMut(u64, usize) + Send + 'static {
    let wanted = config.cluster().realtime();
    let granted = Arc::clone(granted);
    move |interval_ns, probes| {
        if !wanted || realtime::is_over_budget() {
            return;
        }
        let by_deadline = if by_deadline {
            realtime::enter_deadline(Share::of_beats(interval_ns, probes))
        } else {
            Err(std::io::Error::other("plain sockets"))
        };
        let by_priority = by_deadline.as_ref().is_err().then(|| realtime::enter(PROBE_PRIORITY));
        let mut said = granted.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        said.probe = match (&by_deadline, &by_priority) {
            (Ok(share), _) => {
                format!(
                    "deadline scheduling, {} us of CPU every {} us",
                    share.runtime_ns / 1000,
                    share.period_ns / 1000
                )
            }
            (Err(error), None | Some(Ok(()))) => format!("fifo {PROBE_PRIORITY}, no deadline: {error}"),
            (Err(_), Some(Err(error))) => {
                format!("normal: {error} (CAP_SYS_NICE, or RLIMIT_RTPRIO of {PROBE_PRIORITY})")
            }
        };
        said.granted = !said.probe.starts_with("normal") && said.memory.starts_with("locked");
    }
}

/// What a thread does first that has real-time scheduling as long as it takes little: it gives the priority that it was
/// granted.
pub(crate) fn enter_courteously(
    config: &Config,
    priority: i32,
) -> impl FnOnce() -> Option<i32> + Send + 'static {
    let wanted = config.cluster().realtime();
    move || {
        if !wanted {
            return None;
        }
        let entered = realtime::enter(priority);
        if let Err(error) = &entered {
            tracing::info!(%error, priority, "cannot set real-time scheduling for a thread");
        }
        entered.ok().map(|()| priority)
    }
}
