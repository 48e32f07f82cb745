//! `ringbeat resource reload`: has running resources read their own configuration files again, on any node.

use clap::Args;
use ringbeat_control::admin::AdminAction;
use ringbeat_control::{FindingReport, InspectionReport, InstanceState};
use ringbeat_policy::desired::Kind;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::overview::{Row, rows};
use crate::table::one_line;

#[derive(Debug, Args)]
pub(crate) struct ReloadOptions {
    /// The resource, group or clone.
    name: String,
    /// Only on this node.
    #[arg(long)]
    node: Option<String>,
    /// The signal for a service: HUP, USR1 or USR2.
    #[arg(long, value_parser = ["HUP", "USR1", "USR2"], hide_possible_values = true)]
    signal: Option<String>,
}

#[derive(Debug, Serialize)]
struct ReloadResult {
    resource: String,
    node: String,
    /// `reloaded`, `not reloaded` or `no result yet`.
    outcome: &'static str,
    reason: Option<String>,
}

pub(crate) fn run(cluster: &Cluster<'_>, options: &ReloadOptions) -> Result<Exit, Failure> {
    let ReloadOptions { name, node, signal } = options;
    let view = cluster.view()?;
    let status = view.known_status()?;
    let desired = view.desired()?;
    let mut rows = rows(desired, status);
    rows.retain(|row| row.is_of(name));
    if rows.is_empty() {
        return Err(Failure::no_such_resource(name, desired.resources.iter().map(|it| &it.name)));
    }
    let is_address = |name: String| {
        desired.resources.iter().any(|it| it.name == name && desired.whole(it).kind == Some(Kind::Address))
    };
    rows.retain(|row| {
        row.state != InstanceState::Stopped
            && row.node.is_some()
            && (node.is_none() || row.node == *node)
            && !is_address(row.own())
    });
    if rows.is_empty() {
        return Err(Failure::Wish {
            what: format!("{name} runs nothing to reload on {}", node.as_deref().unwrap_or("any node")),
            help: "see `ringbeat resources`; a floating IP has no reload".to_owned(),
        });
    }
    let request = AdminAction::ReloadResources {
        resources: rows.iter().map(Row::own).collect(),
        node: node.clone(),
        signal: signal.clone(),
    };
    let report: InspectionReport = cluster.client()?.admin(&request)?;
    let results: Vec<_> = rows.iter().map(|row| result_of(row, &report)).collect();
    cluster.output.value(&results, |results, _| results.iter().map(line).collect())?;
    Ok(if results.iter().all(|it| it.reason.is_none()) { Exit::Fine } else { Exit::NotAsWanted })
}

fn result_of(row: &Row, report: &InspectionReport) -> ReloadResult {
    let node = row.node.clone().unwrap_or_default();
    let is_about_it = |it: &&FindingReport| it.node == node && [&row.resource, &row.own()].contains(&&it.of);
    let failed = |reason: &str| ("not reloaded", Some(reason.to_owned()));
    let (outcome, reason) = match report.findings.iter().find(is_about_it) {
        Some(finding) if finding.is_error => failed(&finding.what),
        Some(_) => ("reloaded", None),
        None if report.silent.contains(&node) => {
            ("no result yet", Some("see `journalctl -u ringbeatd` on that node".to_owned()))
        }
        None => failed("it is no longer known to run there"),
    };
    ReloadResult { resource: row.resource.clone(), node, outcome, reason }
}

fn line(ReloadResult { resource, node, outcome, reason }: &ReloadResult) -> String {
    let reason = reason.as_ref().map(|reason| format!(": {}", one_line(reason))).unwrap_or_default();
    format!("{resource} on {node}: {outcome}{reason}\n")
}
