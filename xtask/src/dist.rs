//! `cargo xtask dist`: the Debian package and the tarball, in `target/dist`.
//!
//! Both are made from one staged tree, so they have the same files. The package's metadata is in
//! `daemon/Cargo.toml`, and its maintainer scripts are in `packaging/debian`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::process::{self, Workspace};
use crate::setup;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// As in `daemon/Cargo.toml`.
const MAINTAINER: &str = "Ringbeat maintainers <ringbeat@example.org>";
const DOC: &str = "usr/share/doc/ringbeat";

/// Files of the source tree, and where they are installed.
const COPIED: [(&str, &str); 12] = [
    ("packaging/ringbeatd.service", "usr/lib/systemd/system/ringbeatd.service"),
    ("packaging/ringbeatd-witness@.service", "usr/lib/systemd/system/ringbeatd-witness@.service"),
    ("packaging/ringbeat-routes.service", "usr/lib/systemd/system/ringbeat-routes.service"),
    ("packaging/ringbeat-sbd.service", "usr/lib/systemd/system/ringbeat-sbd.service"),
    ("packaging/corosync/corosync.service.conf", "usr/share/ringbeat/systemd/corosync.service.conf"),
    ("packaging/corosync/ringbeatd.service.conf", "usr/share/ringbeat/systemd/ringbeatd.service.conf"),
    ("packaging/man/ringbeat-corosync.8", "usr/share/man/man8/ringbeat-corosync.8"),
    ("packaging/ringbeat.default", "etc/default/ringbeat"),
    ("packaging/man/ringbeatd.8", "usr/share/man/man8/ringbeatd.8"),
    ("packaging/man/ringbeat.toml.5", "usr/share/man/man5/ringbeat.toml.5"),
    ("packaging/monitoring/ringbeat-alerts.yml", "usr/share/ringbeat/monitoring/ringbeat-alerts.yml"),
    ("packaging/monitoring/ringbeat-dashboard.json", "usr/share/ringbeat/monitoring/ringbeat-dashboard.json"),
];
/// Arguments of `ringbeat`, and where its output is installed.
const GENERATED: [([&str; 2], &str); 4] = [
    (["completions", "bash"], "usr/share/bash-completion/completions/ringbeat"),
    (["completions", "zsh"], "usr/share/zsh/vendor-completions/_ringbeat"),
    (["completions", "fish"], "usr/share/fish/vendor_completions.d/ringbeat.fish"),
    (["config", "example"], "usr/share/doc/ringbeat/examples/ringbeat.toml"),
];

/// The options of `dist`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct DistArgs {
    /// Package ringbeat and ringbeatd from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    pub(crate) bin_dir: Option<PathBuf>,
    /// Check the package with lintian, and fail on an error
    #[arg(long)]
    pub(crate) lintian: bool,
}

/// What `dist` has made.
#[derive(Debug)]
pub(crate) struct DistFiles {
    pub(crate) deb: PathBuf,
    pub(crate) tarball: PathBuf,
}

/// The command itself: prints the paths of both files.
pub(crate) fn run(workspace: &Workspace, args: &DistArgs) -> Result<bool> {
    let files = make(workspace, args)?;
    println!("{}\n{}", files.deb.display(), files.tarball.display());
    Ok(true)
}

