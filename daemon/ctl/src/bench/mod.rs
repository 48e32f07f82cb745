//! `ringbeat bench`, `ringbeat bench failover` and `ringbeat tune`: measurements on a live cluster.
//!
//! `bench` and `tune` run a test session in the daemon, which decides nothing. Only `bench failover` changes the cluster.

mod detect;
mod failover;
mod html;
mod latency;
mod moves;
mod session;
mod supervisor;
pub(crate) mod tune;

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ringbeat_config::Profile;

use self::failover::FailoverOptions;
use self::session::Selection;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;

/// The arguments of `ringbeat bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BenchOptions {
    #[command(subcommand)]
    verb: Option<BenchVerb>,
    #[command(flatten)]
    selection: Selection,
    /// Simulated failures of each peer
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    runs: u32,
    /// Measure this profile instead of the configured one
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(Profile::ALL.map(Profile::name)))]
    profile: Option<String>,
    /// Also write a report with plots to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum BenchVerb {
    /// Move a resource away and back, and time it (interrupts the service)
    Failover(FailoverOptions),
}

/// Runs `ringbeat bench` or its subcommand.
pub(crate) fn run(cluster: Cluster<'_>, options: &BenchOptions) -> Result<Exit, Failure> {
    match &options.verb {
        None => detect::run(&cluster, options),
        Some(BenchVerb::Failover(options)) => failover::run(cluster, options),
    }
}

/// A progress bar on the standard error, which indicatif hides unless that is a terminal.
fn progress_bar(length: u64, unit: &str) -> ProgressBar {
    let template = format!("{{wide_bar}} {{pos}}/{{len}} {unit}, {{eta}} left");
    let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style).with_finish(ProgressFinish::AndClear)
}

pub(crate) fn refusal(what: impl Into<String>, help: impl Into<String>) -> Failure {
    Failure::Wish { what: what.into(), help: help.into() }
}

/// To the microsecond.
pub(crate) fn to_ms(ns: u64) -> f64 {
    (ns / 1000) as f64 / 1000.0
}
