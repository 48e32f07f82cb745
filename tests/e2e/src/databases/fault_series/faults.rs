//! The faults of the series, and the runs that a seed makes of them.

use std::{fs, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use ringbeat_lab::{Cut, Links};
use rustix::process::Signal;

use crate::databases::Cluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut,
    /// The heartbeat links are cut. Clients and replicas still reach the node.
    Partition,
    /// All links are cut.
    Isolation,
    /// The daemon is killed, and stays dead.
    DeadDaemon,
    /// The daemon is killed, and systemd restarts it at once.
    RestartedDaemon,
    KilledServer,
    HungServer,
    /// The node is frozen and silent, as a paused guest.
    StalledNode,
    /// The database's own disk has no free block. Only the kind `postgres` has such a disk.
    FullDisk,
}

const FAULTS: [Fault; 8] = [
    Fault::PowerCut,
    Fault::Partition,
    Fault::Isolation,
    Fault::DeadDaemon,
    Fault::RestartedDaemon,
    Fault::KilledServer,
    Fault::HungServer,
    Fault::StalledNode,
];

impl Fault {
    pub(super) fn inject(self, cluster: &Cluster, name: &str) -> Result<()> {
        let node = cluster.lab.node(name)?;
        match self {
            Self::PowerCut => cluster.cut_power(name),
            Self::FullDisk => cluster.fill_data_disk(name),
            Self::Partition | Self::Isolation => self.cut(cluster, name),
            Self::DeadDaemon => node.kill().map(drop),
            Self::RestartedDaemon => node.signal(Signal::KILL).map(drop),
            Self::KilledServer => signal_server(cluster, name, "KILL"),
            Self::HungServer => signal_server(cluster, name, "STOP"),
            Self::StalledNode => {
                self.cut(cluster, name)?;
                Ok(fs::write(node.cgroup()?.join("cgroup.freeze"), "1")?)
            }
        }
    }

    /// Makes the cuts that belong to this fault.
    pub(super) fn cut(self, cluster: &Cluster, name: &str) -> Result<()> {
        let links: Links = match self {
            Self::Partition => Links::Heartbeat,
            Self::Isolation | Self::StalledNode => Links::All,
            _ => return Ok(()),
        };
        cluster.lab.cut(&Cut::node(name).links(links)).map(drop)
    }

    /// Ends the fault on a node that has power. It starts no daemon.
    pub(super) fn heal(self, cluster: &Cluster, name: &str) -> Result<()> {
        cluster.lab.heal(Some(name))?;
        match self {
            Self::FullDisk => cluster.free_data_disk(name),
            Self::HungServer => signal_server(cluster, name, "CONT"),
            Self::StalledNode => Ok(fs::write(cluster.lab.node(name)?.cgroup()?.join("cgroup.freeze"), "0")?),
            _ => Ok(()),
        }
    }
}

/// Signals the postmaster first, so that it forks no further process. The server may have stopped already.
fn signal_server(cluster: &Cluster, node: &str, signal: &str) -> Result<()> {
    let script = format!("pkill -{signal} -o -x postgres || true; pkill -{signal} -x postgres || true");
    cluster.shell(node, true, &script).map(drop)
}

/// A node, by its role at the beginning of the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Primary,
    /// The replica with the highest promotion score. With pgsql, that is the synchronous one.
    Successor,
    OtherReplica,
    /// The node that was promoted last in this run.
    NewPrimary,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Inject(Fault, Target),
    /// Ends the faults of a node, and boots it if it is off.
    Heal(Target),
    Pause(Duration),
    /// Waits until writes through the floating IP are acknowledged again.
    AwaitWrites,
    /// Waits until a replica is promoted, and serves.
    AwaitFailover,
    /// Waits until the promotion of a replica has begun.
    AwaitPromotion,
    /// Waits until a node without quorum has stopped its server.
    AwaitStop(Target),
}

/// The steps of one run. Every third seed has a double fault. Faults that are left are healed together.
pub(super) fn steps_of(seed: u64) -> Vec<Step> {
    let mut random = Rng::with_seed(seed);
    if seed.is_multiple_of(3) { double_fault(&mut random) } else { single_fault(&mut random) }
}

/// The same, with a full disk in the place of some single faults.
pub(super) fn steps_with_full_disks(seed: u64) -> Vec<Step> {
    let target: Target = match seed % 12 {
        1 => Target::Primary,
        7 => Target::Successor,
        _ => return steps_of(seed),
    };
    vec![Step::Inject(Fault::FullDisk, target), Step::Pause(Duration::from_secs(2)), Step::AwaitWrites]
}

fn any_fault(random: &mut Rng) -> Fault {
    FAULTS[random.usize(..FAULTS.len())]
}

/// A fault after which the cluster must replace a primary, and does so within seconds.
fn node_loss(random: &mut Rng) -> Fault {
    let faults = [Fault::PowerCut, Fault::Partition, Fault::Isolation, Fault::DeadDaemon, Fault::StalledNode];
    faults[random.usize(..faults.len())]
}

fn any_replica(random: &mut Rng) -> Target {
    if random.u8(..4) == 0 { Target::OtherReplica } else { Target::Successor }
}

fn pause(random: &mut Rng, longest_ms: u64) -> Step {
    Step::Pause(Duration::from_millis(random.u64(..longest_ms)))
}

fn single_fault(random: &mut Rng) -> Vec<Step> {
    let fault: Fault = any_fault(random);
    let target: Target = if random.u8(..5) < 3 { Target::Primary } else { any_replica(random) };
    let mut steps: Vec<Step> = vec![Step::Inject(fault, target)];
    if random.u8(..4) == 0 {
        // It ends around the takeover delay.
        steps.push(pause(random, 2500));
    } else {
        // A restart in place is as good as a failover.
        let is_lasting: bool = !matches!(fault, Fault::KilledServer | Fault::RestartedDaemon);
        let must_move: bool = is_lasting && target == Target::Primary;
        steps.extend([if must_move { Step::AwaitFailover } else { Step::AwaitWrites }, pause(random, 6000)]);
    }
    steps
}

fn double_fault(random: &mut Rng) -> Vec<Step> {
    use Step::{AwaitFailover, AwaitPromotion, Heal, Inject};
    use Target::{NewPrimary, Primary};
    let (loss, fault, replica) = (node_loss(random), any_fault(random), any_replica(random));
    match random.u8(..5) {
        // A replica misses writes, and returns when the primary is lost.
        0 | 1 => vec![
            Inject(fault, replica),
            pause(random, 10_000),
            Inject(loss, Primary),
            pause(random, 3000),
            Heal(replica),
            pause(random, 8000),
        ],
        // A replica fails during the failover. It returns first, because it may have the only copy of a write.
        2 => vec![
            Inject(loss, Primary),
            pause(random, 4000),
            Inject(fault, replica),
            pause(random, 4000),
            Heal(replica),
            pause(random, 8000),
        ],
        // The former primary returns during the promotion, and then a replica fails.
        3 => vec![
            Inject(loss, Primary),
            AwaitPromotion,
            Heal(Primary),
            pause(random, 3000),
            Inject(fault, replica),
            pause(random, 4000),
        ],
        // The new primary fails before the former one is rebuilt.
        _ => vec![
            Inject(loss, Primary),
            AwaitFailover,
            Heal(Primary),
            pause(random, 8000),
            Inject(fault, NewPrimary),
            pause(random, 8000),
        ],
    }
}
