//! The root file system of the Debian 12 guests, made from the host's own apt sources.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use crate::cache::CacheDirectory;
use crate::{apt, host};

const SUITE: &str = "bookworm";
const PACKAGES: &str = "systemd,systemd-sysv,dbus,kmod,iproute2,procps,openssh-server,openssh-client,nginx,bpftool,\
     pacemaker,pacemaker-cli-utils,resource-agents,corosync-notifyd,init-system-helpers,\
     drbd-utils,nfs-kernel-server,e2fsprogs,psmisc,dlm-controld,gfs2-utils,sbd,fence-agents,keepalived,\
     rpm,ansible-core";
const CUSTOMIZE: &str = include_str!("../guest/customize");

/// Returns the ext4 image. Each guest writes to a copy of it.
pub(crate) fn fetch(cache: &CacheDirectory) -> Result<PathBuf> {
    Ok(cache.entry("root", (SUITE, PACKAGES, CUSTOMIZE), make)?.join("root.ext4"))
}

fn make(dir: &Path) -> Result<()> {
    let format = "$(CODENAME) $(ORIGIN) $(COMPONENT) $(REPO_URI) $(RELEASE)";
    let sources = sources(&host::run(apt::apt_get().args(["indextargets", "--format", format]))?);
    ensure!(!sources.is_empty(), "the host has no apt source for Debian 12 ({SUITE})");
    // mmdebstrap does not read the host's apt configuration.
    let proxies = host::run(Command::new("apt-config").args([
        "dump",
        "Acquire::http::Proxy",
        "Acquire::https::Proxy",
    ]))?;
    let tree = dir.join("tree");
    // In a mount namespace, so that an interrupted run leaves nothing mounted.
    host::run(
        Command::new("unshare")
            .args(["--mount", "mmdebstrap", "--mode=root", "--variant=apt", "--architectures=amd64"])
            .args(proxies.lines().map(|line| format!("--aptopt={line}")))
            .args([&format!("--include={PACKAGES}"), SUITE])
            .arg(&tree)
            .args(sources),
    )?;
    host::run(Command::new("chroot").arg(&tree).args(["sh", "-c", CUSTOMIZE]))?;
    let image = dir.join("root.ext4");
    host::run(Command::new("mke2fs").args(["-q", "-t", "ext4", "-d"]).arg(&tree).arg(image).arg("2G"))?;
    Ok(fs::remove_dir_all(tree)?)
}

/// The lines of a sources.list for Debian's own archives of [`SUITE`].
fn sources(targets: &str) -> BTreeSet<String> {
    let source = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [codename, "Debian", "main", uri, release] if codename.starts_with(SUITE) => {
            Some(format!("deb {uri} {release} main"))
        }
        _ => None,
    };
    targets.lines().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debian_12_sources_are_used() {
        let targets = "bookworm Debian main http://a.invalid/ oldstable\n\
                       bookworm Debian main http://a.invalid/ oldstable\n\
                       bookworm Vendor main http://b.invalid/ bookworm\n\
                       trixie Debian main http://a.invalid/ trixie\n";
        assert_eq!(Vec::from_iter(sources(targets)), ["deb http://a.invalid/ oldstable main"]);
    }
}
