//! `ringbeat fence`: ends a node by its fence devices, once somebody has meant it, or has them turn it on again; or takes somebody's
//! word that it is off.
//!
//! On a terminal the node's name has to be typed; a script says `--yes`. Deliberately not here: which devices, and in which order;
//! the daemon knows that.

use std::time::Duration;

use clap::{Args, Subcommand};
use ringbeat_admin::span::Span;
use ringbeat_control::{FailoverReport, FencingOutcome, FencingReport, StoreState};
use ringbeat_policy::desired::Moment;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::node::known;
use crate::table::Column::Left;
use crate::table::{Cell, Screen, Table, Tone};
use crate::wait::{self, Trigger};

/// A word is known to all as soon as the ring has turned.
const WORD_PATIENCE: Span = Span(Duration::from_secs(10));

#[derive(Debug, Args)]
pub(crate) struct FenceCase {
    #[command(subcommand)]
    verb: Option<FenceVerb>,
    /// The node to fence.
    #[arg(required = true)]
    node: Option<String>,
    /// Reason, recorded in the fencing history.
    #[arg(long, value_name = "TEXT", required = true)]
    reason: Option<String>,
    /// Confirm manually that the node is off; no fence device is used. If it still runs, data can be lost.
    #[arg(long = "confirm")]
    is_off: bool,
    /// Power the node off, regardless of stonith_action.
    #[arg(long, conflicts_with_all = ["is_off", "reboot"])]
    off: bool,
    /// Reboot the node, regardless of stonith_action.
    #[arg(long, conflicts_with = "is_off")]
    reboot: bool,
    /// Power on a node that is off; does not fence it.
    #[arg(long, conflicts_with_all = ["is_off", "off", "reboot"])]
    on: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Wait until fencing succeeds or fails, at most TIME (default 5m).
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "5m")]
    wait: Option<Span>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum FenceVerb {
    /// Show the fencing history.
    History,
}

/// Does what is asked for.
pub(crate) fn run(cluster: &Cluster<'_>, case: &FenceCase) -> Result<Exit, Failure> {
    let (Some(node), None) = (&case.node, &case.verb) else {
        let report = cluster.client()?.failover()?;
        cluster.output.value(report.fencings.as_slice(), text)?;
        return cluster.end_listing();
    };
    let node = known(cluster, node)?;
    if !case.yes && !case.on {
        confirm(cluster, &node, case.is_off)?;
    }
    let reason = case.reason.as_deref().unwrap_or_default();
    let mut client = cluster.client()?;
    // What was tried before says nothing of this time.
    let known = client.failover()?.fencings;
    let stays_off = (case.off || case.reboot).then_some(case.off);
    let mut report = if case.on {
        client.turn_on(&node, reason)?
    } else if case.is_off {
        client.confirm_off(&node, reason)?
    } else {
        client.fence(&node, reason, stays_off)?
    };
    drop(client);
    let of = |report: &FailoverReport| {
        let turned_on = report.turned_on.iter().find(|it| it.node == node);
        if case.on { turned_on.cloned() } else { newest(report, &node, &known).cloned() }
    };
    let patience = case.wait.or(case.is_off.then_some(WORD_PATIENCE));
    let has_ended = |report: &FailoverReport| of(report).is_some_and(|fencing| !fencing.is_pending());
    if let Some(Span(timeout)) = patience
        && !has_ended(&report)
    {
        let what = match (case.on, case.is_off) {
            (true, _) => "power-on requested",
            (_, true) => "confirmed as off",
            _ => "fencing requested",
        };
        cluster.output.progress(&format!("{node}: {what}"));
        // No view is read, because the result of a fencing must not depend on the store or the status.
        wait::until(cluster, Trigger::Change, timeout, || {
            report = cluster.client()?.failover()?;
            Ok(has_ended(&report))
        })?;
    }
    cluster.output.progress("");
    let fencing: Vec<FencingReport> = of(&report).into_iter().collect();
    cluster.output.value(fencing.as_slice(), text)?;
    Ok(match fencing.first().map(|fencing| fencing.outcome) {
        Some(FencingOutcome::Failed) => Exit::Error,
        Some(FencingOutcome::Done) => Exit::Fine,
        _ if patience.is_some() => Exit::NotAsWanted,
        _ => Exit::Fine,
    })
}

