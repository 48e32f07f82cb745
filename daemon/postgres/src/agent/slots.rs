//! The primary keeps the WAL that each other node needs, by a replication slot.
//!
//! No replica connects through its slot. The primary's monitor advances the slots instead, so a replica can follow a new primary
//! before that has any.

use anyhow::Result;
use ringbeat_postgres::{NodeId, PrimaryFacts};

use super::cluster::Cluster;
use super::session::Session;

const PREFIX: &str = "ringbeat_node_";

/// On a replica `primary` is none, and all these slots are dropped.
pub(super) fn keep(session: &mut Session, cluster: &Cluster, primary: Option<&PrimaryFacts>) -> Result<()> {
    let query: String = format!(
        "SELECT slot_name, restart_lsn - '0/0' FROM pg_replication_slots WHERE slot_name ^@ '{PREFIX}'"
    );
    let mut lacking: Vec<NodeId> =
        cluster.names.keys().copied().filter(|node| *node != cluster.own).collect();
    let mut calls: Vec<String> = Vec::new();
    for [name, kept_from] in session.query(&query)? {
        let Ok(node) = name[PREFIX.len()..].parse::<NodeId>() else { continue };
        // A slot that has passed `max_slot_wal_keep_size` has no position. It stays so until its node is back.
        if primary.is_some() && kept_from.is_empty() && lacking.contains(&node) && !cluster.runs_on(node) {
            lacking.retain(|other| *other != node);
            continue;
        }
        match primary.filter(|_| lacking.contains(&node)).zip(kept_from.parse::<u64>().ok()) {
            None => calls.push(format!("pg_drop_replication_slot('{name}')")),
            Some((primary, kept_from)) => {
                let stream = primary.streams.get(&node).filter(|stream| stream.flushed > kept_from);
                calls.extend(stream.map(|stream| {
                    format!("pg_replication_slot_advance('{name}', '0/0'::pg_lsn + {})", stream.flushed)
                }));
                lacking.retain(|other| *other != node);
            }
        }
    }
    for node in lacking.into_iter().filter(|_| primary.is_some()) {
        calls.push(format!("pg_create_physical_replication_slot('{PREFIX}{node}', true)"));
    }
    if calls.is_empty() { Ok(()) } else { session.execute(&format!("SELECT {}", calls.join("; SELECT "))) }
}
