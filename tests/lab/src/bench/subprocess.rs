//! This program once more, as a process that helps a bench. It ends with its input, so that nobody who is killed leaves it behind.

use std::io::{self, Read as _};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};

/// The process. It ends with this.
pub(super) struct Subprocess {
    process: Child,
}

impl Subprocess {
    /// Starts it with these arguments; when this returns it has come to [`serve`].
    pub(super) fn start(args: &[&str]) -> Result<Self> {
        let mut command = Command::new(crate::lab::program("ringbeat-lab")?);
        let mut subprocess =
            Self { process: command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()? };
        let said = subprocess.process.stdout.as_mut().map(|output| output.read_exact(&mut [0]));
        said.context("no output")?.context("it has ended at once")?;
        Ok(subprocess)
    }

    /// It has not ended by itself.
    pub(super) fn is_alive(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Ends it, and waits for that.
    pub(super) fn end(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

impl Drop for Subprocess {
    fn drop(&mut self) {
        self.end();
    }
}

/// In the process itself: says that it is ready, and waits until it is to end.
pub(super) fn serve() -> io::Result<()> {
    println!("ready");
    io::stdin().read_to_end(&mut Vec::new()).map(drop)
}
