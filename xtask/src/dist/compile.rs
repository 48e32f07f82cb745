//! Builds the shipped binaries. Zig links them, because it has the symbols of old glibc versions for each architecture.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};

use super::files::{copy, empty_directory, output, write};
use super::glibc;
use crate::architecture::Architecture;
use crate::process::{self, Profile, Workspace};
use crate::setup;

const EMPTY_CRATE: &str = "[package]\nname = \"empty\"\nedition = \"2024\"\n[workspace]\n";

/// Returns the directory of the binaries.
pub(super) fn binaries(workspace: &Workspace, arch: Architecture, profile: Profile) -> Result<PathBuf> {
    crate::bpf::refresh(workspace)?;
    let target = arch.rust_target();
    let mut command = setup::packaging::zigbuild(workspace)?;
    command.args(["--locked", "-p", "ringbeatd", "-p", "ringbeat", "-p", "ringbeat-postgres"]);
    command.arg(format!("--target={target}.{}", glibc::BASELINE));
    command.args((profile == Profile::Release).then_some("--release"));
    if let Some(sysroot) = sysroot(workspace, &target)? {
        let flags = serde_json::json!(["--sysroot", sysroot.to_string_lossy()]);
        command.arg("--config").arg(format!("target.{target}.rustflags={flags}"));
    }
    ensure!(process::shown(&mut command)?, "the build for {target} failed");
    Ok(workspace.target().join(target).join(profile.directory()))
}

/// Provides the standard library for `target`. Returns its sysroot, unless that is the toolchain's.
///
/// Where rustup cannot add the target, the library is compiled. `-Zbuild-std` on Ringbeat itself would need
/// `RUSTC_BOOTSTRAP`, which makes some dependencies use unstable features.
fn sysroot(workspace: &Workspace, target: &str) -> Result<Option<PathBuf>> {
    let libraries = format!("lib/rustlib/{target}/lib");
    let is_installed = || setup::toolchain(workspace).is_some_and(|dir| dir.join(&libraries).is_dir());
    if is_installed() {
        return Ok(None);
    }
    let sysroot = workspace.target().join(format!("tools/std-{}", setup::pinned_channel(workspace)?));
    if sysroot.join(&libraries).is_dir() {
        return Ok(Some(sysroot));
    }
    if output(workspace.program("rustup").args(["target", "add", target])).is_ok() && is_installed() {
        return Ok(None);
    }
    eprintln!("compiling the standard library, because `rustup target add {target}` failed");
    setup::packaging::ensure_rust_source(workspace)?;
    let build = sysroot.join("build");
    write(&build.join("Cargo.toml"), EMPTY_CRATE.as_bytes(), 0o644)?;
    write(&build.join("src/lib.rs"), b"", 0o644)?;
    let mut cargo = workspace.cargo();
    cargo.args(["build", "--release", "-Zbuild-std", "--target", target]).env("RUSTC_BOOTSTRAP", "1");
    cargo.arg("--manifest-path").arg(build.join("Cargo.toml")).arg("--target-dir").arg(&build);
    process::with_progress("std", &mut cargo).context("cannot compile the standard library")?;
    // Renamed last, so that an interrupted run leaves no partial sysroot.
    let partial = sysroot.join(&libraries).with_extension("partial");
    empty_directory(&partial)?;
    // Cargo leaves each library in `build/PACKAGE/HASH/out`.
    for package in fs::read_dir(build.join(target).join("release/build"))? {
        for unit in fs::read_dir(package?.path())? {
            for entry in fs::read_dir(unit?.path().join("out"))? {
                let entry = entry?;
                if entry.path().extension().is_some_and(|it| it == "rlib" || it == "rmeta") {
                    copy(&entry.path(), &partial.join(entry.file_name()), 0o644)?;
                }
            }
        }
    }
    fs::rename(partial, sysroot.join(libraries))?;
    fs::remove_dir_all(build)?;
    Ok(Some(sysroot))
}
