//! Finds the problems in a snapshot. They decide the exit code of `ringbeat mon` and the metric `ringbeat_health`.

use std::collections::BTreeSet;

use ringbeat_control::HealthLevel::{Critical, Warning};
use ringbeat_control::admin::OperationKind;
use ringbeat_control::{
    ClientNetworkState, ClusterSnapshot, DaemonState, EdgeState, HealthLevel, InstanceState, LinkState,
    LossForecast, MemberState, NodeSnapshot, Problem, ResourceSnapshot, RingState, StoreState,
};
use ringbeat_policy::desired::Desired;

use crate::readiness::{ResourceFaultKind, StandbyFacts};

/// A problem lists at most this many names, so that it stays one line.
const NAMES_MAX: usize = 5;

#[derive(Default)]
struct ProblemList(Vec<Problem>);

impl ProblemList {
    fn add(&mut self, severity: HealthLevel, code: &str, text: impl Into<String>) {
        self.0.push(Problem { severity, code: code.to_owned(), text: text.into() });
    }

    /// Adds one problem for all of `names`, if there are any.
    fn add_all<'a>(
        &mut self,
        severity: HealthLevel,
        code: &str,
        text: &str,
        names: impl Iterator<Item = &'a String>,
    ) {
        let mut names: Vec<&str> = names.map(String::as_str).collect();
        let mut seen: BTreeSet<&str> = BTreeSet::new();
        names.retain(|name| seen.insert(name));
        let more = names.len().saturating_sub(NAMES_MAX);
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        names.truncate(NAMES_MAX);
        if !names.is_empty() {
            self.add(severity, code, format!("{text}: {}{more}", names.join(", ")));
        }
    }
}

/// All problems, critical ones first.
pub(super) fn find(snapshot: &ClusterSnapshot, facts: &StandbyFacts, desired: &Desired) -> Vec<Problem> {
    let mut list = ProblemList::default();
    cluster(snapshot, &mut list);
    snapshot.operations.iter().for_each(|it| list.add(Warning, "operation_pending", it.line()));
    if desired.cluster.stop_all_resources {
        let mut kinds = snapshot.operations.iter().map(|it| it.kind);
        let is_operation =
            kinds.any(|it| matches!(it, OperationKind::StopCluster | OperationKind::StartCluster));
        let cause = if is_operation { super::CLUSTER_STOPPED } else { "stop_all_resources is set" };
        list.add(Warning, "resources_stopped", format!("{cause}: no resource runs"));
    }
    client_networks(snapshot, &mut list);
    nodes(snapshot, &mut list);
    kept_off(snapshot, desired, &mut list);
    former_engines(facts, &mut list);
    let full: Vec<String> = facts.full_disks.iter().map(|(node, path)| format!("{node} ({path})")).collect();
    list.add_all(Warning, "disk_full", "disk full", full.iter());
    if snapshot.operations.iter().all(|it| it.kind != OperationKind::Trial) {
        resources(snapshot, &mut list);
    }
    checks(snapshot, &mut list);
    fencing(snapshot, &mut list);
    links(snapshot, &mut list);
    reported_links(snapshot, facts, &mut list);
    hosts(snapshot, facts, &mut list);
    resource_faults(facts, &mut list);
    snapshot.status.warnings.iter().for_each(|warning| list.add(Warning, "daemon_warning", warning));
    if snapshot.configuration.maintenance_mode != Some(true) {
        readiness(&snapshot.readiness, &mut list);
    }
    list.0.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    list.0
}

fn cluster(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let ClusterSnapshot { status, quorum, configuration, failover, .. } = snapshot;
    if !quorum.quorate {
        let text = format!(
            "no quorum: {} of {} votes, {} needed",
            quorum.total_votes, quorum.expected_votes, quorum.quorum
        );
        let has_votes = quorum.total_votes >= quorum.quorum;
        list.add(Critical, "no_quorum", if has_votes { format!("no quorum: {}", quorum.why) } else { text });
    } else if status.ring.state != RingState::Operational {
        list.add(
            Warning,
            "ring_not_operational",
            "the ring is not operational, so resources cannot be managed",
        );
    } else if configuration.store != StoreState::Settled {
        let text =
            format!("the cluster configuration cannot be changed: the store is {}", configuration.store);
        list.add(Warning, "store_unavailable", text);
    }
    if status.state == DaemonState::Duplicate {
        list.add(Critical, "duplicate_node", "another machine uses this node's id");
    }
    if let Some(error) = &configuration.store_error {
        list.add(Critical, "store_error", format!("cannot write the cluster configuration: {error}"));
    }
    if let Some(error) = &failover.error {
        list.add(Critical, "failover_blocked", error);
    }
    if configuration.maintenance_mode == Some(true) {
        list.add(
            Warning,
            "maintenance_mode",
            "the cluster is in maintenance mode: resources are not managed",
        );
    }
    let unheld = status.addresses.iter().filter(|address| address.holder.is_none() && quorum.quorate);
    list.add_all(Critical, "address_down", "floating IP not running", unheld.map(|it| &it.address));
}

