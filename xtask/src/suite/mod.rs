//! `cargo xtask test`: runs the suites, and ends with the line `N passed, N failed, N skipped`.
//!
//! The end-to-end tests mostly wait, and need a processor at once when they do not. So all that needs a processor and no
//! timing runs beside them at idle priority. A suite that crashed or counted nothing has failed.

mod budget;
mod commit_seeds;
mod full;
mod lint;
mod moved;
mod phases;
mod report;
mod unit;
pub(crate) mod worker;

use std::ffi::OsStr;
use std::thread;
use std::time::Instant;

use anyhow::Result;
use clap::ValueEnum;

use self::full::FullPart;
use self::phases::PhaseRunner;
use self::report::Report;
use self::worker::WorkerTask;
use crate::process::{self, Profile, Workspace};
use crate::{bpf, setup};

/// Set for the tests of `--full`; `tests/support` reads it.
const FULL: &str = "RINGBEAT_FULL";

/// A group of tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// tidy, links, and rustfmt and clippy on the files added since the first release
    Lint,
    /// Unit, simulation and documentation tests of every crate
    Unit,
    /// Real daemons in network namespaces
    E2e,
    /// In a guest with Debian's Linux 6.1: the BPF programs load, and the tests that set the clock
    Kernel,
}

/// Arguments of `test`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct TestArgs {
    /// Also all other unit and end-to-end tests, Pacemaker, databases, other engines, a guest kernel and lint; installs their Debian packages
    #[arg(long, group = "tier")]
    all: bool,
    /// Only the tests that --all adds
    #[arg(long, group = "tier")]
    rest: bool,
    /// As --all, and then long runs, earlier releases and guests; with names, only those parts
    #[arg(long, group = "tier", value_name = "PART", num_args = 0.., conflicts_with_all = ["only", "filter"])]
    full: Option<Vec<FullPart>>,
    /// Run one suite only
    #[arg(long, value_enum)]
    only: Option<Suite>,
    /// Run only the unit and end-to-end tests whose name contains this
    filter: Option<String>,
}

impl TestArgs {
    /// Whether the suite's tests of the first tier run.
    fn has_first(&self, suite: Suite) -> bool {
        let is_chosen = !self.rest && self.full.as_ref().is_none_or(Vec::is_empty);
        is_chosen && matches!(suite, Suite::Unit | Suite::E2e) && self.only.is_none_or(|only| only == suite)
    }

    /// Whether its other tests run.
    fn has_rest(&self, suite: Suite) -> bool {
        let is_chosen = self.all || self.rest || self.full.as_ref().is_some_and(Vec::is_empty);
        match suite {
            Suite::Unit | Suite::E2e => is_chosen && self.only.is_none_or(|only| only == suite),
            Suite::Lint | Suite::Kernel => {
                self.only.map_or(is_chosen && self.filter.is_none(), |only| only == suite)
            }
        }
    }

    fn parts(&self) -> &[FullPart] {
        match self.full.as_deref() {
            Some([]) => FullPart::value_variants(),
            parts => parts.unwrap_or_default(),
        }
    }
}

/// Runs the suites; false if anything failed.
pub(crate) fn run(workspace: &Workspace, args: &TestArgs) -> Result<bool> {
    let report = Report::default();
    let runner = PhaseRunner { workspace, report: &report, filter: args.filter.as_deref(), is_full: false };
    let is_built: bool =
        report.step(budget::SETUP, || prepare(workspace, args)) && runner.build(budget::BUILD, &[]);
    // The demo may have paid for that build, so the total leaves it out.
    let started = Instant::now();
    if is_built {
        remove_demo_lab(workspace);
        first_tier(runner, args);
        second_tier(runner, args);
        args.parts().iter().for_each(|part| part.run(PhaseRunner { is_full: true, ..runner }));
    }
    if args.filter.is_some() && !args.all && !args.rest {
        report.read_line("note: the filter has searched the first tier only; add --all for the other tests");
    }
    let has_any = |has: fn(&TestArgs, Suite) -> bool| Suite::value_variants().iter().any(|it| has(args, *it));
    let total = budget::total(has_any(TestArgs::has_first), has_any(TestArgs::has_rest), args.parts().len());
    report.elapsed(total, started.elapsed());
    Ok(report.finish(process::is_ci()))
}

/// Whether these arguments of `e2e` run a test of the daemon's release build.
pub(crate) fn needs_optimized_daemon(workspace: &Workspace, args: &[impl AsRef<OsStr>]) -> bool {
    let names = process::output_of(workspace.lab(Profile::Dev).args(["e2e", "--list-optimized"]).args(args));
    names.is_some_and(|names| !names.is_empty() && !names.contains("Usage:"))
}

/// Installs everything first, because two phases cannot run apt at once.
fn prepare(workspace: &Workspace, args: &TestArgs) -> Result<()> {
    setup::ensure_test_tools(workspace)?;
    if args.has_rest(Suite::Lint) {
        setup::ensure_linting(workspace)?;
    }
    if args.has_rest(Suite::Unit) || args.has_rest(Suite::E2e) || args.full.is_some() {
        setup::ensure_testing(workspace)?;
    }
    if args.has_rest(Suite::Kernel) {
        setup::packaging::ensure_guest(workspace)?;
    }
    bpf::refresh(workspace)
}

