//! promtool, for the tests of metrics and alert rules.
//!
//! Installing Debian's `prometheus` package would start a server, so the one executable is unpacked into `target/tools`.

use std::process::Command;

use crate::process::{self, Workspace};

/// From Debian 13 on, promtool has a package of its own.
const UNPACK: &str = r#"set -e; mkdir -p "$1/download"; cd "$1/download"; apt-get update || true
apt-get download promtool || apt-get download prometheus
dpkg-deb -x ./*.deb tree; mv tree/usr/bin/promtool ..; cd ..; rm -r download"#;

pub(super) fn is_there(workspace: &Workspace) -> bool {
    process::find_program("promtool").is_some() || workspace.target().join("tools/promtool").is_file()
}

pub(super) fn installer(workspace: &Workspace) -> Command {
    let mut command = workspace.program("sh");
    command.args(["-c", UNPACK, "sh"]).arg(workspace.target().join("tools"));
    command
}
