//! The tools of `cargo xtask dist` and `cargo xtask vm`. Only those commands install them.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use super::{RUST_SRC, Source, Thing, ensure_all};
use crate::architecture::Architecture;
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
const DEBIAN_GUEST: [Thing; 5] = [
    required("rpm", "`rpmbuild` makes the RPM for the upgrade", "rpmbuild"),
    required("curl", "the client fetches the page with it", "curl"),
    required("iputils-ping", "the client measures an outage with it", "ping"),
    required("e2fsprogs", "`mke2fs` makes the guests' disk", "mke2fs"),
    required("mmdebstrap", "it installs Debian on the guests' disk", "mmdebstrap"),
];

/// What `dist` needs.
const DIST: [Thing; 4] = [
    required("lowdown", "it makes a man page of a page of the manual", "lowdown"),
    required("binutils", "`strip` makes the binaries small", "strip"),
    required("dpkg", "`dpkg-deb` makes the Debian package", "dpkg-deb"),
    required("rpm", "`rpmbuild` makes the RPM", "rpmbuild"),
];
const PIP: Thing = required("python3-pip", "it installs Zig", "pip3");
const ZIG: Thing = Thing {
    name: "cargo-zigbuild",
    why: "it links for an old glibc, with Zig",
    required: true,
    without: "",
    source: Source::Zig,
};
const MDBOOK: Thing = Thing {
    name: "mdbook",
    why: "it builds the manual as a book",
    required: true,
    without: "",
    source: Source::MdBook,
};
const MDBOOK_VERSION: &str = "0.5.4";
const LINTIAN: [Thing; 1] = [required("lintian", "it checks the package against Debian's policy", "lintian")];
/// Pinned together, because cargo-zigbuild adapts the linker's arguments to each version of Zig.
const ZIG_WHEELS: [(&str, &str); 2] = [("ziglang", "0.15.2"), ("cargo_zigbuild", "0.22.3")];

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

/// The same for making the packages, and for checking them.
pub(crate) fn ensure_dist(workspace: &Workspace, arch: Architecture, lintian: bool) -> Result<()> {
    ensure_all(workspace, &DIST)?;
    let binutils = match arch {
        Architecture::Amd64 => "binutils-x86-64-linux-gnu",
        Architecture::Arm64 => "binutils-aarch64-linux-gnu",
    };
    ensure_all(workspace, &[required(binutils, "`strip` for that architecture", arch.strip_program())])?;
    if lintian { ensure_all(workspace, &LINTIAN) } else { Ok(()) }
}

/// The same for compiling the standard library.
pub(crate) fn ensure_rust_source(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &[Thing { why: "the standard library is compiled from it", ..RUST_SRC }])
}

/// `cargo zigbuild`, which is installed below the target directory if it is missing.
pub(crate) fn zigbuild(workspace: &Workspace) -> Result<Command> {
    if !has_zig(workspace) && process::find_program("pip3").is_none() {
        ensure_all(workspace, &[PIP])?;
    }
    ensure_all(workspace, &[ZIG])?;
    let tools = zig_directory(workspace);
    let mut command = workspace.cargo_wrapper(tools.join("bin/cargo-zigbuild").into());
    command.arg("zigbuild").env("CARGO_ZIGBUILD_ZIG_PATH", tools.join("ziglang/zig"));
    Ok(command)
}

fn zig_directory(workspace: &Workspace) -> PathBuf {
    workspace.target().join("tools/zig")
}

pub(super) fn has_zig(workspace: &Workspace) -> bool {
    let tools = zig_directory(workspace);
    ZIG_WHEELS.iter().all(|(name, version)| tools.join(format!("{name}-{version}.dist-info")).is_dir())
}

pub(super) fn install_zig(workspace: &Workspace) -> Command {
    let mut command = workspace.program("pip3");
    command.args(["install", "--upgrade", "--only-binary=:all:", "--target"]).arg(zig_directory(workspace));
    command.args(ZIG_WHEELS.map(|(name, version)| format!("{name}=={version}")));
    command
}

/// mdBook, which is installed below the target directory if it is missing.
pub(crate) fn mdbook(workspace: &Workspace) -> Result<Command> {
    ensure_all(workspace, &[MDBOOK])?;
    Ok(Command::new(mdbook_directory(workspace).join("bin/mdbook")))
}

fn mdbook_directory(workspace: &Workspace) -> PathBuf {
    workspace.target().join(format!("tools/mdbook-{MDBOOK_VERSION}"))
}

pub(super) fn has_mdbook(workspace: &Workspace) -> bool {
    mdbook_directory(workspace).join("bin/mdbook").exists()
}

pub(super) fn install_mdbook(workspace: &Workspace) -> Command {
    let mut command = workspace.cargo();
    // Optimising it takes longer than it ever runs.
    command.args([
        "install",
        "mdbook",
        "--version",
        MDBOOK_VERSION,
        "--locked",
        "--debug",
        "--no-default-features",
    ]);
    command.args(["--features", "search", "--root"]).arg(mdbook_directory(workspace));
    command
}
