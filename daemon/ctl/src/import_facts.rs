//! Facts that the files of `ringbeat import` lack: flags for keepalived and Heartbeat, and this machine's resolver.

use std::cell::Cell;
use std::net::IpAddr;
use std::process::Command;

use clap::Args;
use ipnet::IpNet;
use ringbeat_import::{ClusterFacts, HostFiles, NameResolver, NamedNode};

const LOOKUP_TIMEOUT: &str = "5s";
/// The exit code of `timeout` for a command that took too long.
const TIMED_OUT: i32 = 124;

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
            files: Some(HostFiles::new("/")),
        }
    }
}

/// Asks `getent`, because the standard library has no reverse lookup and no timeout.
#[derive(Default)]
pub(crate) struct SystemResolver {
    /// After one timeout only /etc/hosts is read.
    has_timed_out: Cell<bool>,
}

impl SystemResolver {
    fn lookup(&self, database: &str, key: &str) -> String {
        let mut command = Command::new("timeout");
        command.args([LOOKUP_TIMEOUT, "getent"]).args(self.has_timed_out.get().then_some("--service=files"));
        let Ok(output) = command.args([database, key]).output() else { return String::new() };
        if output.status.code() == Some(TIMED_OUT) {
            self.has_timed_out.set(true);
        }
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl NameResolver for SystemResolver {
    fn names_of(&self, address: IpAddr) -> Vec<String> {
        let answer = self.lookup("hosts", &address.to_string());
        answer.lines().flat_map(|line| line.split_whitespace().skip(1)).map(str::to_owned).collect()
    }

    fn addresses_of(&self, name: &str) -> Vec<IpAddr> {
        self.lookup("ahosts", name).split_whitespace().filter_map(|word| word.parse().ok()).collect()
    }
}
