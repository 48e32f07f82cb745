//! Finds the frozen units that systemd is stopping, for the cluster, an administrator or the machine's shutdown.
//!
//! Such a unit has to run, or its `ExecStop=` and its signal handler would wait until systemd kills it. A thread asks systemd, so
//! that no freeze waits for the bus.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use tokio::time::timeout;

use crate::agent::systemd::Systemd;
use crate::cgroup::{Cgroup, parent_of};

/// Between an answer and the next question.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// `PF_FORKNOEXEC`, in the ninth field of proc_pid_stat(5).
const NOT_EXECUTED: u64 = 0x40;

/// A unit's cgroup.
struct UnitCgroup {
    id: u64,
    path: PathBuf,
    /// By the last answer.
    is_stopping: bool,
}

/// The freezer's end of the thread.
pub(super) struct UnitStops {
    questions: Sender<Vec<UnitCgroup>>,
    answers: Receiver<BTreeSet<u64>>,
    /// The ids of the cgroups in the last answer.
    stopping: BTreeSet<u64>,
    /// None while a question is open.
    next_question: Option<Instant>,
}

impl UnitStops {
    pub(super) fn start() -> io::Result<Self> {
        let ((questions, asked), (say, answers)) = (channel::<Vec<UnitCgroup>>(), channel());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        thread::Builder::new().name("ringbeat-units".to_owned()).spawn(move || {
            let mut systemd: Option<Systemd> = None;
            for units in asked {
                let _ = say.send(runtime.block_on(stopping(&mut systemd, &units)));
            }
        })?;
        Ok(Self { questions, answers, stopping: BTreeSet::new(), next_question: Some(Instant::now()) })
    }

    /// The ids of those that are being stopped, as far as is known. It does not wait.
    pub(super) fn among(&mut self, units: &[Cgroup]) -> &BTreeSet<u64> {
        if let Ok(answer) = self.answers.try_recv() {
            (self.stopping, self.next_question) = (answer, Some(Instant::now() + ASK_INTERVAL));
        }
        if !units.is_empty() && self.next_question.take_if(|at| *at <= Instant::now()).is_some() {
            let describe = |unit: &Cgroup| {
                let id: u64 = unit.id()?;
                Some(UnitCgroup {
                    id,
                    path: unit.path().to_owned(),
                    is_stopping: self.stopping.contains(&id),
                })
            };
            let _ = self.questions.send(units.iter().filter_map(describe).collect());
        }
        &self.stopping
    }

    /// The gate is open, and what is known now will be outdated when it shuts.
    pub(super) fn forget(&mut self) {
        self.stopping.clear();
    }
}

async fn stopping(systemd: &mut Option<Systemd>, units: &[UnitCgroup]) -> BTreeSet<u64> {
    if let Ok(Some(answer)) = timeout(ANSWER_TIMEOUT, ask(systemd, units)).await {
        return answer;
    }
    // At a shutdown the bus may have stopped first. And a systemd that starts a process with vfork is frozen along with it.
    *systemd = None;
    units.iter().filter(|unit| unit.is_stopping || is_awaited(&unit.path)).map(|unit| unit.id).collect()
}

async fn ask(systemd: &mut Option<Systemd>, units: &[UnitCgroup]) -> Option<BTreeSet<u64>> {
    if systemd.is_none() {
        *systemd = Systemd::connect(None).await.ok();
    }
    let mut stopping: BTreeSet<u64> = BTreeSet::new();
    for unit in units {
        // systemd escapes a name that could be one of the kernel's files.
        let name: &str = unit.path.file_name()?.to_str()?;
        if systemd.as_ref()?.is_stopping(name.strip_prefix('_').unwrap_or(name)).await.ok()? {
            stopping.insert(unit.id);
        }
    }
    Some(stopping)
}

/// Whether systemd waits for a frozen process of this unit.
fn is_awaited(unit: &Path) -> bool {
    let pids: Vec<i32> = Cgroup::open(unit.to_owned()).map(|unit| unit.pids()).unwrap_or_default();
    pids.iter().any(|pid| has_stop_signal(*pid) || is_being_started(*pid, &pids))
}

fn has_stop_signal(pid: i32) -> bool {
    let signals: u64 =
        [libc::SIGTERM, libc::SIGINT, libc::SIGQUIT].map(|signal| 1 << (signal - 1)).iter().sum();
    let status: Vec<u8> = fs::read(format!("/proc/{pid}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let pending: Option<&str> = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    pending.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & signals != 0)
}

/// Whether it is still a copy of a parent outside the unit. A daemon that has forked twice has another executable than systemd.
fn is_being_started(pid: i32, unit: &[i32]) -> bool {
    let executable =
        |pid: i32| fs::metadata(format!("/proc/{pid}/exe")).ok().map(|file| (file.dev(), file.ino()));
    let stat: Vec<u8> = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let flags: Option<u64> = String::from_utf8_lossy(&stat)
        .rsplit_once(')')
        .and_then(|(_, fields)| fields.split_whitespace().nth(6)?.parse().ok());
    flags.is_some_and(|flags| flags & NOT_EXECUTED != 0)
        && parent_of(pid)
            .filter(|parent| !unit.contains(parent))
            .and_then(executable)
            .is_some_and(|file| executable(pid) == Some(file))
}

#[cfg(test)]
mod tests {
    use rustix::process::Signal;
    use tokio::time::sleep;

    use super::*;
    use crate::cgroup::Tree;
    use crate::process::Process;
    use crate::run::Command;

    const PATIENCE: Duration = Duration::from_secs(10);

    #[tokio::test]
    async fn a_frozen_start_and_a_pending_signal_are_seen_without_systemd() {
        let Ok(tree) = Tree::find(&format!("ringbeat-stops-{}", std::process::id())) else {
            return ringbeat_test_support::skipped("no cgroup v2");
        };
        let unit: Cgroup = Cgroup::open(tree.leased()).unwrap();
        let freeze = |value: &str| fs::write(unit.path().join("cgroup.freeze"), value).unwrap();
        let until = async |is_so: &dyn Fn() -> bool| {
            let end: Instant = Instant::now() + PATIENCE;
            while !is_so() && Instant::now() < end {
                sleep(Duration::from_millis(2)).await;
            }
            is_so()
        };
        let script: &str = "trap 'exit 0' TERM; echo ready >/proc/self/comm; while :; do sleep 1; done";
        let command =
            Command { arguments: ["/bin/sh", "-c", script].map(str::to_owned).into(), ..Command::default() };
        let streams = [(); 3].map(|()| fs::File::open("/dev/null").unwrap().into());

        // This process is in the place of a systemd that waits in vfork.
        freeze("1");
        let start = Process::start(command.program(streams, Some(&unit)).unwrap(), Some(&unit), PATIENCE * 2);
        let (process, is_start_seen) = tokio::join!(start, async {
            let is_seen: bool = until(&|| is_awaited(unit.path())).await;
            freeze("0");
            is_seen
        });
        let process: Process = process.unwrap();
        until(&|| fs::read_to_string(format!("/proc/{}/comm", process.pid())).unwrap().starts_with("ready"))
            .await;
        freeze("1");
        until(&|| fs::read_to_string(unit.path().join("cgroup.events")).unwrap().contains("frozen 1")).await;
        let is_idle_seen: bool = is_awaited(unit.path());
        process.signal(Signal::TERM);
        let is_signal_seen: bool = is_awaited(unit.path());
        unit.clear().await;
        tree.tidy();
        assert_eq!((is_start_seen, is_idle_seen, is_signal_seen), (true, false, true));
    }
}
