//! The guests' power switch: a TCP service in their network namespace, which `guest/fence` calls.
//!
//! A request is the line `off n1` or `status n1`. The answer is `on` or `off`.

use std::path::Path;
use std::process::Stdio;

use anyhow::Result;

use crate::host::BoundChild;
use crate::network::TestNetwork;

const PORT: &str = "4400";
/// A PID file can be stale, so a process counts as the guest only if its command line names that file.
const SERVE: &str = r#"exec 2> /dev/null
    read -r action guest
    case $guest in n[1-3]) file=$0/$guest.pid ;; *) exit ;; esac
    pid=$(cat "$file")
    is_on() { grep -qzxF "$file" "/proc/$pid/cmdline"; }
    while [ "$action" = off ] && is_on; do kill -KILL "$pid"; sleep 0.2; done
    if is_on; then echo on; else echo off; fi"#;

/// Serves the guests whose PID files are in `scratch`, until the result is dropped.
pub(crate) fn start(network: &TestNetwork, busybox: &Path, scratch: &Path) -> Result<BoundChild> {
    let mut command = network.command();
    command.arg(busybox).args(["nc", "-ll", "-p", PORT, "-e", "/bin/sh", "-c", SERVE]).arg(scratch);
    BoundChild::spawn(command.stdin(Stdio::null()))
}
