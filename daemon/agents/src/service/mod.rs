//! The built-in service: a process that this daemon runs itself, without a shell, in a cgroup of its own.
//!
//! Its death is known at once, and it is started again at once: that takes a few milliseconds, where a monitor takes its
//! interval. A daemon that comes back finds it by its cgroup and goes on watching it; only an order has it started again
//! from then on.
//!
//! | it happens | it follows |
//! |---|---|
//! | its main process ends | the rest of its cgroup is ended, then it starts again; sooner dead, later started |
//! | its restarts keep failing, or it dies often | it stays down, and the cluster moves it; see [`Backoff::attempts`] |
//! | its check has no answer any more | it is stopped, as by an order, and all is as after its death |
//! | it is to be left alone | neither; see [`Care`] |
//! | a stop | its signal, its patience, then SIGKILL for the whole cgroup; done when nothing of it is left |
//! | no cgroup can be made | it runs in a session of its own: no gate, children may escape, no daemon finds it again |
//!
//! Deliberately not here: services that put themselves into the background (their main process is gone then), and any
//! dependency on others, which are the policy's.

pub(crate) mod account;
mod health;
pub(crate) mod keeper;
mod log;
mod look;
pub(crate) mod rivals;

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::check::Check;
use crate::run::{Command, PATH};

const RUN: &str = "/run";

/// A service as it is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The program's path, and its arguments.
    pub command: Vec<String>,
    /// Beside PATH, LC_ALL and XDG_SESSION_CLASS, nothing else is there.
    pub environment: BTreeMap<String, String>,
    /// A name from /etc/passwd or a number; None: the daemon's own user.
    pub user: Option<String>,
    /// A name from /etc/group or a number; None: the user's.
    pub group: Option<String>,
    /// None: `/`.
    pub directory: Option<PathBuf>,
    /// The names of directories in /run that are made for its user before each start.
    pub runtime_directories: Vec<String>,
    /// Limits on resources, as in setrlimit(2); soft and hard.
    pub limits: BTreeMap<Limit, u64>,
    /// It is started, and well, once this succeeds; None: once its program runs, and as long as it accepts connections if it ever has.
    pub check: Option<Check>,
    /// Between two looks while it runs; zero: it is asked at its start alone.
    pub check_interval: Duration,
    /// It counts as dead once no look has succeeded for so long.
    pub check_patience: Duration,
    /// The number of the signal that ends it; 15 is SIGTERM.
    pub stop_signal: i32,
    /// How long it may take to end by itself when it has failed, or its node has no lease.
    pub stop_patience: Duration,
    /// The same at any other stop, as far as the stop's timeout allows.
    pub planned_stop_patience: Duration,
    /// What follows its death. It may change while it runs, by [`Agents::set_care`](crate::Agents::set_care).
    pub care: Care,
}

impl Service {
    /// One with this command and nothing special.
    pub fn new(command: Vec<String>) -> Self {
        Self {
            command,
            environment: BTreeMap::new(),
            user: None,
            group: None,
            directory: None,
            runtime_directories: Vec::new(),
            limits: BTreeMap::new(),
            check: None,
            check_interval: Duration::from_secs(1),
            check_patience: Duration::from_secs(10),
            stop_signal: 15,
            stop_patience: Duration::from_secs(10),
            planned_stop_patience: Duration::MAX,
            care: Care::Restart(Backoff::default()),
        }
    }
}

/// What follows when a service dies, or has no answer for its check any more. That it has died is told in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Care {
    /// It is started again. One that does not answer is ended first, here and with the next.
    Restart(Backoff),
    /// It stays down until a start is ordered: somebody else decides.
    #[default]
    Tell,
    /// It is left as it is, and watched.
    Watch,
    /// It is left as it is, and nobody looks. Whoever cares for it again is told that it is down.
    Leave,
}

impl Care {
    /// Between its deaths and its starts; None: only an order starts it.
    const fn backoff(self) -> Option<Backoff> {
        match self {
            Self::Restart(backoff) => Some(backoff),
            Self::Tell | Self::Watch | Self::Leave => None,
        }
    }
}

/// Between a death and the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The first start follows at once, the second after this long, then twice as long each time.
    pub first: Duration,
    /// And no longer.
    pub longest: Duration,
    /// Whoever has run for so long begins anew.
    pub forgiven_after: Duration,
    /// After so many failed restarts in a row it stays down. None: no limit.
    pub attempts: Option<u32>,
    /// But only once they have failed for this long: something that it needs may be away for a moment.
    pub failing_for: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            first: Duration::from_millis(20),
            longest: Duration::from_secs(10),
            forgiven_after: Duration::from_secs(10),
            attempts: Some(5),
            failing_for: Duration::from_millis(2500),
        }
    }
}

