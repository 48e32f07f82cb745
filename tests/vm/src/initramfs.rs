//! The initial RAM file system of a guest: busybox, kernel modules and an init script.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::cache::CacheDirectory;
use crate::kernel::GuestKernel;
use crate::{apt, host};

/// A static busybox. It is not installed, because it would replace the host's busybox package.
pub(crate) fn busybox(cache: &CacheDirectory) -> Result<PathBuf> {
    let dir = cache.entry("busybox", (), |dir| apt::unpack(&["busybox-static"], dir))?;
    let files = ["bin/busybox", "usr/bin/busybox"].map(|file| dir.join(file));
    files.into_iter().find(|file| file.exists()).context("busybox-static has no busybox")
}

/// The files of an initramfs before they are packed.
#[derive(Debug)]
pub(crate) struct InitramfsTree {
    root: PathBuf,
    busybox: PathBuf,
}

impl InitramfsTree {
    pub(crate) fn new(scratch: &Path, busybox: &Path, kernel: &GuestKernel, init: &str) -> Result<Self> {
        let root = scratch.join("initramfs");
        for dir in ["dev", "proc", "sys", "run", "tmp", "lib", "sbin", "var/lib"] {
            fs::create_dir_all(root.join(dir))?;
        }
        host::copy(busybox, &root.join("bin/busybox"))?;
        symlink("busybox", root.join("bin/sh"))?;
        // The kernel loads modules on demand by this path.
        symlink("../bin/busybox", root.join("sbin/modprobe"))?;
        host::run(Command::new("cp").arg("-r").arg(kernel.modules()).arg(root.join("lib")))?;
        host::write(&root.join("init"), init, 0o755)?;
        Ok(Self { root, busybox: busybox.to_owned() })
    }

    /// Adds a program of the host to `/usr/bin`, stripped, with its shared libraries.
    pub(crate) fn add_program(&self, program: &Path) -> Result<()> {
        let name = program.file_name().with_context(|| format!("{} is no file", program.display()))?;
        let bin = self.root.join("usr/bin");
        fs::create_dir_all(&bin)?;
        host::run(Command::new("strip").arg("-o").arg(bin.join(name)).arg(program))?;
        let libraries = host::run(Command::new("ldd").arg(program))?;
        for library in libraries.split_whitespace().filter_map(|word| word.strip_prefix('/')) {
            host::copy(&Path::new("/").join(library), &self.root.join(library))?;
        }
        Ok(())
    }

    pub(crate) fn add_file(&self, path: &str, contents: &str) -> Result<()> {
        host::write(&self.root.join(path), contents, 0o644)
    }

    /// Writes the archive, uncompressed, and returns its path.
    pub(crate) fn pack(self) -> Result<PathBuf> {
        let archive = self.root.with_extension("cpio");
        host::run(
            Command::new("sh")
                .args(["-c", r#"find . | "$0" cpio -o -H newc -R 0:0 > "$1""#])
                .args([&self.busybox, &archive])
                .current_dir(&self.root),
        )?;
        Ok(archive)
    }
}
