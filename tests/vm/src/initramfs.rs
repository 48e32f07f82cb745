//! The initial RAM file system of a guest: busybox, kernel modules and an init script.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::apt_state::AptState;
use crate::cache::CacheDirectory;
use crate::host;
use crate::kernel::GuestKernel;
use crate::platform::GuestPlatform;

/// A static busybox. It is not installed, because it would replace the host's busybox package.
pub(crate) fn busybox(cache: &CacheDirectory, platform: GuestPlatform) -> Result<PathBuf> {
    let dir = cache.entry(&platform.entry_name("busybox"), (), |dir| {
        AptState::open(cache, platform)?.unpack(&["busybox-static"], dir)
    })?;
    let files = ["bin/busybox", "usr/bin/busybox"].map(|file| dir.join(file));
    files.into_iter().find(|file| file.exists()).context("busybox-static has no busybox")
}

/// The files of an initramfs before they are packed.
#[derive(Debug)]
pub(crate) struct InitramfsTree {
    root: PathBuf,
    /// Runs on the host, and packs the archive.
    busybox: PathBuf,
}

impl InitramfsTree {
    pub(crate) fn new(
        cache: &CacheDirectory,
        scratch: &Path,
        kernel: &GuestKernel,
        init: &str,
    ) -> Result<Self> {
        let root = scratch.join("initramfs");
        for dir in ["dev", "proc", "sys", "run", "tmp", "lib", "sbin", "var/lib"] {
            fs::create_dir_all(root.join(dir))?;
        }
        host::copy(&busybox(cache, kernel.platform)?, &root.join("bin/busybox"))?;
        symlink("busybox", root.join("bin/sh"))?;
        // The kernel loads modules on demand by this path.
        symlink("../bin/busybox", root.join("sbin/modprobe"))?;
        host::run(Command::new("cp").arg("-r").arg(kernel.modules()).arg(root.join("lib")))?;
        host::write(&root.join("init"), init, 0o755)?;
        Ok(Self { root, busybox: busybox(cache, GuestPlatform::Debian12)? })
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

    /// Adds an arm64 program to `/usr/bin`. The host's ldd cannot read it, so it gets the whole C library.
    pub(crate) fn add_arm64_program(&self, cache: &CacheDirectory, program: &Path) -> Result<()> {
        let name = program.file_name().with_context(|| format!("{} is no file", program.display()))?;
        let platform = GuestPlatform::Arm64;
        let libc = cache.entry(&platform.entry_name("libc"), (), |dir| {
            AptState::open(cache, platform)?.unpack(&["libc6", "libgcc-s1"], dir)
        })?;
        host::run(Command::new("cp").arg("-a").arg(libc.join("lib")).arg(&self.root))?;
        host::copy(program, &self.root.join("usr/bin").join(name))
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
