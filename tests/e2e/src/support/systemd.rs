//! A real systemd on a node of the lab.

use std::path::{Path, PathBuf};

use anyhow::Result;
use ringbeat_lab::Node;

use super::{commands::shell, expect::wait};

/// The directory of its bus, which it sees as `/run/dbus`. Its runtime units are in `runtime`, below that.
pub(crate) fn directory(node: &Node<'_>) -> PathBuf {
    node.etc().with_file_name("dbus")
}

/// The one of the agents' own tests, on the node's network and system bus, and in a control group below the node's. It ends with the node.
pub(crate) fn start(node: &Node<'_>) -> Result<()> {
    let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../daemon/agents/tests/systemd");
    let (group, bus) = (node.cgroup()?.join("systemd"), directory(node));
    shell(
        node,
        &format!(
            "mkdir -p {group:?} {bus:?}/runtime /run/systemd && ln -s {bus:?} /run/dbus && \
             ln -s {bus:?}/runtime /run/systemd/system && echo 0 > {group:?}/cgroup.procs && \
             setsid -f unshare --fork --pid --mount --uts --ipc --cgroup {units:?}/init.sh {bus:?} {units:?} \
             > /dev/null 2>&1"
        ),
    )?;
    wait("systemd has a bus", || Ok(bus.join("system_bus_socket").exists()))
}

/// Calls a method of its manager with these arguments, as `dbus-send` writes them.
pub(crate) fn call(node: &Node<'_>, method: &str, arguments: &str) -> Result<()> {
    let destination: &str = "--dest=org.freedesktop.systemd1 /org/freedesktop/systemd1";
    shell(
        node,
        &format!(
            "dbus-send --system --print-reply {destination} org.freedesktop.systemd1.Manager.{method} {arguments}"
        ),
    )
}
