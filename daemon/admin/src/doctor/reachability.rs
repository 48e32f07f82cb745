//! Causes of a silent peer that do not lie with the peer: a slow link, or this node's own isolation.

use std::collections::BTreeSet;

use ringbeat_config::Config;
use ringbeat_control::{ClusterSnapshot, LinkReport, PeerReport, PeerStanding};

use super::{Finding, Health};

fn is_silent(peer: &PeerReport) -> bool {
    matches!(peer.state, PeerStanding::Down | PeerStanding::NeverHeard)
}

/// The heartbeat ports, each once.
pub(super) fn ports(links: &[LinkReport]) -> String {
    let ports: BTreeSet<u16> = links.iter().map(|link| link.port).collect();
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

/// The ring's ports, each once.
pub(super) fn ring_ports(config: &Config) -> String {
    let ports: BTreeSet<u16> = config.links().iter().map(|link| config.ring().port_on(link.id())).collect();
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

/// One fault here is more likely than a fault on each of several peers.
pub(super) fn isolation(snapshot: &ClusterSnapshot) -> Option<Finding> {
    let is_unexplained = |peer: &PeerReport| is_silent(peer) && slow_link(&snapshot.links, peer).is_none();
    let mut peers = snapshot.peers.iter().filter(|peer| !peer.own);
    if snapshot.status.quorate || peers.clone().count() < 2 || !peers.all(is_unexplained) {
        return None;
    }
    let interfaces: Vec<&str> = snapshot.links.iter().map(|link| link.interface.as_str()).collect();
    let advice = format!(
        "check this node first: the cables of {}, its authkey, and that UDP port {} is open",
        interfaces.join(", "),
        ports(&snapshot.links)
    );
    Some(Finding::new(
        "nodes",
        Health::Bad,
        "this node hears no peer, and may be the one that is cut off",
        advice,
    ))
}

/// A silent peer whose answers came too late on every link that carried any.
pub(super) fn slow_link(links: &[LinkReport], peer: &PeerReport) -> Option<Finding> {
    let (link, round_trip_us) = too_slow(links, peer.id).filter(|_| is_silent(peer))?;
    let found = format!(
        "{} answers too late: the round trip on link {} takes {:.1} ms, and the timeout is {} ms",
        peer.name,
        link.id,
        round_trip_us / 1000.0,
        link.deadline_us as f64 / 1000.0
    );
    let timing = ringbeat_config::Timing::step_above((round_trip_us / 1000.0 * 5.0).min(2000.0))?;
    let advice = format!("give the links a timeout of several round trips: run {}", timing.command());
    Some(Finding::new("nodes", Health::Bad, found, advice))
}

fn too_slow(links: &[LinkReport], peer: u8) -> Option<(&LinkReport, f64)> {
    let mut measured = links.iter().filter_map(|link| {
        let edge = link.peers.iter().find(|edge| edge.id == peer && edge.round_trip_us.count > 0)?;
        Some((link, edge.round_trip_us.p50))
    });
    // An answer counts from the time of its probe, and must last until the next answer arrives.
    let is_late = |(link, us): (&LinkReport, f64)| us + link.interval_us as f64 >= link.deadline_us as f64;
    if measured.clone().all(is_late) { measured.next() } else { None }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn latency_is_blamed_only_if_no_link_was_fast_enough() {
        let link = |us: f64, count: u64| -> LinkReport {
            let times = json!({ "p50": us, "p99": us, "max": us, "count": count });
            let edge = json!({
                "id": 2, "name": "n2", "state": "down", "round_trip_us": times, "jitter_us": times, "sent": 9,
                "answered": count, "lost": 0, "loss_permille": 0,
            });
            let link = json!({
                "id": 0, "interface": "hb0", "ifindex": 2, "port": 5405, "profile": "lan", "interval_us": 5000,
                "count": 4, "deadline_us": 20_000, "address": "192.0.2.1", "mode": "generic", "forced": false,
                "state": "up", "send_errors": 0, "drops": {}, "probe_lateness_us": times, "beats_skipped": 0,
                "peers": [edge],
            });
            serde_json::from_value(link).expect("a link")
        };
        let blamed = |links: &[LinkReport]| too_slow(links, 2).map(|(_, us)| us);
        assert_eq!(blamed(&[link(0.0, 0), link(40_000.0, 9)]), Some(40_000.0));
        assert_eq!(blamed(&[link(16_000.0, 9)]), Some(16_000.0));
        assert_eq!(blamed(&[link(40_000.0, 9), link(100.0, 9)]), None);
        assert_eq!(blamed(&[link(0.0, 0)]), None);
    }
}
