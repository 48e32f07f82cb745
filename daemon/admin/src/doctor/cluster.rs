//! The problems and notices of a snapshot, each with its advice.

use ringbeat_config::Config;
use ringbeat_control::{ClusterSnapshot, HealthLevel, MemberState, NodeSnapshot, PeerStanding, Problem};
use ringbeat_health::{FaultKind, FaultScope};

use super::pauses::pause_finding;
use super::reachability::{isolation, ports, ring_ports, slow_link};
use super::{Finding, Health};
use crate::snapshot::cut_off_peer;

/// Resources that get a finding of their own. The snapshot's problems count the rest.
const RESOURCES_MAX: usize = 20;

/// Checks the cluster as one node sees it. Only the node configuration has the ring's ports.
pub fn cluster_findings(snapshot: &ClusterSnapshot, config: Option<&Config>) -> Vec<Finding> {
    let ring = config.map_or_else(String::new, |config| format!(" ({})", ring_ports(config)));
    let absent = snapshot.nodes.iter().filter(|node| !node.state.is_member() && !is_waiting(snapshot, node));
    let mut findings = Vec::from_iter(isolation(snapshot));
    findings.extend(absent.map(|node| absent_node(snapshot, node, &ring)));
    let listed =
        snapshot.problems.iter().chain(&snapshot.notices).filter(|it| !is_shown_elsewhere(snapshot, it));
    findings.extend(listed.map(|problem| of_problem(snapshot, problem, &ring)));
    findings.extend(resource_details(snapshot).take(RESOURCES_MAX));
    findings.extend(pause_finding(&snapshot.status));
    let resources = snapshot.failover.resources.len() + snapshot.failover.resources_omitted as usize;
    for (check, found) in [
        ("quorum", "the cluster has quorum".to_owned()),
        ("nodes", format!("all {} are online", snapshot.nodes.len())),
        ("resources", format!("{resources} configured, all in their intended state")),
    ] {
        let is_known = check != "resources" || snapshot.failover.known;
        if is_known && findings.iter().all(|finding| finding.check != check) {
            findings.push(Finding::good(check, found));
        }
    }
    findings.sort_by(|one, other| one.check.cmp(&other.check));
    findings
}

/// A new cluster has no members until all nodes are heard. That is no fault of those that are.
fn is_waiting(snapshot: &ClusterSnapshot, node: &NodeSnapshot) -> bool {
    let (status, peers) = (&snapshot.status, || snapshot.peers.iter().filter(|it| !it.own));
    let is_alike = |version| version == status.config_version;
    node.id == status.node_id
        || status.view.is_none()
            && peers().any(|peer| !peer.is_up())
            && peers()
                .any(|peer| peer.id == node.id && peer.is_up() && peer.config_version.is_none_or(is_alike))
}

fn absent_node(snapshot: &ClusterSnapshot, node: &NodeSnapshot, ring: &str) -> Finding {
    let name = &node.name;
    let peer = snapshot.peers.iter().find(|peer| peer.id == node.id);
    if let Some(finding) = peer.and_then(|peer| slow_link(&snapshot.links, peer)) {
        return finding;
    }
    if let Some(fault) = cut_off_peer(snapshot, node) {
        let found = format!("{name} is no member, because {} is cut off on {}", fault.node, fault.interface);
        return Finding::new("nodes", Health::Warning, found, format!("repair that port of {}", fault.node));
    }
    let start = format!("run `systemctl start ringbeatd` on {name}");
    let state = peer.map_or(PeerStanding::NeverHeard, |peer| peer.state);
    // After a fencing, the detector may still hold the state that led to it.
    let is_fenced: bool = node.state == MemberState::Fenced;
    let (health, found, advice) = match state {
        PeerStanding::Left | PeerStanding::Leaving => (
            Health::Warning,
            "was shut down cleanly".to_owned(),
            format!("{start}, or power it on if it is off"),
        ),
        PeerStanding::Gone if !is_fenced => (
            Health::Bad,
            "is up, but its daemon exited".to_owned(),
            format!("read `journalctl -u ringbeatd` there, then {start}"),
        ),
        PeerStanding::Stalled | PeerStanding::Failed if !is_fenced => (
            Health::Bad,
            "is up, but its daemon is stalled".to_owned(),
            format!("check CPU, memory and disks on {name}"),
        ),
        PeerStanding::Up | PeerStanding::Handover => match peer.and_then(|peer| peer.config_version) {
            Some(theirs) if theirs != snapshot.status.config_version => (
                Health::Bad,
                format!(
                    "runs version {theirs} of ringbeat.toml, and this node runs version {}",
                    snapshot.status.config_version
                ),
                "copy the same file to all nodes, and run `ringbeat reload` on each".to_owned(),
            ),
            _ => (
                Health::Bad,
                "answers heartbeats, but is not a member".to_owned(),
                format!(
                    "compare ringbeat.toml on both nodes (nodes, votes, lease and addresses must be equal), and open UDP port {} and \
                     the ring's port{ring} in both firewalls: XDP answers heartbeats even if they are closed",
                    ports(&snapshot.links)
                ),
            ),
        },
        _ if is_fenced => (
            Health::Bad,
            "was fenced".to_owned(),
            format!(
                "`ringbeat why {name}` shows the cause; fix it, then power {name} on; if it is on, check its daemon and its links"
            ),
        ),
        PeerStanding::NeverHeard => {
            let advice = format!(
                "check its power, and {start}; if it runs, check the cables, the authkey, that UDP port {} is open, and its CPU and memory",
                ports(&snapshot.links)
            );
            (Health::Bad, "has not answered since this daemon started".to_owned(), advice)
        }
        _ => (
            Health::Bad,
            "is down: it answers on no link".to_owned(),
            format!(
                "check its power and its links, or {start}; `ringbeat why {name}` shows when it was lost"
            ),
        ),
    };
    Finding::new("nodes", health, format!("{name} {found}"), advice)
}

