//! `ringbeat simulate`: what if, by the very code that decides in a cluster.

mod blocked;
mod electorate;
pub(crate) mod failover;
pub(crate) mod quorum;

use clap::Subcommand;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;

/// What is asked for.
#[derive(Debug, Subcommand)]
pub(crate) enum SimulateVerb {
    /// Show which partitions have quorum after node or network failures.
    ///
    /// All nodes start together. Example: ringbeat simulate quorum --votes 1,1,1,1 kill=n4 wait=10s cut=n1/n2,n3
    Quorum(quorum::QuorumCase),
    /// Show the actions that a failure would cause, in order.
    ///
    /// Starts from the current state, after all pending actions. Example: ringbeat simulate failover --kill n2
    Failover(failover::FailoverCase),
}

/// Does it.
pub(crate) fn run(cluster: &Cluster<'_>, verb: &SimulateVerb) -> Result<Exit, Failure> {
    match verb {
        SimulateVerb::Quorum(case) => quorum::run(cluster.config, cluster.output, case),
        SimulateVerb::Failover(case) => failover::run(cluster, case),
    }
}
