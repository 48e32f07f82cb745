//! The command line; the help and the completions are made of this.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use ringbeat_admin::span::Span;

use crate::agent::AgentVerb;
use crate::attribute::AttributeVerb;
use crate::bench::BenchOptions;
use crate::bench::tune::TuneOptions;
use crate::bug_report::ReportOptions;
use crate::constraint::ConstraintVerb;
use crate::cpg::CpgVerb;
use crate::desired::backup::{BackupOptions, RestoreOptions};
use crate::desired::change::Manner;
use crate::exit::Exit;
use crate::fence::FenceCase;
use crate::history::events::EventsOptions;
use crate::history::why::WhyOptions;
use crate::key::KeyVerb;
use crate::mon::MonOptions;
use crate::node::NodeVerb;
use crate::property::PropertyVerb;
use crate::resource::ResourceVerb;
use crate::setup::ClusterVerb;
use crate::simulate::SimulateVerb;
use crate::simulate::failover::Source;
use crate::stonith::StonithVerb;
use crate::{equivalents, help};

/// Where the cluster's key is, unless told otherwise.
pub(crate) const KEY_PATH: &str = "/etc/ringbeat/authkey";

/// Monitor, configure and control a Ringbeat high-availability cluster.
#[derive(Debug, Parser)]
#[command(name = "ringbeat", version = ringbeat_version::VERSION)]
#[command(after_help = format!("{}\n\nThe manual: {}", Exit::chapter(), help::MANUAL), arg_required_else_help = true)]
pub(crate) struct Arguments {
    /// Output format: text or json.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text, hide_possible_values = true)]
    pub(crate) output: Format,

    /// Control socket [default: from ringbeat.toml].
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,

    /// Node config.
    #[arg(long, global = true, value_name = "PATH", default_value = ringbeat_config::CONFIG_PATH)]
    pub(crate) config: PathBuf,

    #[command(subcommand)]
    pub(crate) verb: Verb,
}

impl Arguments {
    /// Parses the command line. Without `--config`, finds the file that this node runs from.
    pub(crate) fn from_command_line() -> Result<Self, clap::Error> {
        let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
        let matches = help::grouped(Self::command())
            .try_get_matches()
            .or_else(|_| {
                help::grouped(Self::command()).try_get_matches_from(with_wait_joined(std::env::args_os()))
            })
            .map_err(|error| equivalents::suggest(error, words))?;
        let mut arguments =
            Self::from_arg_matches(&matches).map_err(|error| error.format(&mut Self::command()))?;
        let writes_it = matches!(&arguments.verb, Verb::Config { verb: ConfigVerb::Restore(it) } if it.local);
        if matches.value_source("config") == Some(ValueSource::DefaultValue) && !writes_it {
            arguments.config = crate::node_config::default_path(arguments.socket.as_deref());
        }
        Ok(arguments)
    }

    /// Applies `--output json` after `cluster setup`, where that option otherwise names a directory.
    pub(crate) fn with_setup_format(mut self) -> Self {
        if let Verb::Cluster { verb: ClusterVerb::Setup(options) } = &mut self.verb {
            self.output = options.take_format().unwrap_or(self.output);
        }
        self
    }
}

