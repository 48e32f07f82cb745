//! The command line; the help and the completions are made of this.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use clap_complete::Shell;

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
use crate::resource::ResourceVerb;
use crate::setup::ClusterVerb;
use crate::simulate::SimulateVerb;
use crate::simulate::failover::Source;

/// Where the cluster's key is, unless told otherwise.
pub(crate) const KEY_PATH: &str = "/etc/ringbeat/authkey";

/// Asks the cluster's daemon on this node, checks the configuration, makes keys.
#[derive(Debug, Parser)]
#[command(name = "ringbeat", version, after_help = Exit::chapter(), arg_required_else_help = true)]
pub(crate) struct Arguments {
    /// text, or json: the values as they are.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text, hide_possible_values = true)]
    pub(crate) output: Format,

    /// Its control socket [default: that of the configuration].
    #[arg(long, global = true, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,

    /// Configuration.
    #[arg(long, global = true, value_name = "PATH", default_value = ringbeat_config::CONFIG_PATH)]
    pub(crate) config: PathBuf,

    #[command(subcommand)]
    pub(crate) verb: Verb,
}

impl Arguments {
    /// Applies `--output json` after `cluster setup`, where that option otherwise names a directory.
    pub(crate) fn with_setup_format(mut self) -> Self {
        if let Verb::Cluster { verb: ClusterVerb::Setup(options) } = &mut self.verb {
            self.output = options.take_format().unwrap_or(self.output);
        }
        self
    }
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    Text,
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show the cluster on one screen and follow its changes.
    Mon(MonOptions),
    /// Show live heartbeat timing, resources and events.
    Top,
    /// Print this node's metrics in the Prometheus text format.
    Metrics,
    /// The daemon on one page: state, quorum, view, lease, addresses.
    Status,
    /// The links, and each peer on each: round trips, losses, drops.
    Link {
        /// This link only.
        id: Option<u8>,
    },
    /// Every node as it is known here: its state, whom it hears.
    Peers,
    /// List events, oldest first.
    Events(EventsOptions),
    /// Show the last change of a resource or node, from cause to action.
    Why(WhyOptions),
    /// Counters of the daemon and of the kernel's programs.
    Stats,
    /// Whether this node's view is quorate, and with whose votes.
    Quorum {
        #[command(subcommand)]
        verb: Option<QuorumVerb>,
    },
    /// What runs where, and why something does not.
    #[command(visible_alias = "resources")]
    Resource {
        #[command(subcommand)]
        verb: Option<ResourceVerb>,
    },
    /// Who takes part, and how much runs there; standby.
    Node {
        #[command(subcommand)]
        verb: Option<NodeVerb>,
    },
    /// Where resources may run, which together, and in which order.
    Constraint {
        #[command(subcommand)]
        verb: Option<ConstraintVerb>,
    },
    /// Attributes of nodes, for rules.
    Attribute {
        #[command(subcommand)]
        verb: Option<AttributeVerb>,
    },
    /// Ends a node by its fence devices, whatever it runs.
    ///
    /// As in: ringbeat fence n2 --reason "hangs, and does not answer by ssh"
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Fence(FenceCase),
    /// What if: who would be quorate, what would run where.
    Simulate {
        #[command(subcommand)]
        verb: SimulateVerb,
    },
    /// Why a resource is where it is, with the scores of all nodes.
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
    /// Measure how soon a failed peer is detected.
    ///
    /// Failures are simulated in a test session beside the real heartbeats, so membership and resources are not affected.
    /// Exits with 5 if a peer or link was skipped.
    Bench(BenchOptions),
    /// Count each profile's false alarms, and recommend one.
    ///
    /// All profiles run in a test session beside the real heartbeats, so membership and resources are not affected.
    /// Exits with 5 if no profile fits, or a peer or link was skipped.
    Tune(TuneOptions),
    /// Announces a planned restart of this node's daemon.
    ///
    /// The daemon may be away for so long, and its successor goes on as it was; to be restarted right after this.
    Handover {
        /// For how many ms, daemon_stall_ms at most.
        #[arg(long, default_value_t = 1000)]
        ms: u32,
    },
    /// Process groups: who is where, send, watch, measure, check.
    Cpg {
        #[command(subcommand)]
        verb: CpgVerb,
    },
    /// Set up a new cluster, or recover one that has lost its majority.
    Cluster {
        #[command(subcommand)]
        verb: ClusterVerb,
    },
    /// This node's configuration, and the cluster's desired state.
    Config {
        #[command(subcommand)]
        verb: ConfigVerb,
    },
    /// Changes the cluster's key while it runs: add, use, drop.
    Key {
        #[command(subcommand)]
        verb: KeyVerb,
    },
    /// Makes the cluster's key; never overwrites one.
    ///
    /// 256 bytes of the kernel's randomness, mode 0400; to be copied to every node.
    Keygen {
        /// Where to.
        #[arg(long, default_value = KEY_PATH)]
        path: PathBuf,
    },
    /// Prints the completions for a shell.
    ///
    /// As in: ringbeat completions bash > /etc/bash_completion.d/ringbeat
    Completions {
        /// The shell.
        shell: Shell,
    },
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
    /// For the program of a quorum device: tells the daemon whether it gives its votes.
    ///
    /// To be said for each new view, and again within its timeout_ms.
    Device {
        /// yes or no.
        #[arg(value_parser = ["yes", "no"], hide_possible_values = true)]
        votes: String,
        /// The epoch of the view that the device was asked for.
        #[arg(long)]
        view: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigVerb {
    /// Validate a node configuration or a cluster configuration.
    Check {
        /// A file of either kind, or - for standard input [default: that of --config].
        file: Option<PathBuf>,
    },
    /// Prints a commented configuration to start from.
    Example,
    /// Makes a file the cluster's desired state: resources, constraints, nodes.
    ///
    /// It comes back once the change is on the disks of a majority.
    Apply {
        /// The TOML file, or - for standard input.
        file: PathBuf,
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
    /// Prints the desired state, or an older version of it.
    Show {
        /// As `config history` tells them [default: the last].
        version: Option<String>,
    },
    /// Who has changed the desired state, when and what for.
    History,
    /// Makes an older version the desired state again, as a new change.
    Rollback {
        /// As `config history` tells them.
        version: String,
        #[command(flatten)]
        manner: Manner,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definitions_agree_with_each_other() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_help_fits_a_terminal() {
        let mut command = Arguments::command().term_width(80);
        command.build();
        fits(&mut command);
    }

    fn fits(command: &mut clap::Command) {
        let help = command.render_help().to_string();
        let wide = help.lines().find(|line| line.chars().count() > 80);
        assert!(wide.is_none() && help.lines().count() < 50, "{wide:?}\n{help}");
        command.get_subcommands_mut().for_each(fits);
    }

    #[test]
    fn the_help_has_every_exit_code() {
        let help = Arguments::command().render_long_help().to_string();
        for line in ["   0  fine", "   3  no daemon answered", "  64  the command line"] {
            assert!(help.contains(line), "{help}");
        }
    }
}
