//! bpf-linker, compiled against the LLVM that the pinned rustc carries.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::process::{self, Workspace};

/// Its default LLVM must be that of the pinned rustc: 23.
const VERSION: &str = "0.13.0";

pub(super) fn is_there(workspace: &Workspace) -> bool {
    let said = process::output_of(workspace.program("bpf-linker").arg("--version"));
    said.is_some_and(|said| said.split_whitespace().nth(1) == Some(VERSION))
}

pub(super) fn installer(workspace: &Workspace) -> Result<Command> {
    let toolchain: PathBuf = super::toolchain(workspace).context("rustc does not print its sysroot")?;
    let llvm = fs::read_dir(toolchain.join("lib"))?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .find(|name| name.starts_with("libLLVM.so."))
        .with_context(|| format!("{} has no LLVM library; use rustup's toolchain", toolchain.display()))?;

    // bpf-linker asks for `libLLVM.so`, and the toolchain's has a longer name. A linker script leads there.
    let scripts = workspace.target().join("llvm");
    fs::create_dir_all(&scripts)?;
    fs::write(scripts.join("libLLVM.so"), format!("INPUT({llvm})\n"))?;

    let mut command = workspace.cargo();
    // `--force`: cargo's books may say that it is there when the program itself does not run.
    // `--debug`: optimising it takes longer than it ever runs.
    command.args(["install", "bpf-linker", "--version", VERSION, "--locked", "--force", "--debug"]);
    command.env("LLVM_PREFIX", toolchain).env("LIBRARY_PATH", scripts);
    Ok(command)
}