/// The last fencing of a node, if it has not ended before these were asked for.
fn newest<'r>(report: &'r FailoverReport, node: &str, known: &[FencingReport]) -> Option<&'r FencingReport> {
    let is_known = |id: &str| !id.is_empty() && known.iter().any(|known| known.id == id);
    report.fencings.iter().rev().find(|fencing| fencing.node == node && !is_known(&fencing.id))
}

/// Says what runs there, and has the name typed.
fn confirm(cluster: &Cluster<'_>, node: &str, is_off: bool) -> Result<(), Failure> {
    if is_off {
        let is_short =
            cluster.client()?.state(None).is_ok_and(|state| state.standing == StoreState::ShortOfVotes);
        let recovery = if is_short {
            "Once all absent nodes are confirmed, the cluster continues without them, as after `ringbeat cluster recover`.\n\
             Configuration changes that only they stored are discarded.\n"
        } else {
            ""
        };
        let question = format!(
            "The resources of {node} will be started on other nodes. If it still runs or can \
             reach shared storage, data can be lost.\n{recovery}Check the machine itself, not \
             the network. Type {node} to confirm that it is off: "
        );
        return confirmed(node, cluster.output.ask(&question)?.as_deref());
    }
    // Whatever the daemon cannot say now is no reason not to fence.
    let status = cluster.view().ok().and_then(|view| view.status);
    let there = match &status {
        None => "its resources are unknown".to_owned(),
        Some(status) => {
            let there = status.instances.iter().filter(|it| it.node == node && it.role.is_active());
            let there: Vec<&str> = there.map(|it| it.resource.as_str()).collect();
            if there.is_empty() {
                "it runs no resources".to_owned()
            } else {
                format!("it runs {}", there.join(", "))
            }
        }
    };
    let question = format!(
        "{node} will be powered off or rebooted without a clean shutdown; {there}.\nType {node} to \
     fence it: "
    );
    confirmed(node, cluster.output.ask(&question)?.as_deref())
}

/// Whether somebody has typed the node's name; none: nobody was asked.
fn confirmed(node: &str, typed: Option<&str>) -> Result<(), Failure> {
    let why = match typed {
        Some(typed) if typed == node => return Ok(()),
        Some(typed) => format!("`{typed}` is not the node's name"),
        None => "there is no terminal to ask for confirmation".to_owned(),
    };
    Err(Failure::Wish {
        what: format!("{node} was not fenced: {why}"),
        help: "type the node's name when asked, or add --yes".to_owned(),
    })
}

fn text(fencings: &[FencingReport], screen: Screen) -> String {
    let columns = [Left("WHEN"), Left("NODE"), Left("OUTCOME"), Left("BY"), Left("WHY"), Left("HOW")];
    let mut table = Table::new(columns);
    for fencing in fencings {
        let tone = match fencing.outcome {
            FencingOutcome::Done => Tone::Good,
            FencingOutcome::Failed => Tone::Bad,
            _ => Tone::Warning,
        };
        table.push([
            Cell::maybe((fencing.time_ms != 0).then(|| Moment(fencing.time_ms / 1000).to_string()).as_ref()),
            Cell::from(&fencing.node),
            Cell::toned(fencing.outcome.name(), tone),
            Cell::from(&fencing.by),
            Cell::from(&fencing.reason),
            Cell::from(&fencing.text),
        ]);
    }
    if table.is_empty() { "no node has been fenced\n".to_owned() } else { table.render(screen) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_name_confirms() {
        assert!(confirmed("n2", Some("n2")).is_ok());
        for typed in [None, Some(""), Some("n"), Some("n22"), Some("N2"), Some("yes")] {
            assert!(confirmed("n2", typed).is_err(), "{typed:?}");
        }
    }

    #[test]
    fn the_newest_fencing_of_the_node_counts() {
        let fencing = |id: &str, node: &str, outcome: &str| FencingReport {
            id: id.to_owned(),
            node: node.to_owned(),
            outcome: FencingOutcome::of(outcome),
            ..FencingReport::default()
        };
        let fencings =
            vec![fencing("7.1", "n2", "failed"), fencing("7.2", "n2", "done"), fencing("", "n3", "pending")];
        let report = FailoverReport { fencings: fencings.clone(), ..FailoverReport::default() };
        let outcome = |node: &str, known| newest(&report, node, known).map(|fencing| fencing.outcome.name());
        assert_eq!(outcome("n2", &[]), Some("done"));
        assert_eq!(outcome("n1", &[]), None);
        assert_eq!(outcome("n2", &fencings), None, "they are from before");
        assert_eq!(outcome("n3", &fencings), Some("pending"), "it has not ended");
    }
}
