//! `cargo xtask setup`: what this project needs of a machine, as one table, and how each thing gets there.
//!
//! Every thing is looked for first; only what is missing is installed, and the last words are one line for
//! each. Where all is there it costs a few milliseconds, so every other command runs it first by itself.
//!
//! Deliberately not here: a Rust toolchain and a C linker (without them this program would not exist),
//! cargo-deny (`verify` says how to get it), and any change to the machine's configuration.

mod bpf_linker;
pub(crate) mod packaging;
mod promtool;
mod services;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;

use self::packaging::{has_mdbook, has_zig, install_mdbook, install_zig};
use crate::process::{self, Workspace};

/// One thing that a machine needs.
struct Thing {
    name: &'static str,
    /// What it is for, in words for whoever wonders why it is being installed.
    why: &'static str,
    /// Without it nothing works. Else the project builds and runs, and says what it does without.
    required: bool,
    /// What there is not until then, if it is not required.
    without: &'static str,
    source: Source,
}

/// Where a thing comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// A component of the pinned toolchain; this file of it, below the toolchain's folder, shows that it is there.
    Rustup { file: &'static str },
    /// The linker for kernel programs, compiled from the crate registry.
    BpfLinker,
    /// Zig and cargo-zigbuild, from PyPI.
    Zig,
    /// mdBook, compiled from the crate registry.
    MdBook,
    /// promtool, unpacked from a Debian package.
    Promtool,
    /// A Debian package; the program shows that it is there where there is no dpkg to ask.
    Debian { program: &'static str },
}

const RUST_SRC: Thing = Thing {
    name: "rust-src",
    why: "the kernel programs compile Rust's `core` for the BPF target",
    required: true,
    without: "",
    source: Source::Rustup { file: "lib/rustlib/src/rust/library/core/Cargo.toml" },
};

/// What the lints need.
const LINTERS: [Thing; 3] = [
    RUST_SRC,
    Thing {
        name: "rustfmt",
        why: "`verify` checks the format, `fix` repairs it",
        required: false,
        without: "`verify` and `fix` fail",
        source: Source::Rustup { file: "bin/rustfmt" },
    },
    Thing {
        name: "clippy",
        why: "`verify` checks the lints, `fix` repairs what it can",
        required: false,
        without: "`verify` and `fix` fail",
        source: Source::Rustup { file: "bin/cargo-clippy" },
    },
];

/// What it takes to compile the kernel programs, after a change of their sources and for earlier releases.
const BPF_TOOLS: [Thing; 2] = [
    RUST_SRC,
    Thing {
        name: "bpf-linker",
        why: "links the kernel programs",
        required: true,
        without: "",
        source: Source::BpfLinker,
    },
];

/// What a lab needs.
const THINGS: [Thing; 3] = [
    Thing {
        name: "iproute2",
        why: "tests and bench change interfaces and addresses of the lab's nodes with `ip`",
        required: true,
        without: "",
        source: Source::Debian { program: "ip" },
    },
    Thing {
        name: "mount",
        why: "tests mount a BPF file system of their own",
        required: true,
        without: "",
        source: Source::Debian { program: "mount" },
    },
    Thing {
        name: "util-linux",
        why: "tests take rights away with `setpriv` and `prlimit`, and make hogs with `chrt`",
        required: true,
        without: "",
        source: Source::Debian { program: "setpriv" },
    },
];

/// What every test run needs. None of these packages has a server.
const TEST_TOOLS: [Thing; 7] = [
    tool("tmux", "tests read the screens of `top` and `mon` through it", "tmux"),
    tool("e2fsprogs", "tests make disks fail with `mkfs.ext4` and `chattr`", "chattr"),
    tool("xfsprogs", "a test fills an XFS file system", "mkfs.xfs"),
    tool("procps", "tests find processes and set sysctls of the lab's nodes", "sysctl"),
    tool("tzdata", "tests of calendar rules name time zones", "zdump"),
    tool("nftables", "a firewall blocks the ring's port in the tests", "nft"),
    tool("iputils-ping", "tests reach link-local addresses with it", "ping"),
];

const fn tool(name: &'static str, why: &'static str, program: &'static str) -> Thing {
    Thing { without: "the tests that use it cannot run", ..agents(name, why, program) }
}

/// What tests of agents need beside these: the real agents, and what they look after.
const AGENTS: [Thing; 21] = [
    agents("resource-agents", "tests run the OCF agents themselves", "ocf-tester"),
    agents("fence-agents", "tests run `fence_dummy`, and read the metadata of all others", "fence_dummy"),
    agents("pacemaker-cli-utils", "placements are compared with those of `crm_simulate`", "crm_simulate"),
    agents("nginx-light", "what an OCF agent looks after in the tests", "nginx"),
    agents("postgresql", "what an OCF agent looks after in the tests", "pg_lsclusters"),
    agents("redis-server", "what an OCF agent promotes in the tests", "redis-server"),
    agents("resource-agents-paf", "a second agent for PostgreSQL in the tests", "pacemakerd"),
    agents("mariadb-server", "what an OCF agent promotes in the tests", "mariadbd"),
    agents("bc", "the agent for MariaDB compares positions with it", "bc"),
    agents("systemd", "its units are resources in the tests", "systemctl"),
    agents("dbus-daemon", "the bus of systemd, played or real", "dbus-daemon"),
    agents("dbus", "the system bus of lab nodes that boot systemd", "dbus-daemon"),
    agents("libpam-systemd", "`su` opens login sessions on those nodes, as on a server", "loginctl"),
    agents("openssh-server", "the commands for routine jobs log in to those nodes", "sshd"),
    agents("conntrackd", "a test follows the page for a firewall pair", "conntrackd"),
    agents("frr", "tests follow the page for BGP", "vtysh"),
    agents("kmod", "an OCF agent asks it for file systems", "modprobe"),
    agents("curl", "an OCF agent asks nginx with it", "curl"),
    agents("chromium", "a test renders the benchmark's page", "chromium"),
    agents("python3", "a service that tests run", "python3"),
    Thing {
        name: "promtool",
        why: "tests check the metrics and the alert rules with it",
        required: false,
        without: "those tests are skipped, and fail with CI=true",
        source: Source::Promtool,
    },
];

const fn agents(name: &'static str, why: &'static str, program: &'static str) -> Thing {
    let without = "tests of agents are skipped, and fail with CI=true";
    Thing { name, why, required: false, without, source: Source::Debian { program } }
}

/// Corosync and its clients, which the tests run inside lab nodes.
const CLUSTER_STACK: [Thing; 14] = [
    stack("corosync", "its tools are clients in the tests; benchmarks compare with it", "corosync"),
    stack("pacemaker", "tests run it on Ringbeat", "pacemakerd"),
    stack("pacemaker-resource-agents", "Pacemaker promotes its `Stateful` in the tests", "pacemakerd"),
    stack("pcs", "tests administer a cluster with it", "pcs"),
    stack("libqb-tools", "`corosync-blackbox` needs it", "qb-blackbox"),
    stack("corosync-notifyd", "a client in the tests", "corosync-notifyd"),
    stack("corosync-qdevice", "a quorum device decides a split in the tests", "corosync-qdevice"),
    stack("corosync-qnetd", "the server of that quorum device", "corosync-qnetd"),
    library("libcpg-dev"),
    library("libcmap-dev"),
    library("libcfg-dev"),
    library("libquorum-dev"),
    library("libvotequorum-dev"),
    library("libsam-dev"),
];

const fn stack(name: &'static str, why: &'static str, program: &'static str) -> Thing {
    let without = "tests of Corosync's clients are skipped, and fail with CI=true";
    Thing { name, why, required: false, without, source: Source::Debian { program } }
}

const fn library(name: &'static str) -> Thing {
    stack(name, "tests compile C clients against it", "corosync")
}

/// The other engines, which `bench peers` runs inside lab nodes.
const PEERS: [Thing; 3] =
    [peer("iptables", "iptables"), peer("keepalived", "keepalived"), peer("bird2", "bird")];

const fn peer(name: &'static str, program: &'static str) -> Thing {
    let without = "`bench peers` needs --engines, and its test is skipped, or fails with CI=true";
    Thing { without, ..stack(name, "`bench peers` compares with it", program) }
}

/// What the fuzzer needs beside these: whoever does not fuzz does without it.
const FUZZING: [Thing; 1] = [Thing {
    name: "g++",
    why: "libFuzzer is written in C++",
    required: true,
    without: "",
    source: Source::Debian { program: "g++" },
}];

/// How things stand with one thing, at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
enum State {
    There,
    Installed,
    ToDo { command: String, reason: String },
}

/// A line of the result.
#[derive(Serialize)]
struct Outcome {
    name: &'static str,
    why: &'static str,
    required: bool,
    #[serde(skip)]
    without: &'static str,
    #[serde(flatten)]
    state: State,
}

impl Outcome {
    fn is_missing(&self) -> bool {
        matches!(self.state, State::ToDo { .. })
    }

    fn line(&self) -> String {
        match &self.state {
            State::There => format!("{:<19} there", self.name),
            State::Installed => format!("{:<19} installed", self.name),
            State::ToDo { command, reason } => {
                let without =
                    if self.required { String::new() } else { format!("; until then {}", self.without) };
                format!("{:<19} to do: {command}  ({reason}{without})", self.name)
            }
        }
    }
}

/// The command itself: tells about everything. False if something that is required is missing.
pub(crate) fn run(workspace: &Workspace, as_json: bool) -> Result<bool> {
    let mut outcomes = bring(workspace, &THINGS)?;
    outcomes.extend(bring(workspace, &LINTERS)?);
    outcomes.extend(bring(workspace, &TEST_TOOLS)?);
    outcomes.extend(bring(workspace, &AGENTS)?);
    outcomes.extend(bring(workspace, &CLUSTER_STACK)?);
    outcomes.extend(bring(workspace, &PEERS)?);
    let complete = !outcomes.iter().any(|outcome| outcome.required && outcome.is_missing());
    if as_json {
        let value = serde_json::json!({ "complete": complete, "things": outcomes });
        println!("{value:#}");
    } else {
        outcomes.iter().for_each(|outcome| println!("{}", outcome.line()));
    }
    Ok(complete)
}

/// The same before another command: silent where all is there, and an error where it cannot go on. Says all
/// on the standard error, because the standard output belongs to that command.
pub(crate) fn ensure(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &THINGS)
}

