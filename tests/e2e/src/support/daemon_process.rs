//! Starts and ends the daemon of a node.

use std::time::Duration;

use anyhow::Result;
use ringbeat_lab::{Node, ProcessState, StartOptions};
use rustix::process::Signal;

use super::expect::wait_for;

/// The cluster has to serve again within this time of a step.
pub(crate) const PATIENCE: Duration = Duration::from_secs(40);

/// With this variable SIGINT is a graceful restart, as under systemd.
pub(crate) fn start(node: &Node<'_>) -> Result<()> {
    let env = vec![("NOTIFY_SOCKET".to_owned(), "/run/no-systemd".to_owned())];
    node.start(&StartOptions { env, ..StartOptions::default() })?;
    node.wait_ready(PATIENCE)
}

pub(crate) fn end(node: &Node<'_>, signal: Signal) -> Result<()> {
    node.signal(signal)?;
    wait_for(PATIENCE, "the daemon has ended", || Ok(node.daemon_state()? == ProcessState::Dead))
}
