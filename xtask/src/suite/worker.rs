//! The phases that xtask carries out itself. Each is a process, so that it can have a sandbox and a priority of its own.

use std::process::Command;
use std::time::SystemTime;

use anyhow::Result;

use super::report::Tally;
use super::unit::{self, Selection};
use super::{commit_seeds, lint};
use crate::process::Workspace;
use crate::sim;

/// How long `--full` runs the simulators with new seeds, in all.
const SWEEP_SECONDS: u64 = 18 * 60;

/// Arguments of `test-worker`.
#[derive(Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    task: WorkerTask,
    filter: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(super) enum WorkerTask {
    BuildQuickTests,
    BuildTests,
    Quick,
    Mutations,
    Simulations,
    CommitSeeds,
    Unit,
    UnitWithPackages,
    Examples,
    Orderings,
    Lint,
    Sweeps,
}

/// Ends with a closing line.
pub(crate) fn run(workspace: &Workspace, args: &WorkerArgs) -> Result<bool> {
    let filter = args.filter.as_deref();
    let tally = match args.task {
        WorkerTask::BuildQuickTests => unit::build_quick(workspace).map(|()| Tally::default()),
        WorkerTask::BuildTests => unit::build(workspace).map(|()| Tally::default()),
        WorkerTask::Quick => unit::run(workspace, Selection::Quick, filter),
        WorkerTask::Mutations => unit::run(workspace, Selection::Mutations, filter),
        WorkerTask::CommitSeeds => commit_seeds::run(workspace).map(|()| Tally::default()),
        WorkerTask::Simulations => unit::run(workspace, Selection::Simulations, filter),
        WorkerTask::Unit => unit::run(workspace, Selection::Others, filter),
        WorkerTask::UnitWithPackages => unit::run(workspace, Selection::Packages, filter),
        WorkerTask::Examples => unit::cargo_test(workspace, "--doc", filter),
        WorkerTask::Orderings => unit::cargo_test(workspace, "--package=ringbeat-ordering", filter),
        WorkerTask::Lint => lint::run(workspace),
        WorkerTask::Sweeps => sweeps(workspace),
    }?;
    println!("{tally}");
    Ok(tally.failed == 0)
}

/// All simulators, with seeds that no earlier run had.
fn sweeps(workspace: &Workspace) -> Result<Tally> {
    let first_seed = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() * 1_000_000;
    println!("seeds from {first_seed}");
    // `cargo test -p` would compile it again, with other features.
    let simulator = unit::simulator(workspace)?;
    sim::run_with(&sim::SimArgs::sweep(first_seed, SWEEP_SECONDS), || Command::new(&simulator))
        .map(Tally::of_one)
}
