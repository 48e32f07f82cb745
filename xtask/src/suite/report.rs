//! The counts and times of a test run, and its summary.

use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

use super::budget::Phase;

/// How many of the slowest tests the summary names.
const SLOWEST: usize = 15;
/// The reason of a failure can be a whole trace.
const LINE_CHARS_MAX: usize = 240;
/// The summary may be all that is kept of a run, so it shows more of a failure that counts.
const REASON_CHARS_MAX: usize = 600;

/// Tests that passed, failed and were skipped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) passed: u64,
    pub(super) failed: u64,
    pub(super) skipped: u64,
}

impl Tally {
    /// One check.
    pub(super) fn of_one(passed: bool) -> Self {
        Self { passed: passed.into(), failed: (!passed).into(), skipped: 0 }
    }

    /// Reads `3 passed, 0 failed, 1 skipped`, alone on its line; the last part may be absent.
    pub(super) fn of_closing_line(line: &str) -> Option<Self> {
        let mut parts = line.trim().split(", ");
        let mut next = |word: &str| -> Option<u64> { parts.next()?.strip_suffix(word)?.parse().ok() };
        let passed = next(" passed")?;
        let failed = next(" failed")?;
        let skipped = if line.contains(" skipped") { next(" skipped")? } else { 0 };
        parts.next().is_none().then_some(Self { passed, failed, skipped })
    }

    /// A program that gave no count, or failed without counting a failure, has crashed: that is one failure.
    pub(super) fn settled(count: Option<Self>, status: ExitStatus) -> Self {
        let mut tally = count.unwrap_or_default();
        if count.is_none() || (!status.success() && tally.failed == 0) {
            println!("FAILED: ended with {status}, and counted no failure");
            tally.failed += 1;
        }
        tally
    }

