//! The keys of the stats map. A counter of Corosync is present only where Ringbeat counts the same thing.

use super::store::KeyStore;
use crate::Engine;
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients, Connection};

/// Where the keys of a connection start.
pub(super) fn connection_prefix(id: ClientId, connection: &Connection) -> String {
    format!("stats.ipcs.service{}.{}.{id:#x}.", connection.service as u8, connection.peer.pid)
}

pub(super) fn set_connection(store: &mut KeyStore, id: ClientId, connection: &Connection) {
    let prefix = connection_prefix(id, connection);
    store.set(format!("{prefix}requests"), connection.counts.requests);
    store.set(format!("{prefix}responses"), connection.counts.responses);
    store.set(format!("{prefix}dispatched"), connection.counts.events);
    store.set(format!("{prefix}queued"), u32::try_from(connection.backlog_count()).unwrap_or(u32::MAX));
    store.set(format!("{prefix}procname"), connection.program.as_str());
}

/// Adds 1 to a 64-bit counter.
pub(super) fn increment(store: &mut KeyStore, key: &str) {
    let count = store.get(key).and_then(|count| count.integer()).unwrap_or(0);
    store.set(key, count + 1);
}

/// Updates the state of each link to each peer, and counts its changes.
pub(super) fn set_connected(store: &mut KeyStore, cluster: &Cluster) {
    for node in cluster.nodes().filter(|node| *node != cluster.own()) {
        for link in cluster.config.links() {
            let key = |name: &str| format!("stats.knet.node{}.link{}.{name}", node.nodeid(), link.id());
            let is_connected = cluster.is_connected(node.slot(), link.id());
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
pub(super) fn refresh(store: &mut KeyStore, clients: &Clients, cluster: &Cluster, engine: &dyn Engine) {
    let ring = engine.ring();
    for link in engine.links() {
        let mtu = ring.links.iter().find(|it| it.link == link.id).and_then(|it| u32::try_from(it.mtu).ok());
        for peer in &link.peers {
            let nodeid = cluster.nodeid(peer.id.saturating_sub(1));
            let key = |name: &str| format!("stats.knet.node{nodeid}.link{}.{name}", link.id);
            store.set(key("mtu"), mtu.unwrap_or(0));
            store.set(key("latency_ave"), peer.round_trip_us.p50.round() as u32);
            store.set(key("latency_max"), peer.round_trip_us.max.round() as u32);
            store.set(key("latency_samples"), u32::try_from(peer.round_trip_us.count).unwrap_or(u32::MAX));
            store.set(key("tx_ping_packets"), peer.sent);
            store.set(key("rx_pong_packets"), peer.answered);
        }
    }
    store.set("stats.srp.operational_token_lost", ring.lost);
    store.set("stats.srp.rx_msg_dropped", ring.frames_refused + ring.frames_replayed);
    store.set("stats.ringbeat.messages_delivered", ring.delivered);
    store.set("stats.ringbeat.messages_queued", ring.backlog);
    store.set("stats.ringbeat.frames_sent", ring.frames_sent);
    store.set("stats.ringbeat.frames_received", ring.frames_received);
    store.set("stats.ipcs.global.active", clients.iter().count() as u64);
    clients.iter().for_each(|(id, connection)| set_connection(store, id, connection));
}