/// Turns `--wait 30` into `--wait=30`. The value is optional, so clap would take a following name for it.
fn with_wait_joined(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let (mut joined, mut is_command) = (Vec::<OsString>::new(), false);
    for word in words {
        is_command |= word == "--";
        match (joined.last_mut(), word.to_str()) {
            (Some(last), Some(time)) if last == "--wait" && !is_command && time.parse::<Span>().is_ok() => {
                last.push(format!("={time}"))
            }
            _ => joined.push(word),
        }
    }
    joined
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the cluster on one page and follow its changes.
    ///
    /// On a terminal, the arrow keys scroll and q quits. `ringbeat top` adds the heartbeats of all nodes, and lets you select.
    Mon(MonOptions),
    /// Watch all nodes, links, resources and events, and act on them.
    ///
    /// Shows how each node hears each other one, and each link's margin to the timeout in the last day. Press ? for the keys.
    Top,
    /// Print this node's metrics in the Prometheus text format.
    Metrics,
    /// Show this daemon's internals; `mon` shows the cluster.
    Status,
    /// Show heartbeat links: round-trip times, losses and drops.
    Link {
        /// Show only this link, by id or interface.
        #[arg(value_parser = crate::link_name::parse)]
        link: Option<String>,
    },
    /// Print each heartbeat that the kernel handles, and its verdict.
    ///
    /// XDP takes heartbeats before tcpdump sees them. This follows the kernel programs until Ctrl-C. It needs root, and shows no key or signature.
    ///
    /// Example: ringbeat trace --link 1 --verdict dropped
    Trace(crate::trace::TraceOptions),
    /// Show the state of each peer, and the nodes that it hears.
    Peers,
    /// List events, oldest first.
    Events(EventsOptions),
    /// Show the last change of a resource or node, from cause to action.
    Why(WhyOptions),
    /// Show the counters of the daemon and its BPF programs.
    Stats,
    /// Show quorum state and votes.
    Quorum {
        #[command(subcommand)]
        verb: Option<QuorumVerb>,
    },
    /// Show, add, change and move resources.
    #[command(visible_alias = "resources")]
    Resource {
        #[command(subcommand)]
        verb: Option<ResourceVerb>,
    },
    /// Show nodes; set standby and maintenance.
    Node {
        #[command(subcommand)]
        verb: Option<NodeVerb>,
    },
    /// Manage location, colocation and order constraints.
    Constraint {
        #[command(subcommand)]
        verb: Option<ConstraintVerb>,
    },
    /// Manage node attributes, which rules can test.
    Attribute {
        #[command(subcommand)]
        verb: Option<AttributeVerb>,
    },
    /// Show and set cluster properties.
    ///
    /// Example: ringbeat property set stonith-action=off
    Property {
        #[command(subcommand)]
        verb: Option<PropertyVerb>,
    },
    /// List and describe OCF and fence agents.
    Agent {
        #[command(subcommand)]
        verb: Option<AgentVerb>,
    },
    /// Show, add, change and remove fence devices.
    Stonith {
        #[command(subcommand)]
        verb: Option<StonithVerb>,
    },
    /// Fence a node (power it off or reboot it).
    ///
    /// Example: ringbeat fence n2 --reason "hangs, no answer over ssh"
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Fence(FenceCase),
    /// Predict quorum and resource placement after a failure.
    Simulate {
        #[command(subcommand)]
        verb: SimulateVerb,
    },
    /// Explain a resource's placement, with each node's score.
    Explain {
        /// The resource, group or clone.
        resource: String,
        #[command(flatten)]
        source: Source,
    },
    /// Check this node and the cluster for problems.
    Doctor,
    /// Write an archive for a bug report, without keys or passwords.
    Report(ReportOptions),
    /// Measure detection latency, or the outage of real failures.
    ///
    /// Failures are simulated in a test session beside the real heartbeats, so membership and resources are not affected.
    /// `bench crash` causes real ones. Ctrl-C keeps the result so far. Exits with 5 if a peer or link was skipped.
    Bench(Box<BenchOptions>),
    /// Count each timeout's false alarms, and recommend one.
    ///
    /// All timeouts run in a test session beside the real heartbeats, so membership and resources are not affected. Ctrl-C keeps
    /// the result so far. Exits with 5 if no timeout up to 500 ms fits, or a peer or link was skipped.
    Tune(TuneOptions),
    /// Measure the outages of an address, as a client sees them.
    ///
    /// Needs no daemon and no key, so it runs on any machine and against any engine. Prints each outage, and a summary at the
    /// end or on Ctrl-C. Exits with 5 if the address does not answer at the end.
    Probe(crate::probe::ProbeOptions),
    /// Apply a changed ringbeat.toml to this node, or to all nodes.
    ///
    /// Lists the changes that took effect, and those that need a restart. An invalid file changes nothing. A change of
    /// nodes, votes, timeouts or addresses completes when all nodes have it.
    ///
    /// With --all, shows a plan, then uses ssh to copy this node's file to all nodes with the next version, reload them, and
    /// restart them gracefully if a change needs that. Resources keep running. Safe to repeat after a failure.
    Reload(crate::reload::ReloadOptions),
    /// Prepare a graceful restart of this node's daemon.
    ///
    /// Restart ringbeatd within --ms, and resources keep running.
    Handover {
        /// Time allowed for the restart, in ms; at most 10000, or daemon_stall_ms if that is longer.
        #[arg(long, default_value_t = 10_000)]
        ms: u32,
    },
    /// List, watch, test and benchmark closed process groups (CPG).
    Cpg {
        #[command(subcommand)]
        verb: CpgVerb,
    },
    /// Set up, take over, drill, stop, resize or recover a cluster.
    Cluster {
        #[command(subcommand)]
        verb: ClusterVerb,
    },
    /// Show, validate and change the configuration.
    Config {
        #[command(subcommand)]
        verb: ConfigVerb,
    },
    /// Convert files of Corosync, Pacemaker, keepalived or Heartbeat.
    ///
    /// The format is recognised by the contents. A corosync.conf gives the node configuration, and the output of
    /// `cibadmin --query` gives the cluster configuration. The keepalived.conf of each node gives both, and so does ha.cf
    /// with haresources. Settings without an equivalent are listed with their lines.
    /// Comments that start with FILL IN mark values that the files leave open.
    Import(crate::import::ImportOptions),
    /// Rotate the cluster key without downtime.
    Key {
        #[command(subcommand)]
        verb: KeyVerb,
    },
    /// Generate a cluster key; never overwrites an existing one.
    ///
    /// Writes 256 random bytes with mode 0400. Copy the file to every node.
    Keygen {
        /// The key file to create.
        #[arg(long, default_value = KEY_PATH)]
        path: PathBuf,
    },
    /// Print a shell completion script.
    ///
    /// Example: ringbeat completions bash > /etc/bash_completion.d/ringbeat
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Print the longest stall of this machine within two seconds, in microseconds.
    #[command(hide = true)]
    Stalls,
    /// Write the man pages into a directory.
    #[command(hide = true)]
    Man {
        /// Created if it does not exist.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuorumVerb {
    /// Report a quorum device's vote to the daemon.
    ///
    /// The device's client must repeat this for each new view (membership), and within the device's timeout_ms.
    Device {
        /// Whether the device grants its votes: yes or no.
        #[arg(value_parser = ["yes", "no"], hide_possible_values = true)]
        votes: String,
        /// The epoch of the view that the vote applies to.
        #[arg(long)]
        view: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Validate a node configuration or a cluster configuration.
    Check {
        /// A file of either kind, or - for standard input [default: the --config file].
        file: Option<PathBuf>,
        /// Accept what `config apply --force` accepts: a FILL IN, or one machine's fence device for several nodes.
        #[arg(long)]
        force: bool,
    },
    /// Print a commented example of ringbeat.toml.
    Example,
    /// Replace the cluster configuration with a file.
    ///
    /// The file holds resources, constraints and node settings. Returns when a majority of the nodes has stored the
    /// change. A standby, a maintenance, and a disabled or unmanaged resource stay, unless the file sets that key.
    Apply {
        /// The TOML file, or - for standard input.
        file: PathBuf,
        /// With --check: exit with 5 if the file differs from the cluster configuration.
        #[arg(long, requires = "check")]
        exit_code: bool,
        #[command(flatten)]
        manner: Manner,
    },
    /// Edit the cluster configuration in $VISUAL or $EDITOR, and apply it.
    ///
    /// After an error the editor opens again. Edits that are not applied stay in a temporary file.
    Edit(Manner),
    /// Save the cluster configuration and ringbeat.toml in an archive.
    Backup(BackupOptions),
    /// Apply the cluster configuration of a backup.
    ///
    /// --force also accepts the backup of another cluster and, with --local, replaces an existing ringbeat.toml.
    Restore(RestoreOptions),
    /// Print the cluster configuration, or an older version of it.
    Show {
        /// A version from `config history` [default: the latest].
        version: Option<String>,
    },
    /// List configuration changes: who, when and why.
    History,
    /// Apply an older configuration version as a new change.
    Rollback {
        /// A version from `config history`.
        version: String,
        #[command(flatten)]
        manner: Manner,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_agree_with_each_other() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_help_fits_a_terminal() {
        let mut command = help::grouped(Arguments::command()).term_width(80);
        command.build();
        fits(&mut command);
    }

    fn fits(command: &mut clap::Command) {
        let help = command.render_help().to_string();
        let wide = help.lines().find(|line| line.chars().count() > 80);
        let lines_max = if command.get_name() == "ringbeat" { 65 } else { 55 };
        assert!(wide.is_none() && help.lines().count() < lines_max, "{wide:?}\n{help}");
        command.get_subcommands_mut().for_each(fits);
    }

    #[test]
    fn the_help_has_every_exit_code() {
        let help = help::grouped(Arguments::command()).render_long_help().to_string();
        for line in ["   0  success", "   3  cannot reach the daemon", "  64  invalid command line"] {
            assert!(help.contains(line), "{help}");
        }
    }
}
