//! `cargo xtask vm`: installs and builds what the virtual machines need, then starts `tests/vm`.

use std::ffi::OsString;
use std::process::Command;

use anyhow::Result;

use crate::dist::{self, DistArgs};
use crate::process::{self, Profile, Workspace};
use crate::{bpf, setup};

/// Returns only if the tests cannot be started.
pub(crate) fn run(workspace: &Workspace, args: &[OsString]) -> Result<bool> {
    Err(process::hand_over(&mut command(workspace, args)?))
}

/// The command that runs the tests with these arguments. Its last line is `N passed, N failed`.
pub(crate) fn command(workspace: &Workspace, args: &[OsString]) -> Result<Command> {
    let has = |word: &str| args.iter().any(|arg| arg.to_string_lossy().split('=').next() == Some(word));
    bpf::refresh(workspace)?;
    process::build(workspace, Profile::Dev)?;
    let mut command = built(workspace, args);
    if !["-h", "--help", "help"].into_iter().any(has) {
        setup::packaging::ensure_guest(workspace)?;
        if !has("kernel-load") {
            setup::packaging::ensure_debian_guest(workspace)?;
            if !has("--deb") {
                let files = dist::make(workspace, &DistArgs { bin_dir: None, lintian: true })?;
                command.arg("--deb").arg(files.deb).arg("--tarball").arg(files.tarball);
            }
        }
    }
    Ok(command)
}

/// `vm kernel-load`, where everything is installed and built.
pub(crate) fn kernel_load(workspace: &Workspace) -> Command {
    built(workspace, &["kernel-load".into()])
}

fn built(workspace: &Workspace, args: &[OsString]) -> Command {
    let mut command = workspace.built(Profile::Dev, "ringbeat-vm");
    command.args(args).arg("--target-dir").arg(workspace.target());
    command
}
