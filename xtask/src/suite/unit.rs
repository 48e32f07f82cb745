//! The tests that cargo builds. Each runs in a process of its own, once.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;
use std::{env, thread};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::report::Tally;
use crate::process::{self, Workspace};

/// The crates of the pure machines and their simulations. No load changes their result.
const PURE: [&str; 5] = ["daemon/cluster", "daemon/policy", "daemon/core", "daemon/health", "daemon/sim"];
/// Modules of `daemon/tests` that race two threads, take real-time priority or measure memory.
const DEMANDING: [&str; 7] = ["hammer", "gates", "programs", "deadline", "realtime", "loans", "witness"];
/// The test targets of the first tier. They link their crate's library, so they need no second build of it.
const QUICK_TARGETS: [&str; 3] = ["integration", "client", "page"];
const SIMULATOR_TARGET: &str = "simulations";
/// Shortens the simulator's series; `tests/support` reads it.
const QUICK: &str = "RINGBEAT_QUICK";
/// The seed of the property tests, except under `--full`.
const PROPERTY_SEED: &str = "1";
/// Only there to end a test that hangs.
const TIMEOUT: &str = "1h";

/// Each test is in exactly one selection, except that those of the simulator are in two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// The tests of `common` and of [`QUICK_TARGETS`].
    Quick,
    /// The simulator's mutations and regressions, and the beginning of each series.
    Mutations,
    /// The tests that need a processor and no timing.
    Simulations,
    /// The tests that are marked `ignore`, because they need other packages.
    Packages,
    /// All others.
    Others,
}

impl Selection {
    fn contains(self, directory: &str, target: &str, is_ignored: bool) -> bool {
        if is_ignored {
            // Those of xtask start the suites themselves.
            return self == Self::Packages && directory != "xtask";
        }
        let is_quick: bool = directory == "common" || QUICK_TARGETS.contains(&target);
        let is_pure: bool = PURE.contains(&directory);
        match self {
            Self::Quick => is_quick,
            Self::Mutations => target == SIMULATOR_TARGET,
            Self::Simulations => !is_quick && is_pure,
            Self::Others => !is_quick && !is_pure,
            Self::Packages => false,
        }
    }
}

/// Compiles all tests.
pub(super) fn build(workspace: &Workspace) -> Result<()> {
    record_builds(workspace, &["test --no-run"])
}

/// Compiles those of the first tier. The end-to-end tests are in the same build, so that no core waits for them.
pub(super) fn build_quick(workspace: &Workspace) -> Result<()> {
    let tests: String = QUICK_TARGETS.join(" --test ");
    let programs: String = process::E2E_PROGRAMS.join(" --bin ");
    let build = format!("build --test {SIMULATOR_TARGET} --test {tests} --bin {programs}");
    record_builds(workspace, &[&build, "test --no-run --package ringbeat-common"])
}

/// Runs these cargo commands, and records the executables. The tests then run without cargo, whose lock another phase may hold.
fn record_builds(workspace: &Workspace, commands: &[&str]) -> Result<()> {
    let output = File::create(artifacts(workspace))?;
    for args in commands {
        let mut cargo = workspace.cargo();
        cargo.args(args.split(' ')).args(["--locked", "--message-format", "json-render-diagnostics"]);
        ensure!(process::shown(cargo.stdout(output.try_clone()?))?, "`cargo {args}` failed");
    }
    Ok(())
}

