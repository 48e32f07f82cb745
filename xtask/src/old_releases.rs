//! Builds the earlier releases from git history into `target/releases`, for the upgrade tests.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::process::{self, Workspace};
use crate::setup;

/// Each release with its commit. `tests/e2e/src/releases.rs` names them too.
const RELEASES: [(&str, &str); 4] =
    [("0.1.0", "653cc45"), ("0.2.0", "feb794a2"), ("0.3.0", "bc10bcd1"), ("0.4.0", "25c2e32c")];
const PROGRAMS: [&str; 2] = ["ringbeatd", "ringbeat"];

/// Builds those that are not there yet.
pub(crate) fn build(workspace: &Workspace) -> Result<()> {
    build_missing(workspace, &RELEASES)
}

/// The same for the latest one.
pub(crate) fn build_previous(workspace: &Workspace) -> Result<()> {
    build_missing(workspace, &RELEASES[RELEASES.len() - 1..])
}

fn build_missing(workspace: &Workspace, releases: &[(&str, &str)]) -> Result<()> {
    let folder = workspace.target().join("releases");
    // The releases share one target directory, and so most of their dependencies.
    let scratch = folder.join("build");
    for (release, commit) in releases {
        let done = folder.join(release);
        if !done.exists() {
            compile(workspace, commit, &scratch)
                .with_context(|| format!("cannot build release {release}"))?;
            fs::rename(scratch.join("bin"), done)?;
        }
    }
    if scratch.exists() {
        fs::remove_dir_all(scratch)?;
    }
    Ok(())
}

/// Leaves the executables in `scratch/bin`.
fn compile(workspace: &Workspace, commit: &str, scratch: &Path) -> Result<()> {
    let (source, archive, bin) = (scratch.join("source"), scratch.join("source.tar"), scratch.join("bin"));
    if source.exists() {
        fs::remove_dir_all(&source)?;
    }
    [&source, &bin].into_iter().try_for_each(fs::create_dir_all)?;
    ensure!(
        process::shown(workspace.program("git").args(["archive", "--output"]).arg(&archive).arg(commit))?,
        "commit {commit} is not in this clone; if the clone is shallow, run `git fetch --unshallow`"
    );
    // With the commit's own times, cargo would take the other release's build for this one's.
    let mut tar = workspace.program("tar");
    process::with_progress(
        "tar",
        tar.args(["--extract", "--touch", "--file"]).arg(archive).current_dir(&source),
    )?;
    // Releases before 0.3.0 compile their BPF programs.
    setup::ensure_bpf(workspace)?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--release"]).args(PROGRAMS.iter().flat_map(|name| ["-p", name]));
    cargo.current_dir(&source).env("CARGO_TARGET_DIR", scratch.join("target")).env_remove("RINGBEAT_NO_BPF");
    process::with_progress(commit, &mut cargo)?;
    for name in PROGRAMS {
        fs::copy(scratch.join("target/release").join(name), bin.join(name))?;
    }
    Ok(())
}
