//! The tests that cargo builds: compiles them, and runs their executables side by side.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde_json::Value;

use super::report::{Report, Tally};
use crate::process::{self, Workspace};

/// The project's crates with their optimisation level in tests, where assertions and overflow checks are on. Dependencies
/// keep the release profile, so that tests and release share one build of them.
const CHECKED: [(&str, u8); 14] = [
    ("ringbeat-common", 3),
    ("ringbeat-core", 3),
    ("ringbeat-sim", 3),
    ("ringbeatd", 1),
    ("ringbeat-store", 1),
    ("ringbeat-client", 1),
    ("ringbeat-agents", 0),
    ("ringbeat-config", 0),
    ("ringbeat-control", 0),
    ("ringbeat", 0),
    ("ringbeat-fuzz", 0),
    ("ringbeat-lab", 0),
    ("ringbeat-vm", 0),
    ("xtask", 0),
];
/// The kernel programs build for another target, and the benches are not tests.
const PACKAGES: [&str; 5] = ["--workspace", "--exclude", "ringbeat-ebpf", "--exclude", "ringbeat-benches"];
/// The packages of the pure machines and their simulations. No load changes their result.
const PURE: [&str; 2] = ["daemon/core", "daemon/sim"];
/// Tests that race two threads or take real-time priority. No other foreground test runs beside them.
const EXCLUSIVE: [&str; 6] = ["hammer", "gates", "deadline", "realtime", "loans", "witness"];
/// Executables that run at once in the foreground.
const JOBS: usize = 2;
/// How a test says that this machine cannot run it: see daemon/tests/common.
const SKIPPED: &str = "skipped: ";
/// The seed of the property tests, except under `--full`.
const PROPERTY_SEED: &str = "1";

/// Adds the options with which tests are compiled.
pub(crate) fn checked(command: &mut Command) -> &mut Command {
    for (package, level) in CHECKED {
        for setting in [&format!("opt-level={level}"), "debug-assertions=true", "overflow-checks=true"] {
            command.arg("--config").arg(format!("profile.release.package.{package}.{setting}"));
        }
    }
    command
}

/// When a test executable runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Beside all other suites, at the lowest priority.
    Background,
    /// In its turn.
    Foreground,
}

struct TestExecutable {
    /// The package's folder, relative to the workspace.
    package: PathBuf,
    name: String,
    path: PathBuf,
}

/// The compiled tests.
#[derive(Default)]
pub(super) struct UnitTests(Vec<TestExecutable>);

impl UnitTests {
    pub(super) fn build(workspace: &Workspace) -> Result<Self> {
        let mut command = cargo_test(workspace);
        command.args(["--no-run", "--message-format", "json-render-diagnostics"]);
        let mut executables = Vec::new();
        let status = process::streamed(&mut command, |line| {
            executables.extend(executable_of(workspace.root(), line));
            false
        })?;
        ensure!(status.success(), "the tests do not compile");
        Ok(Self(executables))
    }

    pub(super) fn run(
        &self,
        workspace: &Workspace,
        lane: Lane,
        filter: Option<&str>,
        new_seeds: bool,
        report: &Report,
    ) -> Result<Tally> {
        let run = |test: &TestExecutable| {
            let mut command = workspace.program("nice");
            command.args(["-n", if lane == Lane::Background { "19" } else { "0" }]).arg(&test.path);
            let folder = workspace.root().join(&test.package);
            command.env("CARGO_MANIFEST_DIR", &folder).current_dir(folder);
            // The test harness has no stable way to report times.
            command.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--report-time"]).args(filter);
            if !new_seeds {
                command.env("PROPTEST_RNG_SEED", PROPERTY_SEED);
            }
            run_one(&format!("{} {}", test.package.display(), test.name), command, Counts::Last, report)
        };
        let is_background = |test: &&TestExecutable| PURE.iter().any(|it| test.package == Path::new(it));
        let (background, foreground): (Vec<_>, Vec<_>) = self.0.iter().partition(is_background);
        if lane == Lane::Background {
            return side_by_side(1, background, &run);
        }
        let (exclusive, shared): (Vec<_>, Vec<_>) =
            foreground.into_iter().partition(|test| EXCLUSIVE.contains(&test.name.as_str()));
        let mut tally = side_by_side(JOBS, shared, &run)?;
        tally.add(side_by_side(1, exclusive, &run)?);
        if !self.0.is_empty() {
            let mut command = cargo_test(workspace);
            command.args(["--doc", "--no-fail-fast"]).args(filter);
            tally.add(run_one("documentation", command, Counts::All, report)?);
        }
        Ok(tally)
    }
}

fn cargo_test(workspace: &Workspace) -> Command {
    let mut command = workspace.cargo();
    checked(command.args(["test", "--locked", "--release"]).args(PACKAGES));
    command
}

