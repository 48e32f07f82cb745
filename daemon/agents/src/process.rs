//! One process: started or found again, its end known at once through its pidfd.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, kill_process_group, pidfd_open, pidfd_send_signal, waitid,
};
use tokio::io::unix::AsyncFd;
use tokio::time::timeout;

use crate::cgroup::{Cgroup, started_at};
use crate::sys::spawn::{Program, spawn};
use crate::sys::watch::readable;

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// By itself, with this status.
    Exited(i32),
    /// By this signal.
    Signalled(i32),
    /// It had been started by an earlier daemon, and only a parent is told.
    Unknown,
    /// It was ended, for it did not answer its check any more.
    Unanswering,
}

impl std::fmt::Display for Exit {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exited(status) => write!(formatter, "exited with {status}"),
            Self::Signalled(signal) => write!(formatter, "terminated by signal {signal}"),
            Self::Unknown => formatter.write_str("exited with an unknown status"),
            Self::Unanswering => formatter.write_str("failed its health check and was stopped"),
        }
    }
}

/// A process that runs, or has ended and was not asked yet.
#[derive(Debug)]
pub(crate) struct Process {
    pid: Pid,
    pidfd: AsyncFd<OwnedFd>,
}

impl Process {
    /// Starts one, in a session of its own. Comes back when it runs its program; within `patience`, or else it is killed.
    pub(crate) async fn start(
        program: Program,
        cgroup: Option<&Cgroup>,
        patience: Duration,
    ) -> io::Result<Self> {
        // In a thread beside: the one that starts a process stands still until the kernel has read the program.
        let mut starting = tokio::task::spawn_blocking(move || spawn(&program));
        if let Ok(started) = timeout(patience, &mut starting).await {
            let spawned = started.map_err(io::Error::other)??;
            return Self::new(spawned.pid, spawned.pidfd);
        }
        cgroup.inspect(|cgroup| _ = cgroup.kill());
        tokio::task::spawn_local(async move {
            if let Ok(Ok(spawned)) = starting.await
                && let Ok(process) = Self::new(spawned.pid, spawned.pidfd)
            {
                process.signal_group(Signal::KILL);
                process.ended().await;
            }
        });
        Err(io::Error::new(io::ErrorKind::TimedOut, "timed out loading the executable"))
    }

    /// One that is there already, if it is the one that started then.
    pub(crate) fn adopt(pid: i32, started: u64) -> io::Result<Self> {
        let number = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidData)?;
        let pidfd = pidfd_open(number, PidfdFlags::empty())?;
        // Asked after the descriptor names it: the number may have been given to another in between.
        if started_at(pid) != Some(started) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Self::new(pid, pidfd)
    }

    fn new(pid: i32, pidfd: OwnedFd) -> io::Result<Self> {
        let pid = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self { pid, pidfd: readable(pidfd)? })
    }

    pub(crate) const fn pid(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Waits for its end. To be asked again only until it has answered: its number is free from then on.
    pub(crate) async fn ended(&self) -> Exit {
        // A pidfd stays readable, and there is no other reason for an error than a runtime that ends.
        let _ = self.pidfd.readable().await;
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        match waitid(WaitId::PidFd(self.pidfd.get_ref().as_fd()), options) {
            Ok(Some(status)) => match (status.exit_status(), status.terminating_signal()) {
                (Some(status), _) => Exit::Exited(status),
                (None, Some(signal)) => Exit::Signalled(signal),
                (None, None) => Exit::Unknown,
            },
            Ok(None) | Err(_) => Exit::Unknown,
        }
    }

    /// Sends a signal to it alone.
    pub(crate) fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(self.pidfd.get_ref(), signal);
    }

    /// Sends a signal to all of its process group. Only while it has not been seen to end.
    pub(crate) fn signal_group(&self, signal: Signal) {
        if kill_process_group(self.pid, signal) == Err(Errno::PERM) {
            self.signal(signal);
        }
    }
}
