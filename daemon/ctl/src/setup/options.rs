//! The command line of `ringbeat cluster setup`. Values are validated here, before any node is contacted.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::recover::RecoverOptions;
use clap::{Args, Subcommand, ValueEnum};
use ipnet::IpNet;
use ringbeat_admin::span::Span;
use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_config::Profile;

use super::error::{ErrorKind, SetupError};
use super::lifecycle::LifecycleVerb;
use super::node_change::NodeChangeVerb;
use crate::arguments::Format;

const CLUSTER_NAME_MAX: usize = 63;
/// IFNAMSIZ without the closing zero.
const INTERFACE_NAME_MAX: usize = 15;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Configure and start a new cluster on the given nodes.
    ///
    /// Finds the networks of the nodes and the cables of their unused ports, shows a plan, copies the configuration and key with ssh, starts ringbeatd, waits
    /// for quorum and runs doctor. Safe to repeat. Never overwrites an existing cluster.
    ///
    /// Example: ringbeat cluster setup web n1 n2 n3
    ///
    /// Example: ringbeat cluster setup web n1 n2 --witness w1
    ///
    /// Example: ringbeat cluster setup --from web.tar.gz
    ///
    /// For a fenced pair, add --two-node, and then a device for each node with `ringbeat stonith add`.
    Setup(SetupOptions),
    #[command(flatten)]
    Lifecycle(LifecycleVerb),
    #[command(flatten)]
    Change(NodeChangeVerb),
    /// Add heartbeat links to the running cluster.
    ///
    /// Run it on a member. Finds the unused ports that reach each other, shows a plan, then uses ssh to edit ringbeat.toml and
    /// reload all nodes. Resources keep running. Safe to repeat after a failure.
    AddLink(super::node_change::add_link::AddLinkOptions),
    /// Change the failure detection timeout on all nodes.
    ///
    /// Run it on a member. Uses ssh to edit ringbeat.toml and reload all nodes. Resources keep running. Safe to repeat after a
    /// failure. `ringbeat tune` finds a timeout that fits.
    Timeout(super::node_change::timeout::TimeoutOptions),
    /// Patch and reboot nodes, one at a time.
    ///
    /// Run it on a member. Moves the resources off a node, runs --run there, reboots it, and waits until `mon` is OK again. Stops
    /// at the first node that does not come back healthy. This node is the last. Safe to repeat: it goes on where it has stopped.
    Reboot(super::node_change::reboot::RebootOptions),
    /// Check the cables and NICs, and measure the shortest timeout.
    ///
    /// Acts on all nodes through ssh. Changes no setting, and moves no resource. Exits with 5 if a finding is bad, such as a
    /// crossed cable or a timeout that is too short.
    Qualify(super::qualify::QualifyOptions),
    /// Try a configuration beside a running keepalived or Pacemaker.
    ///
    /// Ringbeat runs its heartbeats and checks, and touches no address, service or fence device. Without a file, shows where the
    /// resources run, whether Ringbeat agrees, and each failover that it would have made. Exits with 5 if it disagrees or is not ready.
    Trial(crate::trial::TrialOptions),
    /// Take over from keepalived or Pacemaker after a trial, or undo.
    ///
    /// Acts on all nodes through ssh. Resources keep running where they are. If a step fails, the engine that had them keeps them.
    Takeover(super::takeover::TakeoverOptions),
    /// Move each resource to each node and back (interrupts service).
    ///
    /// Reports each outage, or the step that failed. The cluster moves the resources back even if the command is killed.
    /// Exits with 5 if a step has failed, or none was possible.
    Drill(crate::drill::DrillOptions),
    /// Resume service on the nodes that are left without a majority.
    ///
    /// Declares all absent nodes off. If one of them still runs, resources run twice and data can be lost. Run it on
    /// one node only. Configuration changes that only the absent nodes stored are discarded.
    ///
    /// If all nodes are online and too many have lost their state, continues with the configuration of this node.
    Recover(RecoverOptions),
    /// Replace a node's copy of the cluster configuration.
    ///
    /// Run it on a member. Stops the node's daemon, sets its store aside, and starts the daemon, which then takes the
    /// configuration of the other nodes. Resources on that node move. Safe to repeat after a failure.
    ResetStore(super::node_change::reset_store::ResetStoreOptions),
    /// Pass a request to this node's daemon, for `cluster stop` and `cluster start` on another node.
    #[command(hide = true)]
    Relay {
        /// The action of an `admin` request, as JSON.
        #[arg(value_parser = crate::operation::parse_action)]
        action: ringbeat_control::admin::AdminAction,
    },
    /// Show the nodes found for a corosync.conf that lists none.
    ///
    /// `cluster confirm`, `cluster add` and `cluster remove` change that list. For any other cluster, see `ringbeat node`.
    Nodes,
    /// Confirm that the nodes found are the whole cluster.
    ///
    /// For a corosync.conf that lists no nodes. Run it once, on one node, when all nodes are running. All daemons then
    /// restart with the confirmed list. Confirming both sides of a network partition makes two clusters.
    Confirm {
        /// Do not ask, and fail unless this many nodes were found.
        #[arg(long, value_name = "COUNT")]
        nodes: Option<usize>,
    },
    /// Add a waiting node to a confirmed node list.
    ///
    /// For a corosync.conf that lists no nodes. All nodes then reload by themselves. For any other cluster, use `cluster add-node`.
    #[command(hide = true)]
    Add {
        /// The node's name, as `ringbeat cluster nodes` shows it.
        node: String,
    },
    /// Remove a stopped node from a confirmed node list.
    ///
    /// For a corosync.conf that lists no nodes. All nodes then reload by themselves. For any other cluster, use
    /// `cluster remove-node`.
    #[command(hide = true)]
    Remove {
        /// The node's name.
        node: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SetupOptions {
    /// Name of the cluster.
    #[arg(value_parser = cluster_name, required_unless_present = "from")]
    name: Option<String>,
    /// HOST or USER@HOST, as for ssh. Users other than root need passwordless sudo.
    #[arg(required_unless_present = "from", value_name = "NODE")]
    pub(super) nodes: Vec<SshTarget>,
    /// A further node that votes and runs no resources. It may serve other clusters too.
    #[arg(long, value_name = "NODE", conflicts_with = "two_node")]
    pub(super) witness: Option<SshTarget>,
    /// Set up the cluster of an archive of `config backup`, with its resources, or that of a directory with a ringbeat.toml, such as the result of `import --write`.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["name", "nodes", "witness", "links", "profile", "timeout", "tune", "two_node", "directory"])]
    pub(super) from: Option<PathBuf>,
    /// With --from: log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long, requires = "from", conflicts_with = "name")]
    pub(super) user: Option<String>,
    /// Heartbeat network, by CIDR or interface name; up to 8 times [default: all unused ports and shared subnets].
    #[arg(long = "link", value_name = "NETWORK|INTERFACE")]
    pub(super) links: Vec<LinkSelector>,
    /// Heartbeat timing: metal, fast, lan, wan or guest [default: lan; guest in a virtual machine; more for a bond].
    #[arg(long, value_parser = profile)]
    pub(super) profile: Option<Profile>,
    /// Failure detection timeout, 2s at most; `cluster timeout` changes it later.
    #[arg(long, value_name = "TIME", conflicts_with = "profile", value_parser = detection_timeout)]
    pub(super) timeout: Option<Duration>,
    /// Let the daemons set unused ports, and dedicated NICs that --link names, for low latency.
    #[arg(long)]
    pub(super) tune: bool,
    /// For two nodes with fence devices: one node keeps quorum, and takes over after fencing the other.
    #[arg(long)]
    pub(super) two_node: bool,
    /// How long to wait for quorum with all nodes.
    #[arg(long, value_name = "TIME", default_value = "2m")]
    pub(super) wait: Span,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
    /// Only show the plan.
    #[arg(long)]
    pub(super) check: bool,
    /// Only write the configuration and key into DIR; change no node.
    #[arg(long = "output", value_name = "DIR")]
    pub(super) directory: Option<PathBuf>,
    // Has the id of the global option, so clap passes its value up and leaves the long name to `directory`.
    /// Output format: text or json.
    #[arg(short, value_enum, value_name = "FORMAT", default_value_t = Format::Text, hide_possible_values = true)]
    output: Format,
}

impl SetupOptions {
    /// `--output json` and `--output text` select the format, as in every other command. `./json` is a directory.
    pub(crate) fn take_format(&mut self) -> Option<Format> {
        let format = Format::from_str(self.directory.as_ref()?.to_str()?, false).ok()?;
        self.directory = None;
        Some(format)
    }
}

/// `HOST` or `USER@HOST`, without any character that ssh or a shell would interpret.
#[derive(Clone, Debug)]
pub(crate) struct SshTarget(String);

impl SshTarget {
    /// The target of a host, with `user` unless it names one.
    pub(super) fn of(host: &str, user: Option<&str>) -> Result<Self, SetupError> {
        let text: String = user
            .filter(|_| !host.contains('@'))
            .map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"));
        text.parse().map_err(|help: &str| {
            SetupError::new(ErrorKind::Usage, format!("{text:?} is not an ssh target"), help)
        })
    }

    pub(super) fn host(&self) -> &str {
        self.0.split_once('@').map_or(&self.0, |(_, host)| host)
    }
}

impl FromStr for SshTarget {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = |part: &str| {
            !part.is_empty()
                && !part.starts_with('-')
                && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte))
        };
        if text.splitn(2, '@').all(is_plain) {
            Ok(Self(text.to_owned()))
        } else {
            Err("use HOST or USER@HOST; set ports and other options in ~/.ssh/config")
        }
    }
}