pub(crate) fn make(workspace: &Workspace, args: &DistArgs) -> Result<DistFiles> {
    setup::packaging::ensure_dist(workspace, args.lintian)?;
    let bin_dir = match &args.bin_dir {
        Some(dir) => std::path::absolute(dir)?,
        None => {
            crate::bpf::refresh(workspace)?;
            process::build_shipped(workspace)?;
            workspace.target().join("release")
        }
    };
    // cargo-deb finds assets in another target directory only if they are below `release`.
    let tree = workspace.target().join("release/package");
    let dist = workspace.target().join("dist");
    for dir in [&tree, &dist] {
        if dir.exists() {
            fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
        }
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    stage(workspace, &bin_dir, &tree)?;
    let deb = package(workspace, &dist)?;
    if args.lintian {
        let mut lintian = workspace.program("lintian");
        lintian.args(["--allow-root", "--fail-on", "error"]).arg(&deb);
        ensure!(process::shown(&mut lintian)?, "lintian found an error in {}", deb.display());
    }
    Ok(DistFiles { deb, tarball: tarball(workspace, &tree, &dist)? })
}

/// Puts every file where it is installed, below `tree`.
fn stage(workspace: &Workspace, bin_dir: &Path, tree: &Path) -> Result<()> {
    let root = workspace.root();
    for name in ["ringbeat", "ringbeatd"] {
        let binary = tree.join("usr/bin").join(name);
        copy(&bin_dir.join(name), &binary, 0o755)?;
        output(workspace.program("strip").args(["--remove-section=.comment", "--strip-all"]).arg(binary))?;
    }
    for (from, to) in COPIED {
        copy(&root.join(from), &tree.join(to), 0o644)?;
    }
    copy(&root.join("packaging/corosync/ringbeat-corosync"), &tree.join("usr/bin/ringbeat-corosync"), 0o755)?;
    copy(&root.join("packaging/ringbeat-drbd"), &tree.join("usr/bin/ringbeat-drbd"), 0o755)?;
    let ringbeat = tree.join("usr/bin/ringbeat");
    for (args, to) in GENERATED {
        write(&tree.join(to), &output(Command::new(&ringbeat).args(args))?, 0o644)?;
    }
    let man1 = tree.join("usr/share/man/man1");
    fs::create_dir_all(&man1)?;
    output(Command::new(&ringbeat).arg("man").arg(man1))?;

    // The pages keep their places relative to each other, because they link to each other.
    let doc = tree.join(DOC);
    for page in ["README.md", "ARCHITECTURE.md", "CHANGELOG.md"] {
        copy(&root.join(page), &doc.join(page), 0o644)?;
    }
    copy_directory(&root.join("docs"), &doc.join("docs"))?;
    let changelog = doc.join("changelog.Debian");
    write(&changelog, debian_changelog(workspace)?.as_bytes(), 0o644)?;
    output(workspace.program("gzip").arg("-9nr").arg(changelog).arg(tree.join("usr/share/man")))?;
    Ok(())
}

/// Debian requires this file. The date is that of the last commit, so that it is the same in every build.
fn debian_changelog(workspace: &Workspace) -> Result<String> {
    let date = process::output_of(workspace.program("git").args(["log", "-1", "--format=%cD"]))
        .or_else(|| process::output_of(workspace.program("date").arg("-R")))
        .context("neither git nor date prints a date")?;
    Ok(format!(
        "ringbeat ({VERSION}-1) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- {MAINTAINER}  {date}"
    ))
}

fn package(workspace: &Workspace, dist: &Path) -> Result<PathBuf> {
    let mut command = workspace.cargo();
    command.args(["deb", "--package", "ringbeatd", "--locked", "--no-build", "--no-strip"]);
    // cargo-deb is compiled without optimisation, and so is its own xz.
    command.args(["--compress-system", "--output"]).arg(dist);
    output(&mut command)?;
    let deb = fs::read_dir(dist)?.next().context("cargo-deb wrote no package")?;
    Ok(deb?.path())
}

fn tarball(workspace: &Workspace, tree: &Path, dist: &Path) -> Result<PathBuf> {
    copy(&workspace.root().join("packaging/install.sh"), &tree.join("install.sh"), 0o755)?;
    for licence in ["LICENSE-MIT", "LICENSE-APACHE"] {
        copy(&workspace.root().join(licence), &tree.join(licence), 0o644)?;
    }
    // zsh reads vendor-completions only below /usr, and install.sh installs below /usr/local.
    fs::rename(tree.join("usr/share/zsh/vendor-completions"), tree.join("usr/share/zsh/site-functions"))?;
    let name = format!("ringbeat-{VERSION}-{}", std::env::consts::ARCH);
    let tarball = dist.join(format!("{name}.tar.gz"));
    let mut tar = workspace.program("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=root:0", "--group=root:0", "--mode=go=rX"]);
    tar.arg(format!("--transform=s|^\\.|{name}|")).arg("--file").arg(&tarball);
    output(tar.arg("--directory").arg(tree).arg("."))?;
    Ok(tarball)
}

/// The standard output of a command that has to succeed.
fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output =
        command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(output.stdout)
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy_directory(&from, &to)? } else { copy(&from, &to, 0o644)? }
    }
    Ok(())
}

fn copy(from: &Path, to: &Path, mode: u32) -> Result<()> {
    write(to, &fs::read(from).with_context(|| format!("cannot read {}", from.display()))?, mode)
}

fn write(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    let written = path
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(path, contents))
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_changelog_and_the_package_name_the_same_maintainer() {
        assert!(include_str!("../../daemon/Cargo.toml").contains(&format!("maintainer = \"{MAINTAINER}\"")));
    }
}