/// Other checks report these in more detail.
fn is_shown_elsewhere(snapshot: &ClusterSnapshot, problem: &Problem) -> bool {
    match FaultKind::of(problem) {
        FaultKind::NodeLost | FaultKind::NodeFenced | FaultKind::NodeOffline | FaultKind::NodeParted => true,
        FaultKind::FailoverNotReady | FaultKind::FenceDeviceFailed => snapshot.failover.known,
        _ => false,
    }
}

/// The faults that the nodes have observed, for a `doctor` of release 0.5.0 on another node.
pub fn host_fault_findings(snapshot: &ClusterSnapshot) -> Vec<Finding> {
    let all = snapshot.problems.iter().chain(&snapshot.notices);
    let observed = all.filter(|problem| FaultKind::of(problem).row().scope == FaultScope::Host);
    observed.map(|problem| of_problem(snapshot, problem, "")).collect()
}

fn of_problem(snapshot: &ClusterSnapshot, problem: &Problem, ring: &str) -> Finding {
    let kind: FaultKind = FaultKind::of(problem);
    let row = kind.row();
    if problem.acknowledged {
        return Finding::good(row.check, format!("acknowledged: {}", problem.text));
    }
    // The snapshot and the node configuration make some advice more exact than the table's.
    let advice: String = match kind {
        FaultKind::NoQuorum if isolation(snapshot).is_some() => {
            "run `ringbeat mon -1` on another node first: the others may have quorum; `ringbeat cluster recover --help` \
             covers nodes that are gone for good"
                .to_owned()
        }
        FaultKind::RingNotOperational | FaultKind::RingPortBlocked | FaultKind::RingPathBlocked => {
            format!("open the ring's UDP port{ring} on all nodes, and check that `cipher` is the same on all")
        }
        FaultKind::StoreUnavailable => snapshot.configuration.store_hint.as_deref().unwrap_or(row.advice).to_owned(),
        _ => row.advice.to_owned(),
    };
    // A node with such a disk cannot vote on a change, although the cluster still serves.
    let is_bad: bool = problem.severity == HealthLevel::Critical || kind == FaultKind::DiskFailing;
    Finding::new(row.check, if is_bad { Health::Bad } else { Health::Warning }, &problem.text, advice)
}

/// The reason for each resource that is not in its intended state.
fn resource_details(snapshot: &ClusterSnapshot) -> impl Iterator<Item = Finding> {
    snapshot.failover.resources.iter().filter_map(|resource| {
        let instance = resource.instances.iter().find(|it| !it.ok && !it.reason.is_empty())?;
        let (name, node) =
            (&resource.name, instance.node.as_ref().map_or_else(String::new, |node| format!(" on {node}")));
        let advice = if resource.instances.iter().any(|it| it.fail_count > 0) {
            format!("fix the cause, then run `ringbeat resource cleanup {name}`")
        } else {
            format!("`ringbeat explain {name}` shows what keeps it from each node")
        };
        Some(Finding::new(
            "resources",
            Health::Warning,
            format!("{name} is {}{node}: {}", instance.state, instance.reason),
            advice,
        ))
    })
}
