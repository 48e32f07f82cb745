//! When the [watchdog](crate::failover::watchdog) of each lost node has reset it.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_policy::desired::Properties;

use super::book::Book;
use crate::failover::interface::Peer;
use crate::failover::message::Fact;
use crate::failover::watchdog::{extension_ms, longer, wait_ns};
use crate::mutation::Mutation;

/// Since when lost nodes cannot have a lease.
#[derive(Clone, Debug, Default)]
pub(super) struct Watch {
    /// By slot, in ns.
    since: BTreeMap<u8, u64>,
    /// The longest lease that was in force, in µs.
    lease_us: u32,
    /// The longest timeout that was ever wanted, in ms: a lost node may have armed its own with it.
    timeout_ms: u64,
    /// The same of its extension.
    extension_ms: u64,
}

impl Watch {
    /// A lost node may have armed its watchdog by these settings.
    pub(super) fn configure(&mut self, cluster: &Properties) {
        self.allow_for(cluster.stonith_watchdog_timeout_ms, extension_ms(cluster));
    }

    pub(super) fn allow_for(&mut self, timeout_ms: u64, extension_ms: u64) {
        self.timeout_ms = self.timeout_ms.max(timeout_ms);
        self.extension_ms = self.extension_ms.max(extension_ms);
    }

    /// A view begins, or wins or loses its quorum.
    pub(super) fn begin(&mut self, view: View, quorate: bool, peers: &BTreeMap<u8, Peer>, now_ns: u64) {
        self.lease_us = self.lease_us.max(view.lease_us());
        let votes = |has: bool| {
            let peers = peers.iter().filter(|(slot, _)| view.has(**slot) == has);
            peers.map(|(_, peer)| u64::from(peer.votes)).sum::<u64>()
        };
        if !quorate || votes(true) < votes(false) {
            return self.since.clear();
        }
        let over_ns = now_ns + longer(1000 * u64::from(self.lease_us));
        self.since.retain(|slot, _| !view.has(*slot));
        for slot in peers.keys().filter(|slot| !view.has(**slot)) {
            self.since.entry(*slot).or_insert(over_ns);
        }
    }

    /// What a coordinator must know to wait long enough.
    pub(super) fn fact(&self) -> Option<Fact> {
        (self.timeout_ms != 0).then_some(Fact::Watchdog(self.timeout_ms, self.extension_ms))
    }

    /// The lost nodes with an armed watchdog, each with the time at which it counts as reset, in ns.
    pub(super) fn reset_times(
        &self,
        book: &Book,
        timeout_ms: u64,
        mutation: Mutation,
    ) -> impl Iterator<Item = (u8, u64)> {
        let extension_ms: u64 = if mutation == Mutation::ExtensionUnawaited { 0 } else { self.extension_ms };
        let wait_ns: u64 = wait_ns(timeout_ms.max(self.timeout_ms).saturating_add(extension_ms));
        self.since.iter().filter_map(move |(slot, since_ns)| {
            let node = book.nodes.get(slot)?;
            let is_armed: bool = node.standing.traits.is_armed || mutation == Mutation::UnarmedCounts;
            (is_armed && !node.is_clean() && !node.is_doubtful())
                .then(|| (*slot, since_ns.saturating_add(wait_ns)))
        })
    }
}
