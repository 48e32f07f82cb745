//! The files that each guest finds in /root: the package, the same with a higher version, and the tarball.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::host;

/// Appended to the version of the package for the upgrade.
pub(crate) const UPGRADE_SUFFIX: &str = "+upgrade";

/// Returns a tar archive with `ringbeat_VERSION.deb`, `upgrade.deb` and, if there is one, `tarball.tar.gz`.
pub(crate) fn pack(deb: &Path, tarball: Option<&Path>, scratch: &Path) -> Result<PathBuf> {
    let home = scratch.join("home");
    let version = host::run(Command::new("dpkg-deb").arg("--field").arg(deb).arg("Version"))?;
    let version = version.trim();
    host::copy(deb, &home.join(format!("ringbeat_{version}_amd64.deb")))?;
    if let Some(tarball) = tarball {
        host::copy(tarball, &home.join("tarball.tar.gz"))?;
    }

    let unpacked = scratch.join("upgrade");
    host::run(Command::new("dpkg-deb").arg("--raw-extract").arg(deb).arg(&unpacked))?;
    let control = unpacked.join("DEBIAN/control");
    let text = fs::read_to_string(&control).context("the package has no control file")?;
    let line = format!("Version: {version}");
    fs::write(control, text.replace(&line, &format!("{line}{UPGRADE_SUFFIX}")))?;
    host::run(
        Command::new("dpkg-deb").args(["-Znone", "--build"]).arg(unpacked).arg(home.join("upgrade.deb")),
    )?;

    let archive = scratch.join("home.tar");
    host::run(Command::new("tar").arg("-cf").arg(&archive).arg("-C").arg(home).arg("."))?;
    Ok(archive)
}
