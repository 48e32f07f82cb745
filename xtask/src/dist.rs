//! `cargo xtask dist`: the Debian package, the RPM and the tarball, with checksums, in `target/dist`.
//!
//! All three are made from one staged tree, so they have the same files.

mod book;
mod compile;
mod deb;
mod files;
mod glibc;
mod man_page;
mod rpm;
mod stage;
mod tarball;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use self::stage::StagedTree;
use crate::architecture::Architecture;
use crate::process::{Profile, Workspace};
use crate::setup;

/// The options of `dist`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct DistArgs {
    /// Architectures, separated by commas [default: that of this machine]
    #[arg(long, value_delimiter = ',')]
    pub(crate) arch: Vec<Architecture>,
    /// Use the dev profile and fast compression, for tests
    #[arg(long)]
    pub(crate) dev: bool,
    /// Package ringbeat and ringbeatd from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    pub(crate) bin_dir: Option<PathBuf>,
    /// Check the Debian package with lintian, and fail on an error
    #[arg(long)]
    pub(crate) lintian: bool,
}

/// The packages of one architecture.
#[derive(Debug)]
pub(crate) struct DistFiles {
    pub(crate) deb: PathBuf,
    pub(crate) rpm: PathBuf,
    pub(crate) tarball: PathBuf,
}

impl DistFiles {
    fn paths(&self) -> [&Path; 3] {
        [&self.deb, &self.tarball, &self.rpm]
    }
}

/// The command itself: prints the paths of the packages.
pub(crate) fn run(workspace: &Workspace, args: &DistArgs) -> Result<bool> {
    make(workspace, args)?.iter().flat_map(DistFiles::paths).for_each(|path| println!("{}", path.display()));
    Ok(true)
}

/// Returns the packages of each architecture, x86-64 first.
pub(crate) fn make(workspace: &Workspace, args: &DistArgs) -> Result<Vec<DistFiles>> {
    let host = Architecture::host()?;
    let chosen: BTreeSet<_> = args.arch.iter().copied().chain(args.arch.is_empty().then_some(host)).collect();
    ensure!(args.bin_dir.is_none() || chosen.len() == 1, "--bin-dir takes only one --arch");
    let profile = if args.dev { Profile::Dev } else { Profile::Release };
    let mut builds = Vec::new();
    for arch in chosen {
        setup::packaging::ensure_dist(workspace, arch, args.lintian)?;
        let bin_dir = match &args.bin_dir {
            Some(dir) => std::path::absolute(dir)?,
            None => compile::binaries(workspace, arch, profile)?,
        };
        builds.push((arch, bin_dir));
    }
    // The command prints its own man pages and completions, so one build has to run here.
    let host_command = match builds.iter().find(|(arch, _)| *arch == host) {
        Some((_, bin_dir)) => bin_dir.join("ringbeat"),
        None => compile::binaries(workspace, host, Profile::Dev)?.join("ringbeat"),
    };

    let dist = workspace.target().join("dist");
    files::empty_directory(&dist)?;
    let mut made = Vec::new();
    for (arch, bin_dir) in builds {
        let staged = StagedTree { path: workspace.target().join("staged/tree"), arch, profile };
        staged.fill(workspace, &bin_dir, &host_command)?;
        made.push(package(workspace, args, &staged, &dist)?);
    }
    let names = made.iter().flat_map(DistFiles::paths).filter_map(Path::file_name);
    let sums = files::output(workspace.program("sha256sum").args(names).current_dir(&dist))?;
    files::write(&dist.join("SHA256SUMS"), &sums, 0o644)?;
    Ok(made)
}

fn package(workspace: &Workspace, args: &DistArgs, staged: &StagedTree, dist: &Path) -> Result<DistFiles> {
    let needed = glibc::needed(workspace, &staged.path.join("usr/bin"))?;
    if needed > glibc::BASELINE {
        let problem = format!("the binaries need glibc {needed}, which is newer than {}", glibc::BASELINE);
        // The packages declare the real version, so the user's own binaries are accepted.
        ensure!(args.bin_dir.is_some(), "{problem}; `readelf --dyn-syms` shows the symbols");
        eprintln!("note: {problem}");
    }
    let deb = deb::make(workspace, staged, needed, dist)?;
    if args.lintian {
        deb::lint(workspace, &deb)?;
    }
    Ok(DistFiles {
        deb,
        rpm: rpm::make(workspace, staged, dist)?,
        tarball: tarball::make(workspace, staged, dist)?,
    })
}
