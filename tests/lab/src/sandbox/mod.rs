//! Runs a command so that it leaves nothing on the host, however it ends.
//!
//! The command gets a cgroup, a temporary directory, a network and [private system directories](mounts), and cannot set
//! the clock. A cleaner outside the terminal's session waits for this process to exit. It then kills the cgroup, which
//! also frees namespaces and loop devices, and removes the labs.

mod mounts;

use std::env;
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use anyhow::{Context as _, Result, ensure};
use rustix::thread::{CapabilitySet, UnshareFlags, remove_capability_from_bounding_set};

use crate::bench::awake;
use crate::lab::{self, cgroups};
use crate::sys::process::{ProcessId, in_own_session, is_root};
use crate::sys::{clock, sched, spaces};

/// The name of the sandbox that a process runs in.
pub(crate) const VARIABLE: &str = "RINGBEAT_SANDBOX";
/// A name is this, the process id of the owner, a dot and a random number.
const PREFIX: &str = "ringbeat-lab.";
/// Joins the cgroups before `--`, and runs the rest.
const JOIN: &str = r#"until [ "$1" = -- ]; do echo 0 > "$1/cgroup.procs"; shift; done; shift; exec "$@""#;

/// Arguments of the hidden subcommand `sandbox`.
#[derive(Debug, clap::Args)]
pub struct SandboxArgs {
    /// Use only CPU time that no other process wants
    #[arg(long)]
    idle: bool,
    /// Keep the host's network and directories, for builds and downloads
    #[arg(long)]
    online: bool,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// The name of this process's sandbox.
pub fn current() -> Option<String> {
    env::var(VARIABLE).ok()
}

fn is_needed() -> bool {
    is_root() && current().is_none() && !clock::is_guest()
}

/// Runs `work` in a sandbox, for which this executable starts again with the same arguments.
pub fn enclose(work: impl FnOnce() -> Result<ExitCode>) -> Result<ExitCode> {
    if !is_needed() {
        return work();
    }
    let command = [env::current_exe()?.into()].into_iter().chain(env::args_os().skip(1)).collect();
    run(&SandboxArgs { idle: false, online: false, command })
}

/// Runs `work`, whose labs may outlive this process, with private system directories only.
pub fn enclose_lasting(work: impl FnOnce() -> Result<ExitCode> + Send) -> Result<ExitCode> {
    if !is_needed() {
        return work();
    }
    spaces::unshared(UnshareFlags::NEWNS, || mounts::make_private().and_then(|()| work()))
        .context("cannot create a mount namespace")?
}

/// Runs the command. Without the right to create namespaces it can build no lab, and runs as it is.
pub fn run(args: &SandboxArgs) -> Result<ExitCode> {
    if args.idle {
        sched::enter_idle().context("cannot enter SCHED_IDLE")?;
    }
    let name = format!("{PREFIX}{}.{:08x}", std::process::id(), fastrand::u32(..));
    let mut shell = Command::new("sh");
    shell.args(["-ec", JOIN, "sh"]).env(VARIABLE, &name);
    if !spaces::is_permitted() {
        return Err(shell.arg("--").args(&args.command).exec()).context("cannot start sh");
    }
    remove_abandoned();
    // A service manager that stops the run signals the cleaner too.
    let mut cleaner = Command::new("sh");
    cleaner.args(["-c", r#"trap '' HUP INT TERM; exec "$0" "$@""#]).arg(lab::program("ringbeat-lab")?);
    cleaner.args(["sandbox-cleaner", &name]).stdin(Stdio::piped());
    let mut cleaner = in_own_session(&mut cleaner).spawn().context("cannot start the cleaner")?;
    let status = run_inside(&name, args, shell);
    // `wait` closes the pipe first.
    ensure!(cleaner.wait()?.success(), "cannot clean up after {name}");
    let status = status?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

fn run_inside(name: &str, args: &SandboxArgs, mut shell: Command) -> Result<ExitStatus> {
    let create =
        |path: &Path| fs::create_dir(path).with_context(|| format!("cannot create {}", path.display()));
    let temporary = temporary_directory(name);
    create(&temporary)?;
    fs::set_permissions(&temporary, Permissions::from_mode(0o1777))?;
    if let Some(group) = cgroups::mount().map(|mount| mount.join(name)) {
        create(&group)?;
        shell.arg(group);
    }
    // SCHED_IDLE alone yields only within one session, and every daemon of a lab has its own.
    if args.idle && cpu_group(name).is_none() {
        eprintln!("note: no cgroup has the controller `cpu`, so background work may disturb timed tests");
    }
    if let Some(group) = cpu_group(name).filter(|_| args.idle) {
        fs::create_dir_all(&group)?;
        // Before Linux 5.15 there is no such file.
        _ = fs::write(group.join("cpu.idle"), "1");
        shell.arg(group);
    }
    shell.arg("--").args(&args.command).env("TMPDIR", temporary);
    remove_capability_from_bounding_set(CapabilitySet::SYS_TIME).context("cannot drop CAP_SYS_TIME")?;
    if args.online {
        return Ok(shell.status()?);
    }
    spaces::unshared(UnshareFlags::NEWNS | UnshareFlags::NEWNET | UnshareFlags::NEWIPC, || {
        mounts::make_private()?;
        let loopback = Command::new("ip").args(["link", "set", "lo", "up"]).status();
        ensure!(loopback.context("cannot run ip; install iproute2")?.success(), "cannot set lo up");
        Ok(shell.status()?)
    })?
}

/// The hidden subcommand `sandbox-cleaner`: waits for the end of its input, and removes the sandbox.
pub fn clean(name: &str) -> Result<()> {
    ensure!(owner(name).is_some(), "{name:?} is not the name of a sandbox");
    io::stdin().read_to_end(&mut Vec::new())?;
    remove(name)
}

fn owner(name: &str) -> Option<u32> {
    let (pid, random) = name.strip_prefix(PREFIX)?.split_once('.')?;
    u32::from_str_radix(random, 16).and(pid.parse()).ok()
}

/// Removes the sandboxes whose cleaner was killed with its owner.
fn remove_abandoned() {
    let names =
        fs::read_dir("/tmp").into_iter().flatten().filter_map(|it| it.ok()?.file_name().into_string().ok());
    for name in names.filter(|name| owner(name).is_some_and(|pid| ProcessId::of(pid).is_err())) {
        // Another process may be doing the same.
        _ = remove(&name);
    }
}

fn remove(name: &str) -> Result<()> {
    let groups = cgroups::mount().map(|mount| mount.join(name)).into_iter().chain(cpu_group(name));
    // Every step is tried, whatever has failed before it.
    let mut results: Vec<Result<()>> = groups.map(|group| cgroups::destroy(&group)).collect();
    results.push(lab::remove_of_sandbox(name));
    awake::remove_group();
    let temporary = temporary_directory(name);
    if temporary.exists() {
        let removed = fs::remove_dir_all(&temporary);
        results.push(removed.with_context(|| format!("cannot remove {}", temporary.display())));
    }
    results.into_iter().collect()
}

/// Not below `TMPDIR`, because it holds sockets, whose paths must be short.
fn temporary_directory(name: &str) -> PathBuf {
    Path::new("/tmp").join(name)
}

/// The sandbox's own cgroup, unless the `cpu` controller is mounted as version 1.
fn cpu_group(name: &str) -> Option<PathBuf> {
    awake::cpu_mount().ok().map(|mount| mount.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_path_passes_for_a_sandbox() {
        assert_eq!(owner("ringbeat-lab.12.00ab34cd"), Some(12));
        for name in ["", "/", "ringbeat-lab", "ringbeat-lab.12.ab/..", "ringbeat-lab../.ab", "system.slice"] {
            assert_eq!(owner(name), None, "{name}");
        }
    }
}