pub(super) fn run(workspace: &Workspace, selection: Selection, filter: Option<&str>) -> Result<Tally> {
    let mut tests = list(workspace, selection)?;
    ensure!(!tests.is_empty(), "the build has no such tests");
    tests.retain(|test| test.title().contains(filter.unwrap_or_default()));
    let (demanding, others): (Vec<_>, Vec<_>) =
        tests.iter().enumerate().partition(|(_, test)| test.is_demanding());
    // Outside the simulations, most tests wait for other processes.
    let jobs = if matches!(selection, Selection::Mutations | Selection::Simulations) {
        thread::available_parallelism()?.get()
    } else {
        3
    };
    let queues = [demanding, others].map(|tests| Mutex::new(tests.into_iter()));
    let total = Mutex::new(Tally::default());
    thread::scope(|scope| {
        for queue in [&queues[0]].into_iter().chain(std::iter::repeat_n(&queues[1], jobs)) {
            scope.spawn(|| {
                let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                while let Some((number, test)) = next() {
                    let tally = test.run(workspace, number, selection).unwrap_or_else(|error| {
                        println!("FAILED {}: {error:#}", test.title());
                        Tally::of_one(false)
                    });
                    total.lock().unwrap_or_else(PoisonError::into_inner).add(tally);
                }
            });
        }
    });
    Ok(total.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// The executable of the simulations.
pub(super) fn simulator(workspace: &Workspace) -> Result<PathBuf> {
    let test =
        list(workspace, Selection::Simulations)?.into_iter().find(|test| test.directory == "daemon/sim");
    Ok(test.context("the build has no simulations")?.executable)
}

/// Runs tests that are not part of the common build.
pub(super) fn cargo_test(workspace: &Workspace, selection: &str, filter: Option<&str>) -> Result<Tally> {
    let mut command = workspace.cargo();
    command.args(["test", "--locked", "--quiet", selection, "--no-fail-fast"]).args(filter);
    let (mut count, mut output) = (None::<Tally>, String::new());
    let status = process::streamed_with_errors(command, |line| {
        if let Some(counts) = counts_of(line) {
            count.get_or_insert_default().add(counts);
        }
        output.extend([line, "\n"]);
        false
    })?;
    if !status.success() {
        print!("{output}");
    }
    Ok(Tally::settled(count, status))
}

struct UnitTest {
    /// The crate's directory, relative to the workspace.
    directory: String,
    executable: PathBuf,
    name: String,
}

impl UnitTest {
    fn title(&self) -> String {
        format!("{}/{}", self.directory, self.name)
    }

    fn is_demanding(&self) -> bool {
        self.directory == "daemon"
            && self.name.split_once("::").is_some_and(|(module, _)| DEMANDING.contains(&module))
    }

    fn run(&self, workspace: &Workspace, number: usize, selection: Selection) -> Result<Tally> {
        let file = |kind: &str| {
            env::temp_dir().join(format!("ringbeat-unit.{}.{number}.{kind}", std::process::id()))
        };
        let (directory, started) = (workspace.root().join(&self.directory), Instant::now());
        // Not a pipe, which a process that the test leaves behind would keep open.
        let log = File::create(file("log"))?;
        let mut command = workspace.program("timeout");
        command.args(["--foreground", "--signal=KILL", TIMEOUT]).arg(&self.executable);
        command.args(["--exact", &self.name, "--include-ignored", "--nocapture"]);
        command
            .current_dir(&directory)
            .env("CARGO_MANIFEST_DIR", &directory)
            .env("RINGBEAT_SKIP_LOG", file("skip"));
        if env::var_os(super::FULL).is_none() {
            command.env("PROPTEST_RNG_SEED", PROPERTY_SEED);
        }
        if selection == Selection::Mutations {
            command.env(QUICK, "1");
        }
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?;
        let [output, skipped] = ["log", "skip"].map(file).map(|path| {
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned();
            _ = fs::remove_file(path);
            text
        });
        let failure =
            if status.success() { objection(&output).map(str::to_owned) } else { Some(status.to_string()) };
        if let Some(failure) = failure {
            let shown: String = output.lines().flat_map(|line| ["  ", line, "\n"]).collect();
            println!("{shown}FAILED {}: {failure}", self.title());
            return Ok(Tally::of_one(false));
        }
        if let Some((_, reason)) = skipped.lines().next().and_then(|line| line.split_once(": ")) {
            println!("skipped {}: {reason}", self.title());
            return Ok(Tally { skipped: 1, ..Tally::default() });
        }
        println!("ok {} ({:.1} s)", self.title(), started.elapsed().as_secs_f64());
        Ok(Tally::of_one(true))
    }
}

/// Why a test that exited with 0 has failed: a thread of the daemon has panicked, or the test has not run to its end.
fn objection(output: &str) -> Option<&str> {
    let is_daemons = |line: &&str| line.contains("thread 'main'") || line.contains("thread 'ringbeat");
    let panic = output.lines().filter(|line| line.contains("panicked at")).find(is_daemons);
    let has_passed = output.lines().rev().find_map(counts_of) == Some(Tally::of_one(true));
    panic.or((!has_passed).then_some("it reported no result"))
}

fn artifacts(workspace: &Workspace) -> PathBuf {
    workspace.target().join("test-artifacts.json")
}

fn list(workspace: &Workspace, selection: Selection) -> Result<Vec<UnitTest>> {
    let mut tests = Vec::new();
    for line in fs::read_to_string(artifacts(workspace))?.lines() {
        let artifact: Value = serde_json::from_str(line)?;
        let Some(executable) =
            artifact["executable"].as_str().filter(|_| artifact["profile"]["test"] == true)
        else {
            continue;
        };
        let mut directory =
            PathBuf::from(artifact["manifest_path"].as_str().context("a test has no manifest")?);
        directory.pop();
        let directory = directory.strip_prefix(workspace.root())?.display().to_string();
        let names = |flag: &str| -> Result<Vec<String>> {
            let listing =
                process::output_of(Command::new(executable).args(["--list", "--format=terse", flag]));
            let listing = listing.with_context(|| format!("{executable} does not list its tests"))?;
            Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
        };
        let target: &str = artifact["target"]["name"].as_str().context("a test has no target")?;
        let ignored = names("--ignored")?;
        for name in names("--include-ignored")? {
            if selection.contains(&directory, target, ignored.contains(&name)) {
                tests.push(UnitTest { directory: directory.clone(), executable: executable.into(), name });
            }
        }
    }
    Ok(tests)
}

fn counts_of(line: &str) -> Option<Tally> {
    let words: Vec<&str> = line.strip_prefix("test result: ")?.split([' ', ';']).collect();
    let count = |word: &str| words.windows(2).find(|pair| pair[1] == word)?[0].parse().ok();
    Some(Tally { passed: count("passed")?, failed: count("failed")?, skipped: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_test_is_left_out_of_all_tiers() {
        use Selection::{Mutations, Others, Packages, Quick, Simulations};
        for (directory, target, is_ignored, expected) in [
            ("common", "ringbeat_common", false, &[Quick][..]),
            ("daemon/core", "integration", false, &[Quick]),
            ("daemon/core", "integration", true, &[Packages]),
            ("daemon/core", "ringbeat_core", false, &[Simulations]),
            ("daemon/sim", "simulations", false, &[Mutations, Simulations]),
            ("daemon", "system", false, &[Others]),
            ("a/new/crate", "a_new_target", false, &[Others]),
        ] {
            let mut selections = vec![Quick, Mutations, Simulations, Packages, Others];
            selections.retain(|selection| selection.contains(directory, target, is_ignored));
            assert_eq!(selections, expected, "{directory} {target}");
        }
    }

    #[test]
    fn an_exit_code_of_zero_is_not_enough() {
        let passes = |before: &str| {
            objection(&format!("{before}\ntest result: ok. 1 passed; 0 failed; 0 ignored")).is_none()
        };
        assert!(passes("") && passes("thread 'tests::should_panic' (7) panicked at a.rs:1:1:"));
        assert!(
            !passes("thread 'ringbeat-ring' (7) panicked at a.rs:1:1:")
                && !passes("thread 'main' (7) panicked at")
        );
        assert!(
            objection("running 1 test").is_some()
                && objection("test result: ok. 0 passed; 0 failed").is_some()
        );
    }
}
