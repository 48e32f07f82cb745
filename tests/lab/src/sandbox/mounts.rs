//! Makes the system directories of a new mount namespace private: writes to them end with the namespace.

use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};

use crate::lab;

/// Tests and agents read the host's files there, and add their own.
const OVERLAID: [&str; 4] = ["/etc", "/var/lib", "/var/log", "/usr/lib/ocf"];
const LAYERS: &str = "/run/layers";
/// In a container this is a mount, which the overlay would hide.
const HOSTS: &str = "/etc/hosts";
/// A daemon with a short interval would keep the host's CPUs out of their idle states.
const LATENCY_REQUEST: &str = "/dev/cpu_dma_latency";

/// The caller must have left the host's mount namespace.
pub(super) fn make_private() -> Result<()> {
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
        .context("cannot make the mounts private")?;
    let (hosts, checkout) = (fs::read(HOSTS), hidden_checkout()?);
    for (place, options) in [("/run", c"mode=755"), ("/run/lock", c"mode=1777"), ("/dev/shm", c"mode=1777")] {
        fs::create_dir_all(place)?;
        mount("tmpfs", place, "tmpfs", MountFlags::empty(), options)
            .with_context(|| format!("cannot mount {place}"))?;
    }
    let places = OVERLAID.iter().filter_map(|place| Path::new(place).ancestors().find(|it| it.exists()));
    for (number, place) in places.enumerate() {
        overlay(place, &Path::new(LAYERS).join(number.to_string())).with_context(|| {
            format!("cannot mount an overlay on {}; the tests need overlayfs", place.display())
        })?;
    }
    for (place, directory) in checkout {
        fs::create_dir_all(&place)?;
        mount_bind(format!("/proc/self/fd/{}", directory.as_raw_fd()), &place)
            .with_context(|| format!("cannot bind {}", place.display()))?;
    }
    if Path::new(LATENCY_REQUEST).exists() {
        mount_bind("/dev/null", LATENCY_REQUEST)
            .with_context(|| format!("cannot cover {LATENCY_REQUEST}"))?;
    }
    if let Some(hosts) = hosts.ok().filter(|_| !Path::new(HOSTS).is_symlink()) {
        fs::write(HOSTS, hosts)?;
    }
    Ok(())
}

fn overlay(place: &Path, layer: &Path) -> Result<()> {
    let (upper, work) = (layer.join("upper"), layer.join("work"));
    [&upper, &work].into_iter().try_for_each(fs::create_dir_all)?;
    fs::set_permissions(&upper, fs::metadata(place)?.permissions())?;
    let options =
        format!("lowerdir={},upperdir={},workdir={}", place.display(), upper.display(), work.display());
    Ok(mount("overlay", place, "overlay", MountFlags::empty(), CString::new(options)?.as_c_str())?)
}

/// The sources and the build output, if they are below a private directory such as `/var/lib/jenkins`.
fn hidden_checkout() -> Result<Vec<(PathBuf, File)>> {
    let labs = lab::root();
    let places = [Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2), labs.parent()];
    let is_hidden =
        |place: &&Path| OVERLAID.iter().chain(&["/run", "/dev/shm"]).any(|it| place.starts_with(it));
    places
        .into_iter()
        .flatten()
        .filter(is_hidden)
        .map(|place| Ok((place.to_owned(), File::open(place)?)))
        .collect()
}
