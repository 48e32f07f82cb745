//! The command line of `ringbeat-e2e`. `ringbeat-lab` passes its verbs `e2e` and `twin` on to it.

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use ringbeat_lab::sandbox;

use crate::execution::run_one;
use crate::frame::{self, E2eArgs};
use crate::twin::{TwinArgs, run_twin};

/// Test real daemons in namespaces on one machine.
#[derive(Debug, Parser)]
#[command(version)]
pub(crate) enum TestCommand {
    /// Run the end-to-end tests
    E2e(E2eArgs),
    /// Compare resource management with Pacemaker's
    Twin(TwinArgs),
    /// One end-to-end test in a process of its own
    #[command(hide = true)]
    E2eRun { test: String, lab: String },
}

pub(crate) fn run() -> Result<ExitCode> {
    match TestCommand::parse() {
        TestCommand::E2e(args) if args.keep => sandbox::enclose_lasting(|| frame::run(&args)),
        TestCommand::E2e(args) => sandbox::enclose(|| frame::run(&args)),
        TestCommand::Twin(args) => sandbox::enclose(|| run_twin(args).map(|()| ExitCode::SUCCESS)),
        TestCommand::E2eRun { test, lab } => Ok(run_one(&test, &lab)),
    }
}
