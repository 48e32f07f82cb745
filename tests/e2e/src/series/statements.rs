//! After each step of a series, compares what every node says with the model.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringbeat_admin::doctor::{Health, cluster_findings};
use ringbeat_control::ClusterSnapshot;
use ringbeat_lab::{Lab, Node};

use super::cluster::name;
use super::model::{ClusterHold, Model, Power, Step};
use crate::support::commands::output;
use crate::support::expect::{client, wait_for};

/// The longest stated delay of `mon`.
const DELAY: Duration = Duration::from_secs(20);

/// Every step is survived, so no node may foretell an outage for it.
pub(super) fn judge_forecast(lab: &Lab, model: &Model, step: Step) -> Result<()> {
    let Step::PowerLoss(lost) = step else { return Ok(()) };
    for index in model.running().filter(|index| !model.is_witness(*index)) {
        let node: Node<'_> = lab.node(&name(index))?;
        eventually(|| {
            let forecasts = client(&node)?.snapshot()?.readiness;
            ensure!(
                forecasts.iter().any(|forecast| forecast.node == name(lost) && forecast.ready),
                "{} foretells {forecasts:?}",
                node.name()
            );
            Ok(())
        })?;
    }
    Ok(())
}

pub(super) fn judge_step(lab: &Lab, model: &Model, step: Step) -> Result<()> {
    for index in model.running() {
        let node: Node<'_> = lab.node(&name(index))?;
        eventually(|| check_problems(&client(&node)?.snapshot()?, model, model.is_witness(index)))
            .with_context(|| format!("mon on {}", node.name()))?;
        let (subject, words): (usize, &str) = match step {
            Step::Stop(stopped) => (stopped, "clean"),
            Step::PowerLoss(lost) => (lost, "heartbeat"),
            _ => continue,
        };
        eventually(|| {
            let answer: serde_json::Value = serde_json::from_str(&output(
                &node,
                &format!("ringbeat -o json why --node {}", name(subject)),
            )?)?;
            let cause: &str = answer["changes"][0]["cause"].as_str().unwrap_or_default();
            // The lab's power loss kills the daemon, and its kernel may still get that out.
            let is_true: bool =
                cause.contains(words) || matches!(step, Step::PowerLoss(_)) && cause.contains("exited");
            ensure!(
                is_true && cause.contains(&name(subject)) && !cause.contains("firewall"),
                "why on {}: {answer}",
                node.name()
            );
            Ok(())
        })?;
    }
    Ok(())
}

fn eventually(check: impl Fn() -> Result<()>) -> Result<()> {
    wait_for(DELAY, "the statement is true", || Ok(check().is_ok())).or_else(|_| check())
}

/// Each of these problems is shown if, and only if, the model has it.
fn check_problems(snapshot: &ClusterSnapshot, model: &Model, is_witness: bool) -> Result<()> {
    let is_in_maintenance: bool = model.hold == Some(ClusterHold::Maintenance);
    let expected: [(&[&str], bool); 7] = [
        (&["node_lost", "node_fenced", "node_offline"], model.running().count() < model.nodes.len()),
        (&["disk_full"], model.running().any(|node| model.full.contains(&node))),
        (&["disk_failing"], model.running().any(|node| model.read_only == Some(node))),
        (&["maintenance_mode"], is_in_maintenance && !is_witness),
        (&["node_maintenance"], model.maintenance.is_some() && !is_in_maintenance && !is_witness),
        (&["no_quorum", "resource_down", "link_down", "link_degraded", "check_failed"], false),
        (&["node_cut_off", "holder_cut_off", "client_network_silent"], false),
    ];
    for (codes, is_due) in expected {
        let is_shown: bool = snapshot.problems.iter().any(|problem| codes.contains(&problem.code.as_str()));
        ensure!(is_shown == is_due, "{codes:?} should be {is_due}: {:?}", snapshot.problems);
    }
    let findings = cluster_findings(snapshot, None);
    let named: BTreeSet<&str> = findings
        .iter()
        .filter(|finding| finding.check == "nodes" && finding.health != Health::Good)
        .filter_map(|finding| finding.found.split(' ').next())
        .collect();
    for (index, power) in model.nodes.iter().enumerate() {
        ensure!(named.contains(name(index).as_str()) == (*power != Power::Running), "doctor: {findings:?}");
    }
    Ok(())
}