impl Backoff {
    /// After so many deaths in short order, this one included.
    fn pause(&self, deaths: u32) -> Duration {
        match deaths {
            0 | 1 => Duration::ZERO,
            _ => self.first.saturating_mul(1 << (deaths - 2).min(20)).min(self.longest),
        }
    }
}

/// What can be limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Open files.
    OpenFiles,
    /// The bytes of a core dump.
    CoreBytes,
    /// Processes and threads of its user.
    Processes,
    /// Bytes of address space.
    AddressBytes,
    /// Bytes that it may lock in memory.
    LockedBytes,
}

impl Limit {
    const fn number(self) -> u32 {
        match self {
            Self::OpenFiles => libc::RLIMIT_NOFILE,
            Self::CoreBytes => libc::RLIMIT_CORE,
            Self::Processes => libc::RLIMIT_NPROC,
            Self::AddressBytes => libc::RLIMIT_AS,
            Self::LockedBytes => libc::RLIMIT_MEMLOCK,
        }
    }
}

impl Service {
    /// As it is run; an error says what of the configuration does not fit this machine.
    fn as_command(&self) -> Result<Command, String> {
        let mut environment = vec![
            ("PATH".to_owned(), PATH.to_owned()),
            ("LC_ALL".to_owned(), "C.UTF-8".to_owned()),
            crate::login_session::variable(),
        ];
        let runtime: Vec<String> =
            self.runtime_directories.iter().map(|name| format!("{RUN}/{name}")).collect();
        if !runtime.is_empty() {
            environment.push(("RUNTIME_DIRECTORY".to_owned(), runtime.join(":")));
        }
        environment.retain(|(name, _)| !self.environment.contains_key(name));
        environment.extend(self.environment.clone());
        Ok(Command {
            arguments: self.command.clone(),
            environment,
            directory: self.directory.clone(),
            identity: account::find(self.user.as_deref(), self.group.as_deref())?,
            limits: self.limits.iter().map(|(limit, value)| (limit.number(), *value)).collect(),
            ..Command::default()
        })
    }

    fn make_runtime_directories(&self, command: &Command) -> std::io::Result<()> {
        let (user, group) = command.identity.as_ref().map(|it| (it.user, it.group)).unzip();
        for path in self.runtime_directories.iter().map(|name| Path::new(RUN).join(name)) {
            let made = std::fs::DirBuilder::new().recursive(true).mode(0o755).create(&path);
            made.and_then(|()| std::os::unix::fs::lchown(&path, user, group))
                .map_err(|error| std::io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        }
        Ok(())
    }

    /// Names what the process is made of: one that runs under another print is another. How it is watched does not matter.
    fn print(&self) -> String {
        let directory = self.directory.iter().map(|path| path.display().to_string());
        let variables = self.environment.iter().map(|(name, value)| format!("{name}={value}"));
        let limits = self.limits.iter().map(|(limit, value)| format!("{}={value}", limit.number()));
        let account = [&self.user, &self.group].map(|name| name.clone().unwrap_or_default());
        let parts = [
            self.command.clone(),
            variables.collect(),
            account.to_vec(),
            directory.collect(),
            limits.collect(),
        ];
        let text = parts.map(|part| part.join("\0")).join("\0\0");
        // FNV-1a: the same in every build, which the standard library's hashes do not promise.
        let hash = ringbeat_common::fnv::extend_64(ringbeat_common::fnv::EMPTY_64, text.as_bytes());
        format!("{hash:016x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_is_at_once_and_then_takes_its_time() {
        let backoff = Backoff { longest: Duration::from_millis(100), ..Backoff::default() };
        let pauses = [1, 2, 3, 4, 5, 99].map(|deaths| backoff.pause(deaths).as_millis());
        assert_eq!(pauses, [0, 20, 40, 80, 100, 100]);
    }

    #[test]
    fn a_print_is_of_the_process_alone() {
        let service = Service::new(vec!["/bin/a".to_owned(), "b".to_owned()]);
        let mut watched = service.clone();
        watched.care = Care::Watch;
        assert_eq!(service.print(), watched.print());
        let mut other = service.clone();
        other.user = Some("b".to_owned());
        let joined = Service::new(vec!["/bin/a".to_owned(), "b".to_owned(), String::new()]);
        assert_ne!(service.print(), other.print());
        assert_ne!(service.print(), joined.print());
        assert_eq!(service.print(), "9913fc3413912f6f", "it must not change from one release to the next");
    }
}
