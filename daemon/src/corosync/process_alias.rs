//! A child process named `corosync`, whose end by a signal ends the daemon.
//!
//! `pcs cluster kill` runs `killall -9 corosync`. The daemon keeps its own name, by which other scripts find it.

use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{ChildStdin, Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// It ends when the daemon closes the pipe, also by a crash.
const SCRIPT: &str = "trap '' HUP USR1 USR2; printf corosync >/proc/self/comm; read -r _";
/// A stopped child must not hold up the daemon's exit.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);

/// The child runs until this is dropped.
pub(super) struct ProcessAlias {
    pipe: Option<ChildStdin>,
    waiter: JoinHandle<()>,
}

impl ProcessAlias {
    pub(super) fn start(shut_down: impl Fn() + Send + 'static, kill: fn()) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.arg0("corosync").args(["-c", SCRIPT]).env_clear().process_group(0);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let pipe = child.stdin.take();
        let wait = move || match child.wait().ok().and_then(|status| status.signal()) {
            Some(libc::SIGKILL) => {
                tracing::error!(
                    "killed by SIGKILL to the process named corosync, as `pcs cluster kill` sends it"
                );
                kill();
            }
            Some(libc::SIGTERM | libc::SIGINT | libc::SIGQUIT) => {
                tracing::info!("shutting down after a signal to the process named corosync");
                shut_down();
            }
            _ => {}
        };
        Ok(Self { pipe, waiter: thread::Builder::new().name("ringbeat-alias".to_owned()).spawn(wait)? })
    }
}

impl Drop for ProcessAlias {
    /// Discovery executes the daemon again, which would keep the child as a zombie.
    fn drop(&mut self) {
        self.pipe = None;
        let start = Instant::now();
        while !self.waiter.is_finished() && start.elapsed() < EXIT_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}
