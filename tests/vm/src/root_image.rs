//! The root file systems of the Debian guests, made from the host's mirrors.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::apt_state::{self, AptState};
use crate::cache::CacheDirectory;
use crate::platform::GuestPlatform;
use crate::{apt, host};

const TUTORIAL_PACKAGES: &str =
    "systemd,systemd-sysv,dbus,kmod,iproute2,procps,openssh-server,openssh-client,nginx,bpftool";
/// For the other groups, which run only on Debian 12 on x86-64.
const OTHER_PACKAGES: &str = "pacemaker,pacemaker-cli-utils,resource-agents,corosync-notifyd,init-system-helpers,\
     drbd-utils,nfs-kernel-server,e2fsprogs,psmisc,dlm-controld,gfs2-utils,sbd,fence-agents,keepalived,\
     rpm,ansible-core,ethtool";
/// What a server has that the guests lack.
const SERVER_PACKAGES: &str = "libpam-systemd,network-manager,firewalld,postgresql,man-db";
const CUSTOMIZE: &str = include_str!("../guest/customize");
const TO_ARM64: &str = include_str!("../guest/to-arm64");

/// Returns the ext4 image. Each guest writes to a copy of it.
pub(crate) fn fetch(cache: &CacheDirectory, platform: GuestPlatform) -> Result<PathBuf> {
    let packages = match platform {
        GuestPlatform::Debian12 => format!("{TUTORIAL_PACKAGES},{OTHER_PACKAGES}"),
        _ => TUTORIAL_PACKAGES.to_owned(),
    };
    let is_arm64 = platform == GuestPlatform::Arm64;
    let inputs = (platform.suite(), &packages, CUSTOMIZE, is_arm64.then_some(TO_ARM64));
    let entry = cache.entry(&platform.entry_name("root"), inputs, |dir| {
        let (tree, image) = (dir.join("tree"), dir.join("root.ext4"));
        bootstrap(platform, &packages, &tree)?;
        if is_arm64 {
            convert_to_arm64(cache, &tree)?;
        }
        host::run(Command::new("mke2fs").args(["-q", "-t", "ext4", "-d"]).arg(&tree).arg(image).arg("2G"))?;
        Ok(fs::remove_dir_all(tree)?)
    })?;
    Ok(entry.join("root.ext4"))
}

/// Returns the directory with Debian 13, for the lab's nodes.
pub(crate) fn fetch_server_tree(cache: &CacheDirectory) -> Result<PathBuf> {
    let (platform, packages) = (GuestPlatform::Debian13, format!("{TUTORIAL_PACKAGES},{SERVER_PACKAGES}"));
    let entry: PathBuf = cache.entry(&platform.entry_name("tree"), (&packages, CUSTOMIZE), |dir| {
        bootstrap(platform, &packages, &dir.join("tree"))
    })?;
    Ok(entry.join("tree"))
}

/// Installs the platform's release for x86-64, whose maintainer scripts the host can run.
fn bootstrap(platform: GuestPlatform, packages: &str, tree: &Path) -> Result<()> {
    // mmdebstrap does not read the host's apt configuration.
    let proxies = host::run(Command::new("apt-config").args([
        "dump",
        "Acquire::http::Proxy",
        "Acquire::https::Proxy",
    ]))?;
    // In a mount namespace, so that an interrupted run leaves nothing mounted.
    host::run(
        Command::new("unshare")
            .args(["--mount", "mmdebstrap", "--mode=root", "--variant=apt", "--architectures=amd64"])
            .args(proxies.lines().map(|line| format!("--aptopt={line}")))
            .args([&format!("--include={packages}"), platform.suite()])
            .arg(tree)
            .args(apt_state::sources(platform)?),
    )?;
    host::run(Command::new("chroot").arg(tree).args(["sh", "-c", CUSTOMIZE])).map(drop)
}

fn convert_to_arm64(cache: &CacheDirectory, tree: &Path) -> Result<()> {
    let status = fs::read_to_string(tree.join("var/lib/dpkg/status"))?;
    let installed: Vec<&str> = status.lines().filter_map(|line| line.strip_prefix("Package: ")).collect();
    let state = AptState::open(cache, GuestPlatform::Arm64)?;
    let unpacked = tree.with_file_name("arm64");
    // A package may need other libraries on arm64.
    state.unpack(&apt::missing_packages(state.command("apt-get"), &installed)?, &unpacked)?;
    host::run(Command::new("bash").args(["-c", TO_ARM64, "to-arm64"]).arg(&unpacked).current_dir(tree))?;
    Ok(fs::remove_dir_all(unpacked)?)
}
