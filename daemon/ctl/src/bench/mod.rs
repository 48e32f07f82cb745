//! `ringbeat bench` and `ringbeat tune`: measurements on a live cluster.
//!
//! `bench` and `tune` run a test session in the daemon, which decides nothing. Only `bench crash` changes the cluster.

pub(crate) mod client_probe;
mod crash;
mod detect;
pub(crate) mod latency;
mod peer_plots;
mod report;
mod session;
mod simulated;
pub(crate) mod tune;

use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use ringbeat_admin::span::Span;
use ringbeat_config::Timing;

use self::crash::CrashOptions;
use self::report::ReportOptions;
use self::session::Selection;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::setup::node_change::timeout::parse_timing;

/// A benchmark without `--runs` or `--duration` takes this long.
const USUAL_DURATION: Duration = Duration::from_secs(60);

/// The arguments of `ringbeat bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct BenchOptions {
    #[command(subcommand)]
    verb: Option<BenchVerb>,
    #[command(flatten)]
    selection: Selection,
    /// Simulated failures of each peer [default: 300, or fewer after --duration]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    runs: Option<u32>,
    /// Stop after this time [default: 60s without --runs]
    #[arg(long, value_name = "TIME")]
    duration: Option<Span>,
    /// Measure this profile or timeout, such as lan or 200ms, instead of the configured one; may be repeated
    #[arg(long = "profile", value_name = "NAME", value_parser = parse_timing)]
    profiles: Vec<Timing>,
    #[command(flatten)]
    report: ReportOptions,
}

#[derive(Debug, Subcommand)]
enum BenchVerb {
    /// Cause real failures, and measure each stage (interrupts the service)
    ///
    /// The kernel of a floating IP's node falls silent, as in a crash, and another node takes the address over. A third node pings it
    /// meanwhile. Then the address is moved back, and the next failure begins. Nothing is fenced, and no resource with a grace period
    /// is restarted. The cluster ends each silence and restores the placement even if the command is killed. Exits with 5 if a run
    /// has failed.
    Crash(CrashOptions),
}

/// Runs `ringbeat bench` or its subcommand.
pub(crate) fn run(cluster: Cluster<'_>, options: &BenchOptions) -> Result<Exit, Failure> {
    match &options.verb {
        None => detect::run(&cluster, options),
        Some(BenchVerb::Crash(options)) => crash::run(cluster, options),
    }
}

/// The time after which a benchmark stops. A number of runs alone has no limit.
fn time_limit(runs: Option<u32>, duration: Option<Span>) -> Option<Duration> {
    duration.map(|duration| duration.0).or(runs.is_none().then_some(USUAL_DURATION))
}

fn styled_bar(length: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style.progress_chars("=> ")).with_finish(ProgressFinish::AndClear)
}

/// The same with the figures so far.
struct LiveFigures(ProgressBar);

impl LiveFigures {
    fn new() -> Self {
        Self(styled_bar(1000, "[{bar:10}] {wide_msg}"))
    }

    /// `share` is the part that is done, from 0 to 1.
    fn show(&self, share: f64, figures: String) {
        self.0.set_position((share * 1000.0) as u64);
        self.0.set_message(figures);
    }
}

pub(crate) fn refusal(what: impl Into<String>, help: impl Into<String>) -> Failure {
    Failure::Wish { what: what.into(), help: help.into() }
}

/// To the microsecond.
pub(crate) fn to_ms(ns: u64) -> f64 {
    (ns / 1000) as f64 / 1000.0
}
