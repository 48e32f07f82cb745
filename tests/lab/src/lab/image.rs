//! Nodes that boot the root file system of another distribution. Each writes to a layer of its own, which outlives a crash.

use std::{
    ffi::CString,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind_recursive, unmount};

/// A link to the image, in the node's home.
const IMAGE: &str = "image";
/// These units would change the machine's kernel, clock or disks.
const MASKED_UNITS: [&str; 8] = [
    "systemd-modules-load.service",
    "systemd-sysctl.service",
    "systemd-random-seed.service",
    "systemd-timesyncd.service",
    "systemd-pstore.service",
    "systemd-remount-fs.service",
    "systemd-udevd.service",
    "systemd-udev-trigger.service",
];

pub(super) fn install(home: &Path, image: &Path) -> Result<()> {
    symlink(image, home.join(IMAGE))?;
    let (upper, name) = (home.join("upper"), home.file_name().unwrap_or_default());
    let units: PathBuf = upper.join("etc/systemd/system");
    for directory in [&units, &home.join("work"), &home.join("root")] {
        fs::create_dir_all(directory)?;
    }
    for unit in MASKED_UNITS {
        symlink("/dev/null", units.join(unit))?;
    }
    // A unit's own /dev is made from terminals, which the confined one lacks.
    fs::create_dir(units.join("service.d"))?;
    fs::write(units.join("service.d/lab.conf"), "[Service]\nPrivateDevices=no\n")?;
    Ok(fs::write(upper.join("etc/hostname"), format!("{}\n", name.display()))?)
}

pub(super) fn is_installed(home: &Path) -> bool {
    home.join(IMAGE).exists()
}

/// Makes the image the root of this mount namespace. It keeps the confined `/dev`, `/proc`, `/run` and `/sys`.
pub(super) fn enter(home: &Path) -> Result<()> {
    let [lower, upper, work, root] = [IMAGE, "upper", "work", "root"].map(|name| home.join(name));
    let options: String = format!(
        "lowerdir={},upperdir={},workdir={},index=off",
        lower.display(),
        upper.display(),
        work.display()
    );
    mount("overlay", &root, "overlay", MountFlags::empty(), CString::new(options)?.as_c_str())
        .context("cannot mount the image")?;
    for directory in ["dev", "proc", "run", "sys"] {
        mount_bind_recursive(Path::new("/").join(directory), root.join(directory))
            .with_context(|| format!("cannot bind /{directory}"))?;
    }
    // The former root ends up on top of the new one, and is then taken off.
    std::env::set_current_dir(&root)?;
    rustix::process::pivot_root(".", ".").context("cannot change the root")?;
    unmount(".", UnmountFlags::DETACH).context("cannot unmount the machine's root")?;
    Ok(std::env::set_current_dir("/")?)
}
