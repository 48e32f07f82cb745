//! Finds the steps of a drill that would move a resource to a node where it cannot work, on the way out or back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use ringbeat_admin::readiness::{Forecaster, MembershipFacts, StandbyFacts};
use ringbeat_control::InspectionReport;
use ringbeat_control::admin::AdminAction;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, StoredOperation};
use ringbeat_policy::scene::{holders, settle};

use super::step::{DrillStep, StepResult};
use crate::cluster::Cluster;
use crate::failure::Failure;

const POLL: Duration = Duration::from_millis(50);

/// The node to which a planned step moves each resource.
pub(super) fn destinations(
    operation: &StoredOperation,
    desired: &Desired,
    status: &Status,
) -> BTreeMap<String, String> {
    let mut changed: Desired = desired.clone();
    operation.overlay(&mut changed);
    let mut holding: BTreeMap<String, String> = holders(desired, &settle(&changed, status.clone()).1);
    holding.retain(|name, _| operation.homes.contains_key(name));
    holding
}

/// Has the nodes run their checks now, and skips each planned step that has an obstacle.
pub(super) fn skip_unready(
    cluster: &Cluster<'_>,
    steps: &mut [DrillStep],
    timeout: Duration,
    is_interrupted: &AtomicBool,
) -> Result<(), Failure> {
    let mut resources: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (name, node) in steps.iter().flat_map(starts) {
        resources.entry(node.clone()).or_default().push(name.clone());
    }
    if resources.is_empty() {
        return Ok(());
    }
    let test =
        AdminAction::TestStarts { id: UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64, resources };
    let began: Instant = Instant::now();
    let report: InspectionReport = loop {
        let report: InspectionReport = cluster.client()?.admin(&test)?;
        let is_complete: bool = report.findings.iter().all(|finding| finding.is_error);
        if is_complete || began.elapsed() >= timeout || is_interrupted.load(Ordering::Relaxed) {
            break report;
        }
        cluster.output.progress("checking the readiness of the nodes");
        std::thread::sleep(POLL);
    };
    cluster.output.progress("");
    let view = cluster.view()?;
    let (facts, membership) = (StandbyFacts::default(), MembershipFacts::default());
    let forecaster = Forecaster::new(view.desired()?, view.known_status()?, &facts, &membership);
    for step in steps.iter_mut().filter(|step| step.result == StepResult::Planned) {
        let reason: Option<String> = starts(step).find_map(|(name, node)| {
            let why: String = obstacle(&report, name, node).or_else(|| {
                let moves: bool = step.homes.get(name).is_some_and(|home| home != node);
                if moves { forecaster.failing_check(name, node) } else { None }
            })?;
            Some(format!("{name}: {node} is not ready for it: {why}"))
        });
        if let Some(reason) = reason {
            step.skip(reason);
            step.is_unready = true;
        }
    }
    Ok(())
}

/// The resource and the node of each start.
fn starts(step: &DrillStep) -> impl Iterator<Item = (&String, &String)> {
    step.destinations.iter().chain(&step.homes)
}

fn obstacle(report: &InspectionReport, name: &str, node: &String) -> Option<String> {
    let mut findings = report.findings.iter().filter(|finding| finding.node == *node);
    let is_silent: bool = report.silent.contains(node) || report.away.contains(node);
    let is_unfinished: bool = findings.clone().any(|finding| !finding.is_error);
    if is_silent || is_unfinished {
        return Some("its readiness checks have not finished".to_owned());
    }
    findings.find(|finding| finding.of == name).map(|finding| finding.what.clone())
}