/// The same for the lints.
pub(crate) fn ensure_linting(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &LINTERS)
}

/// The same for compiling the kernel programs.
pub(crate) fn ensure_bpf(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &BPF_TOOLS)
}

/// The same for `cargo xtask test`, which installs no server. Without root, the tests that need these are skipped.
pub(crate) fn ensure_test_tools(workspace: &Workspace) -> Result<()> {
    if is_root() {
        ensure(workspace)?;
    }
    ensure_all(workspace, &TEST_TOOLS)
}

/// The same for the servers and agents of `cargo xtask test --all`.
pub(crate) fn ensure_testing(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &AGENTS)?;
    ensure_all(workspace, &CLUSTER_STACK)?;
    ensure_all(workspace, &PEERS)
}

/// The same for what only the fuzzer needs.
pub(crate) fn ensure_fuzzing(workspace: &Workspace) -> Result<()> {
    ensure_all(workspace, &FUZZING)
}

fn ensure_all(workspace: &Workspace, things: &[Thing]) -> Result<()> {
    let outcomes = bring(workspace, things)?;
    for outcome in outcomes.iter().filter(|outcome| outcome.state != State::There) {
        eprintln!("{}", outcome.line());
    }
    if outcomes.iter().any(|outcome| outcome.required && outcome.is_missing()) {
        bail!("something that is required is missing: do what the lines above say, then run this again");
    }
    Ok(())
}

