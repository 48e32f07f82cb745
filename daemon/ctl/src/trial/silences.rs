//! The gaps in each peer's heartbeats since this daemon's start, and a timeout that they allow.

use ringbeat_config::{Profile, Timing};
use ringbeat_control::ClusterSnapshot;
use serde::Serialize;

use crate::bench::to_ms;
use crate::timeout_advice::shortest_covering;

/// A longer silence is taken for a real outage, such as a reboot.
const OUTAGE_MS: f64 = 10_000.0;

/// One peer on one link.
#[derive(Debug, Serialize)]
pub(super) struct PeerSilences {
    pub(super) peer: String,
    pub(super) link: u8,
    pub(super) heartbeats: u64,
    /// Gaps of about two intervals or more, without the outages.
    pub(super) silences: u64,
    pub(super) longest_ms: f64,
    pub(super) outages: u64,
    pub(super) round_trip_max_ms: f64,
    /// The heartbeat interval. A shorter outage can pass unseen.
    pub(super) resolution_ms: f64,
}

pub(super) fn of_peers(snapshot: &ClusterSnapshot) -> Vec<PeerSilences> {
    let found = snapshot.timings.iter().filter_map(|it| {
        let interval_ns = snapshot.links.iter().find(|link| link.id == it.link)?.interval_us * 1000;
        let gaps = it.silence.0.iter().filter(|(bound_ns, _)| *bound_ns > interval_ns * 7 / 4);
        let (short, long): (Vec<(f64, u64)>, Vec<_>) =
            gaps.map(|(ns, count)| (to_ms(*ns), *count)).partition(|it| it.0 <= OUTAGE_MS);
        Some(PeerSilences {
            peer: it.peer.clone(),
            link: it.link,
            resolution_ms: to_ms(interval_ns),
            heartbeats: it.silence.total(),
            silences: short.iter().map(|it| it.1).sum(),
            longest_ms: short.last().map_or(0.0, |it| it.0),
            outages: long.iter().map(|it| it.1).sum(),
            round_trip_max_ms: it.round_trip.0.last().map_or(0.0, |it| to_ms(it.0)),
        })
    });
    found.collect()
}

/// The longest stall of this node.
pub(super) fn stall_ms(snapshot: &ClusterSnapshot) -> f64 {
    snapshot.links.iter().map(|it| it.probe_lateness_us.max).fold(snapshot.stats.tick_late_max_us, f64::max)
        / 1000.0
}

/// The timing that covers the longest delay and the resolution. A peer is lost only on all links at once, so its best link counts.
pub(super) fn timing(peers: &[PeerSilences], stall_ms: f64) -> Option<Timing> {
    let heard = || peers.iter().filter(|it| it.heartbeats > 0);
    let best_ms = |peer: &String| {
        heard()
            .filter(|it| it.peer == *peer)
            .map(|it| it.longest_ms.max(it.round_trip_max_ms).max(it.resolution_ms))
            .reduce(f64::min)
    };
    let worst_ms = heard().filter_map(|it| best_ms(&it.peer)).reduce(f64::max)?.max(stall_ms.min(OUTAGE_MS));
    // Anything faster than `lan` needs `ringbeat tune`.
    let (timing, lan): (Timing, Timing) = (shortest_covering(worst_ms)?, Profile::Lan.into());
    Some(if timing.timeout() < lan.timeout() { lan } else { timing })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_covers_the_best_link_of_the_worst_peer() {
        let peer = |(peer, longest_ms): (&str, f64)| PeerSilences {
            peer: peer.into(),
            link: 0,
            heartbeats: 9,
            silences: 1,
            longest_ms,
            outages: 0,
            round_trip_max_ms: 0.3,
            resolution_ms: 5.0,
        };
        let timeout_ms =
            |peers: &[PeerSilences], stall_ms| timing(peers, stall_ms).map(|it| it.timeout().as_millis());
        let peers = [("n2", 0.0), ("n3", 900.0), ("n3", 210.0)].map(peer);
        assert_eq!(
            [timeout_ms(&peers, 1.0), timeout_ms(&peers[..1], 1.0), timeout_ms(&peers[..1], 31.0)],
            [500, 20, 100].map(Some)
        );
        assert_eq!(timeout_ms(&[], 1.0), None);
        let coarse = PeerSilences { resolution_ms: 200.0, ..peer(("n2", 0.0)) };
        assert_eq!(timeout_ms(&[coarse], 1.0), Some(500), "a shorter outage can have passed unseen");
    }
}
