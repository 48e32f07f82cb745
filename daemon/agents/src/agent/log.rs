//! Copies an agent's standard error to the daemon's log, line by line while the agent runs.
//!
//! `ocf_log` writes there as long as `HA_LOGFACILITY` is unset. That needs no syslog socket, and the same lines explain a failure.

use super::secrets::Secrets;

/// At most this much of one run is logged.
const RUN_BYTES_MAX: usize = 64 << 10;

/// The log of one run.
#[derive(Clone, Debug)]
pub(crate) struct AgentLog {
    resource: String,
    action: &'static str,
    line: Vec<u8>,
    bytes: usize,
    pub(crate) secrets: Secrets,
}

impl AgentLog {
    pub(crate) fn new(resource: &str, action: &'static str) -> Self {
        Self {
            resource: resource.to_owned(),
            action,
            line: Vec::new(),
            bytes: 0,
            secrets: Secrets::default(),
        }
    }

    pub(crate) fn write(&mut self, part: &[u8]) {
        let Some(room) = RUN_BYTES_MAX.checked_sub(self.bytes) else { return };
        self.bytes += part.len();
        for piece in part[..part.len().min(room)].split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                self.flush();
            }
        }
        if part.len() > room {
            self.flush();
            let Self { resource, action, .. } = &*self;
            tracing::warn!(resource, action, "the agent wrote too much; the rest of this run is not logged");
        }
    }

    /// Logs the current line, even if it is incomplete.
    pub(crate) fn flush(&mut self) {
        let line = self.secrets.hide(&String::from_utf8_lossy(&self.line)).replace(char::is_control, " ");
        self.line.clear();
        let (resource, action, line) = (&self.resource, self.action, line.trim());
        if ["ERROR:", "CRIT:", "WARNING:"].iter().any(|level| line.contains(level)) {
            tracing::warn!(resource, action, "{line}");
        } else if !line.is_empty() {
            tracing::info!(resource, action, "{line}");
        }
    }
}