/// Looks for everything, installs what is missing, and tells how each thing stands.
fn bring(workspace: &Workspace, things: &[Thing]) -> Result<Vec<Outcome>> {
    let channel = pinned_channel(workspace)?;
    let packages = Packages::ask(workspace, things);
    let toolchain = toolchain(workspace);
    let is_there = |thing: &Thing| match thing.source {
        Source::Rustup { file } => has_file(toolchain.as_deref(), file),
        Source::BpfLinker => bpf_linker::is_there(workspace),
        Source::Zig => has_zig(workspace),
        Source::MdBook => has_mdbook(workspace),
        Source::Promtool => promtool::is_there(workspace),
        Source::Debian { program } => packages.has(thing.name, program),
    };
    let (there, missing): (Vec<&Thing>, Vec<&Thing>) = things.iter().partition(|thing| is_there(thing));
    let mut states: Vec<(&Thing, State)> = there.into_iter().map(|thing| (thing, State::There)).collect();

    let (debian, rust): (Vec<&Thing>, Vec<&Thing>) =
        missing.into_iter().partition(|thing| matches!(thing.source, Source::Debian { .. }));
    states.extend(install_packages(workspace, &debian));
    for thing in rust {
        let state = match thing.source {
            Source::Rustup { file } => {
                let command = rustup_add(workspace, &channel, thing.name);
                install(thing, command, || has_file(toolchain.as_deref(), file))
            }
            Source::Zig => install(thing, install_zig(workspace), || has_zig(workspace)),
            Source::MdBook => install(thing, install_mdbook(workspace), || has_mdbook(workspace)),
            Source::Promtool => {
                install(thing, promtool::installer(workspace), || promtool::is_there(workspace))
            }
            _ => install(thing, bpf_linker::installer(workspace)?, || bpf_linker::is_there(workspace)),
        };
        states.push((thing, state));
    }
    // In the order of the table, however the work was grouped.
    Ok(things
        .iter()
        .filter_map(|thing| {
            let (_, state) = states.iter().find(|(other, _)| other.name == thing.name)?;
            Some(Outcome {
                name: thing.name,
                why: thing.why,
                required: thing.required,
                without: thing.without,
                state: state.clone(),
            })
        })
        .collect())
}

