//! `cargo xtask vm`: installs and builds what the virtual machines need, then starts `tests/vm`.

use std::ffi::OsString;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::dist::{self, DistArgs};
use crate::process::{self, Workspace};
use crate::setup;

/// Returns only if the tests cannot be started.
pub(crate) fn run(workspace: &Workspace, args: &[OsString]) -> Result<bool> {
    Err(process::hand_over(&mut command(workspace, args)?))
}

/// The command that runs the tests with these arguments. Its last line is `N passed, N failed`.
pub(crate) fn command(workspace: &Workspace, args: &[OsString]) -> Result<Command> {
    let has = |word: &str| args.iter().any(|arg| arg.to_string_lossy().split('=').next() == Some(word));
    let mut added: Vec<OsString> = vec!["--target-dir".into(), workspace.target().into()];
    if !["-h", "--help", "help"].into_iter().any(has) {
        setup::packaging::ensure_guest(workspace)?;
        if !has("kernel-load") {
            setup::packaging::ensure_debian_guest(workspace)?;
            if !has("--deb") {
                let files = dist::make(workspace, &DistArgs { bin_dir: None, lintian: true })?;
                added.extend(["--deb".into(), files.deb.into(), "--tarball".into(), files.tarball.into()]);
            }
        } else if !has("--bin-dir") {
            setup::ensure(workspace)?;
            process::build(workspace)?;
        }
    }
    let mut command = workspace.cargo();
    // Paths among the arguments are relative to the user's directory.
    command.current_dir(std::env::current_dir().context("cannot read the current directory")?);
    command.args(["run", "--locked", "--quiet", "--package", "ringbeat-vm", "--manifest-path"]);
    command.arg(workspace.root().join("Cargo.toml")).arg("--").args(args).args(added);
    Ok(command)
}
