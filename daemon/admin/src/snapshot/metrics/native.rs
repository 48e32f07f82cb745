//! Ringbeat's own metrics.

use ringbeat_control::{
    ClusterSnapshot, EdgeReport, EdgeState, HealthLevel, InstanceSnapshot, LinkReport, LinkState,
    MemberState, Problem, ResourceSnapshot, RingState, TimeBuckets,
};
use ringbeat_health::FaultLevel;

use super::{MetricFamily, SampleWriter, counter, gauge, histogram};
use crate::outlook::named;
use crate::snapshot::event_counter::DETECTIONS;

/// Powers of two from 4 µs to 134 ms.
const TRIP_BOUNDS_NS: [u64; 16] = {
    let (mut bounds, mut at) = ([0; 16], 0);
    while at < bounds.len() {
        bounds[at] = 1 << (12 + at);
        at += 1;
    }
    bounds
};
/// Two bounds per power of two, from 2 ms to 6.4 s.
const DETECTION_BOUNDS_NS: [u64; 24] = {
    let (mut bounds, mut at) = ([0; 24], 0);
    while at < bounds.len() {
        bounds[at] = (2 + at as u64 % 2) << (20 + at / 2);
        at += 1;
    }
    bounds
};

pub(super) const FAMILIES: &[MetricFamily] = &[
    gauge(
        "ringbeat_info",
        &["cluster", "node", "version"],
        "The reporting node and its release. Always 1.",
        |it, out| {
            out.count(&[&it.status.cluster, &it.status.node_name, &it.status.version], 1);
        },
    ),
    gauge(
        "ringbeat_health",
        &[],
        "0 is OK, 1 is WARNING and 2 is CRITICAL, like the exit code of a one-shot mon.",
        |it, out| {
            out.count(&[], it.health as u8);
        },
    ),
    gauge(
        "ringbeat_problem",
        &["code", "severity"],
        "Current problems of each class, such as no_quorum or resource_down.",
        |it, out| {
            let mut classes: Vec<(&str, HealthLevel)> =
                it.problems.iter().map(|it| (it.code.as_str(), it.severity)).collect();
            classes.sort_unstable();
            classes.chunk_by(PartialEq::eq).for_each(|same| out.count(&[&same[0].0, &same[0].1], same.len()));
        },
    ),
    gauge(
        "ringbeat_fault",
        &["kind", "level"],
        "The same by their exact kinds, and with the levels notice and acknowledged.",
        |it, out| {
            let class = |it: &Problem| match it.severity {
                _ if it.acknowledged => "acknowledged",
                HealthLevel::Ok => FaultLevel::Notice.name(),
                severity => severity.name(),
            };
            let all = it.problems.iter().chain(&it.notices);
            let mut classes: Vec<(&str, &str)> = all.map(|it| (it.kind.as_str(), class(it))).collect();
            classes.sort_unstable();
            classes.chunk_by(PartialEq::eq).for_each(|same| out.count(&[&same[0].0, &same[0].1], same.len()));
        },
    ),
    gauge("ringbeat_uptime_seconds", &[], "Time since the daemon started.", |it, out| {
        out.number(&[], it.status.uptime_ms as f64 / 1e3);
    }),
    gauge("ringbeat_resident_memory_bytes", &[], "The daemon's resident memory.", |it, out| {
        out.count(&[], it.stats.rss_kib * 1024);
    }),
    gauge("ringbeat_quorate", &[], "1 if this node's view has quorum.", |it, out| {
        out.count(&[], it.quorum.quorate)
    }),
    gauge("ringbeat_votes", &["type"], "Votes: present, expected, and needed for quorum.", |it, out| {
        out.count(&[&"present"], it.quorum.total_votes);
        out.count(&[&"expected"], it.quorum.expected_votes);
        out.count(&[&"needed"], it.quorum.quorum);
    }),
    gauge(
        "ringbeat_node_state",
        &["node", "state"],
        "1 for the node's state: online, pending, offline, fenced, lost or unseen.",
        |it, out| {
            use MemberState::{Fenced, Lost, Offline, Online, Pending, Unseen};
            for node in &it.nodes {
                for state in [Online, Pending, Offline, Fenced, Lost, Unseen] {
                    out.count(&[&node.name, &state], node.state == state);
                }
            }
        },
    ),
    gauge("ringbeat_node_standby", &["node"], "1 if the node is in standby.", |it, out| {
        it.nodes.iter().for_each(|node| out.count(&[&node.name], node.standby || node.standby_on_fail));
    }),
    counter("ringbeat_view_changes_total", &[], "Views that this node has installed.", |it, out| {
        out.count(&[], events(it, "install"));
    }),
    gauge("ringbeat_lease_valid", &[], "1 if this node holds its lease.", |it, out| {
        out.count(&[], it.status.lease.valid)
    }),
    gauge("ringbeat_lease_length_seconds", &[], "The length of the lease.", |it, out| {
        out.number(&[], f64::from(it.status.lease.length_us) / 1e6);
    }),
    gauge(
        "ringbeat_lease_margin_seconds",
        &[],
        "Time until the lease expires without a new grant; negative after that. Absent if this node needs no grant.",
        |it, out| {
            it.status.lease.margin_us.into_iter().for_each(|us| out.number(&[], us as f64 / 1e6));
        },
    ),
    counter(
        "ringbeat_lease_lapses_total",
        &[],
        "Times that the lease expired and came back within one view.",
        |it, out| {
            out.count(&[], it.status.lease.lapses);
        },
    ),
    gauge(
        "ringbeat_link_up",
        &["link", "interface", "datapath"],
        "1 if this node can send on the link.",
        |it, out| {
            it.links.iter().for_each(|link| {
                out.count(&[&link.id, &link.interface, &link.mode], link.state == LinkState::Up)
            });
        },
    ),
    gauge(
        "ringbeat_link_deadline_seconds",
        &["link"],
        "The silence after which a peer is late on the link.",
        |it, out| {
            it.links.iter().for_each(|link| out.number(&[&link.id], link.deadline_us as f64 / 1e6));
        },
    ),
    counter(
        "ringbeat_link_dropped_frames_total",
        &["link", "reason"],
        "Received frames that were dropped.",
        |it, out| {
            for link in &it.links {
                link.drops.iter().for_each(|(reason, count)| out.count(&[&link.id, reason], *count));
            }
        },
    ),
    counter(
        "ringbeat_link_send_errors_total",
        &["link"],
        "Heartbeats that the kernel refused to send.",
        |it, out| {
            it.links.iter().for_each(|link| out.count(&[&link.id], link.send_errors));
        },
    ),
    gauge(
        "ringbeat_peer_up",
        &["link", "peer"],
        "1 if the peer answers heartbeats on the link.",
        |it, out| {
            edges(it)
                .for_each(|(link, peer)| out.count(&[&link.id, &peer.name], peer.state == EdgeState::Up));
        },
    ),
    counter(
        "ringbeat_heartbeats_sent_total",
        &["link", "peer"],
        "Heartbeats sent to the peer.",
        |it, out| {
            edges(it).for_each(|(link, peer)| out.count(&[&link.id, &peer.name], peer.sent));
        },
    ),
    counter(
        "ringbeat_heartbeats_answered_total",
        &["link", "peer"],
        "Heartbeats that the peer answered.",
        |it, out| {
            edges(it).for_each(|(link, peer)| out.count(&[&link.id, &peer.name], peer.answered));
        },
    ),
    histogram(
        "ringbeat_round_trip_seconds",
        &["link", "peer"],
        "Heartbeat round-trip time. The sum is estimated from the buckets.",
        |it, out| {
            it.timings.iter().for_each(|it| trips(out, it.link, &it.peer, &it.round_trip));
        },
    ),
    histogram(
        "ringbeat_jitter_seconds",
        &["link", "peer"],
        "Difference between successive one-way times. The sum is estimated from the buckets.",
        |it, out| {
            it.timings.iter().for_each(|it| trips(out, it.link, &it.peer, &it.jitter));
        },
    ),
    histogram(
        "ringbeat_detection_seconds",
        &["event"],
        "Time from a peer's last heartbeat to the event peer_down or link_down.",
        |it, out| {
            for kind in DETECTIONS {
                let times = it.events.detection.get(kind).cloned().unwrap_or_default();
                out.times(&[&kind], &times.buckets, &DETECTION_BOUNDS_NS, times.sum_ns as f64);
            }
        },
    ),
    counter(
        "ringbeat_stalls_total",
        &[],
        "Times that this machine's CPU stalled the heartbeat timer.",
        |it, out| {
            out.count(&[], it.stats.tick_stalls);
        },
    ),
    counter("ringbeat_stalled_seconds_total", &[], "The total length of those stalls.", |it, out| {
        out.number(&[], it.stats.stalled_ms / 1e3);
    }),
    gauge("ringbeat_ring_operational", &[], "1 if the ring delivers messages.", |it, out| {
        out.count(&[], it.status.ring.state == RingState::Operational);
    }),
    counter("ringbeat_ring_token_losses_total", &[], "Times that the ring lost its token.", |it, out| {
        out.count(&[], it.status.ring.lost);
    }),
    gauge(
        "ringbeat_resource_ok",
        &["resource"],
        "1 if every instance of the resource is in its intended state.",
        |it, out| {
            known(it).iter().for_each(|resource| out.count(&[&resource.name], resource.is_ok()));
        },
    ),
    gauge(
        "ringbeat_resource_running",
        &["resource"],
        "Instances of the resource that provide their service.",
        |it, out| {
            for resource in known(it) {
                out.count(
                    &[&resource.name],
                    resource.instances.iter().filter(|it| it.state.is_running()).count(),
                );
            }
        },
    ),
    gauge(
        "ringbeat_resource_state",
        &["resource", "node", "state"],
        "1 for the state of each instance, such as started, promoted, failed or stopped.",
        |it, out| {
            instances(it)
                .for_each(|(_, instance, name, node)| out.count(&[&name, &node, &instance.state], 1));
        },
    ),
    gauge(
        "ringbeat_replica_lag_bytes",
        &["resource", "node"],
        "The WAL that a replica of a postgres resource has yet to apply, rounded down to a power of two, or to 0 below 1 MiB. Absent unless it streams.",
        |it, out| {
            for (_, instance, name, node) in instances(it) {
                instance.lag_bytes.into_iter().for_each(|bytes| out.count(&[&name, &node], bytes));
            }
        },
    ),
    gauge(
        "ringbeat_resource_failures",
        &["resource", "node"],
        "The fail count since the last cleanup. Absent while it is 0.",
        |it, out| {
            let failed = instances(it).filter(|(_, instance, ..)| instance.fail_count != 0);
            failed.for_each(|(_, instance, name, node)| out.count(&[&name, &node], instance.fail_count));
        },
    ),
    counter(
        "ringbeat_resource_failovers_total",
        &["resource"],
        "Starts on another node than before, including planned moves. For a clone: promotions on another node.",
        |it, out| {
            it.failover
                .resources
                .iter()
                .for_each(|resource| out.count(&[&resource.name], resource.failovers));
        },
    ),
    gauge(
        "ringbeat_address_held",
        &["address"],
        "1 if a node holds this floating IP of ringbeat.toml.",
        |it, out| {
            it.status
                .addresses
                .iter()
                .for_each(|address| out.count(&[&address.address], address.holder.is_some()));
        },
    ),
    gauge("ringbeat_fencings_pending", &[], "Fencing actions in progress.", |it, out| {
        out.count(&[], it.failover.fencings.iter().filter(|fencing| fencing.is_pending()).count());
    }),
    counter(
        "ringbeat_fencings_total",
        &["outcome"],
        "Finished fencing actions: done or failed.",
        |it, out| {
            out.count(&[&"done"], events(it, "fenced"));
            out.count(&[&"failed"], events(it, "fencing_failed"));
        },
    ),
    gauge(
        "ringbeat_fence_device_ok",
        &["device", "node"],
        "1 if the device passed its last test from that node.",
        |it, out| {
            it.failover
                .fence_devices
                .iter()
                .for_each(|test| out.count(&[&test.device, &test.node], test.error.is_none()));
        },
    ),
    counter(
        "ringbeat_events_total",
        &["kind"],
        "Events by kind. A kind appears with its first event.",
        |it, out| {
            it.events.kinds.iter().for_each(|(kind, count)| out.count(&[kind], *count));
        },
    ),
];

