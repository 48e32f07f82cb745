//! Benches in the lab: how fast faults are told, how calm the cluster is without any, what the datapath costs.
//!
//! Each prints its result once, with the machine's load, stolen time and stalls beside it: an outlier has a name.
//! Deliberately not here: any judgement of times.

pub(crate) mod awake;
mod bulk;
mod bystander;
pub mod calm;
mod commands;
mod datapath;
pub mod detect;
pub mod failover;
mod floor;
mod frame_cost;
mod gate;
mod libcpg;
mod log_tail;
pub mod machine;
pub mod pacemaker;
pub mod peers;
pub mod prober;
mod relay;
mod ring;
mod scale;
pub mod soak;
mod softirqs;
pub mod state;
mod subprocess;
pub(crate) mod watch;

pub use awake::keep_awake;
pub use peers::answer_tcp;
pub use prober::insist;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

/// Arguments of `bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    bench: Bench,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value = "text")]
    output: Format,
    /// Let idle cores sleep; by default a lowest-priority loop keeps each awake
    #[arg(long, global = true)]
    cold: bool,
    /// Busy loops for each core
    #[arg(long, global = true, default_value_t = 0)]
    load: usize,
    /// SCHED_FIFO busy loops at priority 50
    #[arg(long, global = true, default_value_t = 0)]
    hogs: usize,
    /// The links' profile
    #[arg(long, global = true, default_value = "fast")]
    profile: String,
    /// The lab's name
    #[arg(long, global = true, default_value = "bench")]
    name: String,
}