fn former_engines(facts: &StandbyFacts, list: &mut ProblemList) {
    for (node, engine) in &facts.former_engines {
        let Some(name) = engine.kind.map(|kind| kind.name()) else { continue };
        if let Some(error) = &engine.error {
            let text =
                format!("{node} cannot finish the takeover's steps for {name}, and keeps trying: {error}");
            list.add(Critical, "takeover_unfinished", text);
        } else if engine.is_unfinished() {
            list.add(
                Warning,
                "takeover_unfinished",
                format!("the takeover's steps for {name} are not finished on {node}"),
            );
        } else if engine.is_running && engine.is_disabled && engine.phase.is_none() {
            let text = format!("{name} runs on {node} beside Ringbeat; `ringbeat cluster takeover` stops it");
            list.add(Critical, "former_engine", text);
        }
    }
}

fn client_networks(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let ports = |state: ClientNetworkState, is_holder: bool| -> Vec<String> {
        let faults = snapshot.status.client_network_faults.iter();
        let faults = faults.filter(|fault| fault.state == state && fault.is_holder == is_holder);
        faults.map(|fault| format!("{} ({})", fault.node, fault.interface)).collect()
    };
    for (severity, code, text, ports) in [
        (
            Critical,
            "holder_cut_off",
            "cut off from the client network, and still holding a floating IP",
            ports(ClientNetworkState::CutOff, true),
        ),
        (
            Warning,
            "node_cut_off",
            "cut off from the client network",
            ports(ClientNetworkState::CutOff, false),
        ),
        (
            Warning,
            "client_network_silent",
            "no gateway and no other node answers on the client network",
            ports(ClientNetworkState::Silent, false),
        ),
    ] {
        list.add_all(severity, code, text, ports.iter());
    }
}

fn nodes(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let mut add = |code, text, applies: &dyn Fn(&NodeSnapshot) -> bool| {
        list.add_all(Warning, code, text, snapshot.nodes.iter().filter(|it| applies(it)).map(|it| &it.name));
    };
    let is_parted = |node: &NodeSnapshot| super::cut_off_peer(snapshot, node).is_some();
    add("node_lost", "node lost", &|node| node.state == MemberState::Lost && !is_parted(node));
    add("node_parted", "node left out of the cluster until that port is repaired", &is_parted);
    add("node_fenced", "node fenced", &|node| node.state == MemberState::Fenced);
    add("node_offline", "node offline", &|node| {
        matches!(node.state, MemberState::Offline | MemberState::Unseen)
    });
    add("node_standby", "node in standby", &|node| node.standby || node.standby_on_fail);
    add("node_flapping", "node flapping", &|node| node.flapping);
    add("node_outdated", "node cannot read the cluster configuration", &|node| node.outdated);
    if snapshot.configuration.maintenance_mode != Some(true) {
        add("node_maintenance", "node in maintenance mode", &|node| node.maintenance);
    }
}

/// Without maintenance, such a node would lose power again before it can be repaired.
fn kept_off(snapshot: &ClusterSnapshot, desired: &Desired, list: &mut ProblemList) {
    for NodeSnapshot { name, .. } in snapshot.nodes.iter().filter(|node| node.state == MemberState::Fenced) {
        if let Some(fencing) = desired.notes.memory.last_fencing(name).filter(|fencing| fencing.stays_off) {
            let text = format!(
                "{name} stays off: {}. To repair it, run `ringbeat node maintenance {name}`, and then \
                 `ringbeat fence {name} --on --reason TEXT`",
                fencing.why
            );
            list.add(Warning, "node_kept_off", text);
        }
    }
}

