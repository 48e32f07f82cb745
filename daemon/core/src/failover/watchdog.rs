//! Lost nodes that have ended themselves: without a lease a node does not feed its watchdog.
//!
//! A node that last said that its watchdog is armed counts as fenced once its lease has run out, and 1.25 times
//! `stonith_watchdog_timeout_ms` and a margin have passed since (1.25 covers clocks that differ, as with the lease).
//! The time counts from the first view in which it could not have a lease any more: one with quorum, without it, and
//! with half of the votes at the least, so that all others together are no majority; and only as long as that stays so,
//! for in between it may have been in another one. Whoever may have forgotten something newer is no witness.
//!
//! A device with a short timeout would reset its node within the grace period. The node then feeds it for an *extension* after its lease
//! has run out, and the others wait that much longer.
//! Deliberately not here: the watchdog, and who feeds it.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_common::view::View;

use super::catalogue::Catalogue;
use super::member::Member;
use super::wire::{Fact, GRACE, Message};
use super::{Peer, Timer};
use crate::mutation::Mutation;
use crate::policy::REJOIN_MS;
use crate::policy::desired::Properties;

/// For what is between a lease that runs out and a machine that is off, beside the timeout, in ns.
const MARGIN_NS: u64 = 500_000_000;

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
    /// The last view in which nodes could use an extension.
    last_extended: View,
    /// Whose end was told in this view.
    told: BTreeSet<u8>,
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
        self.told.clear();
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

    /// Completes a report with what a coordinator must know to wait long enough. An older one knows no extension, so a lost node that may
    /// be using one is reported to it as not armed.
    pub(super) fn add_watchdog_facts(&mut self, member: &Member, facts: &mut Vec<Fact>) {
        let watch = &mut *self;
        if member.protocol >= GRACE {
            watch.last_extended = member.view;
            facts.extend(
                (watch.timeout_ms != 0).then_some(Fact::Watchdog(watch.timeout_ms, watch.extension_ms)),
            );
            return;
        }
        for fact in facts.iter_mut().filter(|_| watch.extension_ms != 0) {
            if let Fact::Node(slot, standing) = fact
                && !member.view.has(*slot)
                && standing.seen <= watch.last_extended
            {
                standing.traits.is_armed = false;
            }
        }
    }

    /// The coordinator's part: tells whose end has come, or waits for it.
    pub(super) fn watch(&mut self, member: &mut Member, catalogue: &Catalogue, now_ns: u64) {
        let timeout_ms = catalogue.desired.cluster.stonith_watchdog_timeout_ms;
        if timeout_ms == 0 || !member.quorate {
            return;
        }
        let extension_ms =
            if member.mutation == Mutation::ExtensionUnawaited { 0 } else { self.extension_ms };
        let longest_ms = timeout_ms.max(self.timeout_ms).saturating_add(extension_ms);
        let wait_ns = wait_ns(longest_ms);
        let mut next_ns: Option<u64> = None;
        for (slot, since_ns) in self.since.clone() {
            let Some(node) = member.book.nodes.get(&slot).filter(|_| !self.told.contains(&slot)) else {
                continue;
            };
            let is_armed = node.standing.traits.is_armed || member.mutation == Mutation::UnarmedCounts;
            if !is_armed || node.is_clean() || node.is_doubtful() {
                continue;
            }
            let due_ns = since_ns.saturating_add(wait_ns);
            if due_ns <= now_ns {
                self.told.insert(slot);
                let reason = "its watchdog has ended it".to_string();
                member.submit(&Message::Fenced { slot, began: member.view, is_dead: true, reason });
            } else {
                next_ns = Some(next_ns.map_or(due_ns, |next_ns| next_ns.min(due_ns)));
            }
        }
        match next_ns {
            Some(next_ns) => member.timers.set(Timer::Watchdog, next_ns),
            None => member.timers.cancel(Timer::Watchdog),
        }
    }
}

/// What a node sets its device to for a `stonith_watchdog_timeout_ms`, in seconds: half of it. Linux feeds a watchdog once more when it is
/// closed (`watchdog_release`), so a daemon that dies just before the reset doubles the time. The next one opens it only with a lease.
pub fn watchdog_timeout_s(wanted_ms: u64) -> u32 {
    u32::try_from(wanted_ms / 2000).unwrap_or(u32::MAX).max(1)
}

/// How often a device is fed within its timeout.
pub const WATCHDOG_FEEDS: u64 = 5;

/// How long a node feeds its watchdog without a lease, in ms: what the device's timeout lacks to cover the grace period and the
/// node's return. The last feeding may have been one interval earlier.
pub(super) fn extension_ms(cluster: &Properties) -> u64 {
    if cluster.stonith_watchdog_timeout_ms == 0 || cluster.grace_period_ms == 0 {
        return 0;
    }
    let device_ms = 1000 * u64::from(watchdog_timeout_s(cluster.stonith_watchdog_timeout_ms));
    cluster.grace_period_ms.saturating_add(REJOIN_MS).saturating_sub(device_ms - device_ms / WATCHDOG_FEEDS)
}

/// Whether a node whose lease was last seen valid at `leased_ns` may still feed its watchdog.
pub fn is_watchdog_extended(leased_ns: Option<u64>, extension_ms: u64, now_ns: u64) -> bool {
    leased_ns.is_some_and(|leased_ns| now_ns.saturating_sub(leased_ns) / 1_000_000 < extension_ms)
}

/// How long after the end of its lease a node counts as reset by its watchdog, in ms.
pub fn watchdog_wait_ms(cluster: &Properties) -> u64 {
    wait_ns(cluster.stonith_watchdog_timeout_ms.saturating_add(extension_ms(cluster))) / 1_000_000
}

fn wait_ns(longest_ms: u64) -> u64 {
    longer(longest_ms.saturating_mul(1_000_000)).saturating_add(MARGIN_NS)
}

/// What another clock may take for this time.
fn longer(time_ns: u64) -> u64 {
    time_ns.saturating_add(time_ns / 4)
}