    pub(super) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }

    /// Why this total is not a success.
    fn objections(self, in_ci: bool) -> Vec<String> {
        let mut objections = Vec::new();
        if self.failed > 0 {
            objections.push(format!("{} failed: see above", self.failed));
        }
        if self == Self::default() {
            objections
                .push("no test ran: the filter matches none in this tier; see --all and --full".to_owned());
        }
        if in_ci && self.skipped > 0 {
            objections.push(format!("{} skipped, and CI=true allows none", self.skipped));
        }
        objections
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// Collects the results of phases that run side by side.
#[derive(Default)]
pub(super) struct Report(Mutex<Results>);

#[derive(Default)]
struct Results {
    total: Tally,
    phases: Vec<String>,
    /// Seconds and name of each test.
    times: Vec<(f64, String)>,
    /// Name and reason of each failure. A test that also failed its rerun has two.
    failed: Vec<(String, String)>,
    /// Tests that failed during a stall and passed their reruns, each with that stall.
    repeated: Vec<String>,
    /// Findings that fail nothing.
    notes: Vec<String>,
    /// How many tests were skipped, by reason.
    skipped: BTreeMap<String, usize>,
}

impl Report {
    /// Runs a suite. One that cannot be run counts as one failure.
    pub(super) fn phase(&self, phase: Phase, run: impl FnOnce() -> Result<Tally>) -> Tally {
        let name = phase.name;
        println!("== {name}");
        let started = Instant::now();
        let tally = run().unwrap_or_else(|error| {
            println!("FAILED {name}: {error:#}");
            self.failed(name, &format!("{error:#}"));
            Tally::of_one(false)
        });
        let count = if tally == Tally::default() { String::new() } else { format!("  {tally}") };
        let mut results = self.results();
        results.phases.push(phase.timed(started.elapsed()) + &count);
        results.total.add(tally);
        tally
    }

    /// Runs a phase that has no tests; false if it failed.
    pub(super) fn step(&self, phase: Phase, run: impl FnOnce() -> Result<()>) -> bool {
        self.phase(phase, || run().map(|()| Tally::default())).failed == 0
    }

    /// Adds the line of a sum of phases.
    pub(super) fn elapsed(&self, phases: Phase, took: Duration) {
        self.results().phases.push(phases.timed(took));
    }

    fn took(&self, test: &str, seconds: f64) {
        self.results().times.push((seconds, test.to_owned()));
    }

    fn failed(&self, test: &str, reason: &str) {
        self.results().failed.push((test.to_owned(), reason.chars().take(REASON_CHARS_MAX).collect()));
    }

    /// Takes note of `ok NAME (1.2 s)`, and of `FAILED`, `skipped` and `repeated` with `NAME: ...`, and of `note: ...`.
    pub(super) fn read_line(&self, line: &str) {
        let Some((verdict, rest)) = line.split_once(' ') else { return };
        let name = rest.trim_start().split(' ').next().unwrap_or_default().trim_end_matches(':');
        match verdict {
            "ok" => {
                let seconds =
                    rest.rsplit_once('(').and_then(|(_, end)| end.strip_suffix(" s)")?.parse().ok());
                seconds.into_iter().for_each(|seconds| {
                    self.took(rest.rsplit_once(" (").map_or(name, |(title, _)| title.trim()), seconds)
                });
            }
            "FAILED" => self.failed(name, rest.split_once(": ").map_or("", |(_, reason)| reason)),
            "skipped" => {
                let reason = rest.split_once(": ").map_or(rest, |(_, reason)| reason);
                let is_denied =
                    ["root", "Permission denied", "not permitted"].iter().any(|it| reason.contains(it));
                let reason = if is_denied { "needs root" } else { reason };
                *self.results().skipped.entry(reason.to_owned()).or_default() += 1;
            }
            "repeated" => {
                let mut results = self.results();
                results.failed.retain(|(failed, _)| failed != name);
                results.repeated.push(line.chars().take(LINE_CHARS_MAX).collect());
            }
            "note:" => self.results().notes.push(line.chars().take(LINE_CHARS_MAX).collect()),
            _ => {}
        }
    }

    /// Prints the summary; true if the run is a success.
    pub(super) fn finish(&self, in_ci: bool) -> bool {
        let results = self.results();
        print!("{}", results.summary(in_ci));
        results.total.objections(in_ci).is_empty()
    }

    fn results(&self) -> MutexGuard<'_, Results> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Results {
    fn summary(&self, in_ci: bool) -> String {
        let mut slowest: Vec<_> = self.times.iter().collect();
        slowest.sort_by(|one, other| other.0.total_cmp(&one.0));
        let mut lines = vec!["== slowest tests".to_owned()];
        lines.extend(slowest.iter().take(SLOWEST).map(|(seconds, name)| format!("{seconds:>7.1} s  {name}")));
        lines.push("== phases and their budgets (several run at once)".to_owned());
        lines.extend(self.phases.iter().cloned());
        lines.extend(self.notes.iter().cloned());
        lines.extend(self.failed.iter().map(|(name, reason)| format!("failed: {name}: {reason}")));
        lines.extend(self.total.objections(in_ci));
        lines.extend(self.skipped.iter().map(|(reason, count)| format!("skipped {count}: {reason}")));
        lines.extend(self.repeated.iter().cloned());
        lines.push(self.total.to_string());
        lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_closing_line_is_read_only_when_alone() {
        let read = Tally::of_closing_line;
        assert_eq!(read("3 passed, 1 failed, 2 skipped"), Some(Tally { passed: 3, failed: 1, skipped: 2 }));
        assert_eq!(read("3 passed, 0 failed"), Some(Tally { passed: 3, failed: 0, skipped: 0 }));
        for line in ["n1: 3 passed, 0 failed, 0 skipped", "3 passed, 0 failed, 0 skipped, 1 lost", "3 passed"]
        {
            assert_eq!(read(line), None, "{line}");
        }
    }

    #[test]
    fn a_crash_counts_as_one_failure() {
        let (fine, killed) = (ExitStatus::from_raw(0), ExitStatus::from_raw(9));
        let tally = Tally { passed: 5, ..Tally::default() };
        assert_eq!(Tally::settled(Some(tally), fine), tally);
        assert_eq!(Tally::settled(Some(tally), killed).failed, 1);
        assert_eq!(Tally::settled(None, fine).failed, 1);
        let failing = Tally { failed: 2, ..tally };
        assert_eq!(Tally::settled(Some(failing), killed), failing);
    }

    #[test]
    fn silence_and_skipping_in_ci_are_no_success() {
        let skipped = Tally { skipped: 1, ..Tally::of_one(true) };
        assert!(Tally::of_one(true).objections(true).is_empty() && skipped.objections(false).is_empty());
        assert_eq!(skipped.objections(true).len(), 1);
        assert_eq!(Tally::default().objections(false).len(), 1);
        assert_eq!(Tally::of_one(false).objections(false).len(), 1);
    }

    #[test]
    fn a_note_is_in_the_summary_and_fails_nothing() {
        let report = Report::default();
        report.read_line("note: new seed failed");
        report.phase(crate::suite::budget::E2E, || Ok(Tally::of_one(true)));
        assert!(report.results().summary(true).contains("\nnote: new seed failed\n"));
        assert!(report.finish(true));
    }

    #[test]
    fn the_summary_says_why_a_test_and_its_rerun_failed() {
        let report = Report::default();
        report.read_line("FAILED a/b: late by 3 ms");
        report.read_line("FAILED a/b again: n1: no answer");
        let summary = report.results().summary(true);
        assert!(summary.contains("failed: a/b: late by 3 ms\nfailed: a/b: n1: no answer\n"), "{summary}");
    }

    #[test]
    fn a_test_that_passed_when_repeated_is_named_above_the_last_line() {
        let report = Report::default();
        report.phase(crate::suite::budget::E2E, || {
            for line in [
                "ok a/quick (0.5 s)",
                "ok a/slow (9.0 s)",
                "FAILED a/flaky: late",
                "repeated a/flaky: 30 ms",
                "skipped a::b: needs root",
            ] {
                report.read_line(line);
            }
            Ok(Tally { passed: 3, ..Tally::default() })
        });
        let summary = report.results().summary(true);
        assert!(
            summary
                .ends_with("skipped 1: needs root\nrepeated a/flaky: 30 ms\n3 passed, 0 failed, 0 skipped\n")
        );
        assert!(
            summary.contains("9.0 s  a/slow\n    0.5 s  a/quick") && !summary.contains("failed: "),
            "{summary}"
        );
    }
}