/// Runs one installer, then believes only another look.
fn install(thing: &Thing, mut installer: Command, is_there: impl FnOnce() -> bool) -> State {
    eprintln!("installing {}: {}", thing.name, thing.why);
    let result = process::with_progress(thing.name, &mut installer);
    if is_there() {
        return State::Installed;
    }
    State::ToDo { command: words(&installer), reason: reason(result) }
}

/// Installs all missing Debian packages at once.
fn install_packages<'a>(workspace: &Workspace, missing: &[&'a Thing]) -> Vec<(&'a Thing, State)> {
    if missing.is_empty() {
        return Vec::new();
    }
    let result = apt_get(workspace, missing);
    let packages = Packages::ask(workspace, missing.iter().copied());
    let reason = reason(result);
    let state_of = |thing: &Thing| {
        let Source::Debian { program } = thing.source else { return State::There };
        if packages.has(thing.name, program) {
            return State::Installed;
        }
        let command = format!("apt-get update && apt-get install -y --no-install-recommends {}", thing.name);
        State::ToDo { command, reason: reason.clone() }
    };
    missing.iter().map(|thing| (*thing, state_of(thing))).collect()
}

fn apt_get(workspace: &Workspace, missing: &[&Thing]) -> Result<()> {
    if process::find_program("apt-get").is_none() {
        bail!("no apt-get here: install what gives you these programs");
    }
    if !is_root() {
        bail!("not root");
    }
    for thing in missing {
        eprintln!("installing {}: {}", thing.name, thing.why);
    }
    let command = || {
        let mut command = workspace.program("apt-get");
        // Somebody else may be installing: wait for the lock, but not for ever.
        command.env("DEBIAN_FRONTEND", "noninteractive").args(["-o", "DPkg::Lock::Timeout=120"]);
        command
    };
    process::with_progress("apt-get update", command().arg("update"))
        .context("apt-get update failed (is the package registry reachable?)")?;
    let names = missing.iter().map(|thing| thing.name);
    process::with_progress(
        "apt-get install",
        services::suppress(workspace, &mut command())?
            .args(["install", "-y", "--no-install-recommends", "--no-remove"])
            .args(names),
    )
    .context("apt-get install failed")
}

/// The pinned toolchain's name, from the file that pins it.
pub(crate) fn pinned_channel(workspace: &Workspace) -> Result<String> {
    let path = workspace.root().join("rust-toolchain.toml");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    channel_of(&text).with_context(|| format!("{} names no channel", path.display()))
}

/// One key of one small file of our own: not worth a TOML parser in the crate that must compile first.
fn channel_of(toml: &str) -> Option<String> {
    let value =
        toml.lines().find_map(|line| line.trim().strip_prefix("channel")?.trim().strip_prefix('='))?;
    value.split('"').nth(1).map(str::to_string)
}

/// The folder of the toolchain that compiles this.
pub(crate) fn toolchain(workspace: &Workspace) -> Option<PathBuf> {
    let sysroot = process::output_of(workspace.program("rustc").args(["--print", "sysroot"]))?;
    Some(PathBuf::from(sysroot.trim()))
}

fn has_file(toolchain: Option<&Path>, file: &str) -> bool {
    toolchain.is_some_and(|toolchain| toolchain.join(file).is_file())
}

fn rustup_add(workspace: &Workspace, channel: &str, component: &str) -> Command {
    let mut command = workspace.program("rustup");
    command.args(["component", "add", component, "--toolchain", channel]);
    command
}

