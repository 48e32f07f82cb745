//! `cargo xtask test`: runs the suites, and ends with the line `N passed, N failed, N skipped`.
//!
//! The simulations need a processor and no timing; the other tests mostly wait. So the simulations run in the background,
//! at the lowest priority, while the others take their turns. A suite that crashed or counted nothing has failed.

mod lint;
mod report;
mod unit;

use std::env;
use std::process::Command;
use std::thread;
use std::time::{Instant, SystemTime};

use anyhow::Result;
use clap::ValueEnum;

use self::report::{Report, Tally};
pub(crate) use self::unit::checked;
use self::unit::{Lane, UnitTests};
use crate::process::{self, Workspace};
use crate::sim;

/// How long `--full` runs each simulator with new seeds.
const SWEEP_MINUTES: u64 = 3;

/// A group of tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// rustfmt and clippy on the files added since the first release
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
    /// Also: new random seeds, long simulations, a repeat of the end-to-end tests, and the virtual machines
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
    let filter = args.filter.as_deref();
    if args.includes(Suite::Lint) {
        report.phase("lint", || lint::run(workspace));
    }
    let mut tests = UnitTests::default();
    if args.includes(Suite::Unit) {
        report.step("build tests", || UnitTests::build(workspace).map(|built| tests = built));
    }
    let unit = |lane| tests.run(workspace, lane, filter, args.full, &report);
    thread::scope(|scope| {
        if args.includes(Suite::Unit) {
            scope.spawn(|| report.phase("simulations", || unit(Lane::Background)));
            report.phase("unit", || unit(Lane::Foreground));
        }
        // After the unit tests, whose build puts its own executables in the same place.
        let needs_release = args.includes(Suite::E2e) || args.includes(Suite::Kernel);
        if !(needs_release && report.step("build release", || process::build(workspace))) {
            return;
        }
        if args.includes(Suite::E2e) {
            report.phase("e2e", || counted(workspace.lab().arg("e2e").args(filter), &report));
        }
        if args.includes(Suite::Kernel) {
            report.phase("kernel", || counted(xtask(workspace)?.args(["vm", "kernel-load"]), &report));
        }
    });
    if args.full {
        report.phase("sweeps", || sweeps(workspace));
        report.phase("e2e again", || counted(workspace.lab().args(["e2e", "--full"]), &report));
        report.phase("vm", || counted(xtask(workspace)?.arg("vm"), &report));
    }
    Ok(report.finish(started.elapsed(), env::var("CI").is_ok_and(|ci| ci == "true")))
}

fn xtask(workspace: &Workspace) -> Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.current_dir(workspace.root());
    Ok(command)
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
}
