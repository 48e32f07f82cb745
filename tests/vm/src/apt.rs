//! Debian packages from the host's mirrors, unpacked and never installed.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Once;

use anyhow::Result;

use crate::host;

/// Updates the package lists, once in a run.
fn update() {
    static UPDATE: Once = Once::new();
    // An unrelated source may be unreachable, or another apt may hold the lock. The present lists may still do.
    UPDATE.call_once(|| {
        if let Err(error) = host::run(Command::new("apt-get").arg("update")) {
            eprintln!("warning: {error:#}");
        }
    });
}

/// `apt-get` or `apt-cache`, with current package lists.
pub(crate) fn command(program: &str) -> Command {
    update();
    let mut command = Command::new(program);
    command.env("LC_ALL", "C").args(["-o", "Acquire::Retries=3"]);
    command
}

/// The packages that installing these would add, themselves included.
pub(crate) fn missing_packages(mut apt_get: Command, packages: &[&str]) -> Result<Vec<String>> {
    apt_get.args(["install", "--simulate", "--reinstall", "--no-install-recommends"]);
    let plan = host::run(apt_get.args(packages))?;
    let names = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
    Ok(names.map(str::to_owned).collect())
}

/// Downloads packages and unpacks them into one directory.
pub(crate) fn unpack(mut apt_get: Command, packages: &[impl AsRef<str>], into: &Path) -> Result<()> {
    let downloads = into.join("downloads");
    host::empty_directory(&downloads)?;
    host::run(apt_get.arg("download").args(packages.iter().map(AsRef::as_ref)).current_dir(&downloads))?;
    for file in fs::read_dir(&downloads)? {
        host::run(Command::new("dpkg-deb").arg("--extract").arg(file?.path()).arg(into))?;
    }
    Ok(fs::remove_dir_all(downloads)?)
}
