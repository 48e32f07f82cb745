//! `cargo xtask sim`: histories of whole clusters, of rings, of the state, of failover and of the whole stack, one for each seed, until one goes
//! wrong.
//!
//! Several may run beside each other, with other seeds each: cargo lets go of the build before a simulator starts.
//!
//! Deliberately not here: the simulators. They are tests of `ringbeat-sim`, and read what is wanted from the environment.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum as _;

use crate::process::{self, Workspace};

/// Seeds where neither they nor a time are given.
const USUAL: &str = "0..3000";
/// Seeds where only a time is given: all that there are.
const ENDLESS: &str = "0..";

/// Arguments of `sim`.
#[derive(Debug, clap::Args)]
pub(crate) struct SimArgs {
    /// Which seeds, as in 0..3000, or 5000.. without an end [default: 0..3000, and 0.. with --minutes]
    #[arg(long, value_parser = range)]
    seeds: Option<String>,
    /// End after so many minutes for each simulator, whatever seeds are left
    #[arg(long)]
    minutes: Option<u64>,
    /// The same in seconds, for the test suite.
    #[arg(skip)]
    seconds: Option<u64>,
    /// So many nodes in each cluster and ring, 2 to 64, instead of what the seed says; for clusters and rings only
    #[arg(long, value_parser = clap::value_parser!(u64).range(2..=64))]
    nodes: Option<u64>,
    /// This seed alone, with its trace
    #[arg(long, conflicts_with_all = ["seeds", "minutes"])]
    seed: Option<u64>,
    /// Measure how clusters come together as they grow, and draw docs/reference/scale.svg
    #[arg(long, conflicts_with_all = ["seed", "seeds", "minutes", "nodes", "only"])]
    scale: bool,
    /// Only this simulator
    #[arg(long, value_enum)]
    only: Option<Simulator>,
}

/// What is simulated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Simulator {
    /// Views, the lease of addresses, ring and process groups as they stand on one another
    Cluster,
    /// The same under heavy traffic and loss, with faults during recovery
    Ring,
    /// The cluster's state, its disks and its electorates
    State,
    /// The stack with nodes that refuse starts, and builds that cannot read what others can
    Failover,
    /// All of it together: views, lease, ring, state, failover, fencing, and resources that really run or do not
    Stack,
    /// The same with a few lasting faults in a healthy cluster
    Outages,
    /// The same without any option, and with a client whose network fails too
    Defaults,
    /// The same with maintenance, unmanaged resources, drills and cluster stops
    Holds,
    /// What `mon`, readiness, `doctor` and `why` say of incidents
    Statements,
    /// A replicated database whose agent behaves as pgsql or PAF does, under the lease or with fencing
    Databases,
    /// The resource kind postgres
    Postgres,
}

impl Simulator {
    /// Selects its tests by name.
    const fn filter(self) -> &'static str {
        match self {
            Self::Cluster => "clusters_keep_their_promises",
            Self::Ring => "strained_rings_keep_their_promises",
            Self::State => "state::the_promises_are_kept",
            Self::Failover => "odd_agents_and_builds_keep_their_promises",
            Self::Outages => "outages_keep_their_promises",
            Self::Defaults => "defaults_keep_their_promises",
            Self::Holds => "holds_keep_their_promises",
            Self::Statements => "statements_are_true",
            Self::Databases => "databases_keep_their_promises",
            Self::Postgres => "postgres_keeps_its_promises",
            Self::Stack => "the_stack_keeps_its_promises",
        }
    }

    /// Its clusters may have any number of nodes.
    const fn takes_nodes(self) -> bool {
        matches!(self, Self::Cluster | Self::Ring)
    }
}

fn range(text: &str) -> Result<String> {
    let numbers = text.split_once("..").and_then(|(from, to)| {
        let to = if to.is_empty() { u64::MAX } else { to.parse().ok()? };
        Some((from.parse::<u64>().ok()?, to))
    });
    ensure!(
        numbers.is_some_and(|(from, to)| from < to),
        "two numbers, as in 0..3000, the lower one first; or 5000.. without an end"
    );
    Ok(text.to_owned())
}