impl fmt::Display for SshTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

/// The value of one `--link`.
#[derive(Clone, Debug)]
pub(crate) enum LinkSelector {
    Network(IpNet),
    Interface(String),
}

impl FromStr for LinkSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(network) = text.parse::<IpNet>() {
            return Ok(Self::Network(network.trunc()));
        }
        let is_interface = (1..=INTERFACE_NAME_MAX).contains(&text.len())
            && text.parse::<std::net::IpAddr>().is_err()
            && text.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:%".contains(&byte));
        if is_interface {
            Ok(Self::Interface(text.to_owned()))
        } else {
            Err("use a network such as 10.0.0.0/24 or an interface name such as eth1")
        }
    }
}

impl fmt::Display for LinkSelector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Network(network) => network.fmt(out),
            Self::Interface(name) => name.fmt(out),
        }
    }
}

fn cluster_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=CLUSTER_NAME_MAX).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'));
    is_valid.then(|| text.to_owned()).ok_or("use 1 to 63 of the characters a-z, 0-9, '-', '_' and '.'")
}

impl SetupOptions {
    /// Empty with `--from`.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub(super) fn profile(&self) -> Profile {
        self.profile.unwrap_or(Profile::Lan)
    }

    /// The timeout that the arguments ask for.
    pub(super) fn asked_timeout(&self) -> Duration {
        self.timeout
            .unwrap_or(Duration::from_micros((self.profile().interval_us() * self.profile().count()).into()))
    }
}

fn profile(text: &str) -> Result<Profile, &'static str> {
    Profile::ALL
        .into_iter()
        .find(|profile| profile.name() == text)
        .ok_or("use metal, fast, lan, wan or guest")
}

fn detection_timeout(text: &str) -> Result<Duration, String> {
    let Span(timeout) = text.parse()?;
    if timeout.is_zero() || timeout > Duration::from_nanos(LEASE_MAX_NS) {
        return Err("use 1ms to 2s, the longest lease".to_owned());
    }
    Ok(timeout)
}
