//! The keeper is the process that an instance consists of. It is the server's parent, and does the jobs that outlast an action.
//!
//! It decides nothing. It exits if a primary dies, so that the daemon notices that at once.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::accounts::PeerLogin;
use super::jobs;
use super::postmaster::within;
use super::privileges::{self, as_root};
use super::settings::Settings;

/// The keeper holds a lock on it, and it has the keeper's process id.
const LOCK_FILE: &str = "keeper.pid";
const SOCKET: &str = "keeper.socket";
const STATE_FILE: &str = "keeper.json";
const PATIENCE: Duration = Duration::from_secs(10);
/// After a copy or a rewind has failed, the next one waits this long.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// What an action asks for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Job {
    /// The action is about to shut the server down.
    ExpectExit,
    Launch,
    Create,
    /// A launch follows these two.
    Copy(PeerLogin),
    Rewind(PeerLogin),
}

/// What the keeper does to the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Activity {
    Creating,
    Copying { percent: u8 },
    Rewinding,
}

/// What the actions read of it. A keeper outlives an upgrade of this program, so its state and its jobs must stay readable.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KeeperState {
    pub(super) activity: Option<Activity>,
    /// The process id of the server.
    pub(super) server: Option<u32>,
    /// Why the last job has failed, or the last server has ended.
    pub(super) error: Option<String>,
    expects_exit: bool,
}

pub(super) fn is_running(settings: &Settings) -> bool {
    File::open(settings.runtime.join(LOCK_FILE)).is_ok_and(|file| file.try_lock_shared().is_err())
}

pub(super) fn state(settings: &Settings) -> KeeperState {
    let bytes: Vec<u8> = fs::read(settings.runtime.join(STATE_FILE)).unwrap_or_default();
    serde_json::from_slice(&bytes).unwrap_or_default()
}

/// Returns when it takes jobs.
pub(super) fn spawn(settings: &Settings) -> Result<()> {
    end(settings)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("keep").current_dir("/").stdin(Stdio::null()).stdout(Stdio::null());
    // On a full disk it goes without its log.
    command.stderr(jobs::open_log(settings).map_or_else(|_| Stdio::null(), Stdio::from));
    as_root(|| command.spawn())?;
    ensure!(
        within(PATIENCE, || is_running(settings)),
        "the keeper has not started; see {}",
        settings.log().display()
    );
    Ok(())
}

/// Kills it with the tools that it runs. Its jobs can be interrupted at any time.
pub(super) fn end(settings: &Settings) -> Result<()> {
    let lock: PathBuf = settings.runtime.join(LOCK_FILE);
    // The tools outlive a keeper that was killed. Their process group keeps its id from being used again.
    if let Some(pid) = fs::read_to_string(&lock)
        .ok()
        .and_then(|text| text.parse().ok())
        .filter(|id| *id > 1)
        .map(Pid::from_raw)
        && (is_running(settings) || nix::unistd::getpgid(Some(pid)).is_err())
    {
        let _ = killpg(pid, Signal::SIGKILL);
    }
    ensure!(within(PATIENCE, || !is_running(settings)), "the keeper cannot be killed; check the disk");
    for name in [LOCK_FILE, SOCKET, STATE_FILE] {
        let _ = fs::remove_file(settings.runtime.join(name));
    }
    Ok(())
}

/// Returns when [`state`] shows the job, or the server that it has launched.
pub(super) fn ask(settings: &Settings, job: &Job) -> Result<()> {
    let mut stream = UnixStream::connect(settings.runtime.join(SOCKET)).context("the keeper has ended")?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("{}\n", serde_json::to_string(job)?).as_bytes())?;
    BufReader::new(stream).read_line(&mut String::new()).context("the keeper does not answer")?;
    Ok(())
}

struct Keeper<'a> {
    settings: &'a Settings,
    state: Mutex<KeeperState>,
}

