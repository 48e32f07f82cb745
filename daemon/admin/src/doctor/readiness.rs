//! The readiness table, and the failures that no check would notice.

use std::net::IpAddr;

use ringbeat_control::ClusterSnapshot;
use ringbeat_core::node::controller::place_of;
use ringbeat_core::policy::desired::{Desired, Kind, Moment};

use super::{Finding, Health};
use crate::outlook::short_list;
use crate::snapshot::SnapshotDetails;

/// One finding for each effect of each member's loss, and one for the last drill.
pub fn readiness_findings(snapshot: &ClusterSnapshot, details: &SnapshotDetails) -> Vec<Finding> {
    let (mut findings, forecasts) = (Vec::new(), &details.readiness);
    let members = snapshot.nodes.iter().filter(|node| node.state.is_member() && !forecasts.is_empty());
    for node in members.map(|node| &node.name) {
        let row = |health: Health, text: &str, advice: &str| {
            Finding::new("readiness", health, format!("if {node} fails, {text}"), advice)
        };
        let Some(forecast) = forecasts.iter().find(|it| it.node == *node) else {
            findings.push(row(Health::Warning, "the outcome is not computed yet", "run doctor again"));
            continue;
        };
        findings.extend(forecast.effects.is_empty().then(|| row(Health::Good, "no resource would move", "")));
        if let Some(delay) = &forecast.delay {
            findings.push(row(Health::Warning, delay, ""));
        }
        findings.extend(forecast.effects.iter().map(|effect| {
            row(if effect.is_outage() { Health::Warning } else { Health::Good }, &effect.to_string(), "")
        }));
    }
    if let Some(last) = findings.iter_mut().rfind(|it| it.health != Health::Good && it.advice.is_empty()) {
        "remove the cause; `ringbeat explain NAME` shows a resource's scores".clone_into(&mut last.advice);
    }
    findings.extend(drill_finding(details));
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

fn drill_finding(details: &SnapshotDetails) -> Option<Finding> {
    let has_untested = details.readiness.iter().flat_map(|it| &it.effects).any(|it| !it.untested.is_empty());
    let advice = if has_untested {
        "`ringbeat cluster drill` tests failovers, and interrupts the resources"
    } else {
        ""
    };
    let Some(last) = details.drills.last() else {
        return has_untested.then(|| Finding::new("drill", Health::Good, "none has been run", advice));
    };
    let since = if last.outdated { "the configuration has changed since" } else { "with this configuration" };
    let found = format!("last run {}, {since}", Moment(last.time_ms / 1000));
    let failed = details.drills.iter().filter(|it| !it.passed && it.outdated == last.outdated);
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

/// Heartbeats on another network go on when the holder's client network fails behind its switch port.
pub fn client_network_finding(snapshot: &ClusterSnapshot, desired: &Desired) -> Option<Finding> {
    let resources = || desired.resources.iter().map(|it| desired.whole(it));
    let rules = desired.locations.iter().filter_map(|it| it.rule.as_ref());
    let is_watched =
        rules.flat_map(|rule| rule.attributes()).any(|name| desired.reaches.iter().any(|it| it.name == name))
            || !desired.cluster.gateways.is_empty()
            || resources().any(|it| it.agent.as_deref().is_some_and(|agent| agent.ends_with(":ping")));
    let mut addresses = resources().filter(|it| it.kind == Some(Kind::Address) && !is_watched);
    let address = addresses.find(|address| match &snapshot.links[..] {
        [link] if address.interface().is_empty() => place_of(address).is_ok_and(|(network, _)| {
            link.address.to_string().parse().is_ok_and(|own: IpAddr| !network.contains(&own))
        }),
        links => links.iter().any(|link| link.interface != address.interface()),
    })?;
    let found = format!(
        "no ping check watches the network of {}, so only a lost carrier there moves it",
        address.name
    );
    let advice = "to fail over when a switch or router behind the port fails, add a [[reach]] for the gateway and a location rule on it";
    Some(Finding::new("client network", Health::Good, found, advice))
}
