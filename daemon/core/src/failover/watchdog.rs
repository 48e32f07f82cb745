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

use ringbeat_policy::REJOIN_MS;
use ringbeat_policy::desired::Properties;

/// For what is between a lease that runs out and a machine that is off, beside the timeout, in ns.
const MARGIN_NS: u64 = 500_000_000;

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

pub(super) fn wait_ns(longest_ms: u64) -> u64 {
    longer(longest_ms.saturating_mul(1_000_000)).saturating_add(MARGIN_NS)
}

/// What another clock may take for this time.
pub(super) fn longer(time_ns: u64) -> u64 {
    time_ns.saturating_add(time_ns / 4)
}
