//! Labs whose nodes boot systemd, like installed servers.

use std::{fs, path::Path};

use anyhow::Result;
use ringbeat_lab::{LabSpec, Node, lab::systemd::REQUIRED_FILES};

use crate::{Ctx, Skip};

/// A command after which `runuser` opens a login session also without `-l`, as on SUSE.
pub(crate) const SUSE_PAM: &str = "echo 'session include common-session' >> /etc/pam.d/runuser";

/// The usual lab with such nodes, and without an `[[address]]`. Skips the test if a package is missing.
pub(crate) fn servers(ctx: &Ctx) -> Result<LabSpec> {
    if let Some(path) = REQUIRED_FILES.iter().find(|path| !Path::new(path).exists()) {
        return Err(Skip(format!("{path} is missing")).into());
    }
    Ok(LabSpec { systemd: true, addresses: Vec::new(), ..ctx.spec() })
}

/// Installs a unit that systemd has not loaded yet.
pub(crate) fn write_unit(node: &Node<'_>, name: &str, text: &str) -> Result<()> {
    Ok(fs::write(node.units().join(name), format!("{text}\n"))?)
}
