//! The tests that cargo builds. nextest runs them, with the settings in `.config/nextest.toml`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

use super::report::{Report, Tally};
use crate::process::{self, Workspace};

/// The packages of the pure machines and their simulations. No load changes their result.
const PURE: &str = "package(ringbeat-core) | package(ringbeat-sim)";
/// The seed of the property tests, except under `--full`.
const PROPERTY_SEED: &str = "1";

/// One of the two runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// The tests that need a processor and no timing.
    Simulations,
    /// All others.
    Others,
}

/// The compiled tests. They run without cargo, whose lock another phase may hold.
pub(super) struct UnitTests<'a> {
    workspace: &'a Workspace,
    filter: Option<&'a str>,
    /// With the long series, and new seeds for the property tests.
    is_full: bool,
}

impl<'a> UnitTests<'a> {
    pub(super) const fn new(workspace: &'a Workspace, filter: Option<&'a str>, is_full: bool) -> Self {
        Self { workspace, filter, is_full }
    }

    pub(super) fn build(&self) -> Result<()> {
        fs::create_dir_all(self.file(""))?;
        let list = "nextest list --locked --cargo-quiet --list-type binaries-only --message-format json";
        let metadata = "metadata --locked --quiet --format-version 1 --filter-platform host-tuple";
        for (args, name) in [(list, "binaries.json"), (metadata, "metadata.json")] {
            let output = File::create(self.file(name))?;
            let is_built = process::shown(self.workspace.cargo().args(args.split(' ')).stdout(output))?;
            ensure!(is_built, "`cargo {args}` failed");
        }
        Ok(())
    }

    pub(super) fn run(&self, selection: Selection, report: &Report) -> Result<Tally> {
        let skip_log = self.file(&format!("{selection:?}.skipped"));
        fs::write(&skip_log, "")?;
        let mut command = self.nextest();
        command.env("RINGBEAT_SKIP_LOG", &skip_log).args(match selection {
            Selection::Simulations => {
                ["-E".to_owned(), PURE.to_owned(), "--test-threads=2".to_owned()].to_vec()
            }
            Selection::Others => ["-E".to_owned(), format!("not ({PURE})")].to_vec(),
        });
        let mut count = None;
        let status = process::streamed_with_errors(command, |line| {
            count = summary_of(line).or(count);
            match result_of(line) {
                Some(("PASS" | "LEAK", seconds, name)) => report.took(name, seconds),
                Some(("SLOW" | "Summary", ..)) => {}
                Some((_, _, name)) => {
                    report.failed(name);
                    return true;
                }
                None => return true,
            }
            false
        })?;
        let mut tally = Tally::settled(count, status);
        // To nextest, a test that this machine cannot run has passed.
        let skipped = fs::read_to_string(skip_log)?;
        print!("{skipped}");
        tally.skipped = (skipped.lines().count() as u64).min(tally.passed);
        tally.passed -= tally.skipped;
        Ok(tally)
    }

    /// The examples in documentation comments, which nextest does not run.
    pub(super) fn run_examples(&self) -> Result<Tally> {
        self.cargo_test("--doc")
    }

    /// The model check of the memory orderings, which is not part of the common build.
    pub(super) fn run_model_check(&self) -> Result<Tally> {
        self.cargo_test("--package=ringbeat-ordering")
    }

    fn cargo_test(&self, selection: &str) -> Result<Tally> {
        let mut command = self.workspace.cargo();
        command.args(["test", "--locked", "--quiet", selection, "--no-fail-fast"]).args(self.filter);
        let (mut count, mut output) = (None::<Tally>, String::new());
        let status = process::streamed_with_errors(command, |line| {
            if let Some(counts) = line.strip_prefix("test result: ") {
                count.get_or_insert_default().add(counts_of(counts));
            }
            output.extend([line, "\n"]);
            false
        })?;
        if !status.success() {
            print!("{output}");
        }
        Ok(Tally::settled(count, status))
    }

    fn nextest(&self) -> Command {
        let mut command = self.workspace.cargo();
        command.args([
            "nextest",
            "run",
            if self.filter.is_some() { "--no-tests=pass" } else { "--no-tests=fail" },
            "--status-level=pass",
            "--final-status-level=none",
        ]);
        command.arg("--binaries-metadata").arg(self.file("binaries.json"));
        command.arg("--cargo-metadata").arg(self.file("metadata.json")).args(self.filter);
        // A failure must never be retried, whatever the environment says.
        command.arg("--retries=0");
        if self.is_full {
            command.env("RINGBEAT_FULL", "1");
        } else {
            command.env("PROPTEST_RNG_SEED", PROPERTY_SEED);
        }
        command
    }

    fn file(&self, name: &str) -> PathBuf {
        self.workspace.target().join("suite").join(name)
    }
}

/// Reads `    PASS [   0.012s] ( 3/20) crate::binary test` as verdict, seconds and name.
fn result_of(line: &str) -> Option<(&str, f64, &str)> {
    let (verdict, rest) = line.trim_start().split_once(" [")?;
    let (seconds, rest) = rest.split_once("s] ")?;
    let name = rest.split_once(") ").map_or(rest, |(_, name)| name);
    Some((verdict, seconds.trim_start_matches(['>', ' ']).parse().ok()?, name))
}

/// Reads `Summary [ 1.0s] 3 tests run: 2 passed (1 slow), 1 failed, 9 skipped`. Those were filtered out, and do not count.
fn summary_of(line: &str) -> Option<Tally> {
    line.trim_start().strip_prefix("Summary [")?.split_once(" run: ").map(|(_, counts)| counts_of(counts))
}

fn counts_of(text: &str) -> Tally {
    let words: Vec<&str> = text.split([' ', ',', ';']).collect();
    let count =
        |word: &str| words.windows(2).find(|pair| pair[1] == word).and_then(|pair| pair[0].parse().ok());
    Tally { passed: count("passed").unwrap_or(0), failed: count("failed").unwrap_or(0), skipped: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_and_summaries_are_read() {
        assert_eq!(result_of("   PASS [   1.500s] ( 3/20) a::b c::d"), Some(("PASS", 1.5, "a::b c::d")));
        assert_eq!(result_of("   SLOW [> 60.000s] (────) a c"), Some(("SLOW", 60.0, "a c")));
        assert_eq!(result_of("assertion failed: [1] == [2]"), None);
        let summary = "  Summary [ 1.0s] 3 tests run: 2 passed (1 slow), 1 failed, 9 skipped";
        assert_eq!(summary_of(summary), Some(Tally { passed: 2, failed: 1, skipped: 0 }));
        assert_eq!(summary_of("test result: ok. 1 passed; 0 failed"), None);
        assert_eq!(
            counts_of("FAILED. 4 passed; 2 failed; 0 ignored"),
            Tally { passed: 4, failed: 2, skipped: 0 }
        );
    }
}
