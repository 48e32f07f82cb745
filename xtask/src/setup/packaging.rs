//! The tools of `cargo xtask dist` and `cargo xtask vm`. Only those commands install them.

use std::process::Command;

use anyhow::Result;

use super::{Source, Thing, ensure_all};
use crate::process::{self, Workspace};

/// What it takes to boot a guest. QEMU, busybox and the kernels are unpacked below the target directory instead.
const GUEST: [Thing; 5] = [
    required("binutils", "`strip` makes the binaries small", "strip"),
    required("iproute2", "guests get `ip` and `tc`, and their network is made with `ip`", "ip"),
    required("kmod", "`depmod` indexes the modules of a guest's kernel", "depmod"),
    required("util-linux", "`setpriv` ends QEMU with the tests, `unshare` isolates its network", "setpriv"),
    required("xz-utils", "kernel modules and packages are compressed with it", "xz"),
];

/// What the Debian guests need in addition.
const DEBIAN_GUEST: [Thing; 3] = [
    required("curl", "the client fetches the page with it", "curl"),
    required("e2fsprogs", "`mke2fs` makes the guests' disk", "mke2fs"),
    required("mmdebstrap", "it installs Debian on the guests' disk", "mmdebstrap"),
];

/// What `dist` needs.
const DIST: [Thing; 4] = [
    required("binutils", "`strip` makes the binaries small", "strip"),
    required("dpkg-dev", "`dpkg-shlibdeps` finds the package's dependencies", "dpkg-shlibdeps"),
    required("xz-utils", "the package is compressed with it", "xz"),
    Thing {
        name: "cargo-deb",
        why: "it makes the package",
        required: true,
        without: "",
        source: Source::CargoDeb,
    },
];
const LINTIAN: [Thing; 1] = [required("lintian", "it checks the package against Debian's policy", "lintian")];
/// The version that the package's metadata was tested with.
const CARGO_DEB_VERSION: &str = "3.8.0";

const fn required(name: &'static str, why: &'static str, program: &'static str) -> Thing {
    Thing { name, why, required: true, without: "", source: Source::Debian { program } }
}

/// Installs what booting a guest needs.
pub(crate) fn ensure_guest(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &GUEST)
}

/// The same for guests with a whole Debian system.
pub(crate) fn ensure_debian_guest(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &DEBIAN_GUEST)
}

/// The same for making the package, and for checking it.
pub(crate) fn ensure_dist(workspace: &Workspace, lintian: bool) -> Result<()> {
    ensure_all(workspace, &DIST)?;
    if lintian { ensure_all(workspace, &LINTIAN) } else { Ok(()) }
}

pub(super) fn has_cargo_deb(workspace: &Workspace) -> bool {
    let said = process::output_of(workspace.cargo().args(["deb", "--version"]));
    said.is_some_and(|said| said.split_whitespace().last() == Some(CARGO_DEB_VERSION))
}

pub(super) fn install_cargo_deb(workspace: &Workspace) -> Command {
    let mut command = workspace.cargo();
    // Optimising it would take longer than it ever runs.
    command.args(["install", "cargo-deb", "--version", CARGO_DEB_VERSION, "--locked", "--force", "--debug"]);
    command
}
