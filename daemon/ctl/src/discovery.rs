//! `ringbeat cluster nodes`, `confirm`, `add` and `remove`: the node list of a corosync.conf that names no nodes.

use ringbeat_control::{DiscoveryReport, DiscoveryStep};

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, one_line};

/// Carries out a step, and prints the nodes after it.
pub(crate) fn run(cluster: &Cluster<'_>, step: DiscoveryStep) -> Result<Exit, Failure> {
    let report = cluster.client()?.discovery(step)?;
    cluster.output.value(&report, render)?;
    Ok(Exit::Fine)
}

/// Without a number of nodes, shows those found and asks.
pub(crate) fn confirm(cluster: &Cluster<'_>, nodes: Option<usize>) -> Result<Exit, Failure> {
    let nodes = nodes.map_or_else(|| ask(cluster), Ok)?;
    run(cluster, DiscoveryStep::Confirm { nodes })
}

fn ask(cluster: &Cluster<'_>) -> Result<usize, Failure> {
    let report = cluster.client()?.discovery(DiscoveryStep::Show)?;
    let count = report.nodes.len();
    if report.version.is_some() {
        // The daemon explains why there is nothing to confirm.
        return Ok(count);
    }
    let found: Vec<_> =
        report.nodes.iter().map(|node| format!("{} ({})", node.name, node.addresses.join(", "))).collect();
    let question =
        format!("Found:\n  {}\nAre these all the nodes of the cluster? [y/N] ", found.join("\n  "));
    match cluster.output.ask(&question)?.map(|answer| answer.to_ascii_lowercase()).as_deref() {
        Some("y" | "yes") => Ok(count),
        _ => Err(Failure::Wish {
            what: format!("nothing was confirmed; found: {}", found.join(", ")),
            help: format!("if these are all the nodes, run `ringbeat cluster confirm --nodes {count}`"),
        }),
    }
}

fn render(report: &DiscoveryReport, screen: Screen) -> String {
    let mut table = Table::new([Right("ID"), Left("NAME"), Left("STATE"), Left("ADDRESSES")]);
    for node in &report.nodes {
        table.push([
            Cell::maybe(node.id),
            Cell::from(&node.name),
            Cell::state(&node.state),
            Cell::from(node.addresses.join(" ")),
        ]);
    }
    let state =
        report.version.map_or("not confirmed".to_owned(), |version| format!("confirmed, version {version}"));
    let warnings: String = report
        .warnings
        .iter()
        .flat_map(|text| ["warning: ".to_owned(), one_line(text), "\n".to_owned()])
        .collect();
    format!("node list: {state}\n{warnings}\n{}", table.render(screen))
}
