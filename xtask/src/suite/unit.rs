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
const PURE: [&str; 2] = ["daemon/core", "daemon/sim"];
/// Modules of `daemon/tests` that race two threads, take real-time priority or measure memory.
const DEMANDING: [&str; 7] = ["hammer", "gates", "programs", "deadline", "realtime", "loans", "witness"];
/// It waits a minute for a shutdown, so it starts first.
const SLOWEST: &str = "services::addresses_come_and_go_while_the_daemon_runs";
/// The seed of the property tests, except under `--full`.
const PROPERTY_SEED: &str = "1";
/// Only there to end a test that hangs.
const TIMEOUT: &str = "1h";

/// Each test is in exactly one selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// The tests that need a processor and no timing.
    Simulations,
    /// The tests that are marked `ignore`, because they need other packages.
    Packages,
    /// All others.
    Others,
}

/// Compiles the tests, and records their executables. They then run without cargo, whose lock another phase may hold.
pub(super) fn build(workspace: &Workspace) -> Result<()> {
    let args = "test --locked --quiet --no-run --message-format json-render-diagnostics";
    let output = File::create(artifacts(workspace))?;
    ensure!(process::shown(workspace.cargo().args(args.split(' ')).stdout(output))?, "`cargo {args}` failed");
    Ok(())
}

pub(super) fn run(workspace: &Workspace, selection: Selection, filter: Option<&str>) -> Result<Tally> {
    let mut tests = list(workspace, selection)?;
    ensure!(!tests.is_empty(), "the build has no such tests");
    tests.retain(|test| test.title().contains(filter.unwrap_or_default()));
    tests.sort_by_key(|test| test.name != SLOWEST);
    let (demanding, others): (Vec<_>, Vec<_>) =
        tests.iter().enumerate().partition(|(_, test)| test.is_demanding());
    // Outside the simulations, most tests wait for other processes.
    let jobs = if selection == Selection::Simulations { thread::available_parallelism()?.get() } else { 3 };
    let queues = [demanding, others].map(|tests| Mutex::new(tests.into_iter()));
    let total = Mutex::new(Tally::default());
    thread::scope(|scope| {
        for queue in [&queues[0]].into_iter().chain(std::iter::repeat_n(&queues[1], jobs)) {
            scope.spawn(|| {
                let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
                while let Some((number, test)) = next() {
                    let tally = test.run(workspace, number).unwrap_or_else(|error| {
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

    fn run(&self, workspace: &Workspace, number: usize) -> Result<Tally> {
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
        let ignored = names("--ignored")?;
        for name in names("--include-ignored")? {
            let belongs_to = match (ignored.contains(&name), directory.as_str()) {
                // These start the suites themselves.
                (true, "xtask") => continue,
                (true, _) => Selection::Packages,
                (false, directory) if PURE.contains(&directory) => Selection::Simulations,
                (false, _) => Selection::Others,
            };
            if belongs_to == selection {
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
