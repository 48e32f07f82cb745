//! Programs that belong to no resource: another daemon that this one starts or stops, and an agent's metadata.

use std::fs::{self, File};
use std::future::pending;
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;

use crate::cgroup::started_at;
use crate::metadata::Metadata;
use crate::process::{Exit, Process};
use crate::run::{Command, PATH, run};

/// The longest that loading an executable, or printing metadata, may take.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A process that outlives this daemon. Its methods need a [`tokio::task::LocalSet`].
#[derive(Debug)]
pub struct ForeignDaemon(Process);

impl ForeignDaemon {
    /// Starts it in a new session, with only `PATH` in its environment and `/dev/null` as its standard streams.
    ///
    /// # Errors
    /// The executable cannot be run.
    pub async fn start(arguments: &[&str]) -> io::Result<Self> {
        let command = Command {
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            environment: vec![("PATH".to_owned(), PATH.to_owned())],
            ..Command::default()
        };
        let null = || File::options().read(true).write(true).open("/dev/null").map(Into::into);
        Process::start(command.program([null()?, null()?, null()?], None)?, None, TIMEOUT).await.map(Self)
    }

    /// A process that is already running.
    pub fn find(pid: i32) -> Option<Self> {
        Process::adopt(pid, started_at(pid)?).ok().map(Self)
    }

    /// Its process id.
    pub const fn pid(&self) -> i32 {
        self.0.pid()
    }

    /// Waits for its exit. The status is known only for a child.
    pub async fn exited(&self) -> Exit {
        self.0.ended().await
    }

    /// Whether it has installed a handler for SIGTERM.
    pub fn handles_sigterm(&self) -> bool {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
        let caught = caught.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        caught.is_some_and(|mask| mask & 1 << (libc::SIGTERM - 1) != 0)
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.0.signal(Signal::TERM);
    }
}

/// Runs the `meta-data` action of the OCF agent at `path`, and blocks meanwhile. `instance` is the resource name that
/// appears in the defaults of its parameters.
pub fn describe_ocf_agent(root: &Path, path: &Path, instance: &str) -> Option<Metadata> {
    let environment = [("PATH", PATH), ("OCF_ROOT", root.to_str()?), ("OCF_RESOURCE_INSTANCE", instance)];
    let command = Command {
        arguments: vec![path.to_str()?.to_owned(), "meta-data".to_owned()],
        environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
        ..Command::default()
    };
    describe(&command)
}

/// Runs the `metadata` action of the fence agent at `path`, and blocks meanwhile.
pub fn describe_fence_agent(path: &Path) -> Option<Metadata> {
    describe(&Command {
        arguments: vec![path.to_str()?.to_owned()],
        environment: vec![("PATH".to_owned(), PATH.to_owned())],
        input: "action=metadata\n".to_owned(),
        ..Command::default()
    })
}

fn describe(command: &Command) -> Option<Metadata> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let ended = tokio::task::LocalSet::new().block_on(&runtime, run(command, None, TIMEOUT, pending()));
    runtime.shutdown_background();
    Metadata::parse(&ended.ok()?.output).ok()
}
