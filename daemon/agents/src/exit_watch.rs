//! Says when a monitor should run early, because a main process of its resource has exited. The agent still gives the verdict.

use std::future::{pending, poll_fn};
use std::os::fd::OwnedFd;
use std::task::Poll;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep, sleep_until};

use crate::sys::watch::readable;

/// The processes that are watched for one resource.
const PROCESSES_MAX: usize = 8;
/// After an exit, a monitor that passes is repeated after these pauses. Agents take a zombie for alive.
const RECHECKS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(900)];
/// The least time between two exits that each run the monitor. It doubles while they keep coming.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
/// After so long without an exit the pause is the first one again.
const PAUSE_LAST: Duration = Duration::from_secs(60);

/// The main processes of a resource, as they were before its last monitor.
#[derive(Default)]
pub(crate) struct ExitWatch {
    processes: Vec<AsyncFd<OwnedFd>>,
    /// The pauses that are left after the last exit.
    rechecks: &'static [Duration],
    /// When that was noticed, and how long the next one has to wait from then.
    last_exit: Option<(Instant, Duration)>,
}

impl ExitWatch {
    /// Call it before each monitor, so that no exit can fall between the verdict and the watch.
    pub(crate) fn before_monitor(&mut self, pids: Vec<i32>) {
        if self.has_exit() {
            let now: Instant = Instant::now();
            let recent = self.last_exit.filter(|(noticed, _)| now < *noticed + PAUSE_LAST * 2);
            let pause: Duration = recent.map_or(PAUSE_FIRST, |(_, pause)| (pause * 2).min(PAUSE_LAST));
            (self.rechecks, self.last_exit) = (&RECHECKS, Some((now, pause)));
        } else {
            self.rechecks = self.rechecks.get(1..).unwrap_or_default();
        }
        self.replace(pids);
    }

    /// Watches these processes, and forgets all earlier exits.
    pub(crate) fn restart(&mut self, pids: Vec<i32>) {
        self.rechecks = &[];
        self.replace(pids);
    }

    fn replace(&mut self, pids: Vec<i32>) {
        let open = |pid: i32| readable(pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?).ok();
        self.processes = pids.into_iter().filter_map(open).take(PROCESSES_MAX).collect();
    }

    /// Returns when the monitor should run. It may be dropped and called again.
    pub(crate) async fn due(&self) {
        let recheck = async {
            match self.rechecks.first() {
                Some(pause) => sleep(*pause).await,
                None => pending().await,
            }
        };
        let exit = async {
            self.exit().await;
            if let Some((noticed, pause)) = self.last_exit {
                sleep_until(noticed + pause).await;
            }
        };
        tokio::select! {
            () = recheck => {}
            () = exit => {}
        }
    }

    /// Never returns if nothing is watched. It reaps no process, because that is the parent's job.
    async fn exit(&self) {
        poll_fn(|context| {
            let has_exit: bool = self.processes.iter().any(|pidfd| pidfd.poll_read_ready(context).is_ready());
            if has_exit { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn has_exit(&self) -> bool {
        let mut pidfds: Vec<PollFd<'_>> =
            self.processes.iter().map(|pidfd| PollFd::new(pidfd.get_ref(), PollFlags::IN)).collect();
        !pidfds.is_empty() && poll(&mut pidfds, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }
}
