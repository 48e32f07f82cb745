//! The files that each guest finds in /root: the package, the same with a higher version, and the tarball.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::host;

/// Appended to the version of the package for the upgrade.
pub(crate) const UPGRADE_SUFFIX: &str = "+upgrade";

/// Returns a tar archive with `ringbeat_VERSION.deb`, `upgrade.deb` and, if there is one, `tarball.tar.gz`.
pub(crate) fn pack(deb: &Path, tarball: Option<&Path>, scratch: &Path) -> Result<PathBuf> {
    let home = scratch.join("home");
    let version = host::run(Command::new("dpkg-deb").arg("--field").arg(deb).arg("Version"))?;
    let version = version.trim();
    let architecture = host::run(Command::new("dpkg-deb").arg("--field").arg(deb).arg("Architecture"))?;
    host::copy(deb, &home.join(format!("ringbeat_{version}_{}.deb", architecture.trim())))?;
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

/// The same with the arm64 package that is beside `deb`.
pub(crate) fn pack_for_arm64(deb: &Path, scratch: &Path) -> Result<PathBuf> {
    let name = deb.file_name().unwrap_or_default().to_string_lossy().replace("_amd64.deb", "_arm64.deb");
    let arm64 = deb.with_file_name(&name);
    ensure!(
        name.ends_with("_arm64.deb") && arm64.exists(),
        "there is no arm64 package beside {}: see `cargo xtask dist --help`",
        deb.display()
    );
    pack(&arm64, None, scratch)
}