/// The real-time threads of its daemons would disturb timed tests and benchmarks.
pub(crate) fn remove_demo_lab(workspace: &Workspace) {
    if workspace.target().join("ringbeat-lab/demo").exists() {
        match process::output_of(workspace.lab(Profile::Dev).args(["lab", "--name", "demo", "down"])) {
            Some(_) => eprintln!("removed the demo's lab, which would disturb the timing"),
            None => eprintln!(
                "the demo's lab may disturb the timing; run `cargo xtask lab --name demo down` as root"
            ),
        }
    }
}

/// `cargo xtask test`. The tests that fail soonest come first.
fn first_tier(runner: PhaseRunner<'_>, args: &TestArgs) {
    let has_unit: bool = args.has_first(Suite::Unit);
    let has_e2e: bool = args.has_first(Suite::E2e);
    let is_built: bool = if has_unit {
        runner.worker(budget::BUILD_QUICK, WorkerTask::BuildQuickTests)
    } else {
        has_e2e && runner.build(budget::BUILD_QUICK, process::E2E_PROGRAMS)
    };
    if !is_built {
        return;
    }
    thread::scope(|scope| {
        if has_unit {
            scope.spawn(|| runner.worker(budget::MUTATIONS, WorkerTask::Mutations));
            runner.worker(budget::QUICK, WorkerTask::Quick);
        }
        if has_e2e {
            runner.e2e(budget::E2E_HEADLINE, Profile::Dev, "headline");
        }
    });
}

/// What `--all` adds. The timed tests run on this thread, unit tests first.
fn second_tier(runner: PhaseRunner<'_>, args: &TestArgs) {
    let has_e2e: bool = args.has_rest(Suite::E2e);
    let has_kernel: bool = args.has_rest(Suite::Kernel);
    if (has_e2e || has_kernel) && !runner.build(budget::BUILD_HARNESS, process::GUEST_PROGRAMS) {
        return;
    }
    thread::scope(|scope| {
        let has_unit: bool =
            args.has_rest(Suite::Unit) && runner.worker(budget::BUILD_TESTS, WorkerTask::BuildTests);
        scope.spawn(move || {
            if has_unit {
                runner.worker(budget::SIMULATIONS, WorkerTask::Simulations);
            }
            if has_kernel && runner.small_guest(budget::KERNEL, &["kernel-load"]) {
                runner.small_guest(budget::CLOCK, &["lab", "--", "e2e", "--set", "guest"]);
            }
        });
        scope.spawn(move || {
            if has_unit {
                runner.worker(budget::EXAMPLES, WorkerTask::Examples);
                runner.worker(budget::ORDERINGS, WorkerTask::Orderings);
            }
            if args.has_rest(Suite::Lint) {
                runner.worker(budget::LINT, WorkerTask::Lint);
            }
        });
        if has_unit {
            runner.worker(budget::UNIT, WorkerTask::Unit);
            runner.worker(budget::UNIT_PACKAGES, WorkerTask::UnitWithPackages);
        }
        if has_e2e {
            runner.e2e(budget::E2E, Profile::Dev, "basic");
            runner.e2e(budget::E2E_PACKAGES, Profile::Dev, "packages");
        }
        if has_unit && runner.filter.is_none() {
            runner.worker(budget::COMMIT_SEEDS, WorkerTask::CommitSeeds);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// The suites of the first tier, those with the rest, and the number of parts.
    fn chosen(line: &str) -> (Vec<Suite>, Vec<Suite>, usize) {
        use clap::Parser as _;
        let words = ["xtask", "test"].into_iter().chain(line.split_whitespace());
        let crate::Verb::Test(args) = crate::Arguments::parse_from(words).verb else { panic!("{line}") };
        let all = || Suite::value_variants().iter().copied();
        (
            all().filter(|it| args.has_first(*it)).collect(),
            all().filter(|it| args.has_rest(*it)).collect(),
            args.parts().len(),
        )
    }

    #[test]
    fn the_two_commands_of_ci_add_up_to_all() {
        let (named, all) = (|| vec![Suite::Unit, Suite::E2e], || Suite::value_variants().to_vec());
        assert_eq!(chosen(""), (named(), vec![], 0));
        assert_eq!(chosen("--rest"), (vec![], all(), 0));
        assert_eq!(chosen("--all"), (named(), all(), 0));
        assert_eq!(chosen("--all lease"), (named(), named(), 0));
        assert_eq!(chosen("--only lint"), (vec![], vec![Suite::Lint], 0));
        assert_eq!(chosen("--full"), (named(), all(), FullPart::value_variants().len()));
        assert_eq!(chosen("--full releases long"), (vec![], vec![], 2));
    }

    /// `cargo test` lists the suites below as ignored, with the reason, and `cargo test -- --ignored` runs them.
    fn passes(suite: Suite) {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        crate::real_cluster::refuse().unwrap();
        let _turn = ONE_AT_A_TIME.lock();
        let args = TestArgs { only: Some(suite), all: true, ..TestArgs::default() };
        assert!(run(&Workspace::find().unwrap(), &args).unwrap());
    }

    #[test]
    #[ignore = "needs root, and installs Debian packages; `cargo xtask test --all` runs all tests"]
    fn end_to_end_suite() {
        passes(Suite::E2e);
    }

    #[test]
    #[ignore = "needs root, and downloads QEMU and a kernel; `cargo xtask test --all` runs all tests"]
    fn kernel_suite() {
        passes(Suite::Kernel);
    }

    #[test]
    #[ignore = "needs rustfmt, clippy and rust-src; `cargo xtask test --all` runs all tests"]
    fn lint_suite() {
        passes(Suite::Lint);
    }
}
