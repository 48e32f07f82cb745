//! Keeps apt from starting or enabling the servers that it installs. Tests run them only in namespaces.
//!
//! Maintainer scripts find their init helpers through `PATH`, so one apt run gets substitutes. Unlike a mask or
//! `policy-rc.d`, those need no undoing after an interruption. Services that are already enabled stay as they are.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::Result;

use crate::process::Workspace;

const SUBSTITUTES: [(&str, &str); 4] = [
    ("invoke-rc.d", ""),
    ("deb-systemd-invoke", ""),
    // `update-state` records the links without creating them, so a later upgrade leaves the unit disabled too.
    (
        "deb-systemd-helper",
        r#"if [ "$1" = enable ]; then shift; set -- update-state "$@"; fi; exec /usr/bin/deb-systemd-helper "$@""#,
    ),
    (
        "update-rc.d",
        r#"if [ "$2" = defaults ]; then set -- "$1" defaults-disabled; fi; exec /usr/sbin/update-rc.d "$@""#,
    ),
];

/// Gives an apt-get command the substitutes.
pub(super) fn suppress<'a>(workspace: &Workspace, apt: &'a mut Command) -> Result<&'a mut Command> {
    let directory = workspace.target().join("tools/no-services");
    fs::create_dir_all(&directory)?;
    for (name, script) in SUBSTITUTES {
        let path = directory.join(name);
        fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(path, Permissions::from_mode(0o755))?;
    }
    let path = format!("DPkg::Path={}:/usr/sbin:/usr/bin:/sbin:/bin", directory.display());
    // For scripts that call systemctl themselves.
    Ok(apt.args(["-o", &path]).env("SYSTEMD_OFFLINE", "1"))
}
