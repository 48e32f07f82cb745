//! `ringbeat cluster recover`: the remaining nodes serve again after the majority was lost.
//!
//! It confirms each absent node as off, as `fence --confirm` does. With the last one the daemon begins the recovery.

use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Screen;

/// How long the command waits for the cluster to serve.
const TIMEOUT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(50);
/// The standing of a store that cannot commit for lack of nodes.
pub(crate) const SHORT_OF_VOTES: &str = "short of votes";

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
        if self.serving {
            format!(
                "recovered: the cluster continues on {members}\n\
                 Start {off} only with working heartbeat links to {members}.\n"
            )
        } else {
            format!("declared off: {off}\nThe cluster is not running resources yet; see `ringbeat status`.\n")
        }
    }
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &RecoverOptions) -> Result<Exit, Failure> {
    let mut client = cluster.client()?;
    // Before the members, so that a node whose loss has just cost the majority is not among them.
    let standing = client.state(None)?.standing;
    let (name, quorum) = (client.status()?.cluster, client.quorum()?);
    let names = |is_member: bool| -> Vec<String> {
        quorum.nodes.iter().filter(|node| node.member == is_member).map(|node| node.name.clone()).collect()
    };
    let (members, declared_off) = (names(true), names(false));
    let is_running = |state: &str| ["up", "stalled", "failed", "handover"].contains(&state);
    let heard =
        client.peers()?.into_iter().find(|it| declared_off.contains(&it.name) && is_running(&it.state));
    drop(client);
    if standing != SHORT_OF_VOTES {
        return Err(Failure::Wish {
            what: format!(
                "nothing was changed: the cluster has not lost its majority (its state is \"{standing}\")"
            ),
            help: "see `ringbeat status`; to declare one node off, use `ringbeat fence NODE --confirm`"
                .to_owned(),
        });
    }
    if let Some(peer) = heard {
        return Err(Failure::Wish {
            what: format!(
                "nothing was changed: {} is not off, because its heartbeats are received",
                peer.name
            ),
            help: "power it off, or find out why it does not join: `ringbeat doctor`".to_owned(),
        });
    }
    if !options.yes {
        confirm(cluster, &name, &members, &declared_off)?;
    }
    let mut client = cluster.client()?;
    for node in &declared_off {
        client.confirm_off(node, &options.reason)?;
    }
    let (end, mut serving) = (Instant::now() + TIMEOUT, false);
    while !serving && Instant::now() < end {
        thread::sleep(POLL);
        serving = client.quorum()?.quorate && client.state(None)?.standing == "settled";
    }
    cluster.output.value(&RecoveryReport { members, declared_off, serving }, RecoveryReport::render)?;
    Ok(if serving { Exit::Fine } else { Exit::NotAsWanted })
}

fn confirm(cluster: &Cluster<'_>, name: &str, members: &[String], absent: &[String]) -> Result<(), Failure> {
    let (members, absent) = (members.join(", "), absent.join(", "));
    let question = format!(
        "This declares {absent} off, and starts all resources on {members}.\n\
         If a declared node still runs, resources run twice and data can be lost. Check the machines, not the network.\n\
         Configuration changes that only {absent} stored are discarded.\n\
         Type the cluster's name, {name}, to continue: "
    );
    match cluster.output.ask(&question)? {
        Some(typed) if typed == name => Ok(()),
        _ => Err(Failure::Wish {
            what: format!("nothing was changed: declaring {absent} off was not confirmed"),
            help: "make sure that they are off, then type the cluster's name when asked, or add --yes"
                .to_owned(),
        }),
    }
}
