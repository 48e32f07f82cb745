//! The readiness table, and the failures that no check would notice.

use ringbeat_control::{ClusterSnapshot, Problem};
use ringbeat_health::FaultKind;
use ringbeat_policy::desired::Moment;

use super::{Finding, Health};
use crate::outlook::short_list;

/// One finding for each effect of each member's loss, and one for the last drill.
pub fn readiness_findings(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let (mut findings, forecasts) = (Vec::new(), &snapshot.readiness);
    let has =
        |list: &[Problem]| list.iter().any(|problem| FaultKind::of(problem) == FaultKind::FailoverNotReady);
    let is_acknowledged: bool = has(&snapshot.notices) && !has(&snapshot.problems);
    let members = snapshot.nodes.iter().filter(|node| node.state.is_member() && !forecasts.is_empty());
    for node in members.map(|node| &node.name) {
        let row = |health: Health, text: &str, advice: &str| {
            Finding::new("readiness", health, format!("if {node} fails, {text}"), advice)
        };
        let Some(forecast) = forecasts.iter().find(|it| it.node == *node) else {
            findings.push(row(Health::Warning, "the outcome is not computed yet", "run doctor again"));
            continue;
        };
        let risk = |text: &str| {
            if is_acknowledged {
                row(Health::Good, &format!("{text} (acknowledged)"), "")
            } else {
                row(Health::Warning, text, "")
            }
        };
        findings.extend(forecast.effects.is_empty().then(|| row(Health::Good, "no resource would move", "")));
        if let Some(delay) = &forecast.delay {
            findings.push(risk(delay));
        }
        findings.extend(forecast.effects.iter().map(|effect| {
            if effect.is_outage() {
                risk(&effect.to_string())
            } else {
                row(Health::Good, &effect.to_string(), "")
            }
        }));
    }
    if let Some(last) = findings.iter_mut().rfind(|it| it.health != Health::Good && it.advice.is_empty()) {
        "remove the cause; `ringbeat explain NAME` shows a resource's scores".clone_into(&mut last.advice);
    }
    findings.extend(drill_finding(snapshot));
    if forecasts.iter().any(|forecast| !forecast.effects.is_empty()) {
        let found: &str = "untested: whether each node's firewall and traffic control let clients through";
        findings.push(Finding::new(
            "client access",
            Health::Good,
            found,
            "no node can see that; keep a client connected during a drill",
        ));
    }
    findings
}

fn drill_finding(snapshot: &ClusterSnapshot) -> Option<Finding> {
    let has_untested = snapshot.readiness.iter().flat_map(|it| &it.effects).any(|it| !it.untested.is_empty());
    let advice = if has_untested {
        "`ringbeat cluster drill` tests failovers, and interrupts the resources"
    } else {
        ""
    };
    let Some(last) = snapshot.drills.last() else {
        return has_untested.then(|| Finding::new("drill", Health::Good, "none has been run", advice));
    };
    let since = if last.outdated { "the configuration has changed since" } else { "with this configuration" };
    let found = format!("last run {}, {since}", Moment(last.time_ms / 1000));
    let failed = snapshot.drills.iter().filter(|it| !it.passed && it.outdated == last.outdated);
    let failed = short_list(failed.map(|it| it.name()).collect());
    Some(if failed.is_empty() {
        Finding::new("drill", Health::Good, found, advice)
    } else {
        let health = if last.outdated { Health::Good } else { Health::Warning };
        Finding::new(
            "drill",
            health,
            format!("{found}; failed: {failed}"),
            "fix the cause, and repeat the drill",
        )
    })
}
