//! The project's own commands: `cargo xtask setup`, `build`, `test`, `sim`, `fuzz`, `demo`, `lab`, `bench`, `verify`, `fix`, `tidy`.
//!
//! This crate is the first thing that compiles on a fresh machine, so it depends on nothing but argument
//! parsing, errors and JSON. It only starts other programs and reads what they say: what a lab, a demo or a
//! measurement *is* stands in `tests/lab`.
//!
//! Deliberately not here: anything that opens a socket, a namespace or a kernel program.

mod architecture;
mod bpf;
mod dist;
mod fuzz;
mod links;
mod old_releases;
mod process;
mod real_cluster;
mod setup;
mod sim;
mod sources;
mod suite;
mod tidy;
mod verify;
mod vm;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand, ValueEnum};

use crate::process::{Profile, Workspace};

/// The project's own commands.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Bring this machine to where everything builds and runs; changes nothing where all is there
    Setup {
        /// How to print the result
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Build the daemon, the command and the lab
    Build {
        /// Accepted for habit's sake: the build is always a release build
        #[arg(long)]
        release: bool,
        /// Build the previous release from git history instead, for the upgrade tests
        #[arg(long)]
        old_releases: bool,
        /// Also the end-to-end tests, for `target/release/ringbeat-lab e2e`
        #[arg(long, conflicts_with = "old_releases")]
        e2e: bool,
    },
    /// Compile the BPF programs into ebpf/object, after a change in ebpf/ or common/
    Bpf,
    /// Real nodes on this machine: `lab up`, `lab kill n2`, `lab down`, … (arguments go to the lab)
    #[command(disable_help_flag = true)]
    Lab(Passed),
    /// Three nodes, some faults, and how fast each was told (arguments go to the lab)
    #[command(disable_help_flag = true)]
    Demo(Passed),
    /// Measure: `bench peers`, `detect`, `failover`, `commands`, `ring`, `soak`, `scale`, `calm` or `datapath` (arguments go to the lab)
    #[command(disable_help_flag = true)]
    Bench(Passed),
    /// Run the simulator, the quick tests and the main end-to-end tests; --all and --full add more
    Test(suite::TestArgs),
    /// One phase of `test`, which runs this in a sandbox
    #[command(hide = true)]
    TestWorker(suite::worker::WorkerArgs),
    /// Run, list or repeat end-to-end tests (arguments go to the lab)
    #[command(disable_help_flag = true)]
    E2e(Passed),
    /// Compare resource management with Pacemaker's (arguments go to the lab)
    #[command(disable_help_flag = true)]
    Twin(Passed),
    /// Simulate clusters and rings, a history for each seed, until one goes wrong
    Sim(sim::SimArgs),
    /// Look for inputs that make a way in panic or hang, until the time is over
    Fuzz(fuzz::FuzzArgs),
    /// Compare the planner with Pacemaker's scheduler suite (arguments go to tests/conformance)
    #[command(disable_help_flag = true)]
    Conformance(Passed),
    /// The gate: format, lints, tidy, links, docs, licences; changes no file
    Verify,
    /// Repair what can be repaired: lints, then format
    Fix,
    /// The project's own rules over its own files
    Tidy,
    /// Make the Debian package, the RPM and the tarball, in target/dist
    Dist(dist::DistArgs),
    /// Test in virtual machines with Debian's kernels (arguments go to tests/vm)
    #[command(disable_help_flag = true)]
    Vm(Passed),
}

impl Verb {
    fn disturbs_a_cluster(&self) -> bool {
        match self {
            Self::Setup { .. } | Self::Test(_) => true,
            Self::Demo(passed)
            | Self::Bench(passed)
            | Self::E2e(passed)
            | Self::Twin(passed)
            | Self::Vm(passed) => !passed.has_any(&["-h", "--help", "--list"]),
            Self::Lab(passed) => passed.has_any(&["up"]),
            _ => false,
        }
    }
}

/// Arguments for another program, passed on as they are, `--help` and `-o json` included.
#[derive(Debug, clap::Args)]
struct Passed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGS")]
    args: Vec<OsString>,
}

