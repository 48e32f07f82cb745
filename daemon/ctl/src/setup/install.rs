//! Carries out the plan on one node: files first, then the systemd unit.

use std::time::Duration;

use ringbeat_config::{CONFIG_PATH, KEY_BYTES_MADE, KeyError};

use super::error::SetupError;
use super::files::{self, DEFAULTS_PATH, WriteMode};
use super::plan::NodeAction;
use super::shell::{NodeShell, STEP_TIMEOUT};
use super::survey::{ExistingConfig, NodeFacts};

/// `systemctl start` returns when the daemon is ready, which takes a minute under emulation.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// As `TimeoutStopSec` of the unit.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(31 * 60);
/// An earlier run may have hit the start limit. A unit whose start condition fails is skipped without an error.
const START: &str = "systemctl reset-failed ringbeatd 2>/dev/null || :
systemctl start ringbeatd
systemctl is-active --quiet ringbeatd";
const JOURNAL: &str = "journalctl -u ringbeatd -b -q -n 15 -o cat --no-pager";

pub(super) fn new_key() -> Result<Vec<u8>, KeyError> {
    let mut key = vec![0; KEY_BYTES_MADE];
    getrandom::fill(&mut key)
        .map_err(|error| KeyError::NoRandomness { source: std::io::Error::other(error.to_string()) })?;
    Ok(key)
}

/// Writes the files that the node lacks.
pub(super) fn write_files(
    shell: &mut NodeShell,
    node: &NodeFacts,
    actions: &[NodeAction],
    config: &str,
    (key_path, key): (&str, &[u8]),
) -> Result<(), SetupError> {
    let mode = |exists| if exists { WriteMode::Replace } else { WriteMode::Create { permissions: 0o644 } };
    if actions.contains(&NodeAction::WriteKey) {
        files::write(shell, key_path, key, WriteMode::Create { permissions: 0o400 })?;
    }
    if actions.contains(&NodeAction::WriteConfig) {
        files::write(shell, CONFIG_PATH, config.as_bytes(), mode(node.config != ExistingConfig::Missing))?;
    }
    match files::with_start_enabled(node.defaults.as_deref().unwrap_or_default()) {
        Some(defaults) => files::write(shell, DEFAULTS_PATH, &defaults, mode(node.defaults.is_some())),
        None => Ok(()),
    }
}

/// Enables and starts the unit. A running daemon is not restarted.
pub(super) fn start(shell: &mut NodeShell, actions: &[NodeAction]) -> Result<(), SetupError> {
    if actions.contains(&NodeAction::Enable) {
        shell.check("enable ringbeatd", "systemctl enable ringbeatd")?;
    }
    if actions.contains(&NodeAction::Start) {
        let output = shell.run("start ringbeatd", START, START_TIMEOUT)?;
        if !output.succeeded {
            let error = shell.error("start ringbeatd").quoting(&output.stderr);
            return Err(with_journal(shell, error));
        }
    }
    Ok(())
}

/// Appends the daemon's last log lines.
pub(super) fn with_journal(shell: &mut NodeShell, error: SetupError) -> SetupError {
    match shell.run("read the journal", JOURNAL, STEP_TIMEOUT) {
        Ok(journal) => error.quoting(&journal.stdout),
        Err(_) => error,
    }
}
