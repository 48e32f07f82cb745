//! `ringbeat cluster start`, `stop` and `destroy`.
//!
//! One node stops last and starts first. It has seen all others shut down cleanly, so a node that starts late is not fenced.

mod destroy;
mod nodes;
mod start;
mod stop;

use clap::{Args, Subcommand};
use ringbeat_admin::span::Span;
use ringbeat_config::CONFIG_PATH;
use serde_json::json;

pub(super) use self::nodes::SelectedNodes;
pub(super) use self::stop::check_quorum_without;
use super::error::{ErrorKind, SetupError};
use crate::arguments::Arguments;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::node_config;
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum LifecycleVerb {
    /// Start ringbeatd on this node, or on others through ssh.
    ///
    /// With --all, waits for quorum and for the resources.
    Start(NodeSelection),
    /// Shut down ringbeatd on this node, or on others through ssh.
    ///
    /// Resources move to the remaining nodes. With --all they stop in place, until the cluster starts again.
    Stop {
        #[command(flatten)]
        selection: NodeSelection,
        /// Go on even if quorum is lost, or resources do not stop.
        #[arg(long)]
        force: bool,
    },
    /// Stop nodes, and delete their configuration, key and state.
    Destroy {
        #[command(flatten)]
        selection: NodeSelection,
        /// Go on even if quorum is lost, or resources do not stop.
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation; required in scripts.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NodeSelection {
    /// Names in ringbeat.toml [default: this node].
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// All nodes.
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long)]
    user: Option<String>,
    /// How long to wait for the whole cluster's resources.
    #[arg(long, value_name = "TIME", default_value = "5m", num_args = 0..=1, default_missing_value = "5m")]
    wait: Span,
}

/// Ignoring `--config` and `--socket` would act on another cluster than the one that was meant.
pub(crate) fn refuse_other_cluster(arguments: &Arguments) -> Result<(), SetupError> {
    if arguments.socket.is_some() || arguments.config != node_config::default_path(None) {
        let message = format!("this command acts only on the cluster of {CONFIG_PATH}");
        return Err(SetupError::new(ErrorKind::Usage, message, "leave out --config and --socket"));
    }
    Ok(())
}

pub(crate) fn run(output: Output, arguments: &Arguments, verb: &LifecycleVerb) -> Result<Exit, Failure> {
    refuse_other_cluster(arguments)?;
    let (LifecycleVerb::Start(selection)
    | LifecycleVerb::Stop { selection, .. }
    | LifecycleVerb::Destroy { selection, .. }) = verb;
    let mut nodes = SelectedNodes::connect(output, selection, verb)?;
    let outcome = match *verb {
        LifecycleVerb::Start(_) => start::run(output, &mut nodes, selection).map(|()| "started")?,
        LifecycleVerb::Stop { force, .. } => {
            stop::run(output, &mut nodes, selection, force).map(|()| "stopped")?
        }
        LifecycleVerb::Destroy { force, yes, .. } => {
            destroy::confirm(output, &nodes, selection.all, yes)?;
            stop::run(output, &mut nodes, selection, force)?;
            if !force {
                destroy::check_stopped(&mut nodes)?;
            }
            destroy::delete_files(output, &mut nodes).map(|()| "destroyed")?
        }
    };
    output.value(&json!({ "outcome": outcome, "nodes": nodes.names }), |_, _| {
        format!("The cluster is {outcome} on {}.\n", nodes.names.join(", "))
    })?;
    Ok(Exit::Fine)
}
