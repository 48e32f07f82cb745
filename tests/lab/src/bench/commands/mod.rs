//! What each command costs, in wall time and in CPU time of the command and of all daemons, and how that grows with the cluster.
//!
//! `shape` writes the configurations, `stopwatch` measures one step, `steps` lists them, and `table` prints the result. Each shape and
//! size has a lab of its own.

mod shape;
mod steps;
mod stopwatch;
mod table;

use anyhow::{Context as _, Result};
use clap::{Args, value_parser};
use serde::Serialize;

use self::shape::{Layout, Shape, TrivialAgent};
use self::stopwatch::{Measurement, Stopwatch};
use super::failover::monitors::enable_http;
use super::machine::{Machine, MachineReport};
use super::{BenchArgs, Format};
use crate::{Lab, LabSpec};

/// Arguments of `bench commands`.
#[derive(Debug, Args)]
pub(super) struct CommandsArgs {
    /// Nodes of each cluster
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u8).range(4..=32))]
    nodes: u8,
    /// Resource instances of each cluster, separated by commas
    #[arg(long, value_delimiter = ',', default_value = "120,1200", value_parser = value_parser!(u16).range(4..=4000))]
    resources: Vec<u16>,
    /// How the resources depend on each other, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "pairs,chains,clones")]
    shapes: Vec<Shape>,
    /// Runs of each step; the first apply and the standby of a full node have one
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    runs: u16,
    /// How long the daemons and each screen are watched at rest
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
}

/// The result.
#[derive(Debug, Serialize)]
struct CommandsReport {
    nodes: u8,
    runs: u16,
    /// By shape, and then by size.
    clusters: Vec<ClusterReport>,
    machine: MachineReport,
}

#[derive(Debug, Serialize)]
struct ClusterReport {
    shape: Shape,
    resources: u16,
    /// The same steps in every cluster, in the same order.
    steps: Vec<Measurement>,
}

pub(super) fn run(args: &BenchArgs, options: &CommandsArgs) -> Result<()> {
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let agent = TrivialAgent::install()?;
    let mut clusters: Vec<ClusterReport> = Vec::new();
    for &shape in &options.shapes {
        for &resources in &options.resources {
            let layout = Layout { shape, nodes: options.nodes, resources, agent: agent.name() };
            let steps = measure(args, options, &layout).with_context(|| layout.to_string())?;
            clusters.push(ClusterReport { shape, resources, steps });
        }
    }
    let report =
        CommandsReport { nodes: options.nodes, runs: options.runs, clusters, machine: machine.report()? };
    match args.output {
        Format::Json => super::print(args, &report),
        Format::Text => {
            print!("{}", table::text(&report.clusters));
            super::print(args, &report.machine)
        }
    }
}

fn measure(args: &BenchArgs, options: &CommandsArgs, layout: &Layout) -> Result<Vec<Measurement>> {
    // All daemons share the machine's cores, so a bulk job must not look like a failure. No step waits for a timeout.
    let setting = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    let lab = Lab::up(LabSpec {
        name: args.name.clone(),
        nodes: layout.nodes,
        profile: LabSpec::RELAXED.to_owned(),
        link_extra: [setting("interval_us", "100000"), setting("count", "20")].into(),
        cluster_extra: [setting("daemon_stall_ms", "10000")].into(),
        addresses: Vec::new(),
        ..LabSpec::default()
    })?;
    eprintln!("{layout}");
    let measured = lab.nodes().try_for_each(|node| enable_http(&node)).and_then(|()| {
        lab.start_all()?;
        let mut stopwatch = Stopwatch::new(&lab, options.runs, options.seconds)?;
        steps::all(&mut stopwatch, layout)?;
        Ok(stopwatch.finish())
    });
    lab.down()?;
    measured
}
