//! The server's processes, by their files and signals. That works while the server does not answer.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::keeper::{self, Job};
use super::settings::Settings;

/// It exists from a question to the server until its answer.
const QUESTION_FILE: &str = "asked";
const HANGING_AFTER: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(1);

/// Polls until something holds. False if the time is over first.
pub(super) fn within(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let began: Instant = Instant::now();
    while !holds() {
        if began.elapsed() >= limit {
            return false;
        }
        std::thread::sleep(POLL.max(began.elapsed() / 50).min(100 * POLL));
    }
    true
}

fn pid_file_line(settings: &Settings, number: usize) -> Option<String> {
    fs::read_to_string(settings.data.join("postmaster.pid")).ok()?.lines().nth(number).map(str::to_owned)
}

/// After a crash, the number in the pid file may be another process's.
fn is_server(pid: Pid, data: &Path) -> bool {
    let process: PathBuf = format!("/proc/{pid}").into();
    fs::read_to_string(process.join("comm"))
        .is_ok_and(|name| matches!(name.trim_end(), "postgres" | "postmaster"))
        && fs::read_link(process.join("cwd")).is_ok_and(|directory| directory == data)
}

pub(super) fn pid(settings: &Settings) -> Option<Pid> {
    let pid: Pid = Pid::from_raw(pid_file_line(settings, 0)?.parse().ok()?);
    is_server(pid, &fs::canonicalize(&settings.data).ok()?).then_some(pid)
}

/// None until the server listens.
pub(super) fn socket_directory(settings: &Settings) -> Option<PathBuf> {
    pid(settings)?;
    pid_file_line(settings, 4).filter(|line| !line.is_empty()).map(|line| settings.data.join(line))
}

/// The agent starts every server as a replica, and a promotion removes that file.
pub(super) fn is_primary(settings: &Settings) -> bool {
    pid(settings).is_some() && !settings.data.join("standby.signal").exists()
}

pub(super) fn reload(settings: &Settings) {
    // A server that has not written its pid file yet, or has just ended, is set right by the next monitor.
    if let Some(pid) = pid(settings) {
        let _ = kill(pid, Signal::SIGHUP);
    }
}

/// Runs something that waits for the server. If the daemon has to end that, the next action knows.
pub(super) fn asking<T>(settings: &Settings, ask: impl FnOnce() -> T) -> T {
    let file: PathBuf = settings.runtime.join(QUESTION_FILE);
    let _ = fs::File::create_new(&file);
    let answer: T = ask();
    let _ = fs::remove_file(file);
    answer
}

pub(super) fn is_hanging(settings: &Settings) -> bool {
    let asked = fs::metadata(settings.runtime.join(QUESTION_FILE)).and_then(|file| file.modified());
    asked.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > HANGING_AFTER))
}

/// Ends the server, and leaves its keeper idle.
pub(super) fn shut_down(settings: &Settings, patience: Duration) -> Result<()> {
    // A keeper that is busy has no server, and one that has ended cannot mind.
    if keeper::is_running(settings) && keeper::state(settings).server.is_some() {
        let _ = keeper::ask(settings, &Job::ExpectExit);
    }
    end(settings, patience)
}

/// A fast shutdown sends all WAL to the replicas. If it takes too long the server is killed, which loses no acknowledged write.
pub(super) fn end(settings: &Settings, patience: Duration) -> Result<()> {
    let Ok(data) = fs::canonicalize(&settings.data) else { return Ok(()) };
    within(HANGING_AFTER, || {
        keeper::state(settings).server.is_none() || pid(settings).is_some() || !keeper::is_running(settings)
    });
    let is_clean: bool = pid(settings).is_some_and(|pid| {
        !is_hanging(settings)
            && kill(pid, Signal::SIGINT).is_ok()
            && within(patience, || !is_server(pid, &data))
    });
    // The children of a server that was killed can outlive it, and keep the next one from starting.
    let has_none_left = || {
        let numbers = fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        numbers
            .map(Pid::from_raw)
            .filter(|pid| is_server(*pid, &data) && kill(*pid, Signal::SIGKILL).is_ok())
            .count()
            == 0
    };
    ensure!(
        is_clean || within(HANGING_AFTER, has_none_left),
        "a process of the server cannot be killed; check its disk"
    );
    let _ = fs::remove_file(settings.runtime.join(QUESTION_FILE));
    Ok(())
}
