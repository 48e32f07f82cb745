//! The tarball: the staged tree with `install.sh`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::files::{copy, output};
use super::stage::{self, StagedTree, VERSION};
use crate::process::Workspace;

pub(super) fn make(workspace: &Workspace, staged: &StagedTree, dist: &Path) -> Result<PathBuf> {
    let tree = staged.copy_for("tarball")?;
    copy(&workspace.root().join("packaging/install.sh"), &tree.join("install.sh"), 0o755)?;
    stage::copy_licences(workspace, &tree)?;
    let name = format!("ringbeat-{VERSION}-{}", staged.arch.machine());
    let tarball = dist.join(format!("{name}.tar.gz"));
    let mut tar = workspace.program("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=root:0", "--group=root:0", "--mode=go=rX"]);
    tar.arg(format!("--transform=s|^\\.|{name}|")).arg("--file").arg(&tarball);
    output(tar.arg("--directory").arg(tree).arg("."))?;
    Ok(tarball)
}
