//! The flags of `ringbeat import` for facts that keepalived's and Heartbeat's files lack.

use clap::Args;
use ipnet::IpNet;
use ringbeat_import::{ClusterFacts, NamedNode};

#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "For keepalived and Heartbeat")]
pub(crate) struct FactOptions {
    /// A node's host name and its address on each link; repeat it in the order of the files
    #[arg(long = "node", value_name = "NAME=ADDRESS[,ADDRESS]")]
    nodes: Vec<NamedNode>,
    /// Add a witness, so that two nodes fail over without split brain
    #[arg(long, value_name = "NAME=ADDRESS[,ADDRESS]")]
    witness: Option<NamedNode>,
    /// Let one of two nodes take over from a silent peer, at the risk of split brain
    #[arg(long, conflicts_with = "witness")]
    availability_first: bool,
    /// The subnet of haresources addresses without a netmask [default: this host's subnets]
    #[arg(long = "network", value_name = "CIDR")]
    networks: Vec<IpNet>,
    /// The cluster's name [default: keepalived or heartbeat]
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
}

impl FactOptions {
    /// The flags, with what this host knows.
    pub(crate) fn facts(&self) -> ClusterFacts {
        let accounts = std::fs::read("/etc/passwd").unwrap_or_default();
        let mut accounts = accounts.split(|byte| *byte == b'\n');
        ClusterFacts {
            name: self.cluster_name.clone(),
            nodes: self.nodes.clone(),
            witness: self.witness.clone(),
            networks: self.networks.clone(),
            availability_first: self.availability_first,
            hostname: rustix::system::uname().nodename().to_str().ok().map(str::to_owned),
            interfaces: crate::setup::local_networks(),
            has_script_account: accounts.any(|line| line.starts_with(b"keepalived_script:")),
        }
    }
}
