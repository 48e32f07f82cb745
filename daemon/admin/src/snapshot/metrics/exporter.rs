//! The metrics of ClusterLabs' ha_cluster_exporter, under its names and labels.

use prometheus_client::metrics::MetricType;
use ringbeat_control::{ClusterSnapshot, EdgeState, InstanceState, LinkReport, LinkState, MemberState};
use ringbeat_policy::Score;

use super::native::instances;
use super::{MetricFamily, SampleWriter, gauge};

pub(super) const FAMILIES: &[MetricFamily] = &[
    gauge("ha_cluster_corosync_quorate", &[], "1 if this node's view has quorum.", |it, out| {
        out.count(&[], it.quorum.quorate);
    }),
    gauge(
        "ha_cluster_corosync_quorum_votes",
        &["type"],
        "Votes: expected_votes, highest_expected, total_votes and quorum.",
        |it, out| {
            let quorum = &it.quorum;
            out.count(&[&"expected_votes"], quorum.expected_votes);
            out.count(&[&"highest_expected"], quorum.highest_expected.max(quorum.expected_votes));
            out.count(&[&"total_votes"], quorum.total_votes);
            out.count(&[&"quorum"], quorum.quorum);
        },
    ),
    gauge(
        "ha_cluster_corosync_member_votes",
        &["node_id", "node", "local"],
        "The votes of each member of the view.",
        |it, out| {
            for node in it.quorum.nodes.iter().filter(|node| node.member) {
                out.count(&[&node.id, &node.name, &(node.id == it.status.node_id)], node.votes);
            }
        },
    ),
    gauge(
        "ha_cluster_corosync_rings",
        &["ring_id", "node_id", "number", "address"],
        "1 if the link reaches every member. The ring id is the view's epoch.",
        |it, out| {
            let epoch = it.status.view.as_ref().map_or(0, |view| view.epoch);
            for link in &it.links {
                out.count(&[&epoch, &it.status.node_id, &link.id, &link.address], is_healthy(it, link));
            }
        },
    ),
    gauge("ha_cluster_corosync_ring_errors", &[], "Links that do not reach every member.", |it, out| {
        out.count(&[], it.links.iter().filter(|link| !is_healthy(it, link)).count());
    }),
    gauge(
        "ha_cluster_pacemaker_nodes",
        &["node", "type", "status"],
        "1 for each status that the node has. The coordinator has the status dc.",
        nodes,
    ),
    gauge(
        "ha_cluster_pacemaker_resources",
        &["node", "resource", "role", "managed", "status", "agent", "group", "clone"],
        "1 for each status that the instance has. Blocked means that it waits for fencing; failure_ignored is always 0.",
        resources,
    ),
    MetricFamily {
        name: "ha_cluster_pacemaker_fail_count",
        // promtool rejects a gauge whose name ends in `_count`.
        kind: MetricType::Unknown,
        labels: &["node", "resource"],
        help: "The fail count since the last cleanup.",
        collect: |it, out| {
            let placed = instances(it).filter(|(.., node)| !node.is_empty());
            placed.for_each(|(_, instance, name, node)| out.count(&[&node, &name], instance.fail_count));
        },
    },
    gauge(
        "ha_cluster_pacemaker_migration_threshold",
        &["node", "resource"],
        "The fail count at which the resource leaves the node; 1000000 if none is set.",
        |it, out| {
            for (resource, _, name, node) in instances(it).filter(|(.., node)| !node.is_empty()) {
                out.count(
                    &[&node, &name],
                    resource.migration_threshold.unwrap_or(Score::INFINITY.value().unsigned_abs()),
                );
            }
        },
    ),
    gauge(
        "ha_cluster_pacemaker_location_constraints",
        &["constraint", "node", "resource", "role"],
        "The score of each location constraint that names a node.",
        |it, out| {
            for location in &it.configuration.locations {
                let score = f64::from(location.score);
                let score = if location.score.abs() >= Score::INFINITY.value() {
                    score * f64::INFINITY
                } else {
                    score
                };
                let role = location.role.as_deref().unwrap_or_default();
                out.number(&[&location.name, &location.node, &location.resource, &role], score);
            }
        },
    ),
    gauge("ha_cluster_pacemaker_stonith_enabled", &[], "1 if fencing is enabled.", |it, out| {
        it.configuration.stonith_enabled.into_iter().for_each(|is_on| out.count(&[], is_on));
    }),
    gauge(
        "ha_cluster_pacemaker_maintenance_mode_enabled",
        &[],
        "1 if the whole cluster is in maintenance mode.",
        |it, out| {
            it.configuration.maintenance_mode.into_iter().for_each(|is_on| out.count(&[], is_on));
        },
    ),
    gauge(
        "ha_cluster_pacemaker_config_last_change",
        &[],
        "The Unix time of the last change of the cluster configuration.",
        |it, out| {
            it.configuration.changed_ms.into_iter().for_each(|ms| out.count(&[], ms / 1000));
        },
    ),
];

fn is_healthy(snapshot: &ClusterSnapshot, link: &LinkReport) -> bool {
    let is_member = |id| snapshot.nodes.iter().any(|node| node.id == id && node.state.is_member());
    link.state == LinkState::Up
        && link
            .peers
            .iter()
            .all(|peer| matches!(peer.state, EdgeState::Up | EdgeState::Late) || !is_member(peer.id))
}

fn nodes(snapshot: &ClusterSnapshot, out: &mut SampleWriter<'_>) {
    for node in &snapshot.nodes {
        let statuses = [
            ("online", node.state == MemberState::Online),
            ("standby", node.standby || node.standby_on_fail),
            ("standby_onfail", node.standby_on_fail),
            ("maintenance", node.maintenance),
            ("pending", node.state == MemberState::Pending),
            ("unclean", matches!(node.state, MemberState::Lost | MemberState::Unseen)),
            ("shutdown", node.leaving),
            ("expected_up", node.state.is_member() && !node.leaving || node.state == MemberState::Lost),
            ("dc", snapshot.failover.coordinator.as_ref() == Some(&node.name)),
        ];
        let kind = if node.witness { "ping" } else { "member" };
        statuses.into_iter().for_each(|(status, is_so)| out.count(&[&node.name, &kind, &status], is_so));
    }
}

fn resources(snapshot: &ClusterSnapshot, out: &mut SampleWriter<'_>) {
    use InstanceState::{
        Failed, Failing, Gated, Lost, Migrating, Promoted, Started, Stopped, Unknown, Unpromoted,
    };
    for (resource, instance, name, node) in instances(snapshot) {
        let role = match instance.state {
            Unknown => continue,
            // Pacemaker lists a stopped resource once, without a node.
            Stopped if !node.is_empty() && resource.instances.len() > 1 => continue,
            Stopped => Stopped,
            Failed if instance.next.is_none() && resource.instances.iter().any(|it| it.node.is_none()) => {
                Stopped
            }
            Started | Failed | Failing | Gated | Lost => Started,
            Promoted | Unpromoted | Migrating => instance.state,
        };
        let statuses = [
            ("active", role != Stopped),
            ("orphaned", resource.orphaned),
            ("blocked", instance.state == Lost),
            ("failed", matches!(instance.state, Failed | Failing | Gated)),
            ("failure_ignored", false),
        ];
        let [group, clone] = [&resource.group, &resource.clone].map(|it| it.as_deref().unwrap_or_default());
        let node = if instance.state == Stopped { "" } else { node };
        for (status, is_so) in statuses {
            out.count(
                &[&node, &name, &role.name(), &!resource.unmanaged, &status, &resource.agent, &group, &clone],
                is_so,
            );
        }
    }
}