/// The keeper's process.
pub(super) fn serve(settings: &Settings) -> Result<()> {
    nix::unistd::setsid()?;
    privileges::drop_to(&settings.user)?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let listener = UnixListener::bind(settings.runtime.join(SOCKET))?;
    let mut lock = File::create(settings.runtime.join(LOCK_FILE))?;
    write!(lock, "{}", std::process::id())?;
    lock.lock()?;

    let keeper: &Keeper<'_> = &Keeper { settings, state: Mutex::default() };
    let mut retry_at: Instant = Instant::now();
    std::thread::scope(|threads| {
        for stream in listener.incoming().flatten() {
            let mut line = String::new();
            let _ = BufReader::new(&stream).read_line(&mut line);
            let Ok(job) = serde_json::from_str::<Job>(&line) else { continue };
            if matches!(job, Job::Copy(_) | Job::Rewind(_)) && Instant::now() < retry_at {
                continue;
            }
            match keeper.carry_out(&job, stream) {
                Ok(Some(server)) => drop(threads.spawn(move || keeper.watch(server))),
                Ok(None) => keeper.update(|state| state.activity = None),
                Err(error) => {
                    eprintln!("ringbeat-postgres: {error:#}");
                    retry_at = Instant::now() + RETRY_PAUSE;
                    keeper.update(|state| (state.activity, state.error) = (None, Some(format!("{error:#}"))));
                }
            }
        }
    });
    Ok(())
}

impl Keeper<'_> {
    fn update(&self, change: impl FnOnce(&mut KeeperState)) {
        let mut state = self.state.lock().expect("no thread panics with the lock");
        change(&mut state);
        let path: PathBuf = self.settings.runtime.join(STATE_FILE);
        let new: PathBuf = path.with_added_extension("new");
        let written = serde_json::to_vec(&*state)
            .map_err(std::io::Error::from)
            .and_then(|bytes| fs::write(&new, bytes));
        // The actions must not act on an outdated state.
        if let Err(error) = written.and_then(|()| fs::rename(new, &path)) {
            eprintln!("ringbeat-postgres: cannot write {}: {error}", path.display());
            std::process::exit(1);
        }
    }

    /// The action that has asked goes on when `caller` is dropped. Returns the server that was launched.
    fn carry_out(&self, job: &Job, caller: UnixStream) -> Result<Option<Child>> {
        let settings: &Settings = self.settings;
        let begin = |activity: Activity, caller: UnixStream| {
            self.update(|state| (state.activity, state.expects_exit) = (Some(activity), true));
            drop(caller);
        };
        match job {
            Job::ExpectExit => {
                self.update(|state| state.expects_exit = true);
                return Ok(None);
            }
            Job::Create => {
                begin(Activity::Creating, caller);
                return jobs::create(settings).map(|()| None);
            }
            Job::Launch => return self.launch().map(Some),
            Job::Copy(source) => {
                begin(Activity::Copying { percent: 0 }, caller);
                jobs::copy(settings, source, |percent| {
                    self.update(|state| state.activity = Some(Activity::Copying { percent }))
                })?;
            }
            Job::Rewind(source) => {
                begin(Activity::Rewinding, caller);
                jobs::rewind(settings, source)?;
            }
        }
        self.update(|state| state.error = None);
        self.launch().map(Some)
    }

    fn launch(&self) -> Result<Child> {
        ensure!(within(PATIENCE, || state(self.settings).server.is_none()), "the last server has not ended");
        let server: Child = jobs::launch(self.settings)?;
        self.update(|state| {
            (state.activity, state.server, state.expects_exit) = (None, Some(server.id()), false)
        });
        Ok(server)
    }

    fn watch(&self, mut server: Child) {
        let log_from: u64 = jobs::log_length(self.settings);
        let _ = server.wait();
        self.update(|state| {
            state.server = None;
            if state.expects_exit {
                return;
            }
            if !self.settings.data.join("standby.signal").exists() {
                std::process::exit(1);
            }
            state.error = Some(jobs::explain_exit(self.settings, log_from));
        });
    }
}
