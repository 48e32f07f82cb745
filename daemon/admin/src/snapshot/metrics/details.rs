//! The metrics of readiness, tracks and claims.

use super::{MetricFamily, gauge};
use ringbeat_control::{ClusterSnapshot, LossOutcome};

pub(super) const FAMILIES: &[MetricFamily<ClusterSnapshot>] = &[
    gauge(
        "ringbeat_failover_ready",
        &["node"],
        "1 if every resource would run again after the loss of this node.",
        |it, out| {
            it.readiness.iter().for_each(|loss| out.count(&[&loss.node], loss.ready));
        },
    ),
    gauge(
        "ringbeat_failover_delay_seconds",
        &["node"],
        "From the loss of this node to the last start, without the run time of agents.",
        |it, out| {
            for loss in &it.readiness {
                let delays = loss.effects.iter().filter_map(|effect| match effect.outcome {
                    LossOutcome::Takeover { after_ms, .. } => Some(after_ms),
                    _ => None,
                });
                delays.max().into_iter().for_each(|ms| out.number(&[&loss.node], ms as f64 / 1e3));
            }
        },
    ),
    gauge("ringbeat_track_passing", &["track", "node"], "1 if the track passes on that node.", |it, out| {
        for (track, nodes) in &it.tracks {
            nodes.iter().for_each(|(node, passes)| out.count(&[track, node], *passes));
        }
    }),
    gauge(
        "ringbeat_claim_held",
        &["resource"],
        "1 if the provider sends the floating IP to its holder.",
        |it, out| {
            it.claims.iter().for_each(|(resource, is_held)| out.count(&[resource], *is_held));
        },
    ),
];
