//! `cargo xtask test`: runs the suites, and ends with the line `N passed, N failed, N skipped`.
//!
//! The end-to-end tests mostly wait, and need a processor at once when they do not. So all that needs a processor and no
//! timing runs beside them at idle priority. A suite that crashed or counted nothing has failed.

mod budget;
mod lint;
mod report;
mod unit;

use std::process::Command;
use std::sync::OnceLock;
use std::thread;
use std::time::{Instant, SystemTime};

use anyhow::Result;
use clap::ValueEnum;

use self::report::{Report, Tally};
use self::unit::{Selection, UnitTests};
use crate::process::{self, Profile, Workspace};
use crate::{bpf, old_releases, setup, sim, vm};

/// How long `--full` runs each simulator with new seeds.
const SWEEP_MINUTES: u64 = 3;

/// A group of tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// tidy, links, and rustfmt and clippy on the files added since the first release
    Lint,
    /// Unit, simulation and documentation tests of every crate
    Unit,
    /// Real daemons in network namespaces
    E2e,
    /// The kernel programs load on Debian's Linux 6.1, in a virtual machine
    Kernel,
}

/// Arguments of `test`.
#[derive(Debug, clap::Args)]
pub(crate) struct TestArgs {
    /// Run one suite only
    #[arg(long, value_enum)]
    only: Option<Suite>,
    /// Also: new seeds, long simulations, the end-to-end tests on the release build, upgrades, and the virtual machines
    #[arg(long, conflicts_with_all = ["only", "filter"])]
    full: bool,
    /// Run only the unit and end-to-end tests whose name contains this
    filter: Option<String>,
}

impl TestArgs {
    fn includes(&self, suite: Suite) -> bool {
        let has_names = matches!(suite, Suite::Unit | Suite::E2e);
        self.only.map_or(has_names || self.filter.is_none(), |only| only == suite)
    }
}

/// Runs the suites; false if anything failed.
pub(crate) fn run(workspace: &Workspace, args: &TestArgs) -> Result<bool> {
    let started = Instant::now();
    let report = Report::default();
    let needs_lab = args.includes(Suite::E2e) || args.includes(Suite::Kernel);
    let is_ready = report.step(budget::SETUP, || prepare(workspace, args))
        && (!needs_lab || report.step(budget::BUILD, || process::build(workspace, Profile::Dev)));
    if is_ready {
        usual_suites(workspace, args, &report);
    }
    report.elapsed(budget::USUAL, started.elapsed());
    if is_ready && args.full {
        long_suites(workspace, &report);
        report.elapsed(budget::FULL, started.elapsed());
    }
    Ok(report.finish(process::is_ci()))
}

/// Installs everything first, because two phases cannot run apt at once.
fn prepare(workspace: &Workspace, args: &TestArgs) -> Result<()> {
    setup::ensure(workspace)?;
    if args.includes(Suite::Lint) {
        setup::ensure_linting(workspace)?;
    }
    if args.includes(Suite::Unit) {
        setup::ensure_nextest(workspace)?;
    }
    if args.includes(Suite::Unit) || args.includes(Suite::E2e) {
        setup::ensure_testing(workspace)?;
    }
    if args.includes(Suite::Kernel) {
        setup::packaging::ensure_guest(workspace)?;
    }
    bpf::refresh(workspace)
}

fn usual_suites(workspace: &Workspace, args: &TestArgs, report: &Report) {
    let tests = UnitTests::new(workspace, args.filter.as_deref(), false);
    let built = OnceLock::new();
    let has_unit_tests = || {
        args.includes(Suite::Unit)
            && *built.get_or_init(|| report.step(budget::BUILD_TESTS, || tests.build()))
    };
    thread::scope(|scope| {
        in_background(scope, || {
            if has_unit_tests() {
                report.phase(budget::SIMULATIONS, || tests.run(Selection::Simulations, report));
            }
        });
        in_background(scope, || {
            if has_unit_tests() {
                report.phase(budget::EXAMPLES, || tests.run_examples());
                report.phase(budget::ORDERINGS, || tests.run_model_check());
            }
            if args.includes(Suite::Lint) {
                report.phase(budget::LINT, || lint::run(workspace));
            }
        });
        in_background(scope, || {
            if args.includes(Suite::Kernel) {
                report.phase(budget::KERNEL, || counted(&mut vm::kernel_load(workspace), report));
            }
        });
        if args.includes(Suite::E2e) {
            let mut lab = workspace.lab(Profile::Dev);
            report.phase(budget::E2E, || counted(lab.arg("e2e").args(&args.filter), report));
        }
        if has_unit_tests() {
            report.phase(budget::UNIT, || tests.run(Selection::Others, report));
        }
    });
}