impl Passed {
    /// Whether one of the words is an argument, or the value in `--option=word`.
    fn has_any(&self, words: &[&str]) -> bool {
        self.args
            .iter()
            .take_while(|arg| *arg != "--")
            .filter_map(|arg| arg.to_str()?.rsplit('=').next())
            .any(|arg| words.contains(&arg))
    }
}

/// How a result is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Lines for people and for grep
    #[default]
    Text,
    /// One JSON value
    Json,
}

fn main() -> ExitCode {
    if let Some(error) = fuzz::compile_instead() {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    match run(Arguments::parse().verb) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Does one command. `Ok(false)` means that it ran to its end and already said what is wrong.
fn run(verb: Verb) -> Result<bool> {
    let workspace = Workspace::find()?;
    if verb.disturbs_a_cluster() {
        real_cluster::refuse()?;
    }
    if verb.disturbs_a_cluster() && matches!(verb, Verb::Bench(_) | Verb::E2e(_) | Verb::Twin(_)) {
        suite::remove_demo_lab(&workspace);
    }
    match verb {
        Verb::Setup { output } => setup::run(&workspace, output == Output::Json),
        Verb::Build { old_releases: true, .. } => old_releases::build(&workspace).map(|()| true),
        Verb::Build { e2e, .. } => {
            bpf::refresh(&workspace)?;
            let more: &[&str] = if e2e { process::E2E_PROGRAMS } else { &[] };
            process::build(&workspace, Profile::Release, more).map(|()| true)
        }
        Verb::Bpf => bpf::write(&workspace).map(|()| true),
        Verb::Lab(passed) => lab(&workspace, "lab", &passed.args),
        Verb::Demo(passed) => lab(&workspace, "demo", &passed.args),
        Verb::Bench(passed) if passed.has_any(&["wall-clock"]) => {
            eprintln!("this scenario sets the clock, so it runs in an emulated guest, with virtual time");
            // Loops that keep the core awake would keep the guest from skipping idle time.
            let cold = Some("--cold").filter(|flag| !passed.has_any(&[flag]));
            let prefix = ["lab", "--", "bench"].into_iter().chain(cold).map(OsString::from);
            vm::run(&workspace, &prefix.chain(passed.args).collect::<Vec<_>>())
        }
        Verb::Bench(passed) => lab(&workspace, "bench", &passed.args),
        Verb::E2e(passed) => lab(&workspace, "e2e", &passed.args),
        Verb::Twin(passed) => lab(&workspace, "twin", &passed.args),
        Verb::Test(args) => suite::run(&workspace, &args),
        Verb::TestWorker(args) => suite::worker::run(&workspace, &args),
        Verb::Sim(args) => sim::run(&workspace, &args),
        Verb::Fuzz(args) => fuzz::run(&workspace, &args),
        Verb::Conformance(passed) => {
            // It runs where the user stands, because its first argument is a path.
            let mut cargo = workspace.cargo();
            cargo.current_dir(std::env::current_dir()?).args([
                "run",
                "--locked",
                "--release",
                "--manifest-path",
            ]);
            cargo.arg(workspace.root().join("tests/conformance/Cargo.toml")).arg("--").args(&passed.args);
            Err(process::hand_over(&mut cargo))
        }
        Verb::Verify => {
            setup::ensure_linting(&workspace)?;
            verify::run(&workspace)
        }
        Verb::Fix => {
            setup::ensure_linting(&workspace)?;
            verify::fix(&workspace)
        }
        Verb::Tidy => tidy::run(&workspace),
        Verb::Dist(args) => dist::run(&workspace, &args),
        Verb::Vm(passed) => vm::run(&workspace, &passed.args),
    }
}

/// Hands over to the lab's binary; returns only if that cannot be started.
fn lab(workspace: &Workspace, verb: &str, args: &[OsString]) -> Result<bool> {
    setup::ensure(workspace)?;
    let needs_others = ["--pacemaker", "pacemaker", "corosync", "cpg", "libcpg", "blips", "ocf"];
    let is_other = |arg: &OsString| {
        needs_others.iter().any(|word| arg == word)
            || verb == "bench" && (arg == "peers" || arg == "regression")
    };
    if verb == "e2e" {
        setup::ensure_test_tools(workspace)?;
    } else if verb == "twin" || args.iter().take_while(|arg| *arg != "--").any(is_other) {
        real_cluster::refuse()?;
        setup::ensure_testing(workspace)?;
    }
    bpf::refresh(workspace)?;
    let profile = if verb == "bench" { Profile::Release } else { Profile::Dev };
    let more: &[&str] = match verb {
        "e2e" | "twin" => process::E2E_PROGRAMS,
        // A configuration with a watchdog needs the daemon that accepts a stand-in.
        "lab" if args.iter().any(|arg| arg == "up") => &["ringbeatd-lab"],
        _ => &[],
    };
    process::build(workspace, profile, more)?;
    if verb == "bench" && args.iter().any(|arg| arg == "regression") {
        old_releases::build(workspace)?;
    }
    if verb == "e2e" && suite::needs_optimized_daemon(workspace, args) {
        process::build_optimized_daemon(workspace)?;
    }
    Err(process::hand_over(workspace.lab(profile).arg(verb).args(args)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(line: &[&str]) -> Vec<OsString> {
        match Arguments::try_parse_from(line).expect("parses").verb {
            Verb::Lab(passed) | Verb::Demo(passed) | Verb::Bench(passed) => passed.args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn lab_arguments_pass_through_untouched() {
        assert_eq!(passed(&["xtask", "lab", "--help"]), ["--help"]);
        assert_eq!(passed(&["xtask", "demo", "-o", "json"]), ["-o", "json"]);
        assert_eq!(passed(&["xtask", "demo"]), [""; 0]);
        assert_eq!(
            passed(&["xtask", "lab", "exec", "n1", "--", "ip", "-o", "addr"]),
            ["exec", "n1", "--", "ip", "-o", "addr"]
        );
        assert_eq!(
            passed(&["xtask", "bench", "detect", "--scenario", "kill", "-h"]),
            ["detect", "--scenario", "kill", "-h"]
        );
    }

    /// The `cargo xtask` commands of a page: after a backtick, or where a line begins.
    fn shown(text: &str) -> Vec<Vec<&str>> {
        let pieces = text.lines().flat_map(|line| line.split('`')).map(str::trim);
        let commands = pieces.filter(|piece| piece.starts_with("cargo xtask "));
        commands
            .map(|line| line.split(" #").next().unwrap_or(line).split_whitespace().skip(1).collect())
            .collect()
    }

    fn is_understood(words: &[&str]) -> bool {
        Arguments::try_parse_from(words).is_ok()
    }

    #[test]
    fn the_pages_show_commands_that_exist() {
        let top = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let (mut docs, mut left) = (Vec::new(), vec![top.join("docs")]);
        while let Some(path) = left.pop() {
            match std::fs::read_dir(&path) {
                Ok(folder) => left.extend(folder.map(|entry| entry.expect("an entry").path())),
                Err(_) => docs.push(path),
            }
        }
        let pages =
            ["README.md", "CONTRIBUTING.md", "ARCHITECTURE.md", "packaging/README.md", "tests/README.md"];
        let mut count = 0;
        for page in pages.map(|page| top.join(page)).into_iter().chain(docs) {
            let text = std::fs::read_to_string(&page).expect("a page");
            for words in shown(&text) {
                assert!(is_understood(&words), "{}: cargo {}", page.display(), words.join(" "));
                count += 1;
            }
        }
        assert!(count > 20, "only {count} commands");
    }

    #[test]
    fn a_slip_in_a_page_is_noticed() {
        let page = "Run `cargo xtask verify`:\n\n    cargo xtask test --only e2e   # a comment\n";
        assert_eq!(shown(page), [vec!["xtask", "verify"], vec!["xtask", "test", "--only", "e2e"]]);
        assert!(shown(page).iter().all(|words| is_understood(words)));
        for (right, wrong) in [("verify", "verfiy"), ("--only", "--olny"), ("e2e", "e2")] {
            let page = page.replace(right, wrong);
            assert_eq!(shown(&page).iter().filter(|words| !is_understood(words)).count(), 1, "{wrong}");
        }
    }

    #[test]
    fn the_command_line_is_sound() {
        use clap::CommandFactory as _;
        Arguments::command().debug_assert();
    }
}
