//! One run of a script that belongs to no resource, such as an alert.

use std::future::pending;
use std::time::Duration;

use crate::process::Exit;
use crate::run::{Command, End, Ended, PATH, run};
use crate::service::account;

/// A script with its environment. It inherits nothing from the daemon.
#[derive(Clone, Debug)]
pub struct Script {
    /// Its absolute path.
    pub path: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its environment, besides `PATH`.
    pub environment: Vec<(String, String)>,
    /// The account that runs it; none: the daemon's.
    pub user: Option<String>,
    /// Its group; none: the account's.
    pub group: Option<String>,
    /// After this its process group gets SIGTERM, then SIGKILL.
    pub timeout: Duration,
}

impl Script {
    async fn execute(self, cancelled: impl Future<Output = ()>) -> Result<Ended, String> {
        let Self { path, mut arguments, mut environment, user, group, timeout } = self;
        if !environment.iter().any(|(name, _)| name == "PATH") {
            environment.push(("PATH".to_owned(), PATH.to_owned()));
        }
        let identity = account::find(user.as_deref(), group.as_deref())?;
        arguments.insert(0, path);
        let command = Command { arguments, environment, identity, drains_output: true, ..Command::default() };
        run(&command, None, timeout, cancelled).await.map_err(|error| error.to_string())
    }

    /// Runs it until it ends or is `cancelled`, and returns its exit status. Its output is dropped, because it may hold credentials.
    ///
    /// # Errors
    /// Why it has no exit status.
    pub async fn status(self, cancelled: impl Future<Output = ()>) -> Result<i32, String> {
        let timeout = self.timeout;
        match self.execute(cancelled).await?.end {
            End::Exit(Exit::Exited(status)) => Ok(status),
            End::Exit(exit) => Err(exit.to_string()),
            End::TimedOut | End::CalledOff => Err(format!("timed out after {} ms", timeout.as_millis())),
        }
    }

    /// Runs it. Needs a [`tokio::task::LocalSet`].
    ///
    /// # Errors
    /// How it failed, with the last line of its standard error.
    pub async fn run(self) -> Result<(), String> {
        let timeout = self.timeout;
        let ended = self.execute(pending()).await?;
        let how = match ended.end {
            End::Exit(Exit::Exited(0)) => return Ok(()),
            End::Exit(exit) => exit.to_string(),
            End::TimedOut | End::CalledOff => format!("timed out after {} ms", timeout.as_millis()),
        };
        Err(match ended.errors.lines().rfind(|line| !line.trim().is_empty()) {
            Some(line) => format!("{how}: {}", &line[..line.floor_char_boundary(300)]),
            None => how,
        })
    }
}
