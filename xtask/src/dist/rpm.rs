//! The RPM, from the staged tree and `packaging/rpm/ringbeat.spec`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::files::{copy, output};
use super::stage::{self, StagedTree, VERSION};
use crate::process::{Profile, Workspace};

pub(super) fn make(workspace: &Workspace, staged: &StagedTree, dist: &Path) -> Result<PathBuf> {
    let tree = staged.copy_for("rpm")?;
    stage::copy_licences(workspace, &tree.join("usr/share/licenses/ringbeat"))?;
    let policy_module = workspace.root().join("packaging/rpm/ringbeat.cil");
    copy(&policy_module, &tree.join("usr/share/ringbeat/ringbeat.cil"), 0o644)?;
    // The unit, the daemon and `cluster setup` of any release find the file through the link.
    fs::create_dir(tree.join("etc/sysconfig"))?;
    fs::rename(tree.join("etc/default/ringbeat"), tree.join("etc/sysconfig/ringbeat"))?;
    symlink("../sysconfig/ringbeat", tree.join("etc/default/ringbeat"))?;

    // rpm allows no hyphen in a version, and sorts a tilde before the release.
    let (version, machine) = (VERSION.replace('-', "~"), staged.arch.machine());
    let name = format!("ringbeat-{version}-1.{machine}.rpm");
    let payload = if staged.profile == Profile::Dev { "w1.gzdio" } else { "w6.xzdio" };
    let macros = [
        format!("package_version {version}"),
        format!("staged_tree {}", tree.display()),
        format!("_topdir {}", tree.with_extension("rpmbuild").display()),
        format!("_rpmdir {}", dist.display()),
        format!("_rpmfilename {name}"),
        format!("_binary_payload {payload}"),
    ];
    let mut rpmbuild = workspace.program("rpmbuild");
    rpmbuild.args(["-bb", "--nodeps", "--target"]).arg(format!("{machine}-linux"));
    rpmbuild.args(macros.iter().flat_map(|definition| ["--define", definition]));
    output(rpmbuild.arg("packaging/rpm/ringbeat.spec"))?;
    Ok(dist.join(name))
}