fn long_suites(workspace: &Workspace, report: &Report) {
    report.phase(budget::BPF, || bpf::reproduce(workspace).map(|()| Tally::of_one(true)));
    report.step(budget::BUILD_OLD, || old_releases::build(workspace));
    if !report.step(budget::BUILD_RELEASE, || process::build(workspace, Profile::Release)) {
        return;
    }
    let tests = UnitTests::new(workspace, None, true);
    thread::scope(|scope| {
        in_background(scope, || {
            report.phase(budget::SERIES, || tests.run(Selection::Simulations, report));
        });
        in_background(scope, || {
            report.phase(budget::SWEEPS, || sweeps(workspace));
        });
        let mut lab = workspace.lab(Profile::Release);
        report.phase(budget::E2E_RELEASE, || counted(lab.args(["e2e", "--full"]), report));
        report.phase(budget::UNIT_FULL, || tests.run(Selection::Others, report));
    });
    report.phase(budget::VM, || counted(&mut vm::command(workspace, &[])?, report));
}

/// Runs `work`, and every program that it starts, at idle priority.
fn in_background<'scope>(scope: &'scope thread::Scope<'scope, '_>, work: impl FnOnce() + Send + 'scope) {
    scope.spawn(|| {
        if let Err(error) = process::make_thread_idle() {
            eprintln!(
                "note: background work runs at normal priority, and may disturb timed tests: {error:#}"
            );
        }
        work();
    });
}

/// Runs a program that ends with a count of its own.
fn counted(command: &mut Command, report: &Report) -> Result<Tally> {
    let mut count = None;
    let status = process::streamed(command, |line| {
        report.read_lab_line(line);
        let closing = Tally::of_closing_line(line);
        count = closing.or(count);
        // Its closing line becomes part of ours.
        closing.is_none()
    })?;
    Ok(Tally::settled(count, status))
}

/// All simulators, with seeds that no earlier run had.
fn sweeps(workspace: &Workspace) -> Result<Tally> {
    let first_seed = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() * 1_000_000;
    println!("seeds from {first_seed}");
    sim::run(workspace, &sim::SimArgs::sweep(first_seed, SWEEP_MINUTES)).map(Tally::of_one)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[test]
    fn a_filter_leaves_out_the_suites_without_test_names() {
        let chosen = |only, filter: Option<&str>| {
            let args = TestArgs { only, full: false, filter: filter.map(str::to_owned) };
            Suite::value_variants().iter().copied().filter(|suite| args.includes(*suite)).collect::<Vec<_>>()
        };
        assert_eq!(chosen(None, None), [Suite::Lint, Suite::Unit, Suite::E2e, Suite::Kernel]);
        assert_eq!(chosen(None, Some("lease")), [Suite::Unit, Suite::E2e]);
        assert_eq!(chosen(Some(Suite::Lint), None), [Suite::Lint]);
    }

    /// `cargo test` lists the suites below as ignored, with the reason, and `cargo test -- --ignored` runs them.
    fn passes(suite: Suite) {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock();
        let args = TestArgs { only: Some(suite), full: false, filter: None };
        assert!(run(&Workspace::find().unwrap(), &args).unwrap());
    }

    #[test]
    #[ignore = "needs root, and installs Debian packages; `cargo xtask test` runs all tests"]
    fn end_to_end_suite() {
        passes(Suite::E2e);
    }

    #[test]
    #[ignore = "needs root, and downloads QEMU and a kernel; `cargo xtask test` runs all tests"]
    fn kernel_suite() {
        passes(Suite::Kernel);
    }

    #[test]
    #[ignore = "needs rustfmt, clippy and rust-src; `cargo xtask test` runs all tests"]
    fn lint_suite() {
        passes(Suite::Lint);
    }
}