fn resources(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let failover = &snapshot.failover;
    let has = |resource: &ResourceSnapshot, state| resource.instances.iter().any(|it| it.state == state);
    // The absent nodes may have quorum, and run what this node has lost sight of.
    let is_unknown = |resource: &ResourceSnapshot| {
        let may_run_elsewhere: bool = !snapshot.quorum.quorate && !resource.is_ok() && !resource.is_running();
        // A daemon that stops in maintenance leaves it running.
        let mut lost = resource.instances.iter().filter(|it| it.state == InstanceState::Lost);
        let is_left = !resource.is_running()
            && !resource.unmanaged
            && lost.any(|it| {
                snapshot.nodes.iter().any(|node| node.maintenance && it.node.as_ref() == Some(&node.name))
            });
        may_run_elsewhere || is_left || has(resource, InstanceState::Unknown)
    };
    // An unmanaged resource may have been stopped by hand on purpose.
    let is_down = |resource: &ResourceSnapshot| {
        !resource.is_ok()
            && !resource.is_running()
            && !resource.disabled
            && !resource.unmanaged
            && !is_unknown(resource)
    };
    let mut add = |severity, code, text, applies: &dyn Fn(&ResourceSnapshot) -> bool| {
        list.add_all(
            severity,
            code,
            text,
            failover.resources.iter().filter(|it| applies(it)).map(|it| &it.name),
        );
    };
    add(Critical, "resource_down", "resource not running", &is_down);
    add(Warning, "resource_unknown", "resource state unknown", &is_unknown);
    add(Warning, "resource_degraded", "resource not in its intended state", &|it| {
        !it.is_ok() && !is_down(it) && !is_unknown(it)
    });
    add(Warning, "resource_not_promoted", "no promoted instance", &|it| {
        snapshot.quorum.quorate && it.promotable && it.is_running() && !has(it, InstanceState::Promoted)
    });
    let failed = failover.failed_actions.iter().map(|failure| &failure.resource);
    list.add_all(Warning, "resource_failures", "resource has failures", failed);
}

fn resource_faults(facts: &StandbyFacts, list: &mut ProblemList) {
    for (kind, code, text) in [
        (
            ResourceFaultKind::RepeatedDeaths,
            "resource_restarting",
            "resource has died repeatedly in the last 10 minutes",
        ),
        (ResourceFaultKind::KilledAtStop, "resource_killed", "resource did not stop in time, and was killed"),
        (
            ResourceFaultKind::RunsAfterStop,
            "agent_unreliable",
            "the agent reports \"running\" after its stop, so one of the two actions is broken",
        ),
    ] {
        let mut places: Vec<String> = Vec::new();
        for (node, faults) in &facts.host_faults {
            let found = faults.resources.iter().filter(|fault| fault.kind == kind);
            places.extend(found.map(|fault| format!("{} on {node}", fault.resource)));
        }
        list.add_all(Warning, code, text, places.iter());
    }
}

fn fencing(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let failover = &snapshot.failover;
    let pending = failover.fencings.iter().filter(|fencing| fencing.is_pending());
    list.add_all(Warning, "fencing_pending", "fencing pending", pending.map(|it| &it.node));
    let failing = failover.fence_devices.iter().filter(|test| test.error.is_some());
    list.add_all(Warning, "fence_device_failed", "fence device fails its test", failing.map(|it| &it.device));
}

/// One problem, with the first outage as its example. `doctor` lists all.
fn readiness(forecasts: &[LossForecast], list: &mut ProblemList) {
    let mut outages = forecasts
        .iter()
        .flat_map(|it| it.effects.iter().map(move |effect| (&it.node, effect)))
        .filter(|(_, it)| it.is_outage());
    if let Some((node, effect)) = outages.next() {
        let more = outages.next().map_or("", |_| " (`ringbeat doctor` lists more)");
        list.add(Warning, "failover_not_ready", format!("if {node} fails, {effect}{more}"));
    } else if let Some(LossForecast { node, delay: Some(delay), .. }) =
        forecasts.iter().find(|forecast| forecast.delay.is_some())
    {
        list.add(Warning, "failover_not_ready", format!("if {node} fails, {delay}"));
    }
}