impl SimArgs {
    /// All simulators from this seed on, each for an equal share of so many seconds.
    pub(crate) fn sweep(first_seed: u64, total_seconds: u64) -> Self {
        let seeds = Some(format!("{first_seed}.."));
        let seconds = Some(total_seconds / Simulator::value_variants().len() as u64);
        Self { seeds, minutes: None, seconds, nodes: None, seed: None, scale: false, only: None }
    }

    fn seeds(&self) -> &str {
        self.seeds.as_deref().unwrap_or(if self.minutes.is_some() { ENDLESS } else { USUAL })
    }

    /// Which simulators, in order.
    fn simulators(&self) -> Result<Vec<Simulator>> {
        let is_wanted = |simulator: &Simulator| {
            self.only.is_none_or(|only| only == *simulator)
                && (self.nodes.is_none() || simulator.takes_nodes())
        };
        let wanted: Vec<_> = Simulator::value_variants().iter().copied().filter(is_wanted).collect();
        ensure!(!wanted.is_empty(), "this simulator takes no --nodes: each history has those of its seed");
        Ok(wanted)
    }
}

/// A simulator as `cargo xtask test` compiles it: overflows and broken assertions panic.
fn simulator(workspace: &Workspace) -> Command {
    let mut command = workspace.cargo();
    command.args(["test", "--locked", "-p", "ringbeat-sim", "--"]);
    command
}

/// Runs them; false if one found something.
pub(crate) fn run(workspace: &Workspace, args: &SimArgs) -> Result<bool> {
    if args.scale {
        let mut command = simulator(workspace);
        command.args(["cluster::scale", "--nocapture"]);
        return process::shown(
            command.env("RINGBEAT_SCALE", workspace.root().join("docs/reference/scale.svg")),
        );
    }
    run_with(args, || simulator(workspace))
}

/// Runs the histories with this command for the simulator's tests.
pub(crate) fn run_with(args: &SimArgs, simulator: impl Fn() -> Command) -> Result<bool> {
    let mut all_well = true;
    for (_, mut command) in commands(args, simulator)? {
        all_well &= process::shown(&mut command)?;
    }
    Ok(all_well)
}

/// The command of each chosen simulator, with its name for `--only`.
pub(crate) fn commands(args: &SimArgs, simulator: impl Fn() -> Command) -> Result<Vec<(String, Command)>> {
    let mut commands = Vec::new();
    for wanted in args.simulators()? {
        let mut command = simulator();
        command.args([wanted.filter(), "--nocapture"]).env("RINGBEAT_SEEDS", args.seeds());
        let knobs = [
            (
                "RINGBEAT_SWEEP_SECONDS",
                args.seconds.or(args.minutes.map(|minutes| minutes.saturating_mul(60))),
            ),
            ("RINGBEAT_NODES", args.nodes),
            ("RINGBEAT_SEED", args.seed),
        ];
        for (name, value) in knobs {
            if let Some(value) = value {
                command.env(name, value.to_string());
            }
        }
        commands.push((format!("{wanted:?}").to_lowercase(), command));
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::{SimArgs, Simulator, range};

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        args: SimArgs,
    }

    fn args(line: &str) -> SimArgs {
        Line::parse_from(std::iter::once("sim").chain(line.split_whitespace())).args
    }

    #[test]
    fn a_time_alone_has_seeds_without_end() {
        assert_eq!(args("").seeds(), "0..3000");
        assert_eq!(args("--minutes 10").seeds(), "0..");
        assert_eq!(args("--minutes 10 --seeds 7..9").seeds(), "7..9");
    }

    #[test]
    fn so_many_nodes_are_no_matter_of_the_state() {
        assert_eq!(args("").simulators().unwrap().len(), 11);
        assert_eq!(args("--nodes 16").simulators().unwrap(), [Simulator::Cluster, Simulator::Ring]);
        assert_eq!(args("--only state").simulators().unwrap(), [Simulator::State]);
        assert!(args("--only state --nodes 16").simulators().is_err());
    }

    #[test]
    fn seeds_are_a_range() {
        assert!(["0..3000", "7..8", "7.."].into_iter().all(|text| range(text).is_ok()));
        for wrong in ["7", "8..7", "7..7", "a..b", "..", "..7", "0..-1"] {
            assert!(range(wrong).is_err(), "{wrong}");
        }
    }
}
