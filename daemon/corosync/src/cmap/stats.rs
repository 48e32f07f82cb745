//! The keys of the stats map. A counter of Corosync is present only where Ringbeat counts the same thing.

use super::store::KeyStore;
use crate::Statistics;
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients, Connection};
use crate::wire::CsError;

/// Where the keys of a connection start.
pub(super) fn connection_prefix(id: ClientId, connection: &Connection) -> String {
    format!("stats.ipcs.service{}.{}.{id:#x}.", connection.service as u8, connection.peer.pid)
}

pub(super) fn set_connection(store: &mut KeyStore, id: ClientId, connection: &Connection) {
    let prefix = connection_prefix(id, connection);
    store.set_counter(format!("{prefix}requests"), connection.counts.requests);
    store.set_counter(format!("{prefix}responses"), connection.counts.responses);
    store.set_counter(format!("{prefix}dispatched"), connection.counts.events);
    store.set(format!("{prefix}queued"), u32::try_from(connection.backlog_count()).unwrap_or(u32::MAX));
    store.set(format!("{prefix}procname"), connection.program.as_str());
}

/// Adds 1 to a 64-bit counter.
pub(super) fn increment(store: &mut KeyStore, key: &str) {
    store.set_counter(key, store.total(key) + 1);
}

/// Counts the open connections.
pub(super) fn set_active(store: &mut KeyStore, step: i64) {
    const KEY: &str = "stats.ipcs.global.active";
    store.set(KEY, store.total(KEY).saturating_add_signed(step));
}

/// A client has written `key`, as `corosync-cmapctl -C` does.
pub(super) fn clear(store: &mut KeyStore, key: &str) -> Result<(), CsError> {
    let prefixes: &[&str] = match key.strip_prefix("stats.clear.") {
        Some("all") => &["stats."],
        Some("knet") => &["stats.knet."],
        Some("ipc") => &["stats.ipcs."],
        Some("totem") => &["stats.srp.", "stats.ringbeat."],
        Some("schedmiss") => &[],
        _ => return Err(CsError::NotSupported),
    };
    prefixes.iter().for_each(|prefix| store.clear_counters(prefix));
    Ok(())
}

/// Updates the state of each link to each peer, and counts its changes.
pub(super) fn set_connected(store: &mut KeyStore, cluster: &Cluster) {
    for node in cluster.nodes().filter(|node| *node != cluster.own()) {
        for link in cluster.links_to(node) {
            let key = |name: &str| format!("stats.knet.node{}.link{link}.{name}", node.nodeid());
            let is_connected = cluster.is_connected(node.slot(), link);
            let was_connected = store.get(&key("connected")) == Some(&true.into());
            for (name, state) in [("up_count", true), ("down_count", false)] {
                let step = i32::from(is_connected == state && was_connected != state);
                let count = store.get(&key(name)).and_then(|count| count.adjusted(step).ok());
                store.set(key(name), count.unwrap_or(step.cast_unsigned().into()));
            }
            store.set(key("enabled"), true);
            store.set(key("connected"), is_connected);
        }
    }
}

/// Reads the counters that change all the time.
pub(super) fn refresh(store: &mut KeyStore, reading: &Statistics, clients: &Clients, cluster: &Cluster) {
    let ring = &reading.ring;
    for link in &reading.links {
        let mtu = ring.links.iter().find(|it| it.link == link.id).and_then(|it| u32::try_from(it.mtu).ok());
        for peer in &link.peers {
            let nodeid = cluster.nodeid(peer.id.saturating_sub(1));
            let key = |name: &str| format!("stats.knet.node{nodeid}.link{}.{name}", link.id);
            store.set(key("mtu"), mtu.unwrap_or(0));
            store.set(key("latency_ave"), peer.round_trip_us.p50.round() as u32);
            let timings = reading.timings.iter().find(|it| it.link == link.id && it.peer == peer.name);
            let least_ns =
                timings.and_then(|it| it.round_trip.0.first()).map_or(0, |(bound_ns, _)| *bound_ns);
            store.set(key("latency_min"), ((least_ns / 1000) as u32).min(peer.round_trip_us.p50 as u32));
            store.set(key("latency_max"), peer.round_trip_us.max.round() as u32);
            store.set(key("latency_samples"), u32::try_from(peer.round_trip_us.count).unwrap_or(u32::MAX));
            store.set_counter(key("tx_ping_packets"), peer.sent);
            store.set_counter(key("rx_pong_packets"), peer.answered);
        }
    }
    store.set_counter("stats.srp.operational_token_lost", ring.lost);
    store.set_counter("stats.srp.rx_msg_dropped", ring.frames_refused + ring.frames_replayed);
    store.set_counter("stats.ringbeat.messages_delivered", ring.delivered);
    store.set("stats.ringbeat.messages_queued", ring.backlog);
    store.set_counter("stats.ringbeat.frames_sent", ring.frames_sent);
    store.set_counter("stats.ringbeat.frames_received", ring.frames_received);
    clients.iter().for_each(|(id, connection)| set_connection(store, id, connection));
}
