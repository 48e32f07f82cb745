//! Builds the previous release from git history into `target/releases`, for the upgrade tests.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::process::{self, Workspace};

/// `tests/e2e/src/releases.rs` names it too.
const RELEASE: &str = "0.5.0";
const COMMIT: &str = "ee010e9e";
const PROGRAMS: [&str; 2] = ["ringbeatd", "ringbeat"];

/// Does nothing if it is there already.
pub(crate) fn build(workspace: &Workspace) -> Result<()> {
    let folder = workspace.target().join("releases");
    let (scratch, done) = (folder.join("build"), folder.join(RELEASE));
    if done.exists() {
        return Ok(());
    }
    compile(workspace, COMMIT, &scratch).with_context(|| format!("cannot build release {RELEASE}"))?;
    fs::rename(scratch.join("bin"), done)?;
    Ok(fs::remove_dir_all(scratch)?)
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
    let mut tar = workspace.program("tar");
    process::with_progress("tar", tar.args(["--extract", "--file"]).arg(archive).current_dir(&source))?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--locked", "--release"]).args(PROGRAMS.iter().flat_map(|name| ["-p", name]));
    cargo.current_dir(&source).env("CARGO_TARGET_DIR", scratch.join("target")).env_remove("RINGBEAT_NO_BPF");
    process::with_progress(commit, &mut cargo)?;
    for name in PROGRAMS {
        fs::copy(scratch.join("target/release").join(name), bin.join(name))?;
    }
    Ok(())
}
