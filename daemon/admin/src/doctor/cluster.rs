//! The checks of a snapshot: quorum, nodes, resources and fencing.

use ringbeat_config::Config;
use ringbeat_control::{ClusterSnapshot, HealthLevel, MemberState, NodeSnapshot, PeerStanding, Problem};

use super::reachability::{isolation, ports, ring_ports, slow_link};
use super::{Finding, Health};
use crate::snapshot::{CLUSTER_STOPPED, cut_off_peer};

/// Resources that get a finding of their own. The snapshot's problems count the rest.
const RESOURCES_MAX: usize = 20;

/// Checks the cluster as one node sees it. Only the node configuration has the ring's ports.
pub fn cluster_findings(snapshot: &ClusterSnapshot, config: Option<&Config>) -> Vec<Finding> {
    let ring = config.map_or_else(String::new, |config| format!(" ({})", ring_ports(config)));
    let absent = snapshot.nodes.iter().filter(|node| !node.state.is_member() && !is_waiting(snapshot, node));
    let mut findings = Vec::from_iter(isolation(snapshot));
    findings.extend(absent.map(|node| absent_node(snapshot, node, &ring)));
    findings.extend(snapshot.problems.iter().filter_map(|problem| of_problem(snapshot, problem, &ring)));
    findings.extend(resource_details(snapshot).take(RESOURCES_MAX));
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

/// None for the problems that other checks report in more detail.
fn of_problem(snapshot: &ClusterSnapshot, problem: &Problem, ring: &str) -> Option<Finding> {
    let open_ring =
        format!("open the ring's UDP port{ring} on all nodes, and check that `cipher` is the same on all");
    let (check, advice) = match problem.code.as_str() {
        "node_lost" | "node_fenced" | "node_offline" | "link_down" | "link_degraded" | "link_flapping"
        | "daemon_warning" | "node_parted" => return None,
        "failover_not_ready" | "fence_device_failed" if snapshot.failover.known => return None,
        "fence_device_failed" => ("fence devices", "check the device, its address and its credentials"),
        "failover_not_ready" => ("readiness", "run `ringbeat doctor` on a node that runs resources"),
        "node_kept_off" => (
            "nodes",
            "after the repair, run `ringbeat resource cleanup` and `ringbeat node unmaintenance NODE`",
        ),
        "node_unreported" => ("nodes", "run doctor again"),
        "start_blocked" => ("resources", "remove that cause before you clean up"),
        "node_cut_off" => {
            (super::client_networks::CHECK, "check that node's switch port, its VLAN and its cable")
        }
        "holder_cut_off" => (
            super::client_networks::CHECK,
            "check that node's switch port, its VLAN and its cable; `ringbeat explain NAME` shows why the address has not moved",
        ),
        "client_network_silent" => {
            (super::client_networks::CHECK, "check the switch, and the ports of these nodes")
        }
        "check_failed" => ("checks", "repair what the check tests; `ringbeat events` shows its error"),
        "disk_failing" => (super::STATE_DISK, "read `dmesg` there, and repair the disk or its file system"),
        "no_quorum" if isolation(snapshot).is_some() => (
            "quorum",
            "run `ringbeat mon -1` on another node first: the others may have quorum; `ringbeat cluster recover --help` covers nodes that are gone for good",
        ),
        "no_quorum" => (
            "quorum",
            "bring the absent nodes back; `ringbeat cluster recover --help` covers nodes that are gone for good",
        ),
        "ring_not_operational" | "ring_port_blocked" => ("ring", open_ring.as_str()),
        "store_unavailable" => (
            "store",
            snapshot.configuration.store_hint.as_deref().unwrap_or("run doctor again in a few seconds"),
        ),
        "store_error" => ("store", "free space in the state directory, or repair its disk"),
        "disk_full" => {
            ("disk space", "free space there; `df` and `df -i` show whether blocks or inodes have run out")
        }
        "duplicate_node" => ("nodes", "stop the wrong machine, then restart the daemon on the right one"),
        "failover_blocked" | "fencing_pending" => (
            "fencing",
            "check the fence device; if the node is certainly off, run `ringbeat fence NODE --reason WHY --confirm`",
        ),
        "maintenance_mode" => {
            ("resources", "when the work is done, run `ringbeat property unset maintenance_mode`")
        }
        "former_engine" => {
            ("takeover", "to give the resources back to that engine, run `ringbeat cluster takeover --undo`")
        }
        "takeover_unfinished" => {
            ("takeover", "fix the cause of any error; the daemon repeats the step by itself")
        }
        "operation_pending" => ("operations", "`ringbeat mon` shows its progress"),
        "resources_stopped" if problem.text.starts_with(CLUSTER_STOPPED) => {
            ("resources", "run `ringbeat cluster start --all`")
        }
        "resources_stopped" => ("resources", "run `ringbeat property unset stop_all_resources`"),
        "node_standby" => ("nodes", "when the work is done, run `ringbeat node unstandby NODE`"),
        "node_maintenance" => ("nodes", "when the work is done, run `ringbeat node unmaintenance NODE`"),
        "node_flapping" => ("nodes", "`ringbeat why NODE` shows why it keeps failing"),
        "node_outdated" => ("nodes", "upgrade Ringbeat on that node"),
        "address_down" => {
            ("resources", "`ringbeat status` on each node shows why it cannot hold the address")
        }
        "resource_failures" => (
            "resources",
            "`ringbeat resources` shows the failures; fix the cause, then run `ringbeat resource cleanup NAME`",
        ),
        _ => {
            ("resources", "`ringbeat why NAME` shows the last change, and `ringbeat explain NAME` the scores")
        }
    };
    let health = if problem.severity == HealthLevel::Critical { Health::Bad } else { Health::Warning };
    Some(Finding::new(check, health, &problem.text, advice))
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
