//! `ringbeat simulate`: what if, by the very code that decides in a cluster.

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
    /// Who is quorate after some nodes have died, or have lost one another.
    ///
    /// All nodes start together. As in: ringbeat simulate quorum --votes 1,1,1,1 kill=n4 wait=10s cut=n1/n2,n3
    Quorum(quorum::QuorumCase),
    /// What would be done, and in which order, if something happened.
    ///
    /// From what runs now, once all is in its place. As in: ringbeat simulate failover --kill n2
    Failover(failover::FailoverCase),
}

/// Does it.
pub(crate) fn run(cluster: &Cluster<'_>, verb: &SimulateVerb) -> Result<Exit, Failure> {
    match verb {
        SimulateVerb::Quorum(case) => quorum::run(cluster.config, cluster.output, case),
        SimulateVerb::Failover(case) => failover::run(cluster, case),
    }
}
