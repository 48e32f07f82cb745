//! `cargo xtask vm`: installs and builds what the virtual machines need, then starts `tests/vm`.

use std::ffi::{OsStr, OsString};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::architecture::Architecture;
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
    process::build(workspace, Profile::Dev, process::GUEST_PROGRAMS)?;
    let mut command = built(workspace, args);
    if !["-h", "--help", "help"].into_iter().any(has) {
        setup::packaging::ensure_guest(workspace)?;
        if !has("kernel-load") && !has("lab") {
            setup::packaging::ensure_debian_guest(workspace)?;
            if !has("--deb") && !has("server-tree") {
                let options = DistArgs { arch: architectures(args), lintian: true, ..DistArgs::default() };
                // The tests find the arm64 package beside that for x86-64.
                let files = dist::make(workspace, &options)?.into_iter().next().context("no package")?;
                command.arg("--deb").arg(files.deb).arg("--tarball").arg(files.tarball);
                command.arg("--rpm").arg(files.rpm);
            }
        }
    }
    Ok(command)
}

/// The architectures of the guests that `--kernel` asks for.
fn architectures(args: &[OsString]) -> Vec<Architecture> {
    let is_arm = |arg: &OsString| ["arm64", "mixed"].iter().any(|name| arg.to_string_lossy().ends_with(name));
    [Architecture::Amd64].into_iter().chain(args.iter().any(is_arm).then_some(Architecture::Arm64)).collect()
}

/// The command itself, where everything is installed and built.
pub(crate) fn built(workspace: &Workspace, args: &[impl AsRef<OsStr>]) -> Command {
    let mut command = workspace.built(Profile::Dev, "ringbeat-vm");
    let (own, passed) = args.split_at(args.iter().take_while(|arg| arg.as_ref() != "--").count());
    command.args(own).arg("--target-dir").arg(workspace.target()).args(passed);
    command
}
