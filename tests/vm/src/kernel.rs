//! Debian's stock kernels, reduced to the image and the modules that the guests load.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::apt_state::AptState;
use crate::cache::CacheDirectory;
use crate::host;
use crate::platform::{GuestPlatform, MIXED};

/// A name without a file is built into that kernel.
const MODULES: &str = "virtio_pci virtio_blk virtio_console ext4 crc32c_generic autofs4 \
     virtio_net e1000 e1000e vrf vmxnet3 bonding 8021q ipip veth bridge dummy \
     sch_ingress sch_tbf sch_fq sch_fq_codel cls_bpf inet_diag tcp_diag udp_diag unix_diag \
     drbd nfsd nfsv4 dlm sctp gfs2 i6300esb ip_vs ip_vs_rr";

/// The other groups need packages that only the root image of Debian 12 on x86-64 has.
pub(crate) fn runs_group(kernel: &str, group: &str) -> bool {
    group == "tutorial" || (kernel != MIXED && GuestPlatform::of_kernel(kernel) == GuestPlatform::Debian12)
}

/// A kernel in the cache.
#[derive(Debug)]
pub(crate) struct GuestKernel {
    /// As `uname -r` prints it.
    pub(crate) release: String,
    pub(crate) platform: GuestPlatform,
    directory: PathBuf,
}

impl GuestKernel {
    /// `name` is `5.10`, `6.1`, `6.12`, `arm64` or the name of a Debian package.
    pub(crate) fn fetch(cache: &CacheDirectory, name: &str) -> Result<Self> {
        let package = match name {
            "5.10" | "6.1" => "linux-image-amd64",
            "arm64" => "linux-image-arm64",
            "6.12" => "linux-image-6.12-amd64",
            package => package,
        };
        ensure!(
            package.starts_with("linux-image-") && !package.contains('/'),
            "unknown kernel {name}: give 5.10, 6.1, 6.12, arm64 or the name of a linux-image package"
        );
        let platform = GuestPlatform::of_kernel(name);
        let directory = cache.entry(&platform.entry_name(package), MODULES, |dir| {
            unpack(&AptState::open(cache, platform)?, package, dir)
        })?;
        let release = fs::read_to_string(directory.join("release"))?;
        ensure!(
            package.ends_with(name) || release.starts_with(&format!("{name}.")),
            "{package} is Linux {release} here, not {name}: the host needs the apt sources of Debian 12"
        );
        Ok(Self { release, platform, directory })
    }

    pub(crate) fn image(&self) -> PathBuf {
        self.directory.join("vmlinuz")
    }

    /// The directory that is `/lib/modules` in a guest.
    pub(crate) fn modules(&self) -> PathBuf {
        self.directory.join("lib/modules")
    }
}

fn unpack(apt: &AptState, package: &str, dir: &Path) -> Result<()> {
    let whole = dir.join("package");
    apt.unpack(&[image_package(apt, package)?], &whole)?;
    let release = fs::read_dir(whole.join("boot"))?
        .flatten()
        .find_map(|file| Some(file.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned()))
        .with_context(|| format!("{package} has no kernel image"))?;
    host::copy(&whole.join(format!("boot/vmlinuz-{release}")), &dir.join("vmlinuz"))?;
    let from = ["lib/modules", "usr/lib/modules"]
        .map(|parent| whole.join(parent).join(&release))
        .into_iter()
        .find(|path| path.exists())
        .with_context(|| format!("{package} has no modules"))?;
    copy_modules(&from, &dir.join("lib/modules").join(&release))?;
    host::run(Command::new("depmod").arg("-b").arg(dir).arg(&release))?;
    fs::remove_dir_all(whole)?;
    host::write(&dir.join("release"), release, 0o644)
}

/// The package that a metapackage depends on, or the package itself.
fn image_package(apt: &AptState, package: &str) -> Result<String> {
    let depends = host::run(apt.command("apt-cache").args(["depends", package]))?;
    let mut names = depends.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
    Ok(names.find(|name| name.starts_with("linux-image-")).unwrap_or(package).to_owned())
}

/// Copies [`MODULES`] and their dependencies, uncompressed: an emulated guest is slow at xz.
fn copy_modules(from: &Path, to: &Path) -> Result<()> {
    for list in ["modules.builtin", "modules.builtin.modinfo", "modules.order"] {
        host::copy(&from.join(list), &to.join(list))?;
    }
    let listing = host::run(Command::new("find").arg(from).args(["-name", "*.ko*"]))?;
    let mut files: BTreeMap<String, &str> = listing.lines().map(|file| (module_name(file), file)).collect();
    let mut wanted: Vec<String> = MODULES.split_whitespace().map(str::to_owned).collect();
    while let Some(name) = wanted.pop() {
        let Some(file) = files.remove(&name) else { continue };
        let plain = file.strip_suffix(".xz").unwrap_or(file);
        if plain != file {
            host::run(Command::new("xz").args(["--decompress", file]))?;
        }
        host::copy(Path::new(plain), &to.join(Path::new(plain).strip_prefix(from)?))?;
        let depends = host::run(Command::new("modinfo").args(["--field", "depends", plain]))?;
        wanted.extend(depends.trim().split(',').map(module_name));
    }
    Ok(())
}

/// File names and dependencies spell a module with `-` or `_`.
fn module_name(file: &str) -> String {
    let name = file.rsplit('/').next().unwrap_or(file);
    name.split('.').next().unwrap_or(name).replace('-', "_")
}