fn links(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    let is_member = |id| snapshot.nodes.iter().any(|node| node.id == id && node.state.is_member());
    for link in &snapshot.links {
        if link.state == LinkState::Down {
            let reason = link.reason.as_deref().unwrap_or("cannot send");
            list.add(
                Warning,
                "link_down",
                format!("link {} ({}) is down: {reason}", link.id, link.interface),
            );
            continue;
        }
        let is_silent = |state| matches!(state, EdgeState::Down | EdgeState::Unknown);
        let silent = link.peers.iter().filter(|peer| is_silent(peer.state) && is_member(peer.id));
        let text = format!("no heartbeats on link {} ({}) from", link.id, link.interface);
        list.add_all(Warning, "link_degraded", &text, silent.map(|peer| &peer.name));
    }
}

/// A failing check is a problem even if it moves nothing.
fn checks(snapshot: &ClusterSnapshot, list: &mut ProblemList) {
    for (kind, name, results) in snapshot.checks() {
        let failing = results.iter().filter(|(_, passes)| !**passes).map(|(node, _)| node);
        list.add_all(Warning, "check_failed", &format!("{kind} {name} fails on"), failing);
    }
}

/// The faults of links that this node cannot see, or not at this moment.
fn reported_links(snapshot: &ClusterSnapshot, facts: &StandbyFacts, list: &mut ProblemList) {
    let own: &String = &snapshot.status.node_name;
    let ends = |one: &String, other: &String| {
        if one == other { one.clone() } else { format!("{} - {}", one.min(other), one.max(other)) }
    };
    // The snapshot lists only the links that this node is on.
    for link in 0..ringbeat_common::limits::LINKS_MAX as u8 {
        let reports = || facts.host_faults.iter().map(|(node, faults)| (node, &faults.network));
        let down: Vec<&String> = reports()
            .filter(|(node, faults)| *node != own && faults.down.contains(&link))
            .map(|(node, _)| node)
            .collect();
        let is_shown = |node: &String| node == own || down.contains(&node);
        let mut silent: Vec<String> = Vec::new();
        let mut flapping: Vec<String> = Vec::new();
        let mut blocked: Vec<String> = Vec::new();
        for (node, faults) in reports() {
            let unheard =
                faults.silent.iter().filter(|(id, peer)| *id == link && !is_shown(node) && !is_shown(peer));
            silent.extend(unheard.map(|(_, peer)| ends(node, peer)));
            flapping.extend(
                faults.flapping.iter().filter(|(id, _)| *id == link).map(|(_, peer)| ends(node, peer)),
            );
            blocked.extend(
                faults.ring_blocked.iter().filter(|(id, _)| *id == link).map(|(_, peer)| ends(node, peer)),
            );
        }
        list.add_all(Warning, "link_degraded", &format!("link {link} is down on"), down.into_iter());
        list.add_all(
            Warning,
            "link_degraded",
            &format!("no heartbeats on link {link} between"),
            silent.iter(),
        );
        list.add_all(Warning, "link_flapping", &format!("link {link} keeps failing"), flapping.iter());
        list.add_all(
            Warning,
            "ring_port_blocked",
            &format!("no answer on the ring's port of link {link} between"),
            blocked.iter(),
        );
    }
}

fn hosts(snapshot: &ClusterSnapshot, facts: &StandbyFacts, list: &mut ProblemList) {
    let mut disks: Vec<String> = Vec::new();
    for (node, faults) in &facts.host_faults {
        if let Some(error) = &faults.disk_error {
            disks.push(format!("{node} ({error})"));
        }
        if *node != snapshot.status.node_name {
            for warning in &faults.network.warnings {
                list.add(Warning, "daemon_warning", format!("on {node}: {warning}"));
            }
        }
    }
    list.add_all(Warning, "disk_failing", "the state directory cannot be written", disks.iter());
    list.add_all(
        Warning,
        "node_unreported",
        "node has just joined, and its health is not known yet",
        facts.unreported.iter(),
    );
    // Readiness does not try a node again on which the resource has failed.
    let blocked = snapshot.failover.failed_actions.iter().filter_map(|failure| {
        let obstacle: &String = facts.obstacles.get(&(failure.resource.clone(), failure.node.clone()))?;
        Some(format!("{} on {} ({obstacle})", failure.resource, failure.node))
    });
    list.add_all(
        Warning,
        "start_blocked",
        "a start would fail again",
        blocked.collect::<Vec<String>>().iter(),
    );
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_listed_once() {
        let mut list = ProblemList::default();
        list.add_all(Warning, "code", "failed", ["web", "db", "web", "db"].map(str::to_owned).iter());
        assert_eq!(list.0[0].text, "failed: web, db");
    }
}
