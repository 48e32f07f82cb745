//! Sends a running service the signal that makes it read its own configuration again.

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::cgroup::{Tree, started_at};
use crate::home::Home;

/// Signals the main process with `HUP`, `USR1` or `USR2`. Without a name, SIGHUP is sent only to a process that handles it.
pub fn send_reload_signal(tree: &Tree, resource: &str, name: Option<&str>) -> Result<(), String> {
    let signal = match name {
        None | Some("HUP") => Signal::HUP,
        Some("USR1") => Signal::USR1,
        Some("USR2") => Signal::USR2,
        Some(other) => return Err(format!("{other:?} is not a reload signal")),
    };
    let cgroups = Home::new(resource, false, Some(tree)).find("service");
    // The keeper labels the cgroup with the id and the start time of the main process.
    let main = cgroups.iter().find_map(|(cgroup, _)| {
        let label = cgroup.label()?;
        let mut words = label.split(' ');
        let (pid, started) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let pidfd = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
        (started_at(pid) == Some(started)).then_some((pid, pidfd))
    });
    let (pid, pidfd) = main.ok_or("its main process is not running")?;
    if name.is_none() && !handles_hangup(pid) {
        return Err("it has no handler for SIGHUP, and may exit; name a signal with --signal, or restart it"
            .to_owned());
    }
    pidfd_send_signal(pidfd, signal).map_err(|error| format!("cannot signal process {pid}: {error}"))
}

/// A blocked signal counts, because signalfd receives it.
fn handles_hangup(pid: i32) -> bool {
    let status = std::fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    String::from_utf8_lossy(&status)
        .lines()
        .filter_map(|line| line.strip_prefix("SigCgt:").or_else(|| line.strip_prefix("SigBlk:")))
        .any(|mask| {
            u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask >> (libc::SIGHUP - 1) & 1 != 0)
        })
}
