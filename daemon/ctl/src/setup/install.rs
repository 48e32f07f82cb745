//! Carries out the plan on one node: files first, then the systemd unit.

use std::time::Duration;

use ringbeat_config::{KEY_BYTES_MADE, KeyError};

use super::error::SetupError;
use super::files::{self, DEFAULTS_PATH, WriteMode};
use super::plan::NodeAction;
use super::shell::{NodeShell, STEP_TIMEOUT};
use super::survey::{ExistingConfig, NodeFacts};

/// `systemctl start` returns when the daemon is ready, which takes a minute under emulation.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// As `TimeoutStopSec` of the unit.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(31 * 60);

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
    key: &[u8],
) -> Result<(), SetupError> {
    let mode = |exists| if exists { WriteMode::Replace } else { WriteMode::Create { permissions: 0o644 } };
    if actions.contains(&NodeAction::WriteKey) {
        files::write(shell, &node.key_path, key, WriteMode::Create { permissions: 0o400 })?;
    }
    if actions.contains(&NodeAction::WriteConfig) {
        files::write(
            shell,
            &node.instance.config_path(),
            config.as_bytes(),
            mode(node.config != ExistingConfig::Missing),
        )?;
    }
    match files::with_start_enabled(node.defaults.as_deref().unwrap_or_default()) {
        Some(defaults) if actions.contains(&NodeAction::SetStart) => {
            files::write(shell, DEFAULTS_PATH, &defaults, mode(node.defaults.is_some()))
        }
        _ => Ok(()),
    }
}

/// Enables and starts the unit. A running daemon is not restarted.
pub(super) fn start(shell: &mut NodeShell, actions: &[NodeAction]) -> Result<(), SetupError> {
    let unit: String = shell.instance.unit();
    if actions.contains(&NodeAction::Enable) {
        shell.check("enable ringbeatd", &format!("systemctl enable {unit}"))?;
    }
    if actions.contains(&NodeAction::Start) {
        // An earlier run may have hit the start limit. A unit whose start condition fails is skipped without an error.
        let script: String = format!(
            "systemctl reset-failed {unit} 2>/dev/null || :\nsystemctl start {unit}\nsystemctl is-active --quiet {unit}"
        );
        let output = shell.run("start ringbeatd", &script, START_TIMEOUT)?;
        if !output.succeeded {
            let error = shell.error("start ringbeatd").quoting(&output.stderr);
            return Err(with_journal(shell, error));
        }
    }
    Ok(())
}

/// Shuts the daemon down cleanly, which moves its resources.
pub(super) fn stop(shell: &mut NodeShell) -> Result<(), SetupError> {
    let task: &str = "stop ringbeatd";
    let stopped = shell.run(task, &format!("systemctl stop {}", shell.instance.unit()), STOP_TIMEOUT)?;
    if stopped.succeeded { Ok(()) } else { Err(shell.error(task).quoting(&stopped.stderr)) }
}

/// Appends the daemon's last log lines.
pub(super) fn with_journal(shell: &mut NodeShell, error: SetupError) -> SetupError {
    let script: String = format!("journalctl -u {} -b -q -n 15 -o cat --no-pager", shell.instance.unit());
    match shell.run("read the journal", &script, STEP_TIMEOUT) {
        Ok(journal) => error.quoting(&journal.stdout),
        Err(_) => error,
    }
}
