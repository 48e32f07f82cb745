//! `ringbeat cluster recover`: the remaining nodes serve again after the majority of nodes or stores was lost.

use std::time::Duration;

use clap::Args;
use ringbeat_control::admin::{AdminAction, Operation, OperationState};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation::{self, OperationChannel, accepted};
use crate::table::Screen;

/// How long the command waits for the cluster to serve.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct RecoverOptions {
    /// Why; recorded in the fencing history.
    #[arg(long, value_name = "TEXT", default_value = "cluster recover")]
    reason: String,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct RecoveryReport {
    members: Vec<String>,
    declared_off: Vec<String>,
    serving: bool,
}

impl RecoveryReport {
    fn render(&self, _: Screen) -> String {
        let (members, off) = (self.members.join(", "), self.declared_off.join(", "));
        if self.serving && off.is_empty() {
            format!("recovered: the cluster continues on {members}, with the configuration of this node\n")
        } else if self.serving {
            format!(
                "recovered: the cluster continues on {members}\n\
                 Start {off} only with working heartbeat links to {members}.\n"
            )
        } else if off.is_empty() {
            "The cluster is not running resources yet; see `ringbeat status`.\n".to_owned()
        } else {
            format!("declared off: {off}\nThe cluster is not running resources yet; see `ringbeat status`.\n")
        }
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &RecoverOptions) -> Result<Exit, Failure> {
    let mut daemon = *cluster;
    // Before the members, so that a node whose loss has just cost the majority is not among them.
    let off = cluster.client()?.quorum()?.nodes.into_iter().map(|node| node.name).collect();
    let checked = daemon.request(&AdminAction::Check { operation: Operation::Recover { off } })?;
    accepted(checked)?;
    let (name, quorum) = (cluster.client()?.status()?.cluster, cluster.client()?.quorum()?);
    let names = |is_member: bool| -> Vec<String> {
        quorum.nodes.iter().filter(|node| node.member == is_member).map(|node| node.name.clone()).collect()
    };
    let (members, declared_off) = (names(true), names(false));
    if !options.yes {
        confirm(cluster, &name, &members, &declared_off)?;
    }
    let begun = daemon
        .request(&operation::begin(Operation::Recover { off: declared_off.clone() }, &options.reason))?;
    let ended = daemon.follow(accepted(begun)?, TIMEOUT, |it| cluster.output.progress(it))?;
    let serving = ended.state == OperationState::Done;
    cluster.output.progress("");
    cluster.output.value(&RecoveryReport { members, declared_off, serving }, RecoveryReport::render)?;
    Ok(if serving { Exit::Fine } else { Exit::NotAsWanted })
}

fn confirm(cluster: &Cluster<'_>, name: &str, members: &[String], absent: &[String]) -> Result<(), Failure> {
    let (members, absent) = (members.join(", "), absent.join(", "));
    let (effect, step, advice) = if absent.is_empty() {
        let effect = "This gives all nodes the configuration of this node, and starts the resources.\n\
                      If a node that has lost its state served alone before, its configuration changes are missing, and the data here may be stale.";
        (effect.to_owned(), "the recovery".to_owned(), "")
    } else {
        let effect = format!(
            "This declares {absent} off, and starts all resources on {members}.\n\
             If a declared node still runs, resources run twice and data can be lost. Check the machines, not the network.\n\
             Configuration changes that only {absent} stored are discarded."
        );
        (effect, format!("declaring {absent} off"), "make sure that they are off, then ")
    };
    match cluster.output.ask(&format!("{effect}\nType the cluster's name, {name}, to continue: "))? {
        Some(typed) if typed == name => Ok(()),
        _ => Err(Failure::Wish {
            what: format!("nothing was changed: {step} was not confirmed"),
            help: format!("{advice}type the cluster's name when asked, or add --yes"),
        }),
    }
}
