//! Has `ringbeatd` on a node keep NetworkManager and systemd-networkd off its heartbeat ports, and give them back.

use ringbeat_admin::ports::{NETWORK_MANAGER_FILE, NETWORKD_FILE};
use ringbeat_config::Config;

use super::error::SetupError;
use super::shell::NodeShell;

/// For the plan.
pub(super) const RESERVATION: &str = "tell NetworkManager and systemd-networkd to leave the ports alone";

/// Follows the node's file, which has `config`. It comes before the start or reload, because NetworkManager takes a port down.
pub(super) fn reserve(shell: &mut NodeShell, config: &Config, node: &str) -> Result<(), SetupError> {
    if config.nodes().iter().any(|known| known.name() == node && !known.ports().is_empty()) {
        shell.check("reserve the heartbeat ports", "ringbeatd --reserve-ports").map(drop)
    } else {
        Ok(())
    }
}

pub(super) fn release(shell: &mut NodeShell) -> Result<(), SetupError> {
    // The files are those of the machine's main daemon.
    if shell.instance.is_shared() {
        return Ok(());
    }
    let script: String = format!(
        "if [ -e {NETWORK_MANAGER_FILE} ] || [ -e {NETWORKD_FILE} ]; then ringbeatd --release-ports; fi"
    );
    shell.check("release the heartbeat ports", &script).map(drop)
}
