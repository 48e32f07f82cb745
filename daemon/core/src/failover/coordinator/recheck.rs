//! When the coordinator plans again although nothing has happened.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{Desired, Losses};
use ringbeat_policy::status::Status;

/// Between plans when nothing happens, in s: as often as the rules of the time may change, and without such rules.
const RECHECK_S: (u64, u64) = (60, 900);

/// In how many seconds something may have to be done because time has passed.
pub(super) fn next_change_s(desired: &Desired, status: &Status, losses: &BTreeMap<u8, Losses>) -> u64 {
    let mut timeouts_s: Vec<u64> = desired
        .metas()
        .filter_map(|meta| meta.failure_timeout_ms)
        .map(|timeout_ms| timeout_ms.div_ceil(1000))
        .collect();
    timeouts_s.sort_unstable();
    timeouts_s.dedup();
    let failures = status.instances.iter().filter_map(|instance| instance.last_failure);
    let forgotten =
        failures.flat_map(|last| timeouts_s.iter().map(move |timeout_s| last.0.saturating_add(*timeout_s)));
    let expires = desired.locations.iter().filter_map(|location| location.expires).map(|moment| moment.0);
    let steady_s = desired.cluster.node_failure_timeout_ms.div_ceil(1000);
    let lost = losses.values().filter_map(|losses| losses.last).filter(|_| steady_s != 0);
    let steady = lost.map(|last| last.0.saturating_add(steady_s));
    let lock_s = desired.cluster.shutdown_lock_limit_ms.div_ceil(1000);
    let unlocked =
        status.locks.iter().filter(|_| lock_s != 0).map(|lock| lock.since.0.saturating_add(lock_s));
    let rules = desired.locations.iter().any(|location| location.rule.is_some());
    let usual_s = if rules { RECHECK_S.0 } else { RECHECK_S.1 };
    let next =
        forgotten.chain(steady).chain(expires).chain(unlocked).filter(|moment| *moment > status.now.0).min();
    next.map_or(usual_s, |moment| (moment - status.now.0).min(usual_s))
}
