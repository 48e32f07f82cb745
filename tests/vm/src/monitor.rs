//! QEMU's monitor (QMP), by which the host pauses and resumes a guest.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Value, json};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to the monitor of one guest.
#[derive(Debug)]
pub(crate) struct QemuMonitor(BufReader<UnixStream>);

impl QemuMonitor {
    pub(crate) fn connect(socket: &Path) -> Result<Self> {
        let stream = UnixStream::connect(socket).context("cannot connect to QEMU's monitor")?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let mut monitor = Self(BufReader::new(stream));
        monitor.execute("qmp_capabilities")?;
        Ok(monitor)
    }

    /// Returns once QEMU has carried out the command.
    pub(crate) fn execute(&mut self, command: &str) -> Result<()> {
        writeln!(self.0.get_mut(), "{}", json!({ "execute": command }))?;
        // The greeting and events may precede the answer.
        for line in (&mut self.0).lines() {
            let message: Value = serde_json::from_str(&line?)?;
            ensure!(message.get("error").is_none(), "QEMU refused `{command}`: {message}");
            if message.get("return").is_some() {
                return Ok(());
            }
        }
        bail!("QEMU exited during `{command}`")
    }
}