impl BenchArgs {
    const fn is_monitored(&self) -> bool {
        matches!(self.bench, Bench::Failover { monitored: true, .. })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Plain text
    Text,
    /// One JSON value
    Json,
}

#[derive(Debug, Subcommand)]
enum Bench {
    /// Detection latency in the kernel and in the daemon, on the slowest survivor
    Detect {
        /// The fault to inject on n2
        #[arg(long, value_enum)]
        scenario: detect::Scenario,
        /// Number of runs
        #[arg(long, default_value_t = 300)]
        runs: usize,
    },
    /// Failover time of a floating IP, with a check for split brain
    Failover {
        /// The kind of resource that fails over
        #[arg(long, value_enum, default_value = "address")]
        resource: failover::services::Resource,
        /// The fault to inject on the active node; for a service, the default kills only its process
        #[arg(long, value_enum, required_unless_present = "resource")]
        scenario: Option<failover::Scenario>,
        /// Number of runs
        #[arg(long, default_value_t = 300)]
        runs: usize,
        /// Give the nodes clocks that run 10 % slow and 10 % fast
        #[arg(long)]
        skew: bool,
        /// Keep ten `mon` connections and one scrape a second on every node, and report the daemons' memory
        #[arg(long)]
        monitored: bool,
        /// With `--resource ocf`, wait out the default grace period instead of setting grace_period_ms = 0
        #[arg(long)]
        default_grace: bool,
    },
    /// Random outages of 5 ms to 2.5 s, of one node's ports or the whole network; fails on any fencing or needless restart
    Blips {
        /// Number of faults
        #[arg(long, default_value_t = 500)]
        runs: usize,
        /// Selects the series
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Random faults of the node that holds an address; fails if two nodes ever answer, or none takes over
    Faults {
        /// Number of faults
        #[arg(long, default_value_t = 300)]
        runs: usize,
        /// Selects the series
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// False alarms in a cluster without faults
    Calm {
        /// Duration
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// The ordered ring: throughput, round trips, what encryption costs, and its changes
    Ring {
        /// How long each throughput is measured, and a third of it each round trip
        #[arg(long, default_value_t = 5.0)]
        seconds: f64,
        /// Kills and returns
        #[arg(long, default_value_t = 300)]
        runs: usize,
        /// Cuts of one link of two
        #[arg(long, default_value_t = 50)]
        cuts: usize,
    },
    /// Messages per second and round trips through libcpg, on Ringbeat and on Corosync in turns
    Libcpg {
        /// Turns of each engine
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
        turns: u16,
    },
    /// From a node's crash to Pacemaker's notification, on Ringbeat and on Corosync in turns
    Pacemaker {
        /// Crashes under each engine
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
        runs: u16,
        /// Ringbeat's totem.token in ms
        #[arg(long, default_value_t = 20)]
        token: u32,
        /// Corosync's totem.token in ms
        #[arg(long, default_value_t = 100)]
        corosync_token: u32,
    },
    /// Ringbeat, keepalived, Pacemaker and BIRD's BFD in turns: outages, false alarms, idle cost and ordered messages
    Peers(peers::PeersArgs),
    /// This build and the previous release in turns; fails if a headline figure is more than a fifth worse
    Regression(peers::RegressionArgs),
    /// Time to persist a cluster configuration of 64 KiB
    State {
        /// Changes
        #[arg(long, default_value_t = 300)]
        runs: usize,
    },
    /// Verified messages between CPG clients on all nodes, under random faults
    Soak {
        /// Duration
        #[arg(long, default_value_t = 60)]
        seconds: u64,
    },
    /// A larger cluster: time to form, false alarms, and time to a new membership after a daemon crash
    Scale {
        /// Nodes
        #[arg(long, default_value_t = 16)]
        nodes: u8,
        /// Heartbeat links of each
        #[arg(long, default_value_t = 1)]
        links: u8,
        /// How long no fault is made
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// Kills and returns
        #[arg(long, default_value_t = 30)]
        runs: usize,
    },
    /// The same for several sizes, one after the other: the cost by node count
    Sizes {
        /// Nodes of each cluster, separated by commas
        #[arg(long, value_delimiter = ',', default_value = "4,8,16,32")]
        nodes: Vec<u8>,
        /// Heartbeat links of each node
        #[arg(long, default_value_t = 1)]
        links: u8,
        /// The heartbeat interval in ms, in place of the profile's: all daemons share this machine's cores
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
        interval: u16,
        /// How long no fault is made in each cluster
        #[arg(long, default_value_t = 60)]
        seconds: u64,
        /// Faults of each kind in each cluster
        #[arg(long, default_value_t = 10)]
        runs: usize,
    },
    /// Hundreds of addresses or services leave a crashed node at once
    Bulk(bulk::BulkArgs),
    /// Wall and CPU time of each command, of the screens and of a small failover, by the number of resources
    Commands(commands::CommandsArgs),
    /// Traffic through a floating IP against the holder's own address, on all cores
    Gate {
        /// Pairs of measurements for each protocol
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
        runs: u16,
    },
    /// What Ringbeat costs unrelated traffic on a shared NIC
    Bystander,
    /// Nanoseconds for each frame, against the BPF programs of another build
    FrameCost {
        /// That build's ringbeat-kernel.o
        object: std::path::PathBuf,
    },
    /// Nanoseconds for each packet, CPU and memory at rest
    Datapath {
        /// For how long the machine is watched at rest, for each profile
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
}

/// Runs one bench.
pub fn run(args: &BenchArgs) -> Result<()> {
    let spec =
        || crate::LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..Default::default() };
    let machine = || machine::Machine::start(!args.cold, args.load, args.hogs);
    match &args.bench {
        Bench::Blips { runs, seed } => {
            let report = failover::series::blips(spec(), &machine()?, *seed, *runs)?;
            print(args, &report).and_then(|()| no_violation(&report.wrong))
        }
        Bench::Faults { runs, seed } => {
            let report = failover::series::faults(spec(), &machine()?, *seed, *runs)?;
            print(args, &report).and_then(|()| no_violation(&report.wrong))
        }
        Bench::Detect { scenario, runs } => print(args, &detect::run(args, *scenario, *runs)?),
        Bench::Failover { resource: failover::services::Resource::Address, scenario, runs, skew, .. } => {
            let scenario = scenario.context("an address needs a --scenario")?;
            print(args, &failover::run(args, scenario, *runs, *skew)?)
        }
        Bench::Failover { resource: failover::services::Resource::Desired, scenario, runs, skew, .. } => {
            let scenario = scenario.context("an address needs a --scenario")?;
            print(args, &failover::run_desired(args, scenario, *runs, *skew)?)
        }
        Bench::Failover { resource, scenario, runs, skew, default_grace, .. } => {
            print(args, &failover::services::run(args, *resource, *scenario, *runs, *skew, *default_grace)?)
        }
        Bench::Calm { seconds } => print(args, &calm::run(args, *seconds)?),
        Bench::Ring { seconds, runs, cuts } => print(args, &ring::run(args, *seconds, *runs, *cuts)?),
        Bench::Libcpg { turns } => print(args, &libcpg::run(args, usize::from(*turns))?),
        Bench::Pacemaker { runs, token, corosync_token } => {
            print(args, &pacemaker::run(args, usize::from(*runs), *token, *corosync_token)?)
        }
        Bench::Peers(options) => peers::run(args, options),
        Bench::Regression(options) => peers::regression(args, options),
        Bench::State { runs } => print(args, &state::run(args, *runs)?),
        Bench::Soak { seconds } => print(args, &soak::run(args, *seconds)?),
        Bench::Scale { nodes, links, seconds, runs } => {
            print(args, &scale::run(args, (*nodes, *links), None, *seconds, *runs)?)
        }
        Bench::Sizes { nodes, links, interval, seconds, runs } => {
            print(args, &scale::sizes(args, (nodes, *links), *interval, *seconds, *runs)?)
        }
        Bench::Bystander => print(args, &bystander::run(args)?),
        Bench::FrameCost { object } => print(args, &frame_cost::run(object)?),
        Bench::Gate { runs } => print(args, &gate::run(args, *runs)?),
        Bench::Commands(options) => commands::run(args, options),
        Bench::Bulk(options) => print(args, &bulk::run(args, options)?),
        Bench::Datapath { seconds } => print(args, &datapath::run(args, *seconds)?),
    }
}

fn no_violation(wrong: &[String]) -> Result<()> {
    anyhow::ensure!(wrong.is_empty(), "{} runs went wrong: see `wrong` in the result", wrong.len());
    Ok(())
}

fn print<T: Serialize>(args: &BenchArgs, result: &T) -> Result<()> {
    let text = match args.output {
        Format::Json => serde_json::to_string(result)?,
        Format::Text => serde_json::to_string_pretty(result)?,
    };
    println!("{text}");
    Ok(())
}

/// Fewer samples have no p99: that would be one of the two or three longest, and so chance.
const P99_SAMPLES_MIN: usize = 300;

/// Three quantiles of a set of samples.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Quantiles {
    /// The median.
    pub p50: f64,
    p99: Option<f64>,
    pub(crate) max: f64,
}

impl Quantiles {
    /// Exact ones, by nearest rank; zeros of no samples.
    fn of(mut samples: Vec<f64>) -> Self {
        samples.sort_by(f64::total_cmp);
        let rank = |permille: usize| {
            let at = (samples.len() * permille).div_ceil(1000).max(1) - 1;
            samples.get(at).copied().unwrap_or_default()
        };
        Self { p50: rank(500), p99: (samples.len() >= P99_SAMPLES_MIN).then(|| rank(990)), max: rank(1000) }
    }
}

#[cfg(test)]
mod tests {
    use super::Quantiles;

    #[test]
    fn quantiles_are_ranks() {
        assert_eq!(Quantiles::of(Vec::new()), Quantiles::default());
        let samples = |count: u32| -> Vec<f64> { (1..=count).rev().map(f64::from).collect() };
        assert_eq!(Quantiles::of(samples(300)), Quantiles { p50: 150.0, p99: Some(297.0), max: 300.0 });
        assert_eq!(Quantiles::of(samples(299)), Quantiles { p50: 150.0, p99: None, max: 299.0 });
    }
}