fn events(snapshot: &ClusterSnapshot, kind: &str) -> u64 {
    snapshot.events.kinds.get(kind).copied().unwrap_or_default()
}

fn edges(snapshot: &ClusterSnapshot) -> impl Iterator<Item = (&LinkReport, &EdgeReport)> {
    snapshot.links.iter().flat_map(|link| link.peers.iter().map(move |peer| (link, peer)))
}

fn trips(out: &mut SampleWriter<'_>, link: u8, peer: &str, times: &TimeBuckets) {
    // The middle of a bucket is 6 to 10 % below its bound.
    let sum_ns = times
        .0
        .iter()
        .map(|(bound_ns, count)| *bound_ns as f64 * 0.92 * *count as f64)
        .fold(0.0, |sum, it| sum + it);
    out.times(&[&link, &peer], times, &TRIP_BOUNDS_NS, sum_ns);
}

/// A node that cannot know the state of resources reports none, so that it does not contradict the quorate nodes.
fn known(snapshot: &ClusterSnapshot) -> &[ResourceSnapshot] {
    if snapshot.failover.known && snapshot.quorum.quorate { &snapshot.failover.resources } else { &[] }
}

/// Each instance with its resource, its name and its node. Name and node are unique.
pub(super) fn instances(
    snapshot: &ClusterSnapshot,
) -> impl Iterator<Item = (&ResourceSnapshot, &InstanceSnapshot, String, &str)> {
    snapshot.failover.resources.iter().flat_map(|resource| {
        resource.instances.iter().map(move |it| {
            (resource, it, named(&resource.name, it.number), it.node.as_deref().unwrap_or_default())
        })
    })
}