/// Which Debian packages are installed; without dpkg, which programs can be found.
enum Packages {
    Dpkg(BTreeSet<String>),
    NoDpkg,
}

impl Packages {
    fn ask<'a>(workspace: &Workspace, things: impl IntoIterator<Item = &'a Thing>) -> Self {
        if process::find_program("dpkg-query").is_none() {
            return Self::NoDpkg;
        }
        // Its exit status says only that some are unknown, which is just what we want to learn.
        let names = things.into_iter().filter(|thing| matches!(thing.source, Source::Debian { .. }));
        let output = workspace
            .program("dpkg-query")
            .args(["-W", "-f", "${Package} ${db:Status-Status}\\n"])
            .args(names.map(|thing| thing.name))
            .output();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        Self::Dpkg(installed_of(&text.unwrap_or_default()))
    }

    fn has(&self, package: &str, program: &str) -> bool {
        match self {
            Self::Dpkg(installed) => installed.contains(package),
            Self::NoDpkg => process::find_program(program).is_some(),
        }
    }
}

/// Removed packages whose configuration is left behind are known to dpkg too: only `installed` counts.
fn installed_of(listing: &str) -> BTreeSet<String> {
    listing.lines().filter_map(|line| line.strip_suffix(" installed")).map(str::to_string).collect()
}

/// The effective user, as the kernel tells it.
fn is_root() -> bool {
    fs::read_to_string("/proc/self/status").is_ok_and(|status| {
        let uids = status.lines().find_map(|line| line.strip_prefix("Uid:"));
        uids.and_then(|uids| uids.split_whitespace().nth(1)) == Some("0")
    })
}

/// Why an installation did not help: its own last words, on one line.
fn reason(result: Result<()>) -> String {
    match result {
        Ok(()) => "the installer ran, and it is still not there".to_string(),
        Err(error) => {
            let text = format!("{error:#}");
            let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            let first = lines.next().unwrap_or_default().to_string();
            match lines.next_back() {
                Some(last) => format!("{first}: {last}"),
                None => first,
            }
        }
    }
}

/// A command as one would type it.
fn words(command: &Command) -> String {
    let program = Path::new(command.get_program());
    let name = program.file_name().unwrap_or(command.get_program());
    std::iter::once(name)
        .chain(command.get_args())
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_channel_is_read_from_the_pin() {
        let toml = "[toolchain]\nchannel = \"1.95.0\"\ncomponents = [\"rustfmt\"]\n";
        assert_eq!(channel_of(toml).as_deref(), Some("1.95.0"));
        assert_eq!(channel_of("[toolchain]\n"), None);
    }

    #[test]
    fn only_whole_packages_count_as_installed() {
        let listing = "ethtool config-files\niproute2 installed\nprocps not-installed\n";
        assert_eq!(installed_of(listing).into_iter().collect::<Vec<_>>(), ["iproute2"]);
    }

    #[test]
    fn each_thing_gets_one_line() {
        let state = State::ToDo { command: "rustup component add rust-src".into(), reason: "offline".into() };
        let without = "there are no kernel programs";
        let outcome = Outcome { name: "rust-src", why: "", required: false, without, state };
        assert_eq!(
            outcome.line(),
            "rust-src            to do: rustup component add rust-src  \
             (offline; until then there are no kernel programs)"
        );
        let outcome = Outcome { name: "ethtool", why: "", required: true, without: "", state: State::There };
        assert_eq!(outcome.line(), "ethtool             there");
    }

    #[test]
    fn a_reason_is_one_line() {
        let error = anyhow::anyhow!("exit status: 100\n    Reading\n    E: Unable to locate package\n");
        assert_eq!(reason(Err(error)), "exit status: 100: E: Unable to locate package");
    }

    #[test]
    fn the_json_names_the_state() {
        let outcome =
            Outcome { name: "ethtool", why: "links", required: true, without: "", state: State::Installed };
        let value = serde_json::to_value(outcome).expect("plain values");
        assert_eq!(value["state"], "installed");
        assert_eq!(value["name"], "ethtool");
    }

    #[test]
    fn what_is_not_required_says_what_there_is_without_it() {
        for thing in THINGS.iter().chain(&LINTERS).chain(&AGENTS).chain(&CLUSTER_STACK).chain(&PEERS) {
            assert_eq!(thing.required, thing.without.is_empty(), "{}", thing.name);
        }
    }
}