/// The test executable that a line of cargo's JSON output announces.
fn executable_of(root: &Path, line: &str) -> Option<TestExecutable> {
    let message: Value = serde_json::from_str(line).ok()?;
    let manifest =
        Path::new(message["manifest_path"].as_str().filter(|_| message["profile"]["test"] == true)?);
    let folder = manifest.parent()?;
    Some(TestExecutable {
        package: folder.strip_prefix(root).unwrap_or(folder).to_owned(),
        name: message["target"]["name"].as_str()?.to_owned(),
        path: message["executable"].as_str()?.into(),
    })
}

fn side_by_side(
    jobs: usize,
    tests: Vec<&TestExecutable>,
    run: &(impl Fn(&TestExecutable) -> Result<Tally> + Sync),
) -> Result<Tally> {
    let queue = Mutex::new(tests.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || std::iter::from_fn(next).map(run).collect::<Result<Vec<Tally>>>();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        let mut total = Tally::default();
        for worker in workers {
            let tallies = worker.join().map_err(|_| anyhow!("a test runner panicked"))??;
            tallies.into_iter().for_each(|tally| total.add(tally));
        }
        Ok(total)
    })
}

/// Which `test result:` lines of an output count.
#[derive(Clone, Copy)]
enum Counts {
    /// The executable's own. A failed test that ran itself in a namespace shows that run's line, too.
    Last,
    /// One for each crate.
    All,
}

/// Runs one executable. Prints one line if it passes, and its whole output if not.
fn run_one(name: &str, mut command: Command, counts: Counts, report: &Report) -> Result<Tally> {
    let started = Instant::now();
    let (mut reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().with_context(|| format!("cannot start the tests of {name}"))?;
    // The command holds the pipe's other end.
    drop(command);
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    let (status, output) = (child.wait()?, String::from_utf8_lossy(&bytes));
    for (test, seconds) in output.lines().filter_map(time_of) {
        report.took(&format!("{name} {test}"), seconds);
    }
    let tally = Tally::settled(count_of(&output, counts), status);
    let is_clean = tally.failed + tally.skipped == 0;
    let verdict = if tally.failed == 0 { "ok" } else { "FAILED" };
    let shown = if is_clean { "" } else { &output };
    println!("{shown}{verdict} {name}: {tally} ({:.1} s)", started.elapsed().as_secs_f64());
    if tally.failed != 0 {
        report.failed(name);
    }
    Ok(tally)
}

/// Reads `test a::b ... ok <1.500s>`.
fn time_of(line: &str) -> Option<(&str, f64)> {
    let (test, rest) = line.strip_prefix("test ")?.split_once(" ... ")?;
    Some((test, rest.rsplit_once('<')?.1.strip_suffix("s>")?.parse().ok()?))
}

fn count_of(output: &str, counts: Counts) -> Option<Tally> {
    let mut lines = output.lines().filter_map(result_of);
    let mut tally = lines.next_back()?;
    if matches!(counts, Counts::All) {
        lines.for_each(|more| tally.add(more));
    }
    // To the harness, a test that gave up has passed.
    let skips = (output.lines().filter(|line| line.starts_with(SKIPPED)).count() as u64).min(tally.passed);
    tally.passed -= skips;
    tally.skipped += skips;
    Some(tally)
}

/// Reads `test result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; ...`.
fn result_of(line: &str) -> Option<Tally> {
    let (_verdict, counts) = line.strip_prefix("test result: ")?.split_once(". ")?;
    let count = |word: &str| counts.split("; ").find_map(|part| part.strip_suffix(word)?.parse().ok());
    Some(Tally { passed: count(" passed")?, failed: count(" failed")?, skipped: count(" ignored")? })
}

#[cfg(test)]
mod tests {
    use super::*;

    const INNER: &str = "test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 15 filtered out\n";
    const OUTER: &str = "test result: FAILED. 14 passed; 1 failed; 1 ignored; 0 measured; 0 filtered out\n";

    #[test]
    fn a_failure_in_a_namespace_is_counted_once() {
        let output = format!("{INNER}{INNER}{OUTER}");
        assert_eq!(count_of(&output, Counts::Last), Some(Tally { passed: 14, failed: 1, skipped: 1 }));
        assert_eq!(count_of(&output, Counts::All).map(|tally| tally.failed), Some(3));
        assert_eq!(count_of("test a::b ... ok\n", Counts::Last), None);
    }

    #[test]
    fn a_test_that_gave_up_is_skipped() {
        let output = format!("skipped: needs root\n{OUTER}");
        assert_eq!(count_of(&output, Counts::Last), Some(Tally { passed: 13, failed: 1, skipped: 2 }));
    }

    #[test]
    fn times_are_read() {
        assert_eq!(time_of("test a::b ... ok <1.500s>"), Some(("a::b", 1.5)));
        assert_eq!(time_of("test a::b ... ok"), None);
    }
}
