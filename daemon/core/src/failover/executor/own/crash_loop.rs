//! Crash loops: a resource whose start succeeds, and which fails right after it, again and again on one node.
//!
//! Nothing verifies the start of a service without a check, of a simple systemd unit or of most LSB scripts, so it never fails and the
//! resource would be restarted in place for ever. A crash loop therefore counts as a failed start. So do repeated failures within minutes,
//! of any kind of resource. A `migration_threshold`, even 0, replaces both rules.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{FAILURE_WINDOW_S, Kind, Moment, Resource, WINDOW_FAILURES_MAX};

use crate::failover::message::{Ended, Key, Record};
use crate::mutation::Mutation;

/// A failure within so many seconds of the start, plus the interval of the monitor that finds it, is early.
const EARLY_S: u64 = 10;
/// So many early failures in a row are a crash loop.
const EARLY_FAILURES_MAX: u32 = 3;

/// The last start of a resource on this node.
#[derive(Clone, Copy, Debug)]
struct LastStart {
    at: Moment,
    /// Early failures in a row before it.
    early_failures: u32,
    /// The resource has failed since.
    has_failed: bool,
}

/// The resources that were started on this node.
#[derive(Clone, Debug, Default)]
pub(in crate::failover::executor) struct CrashLoops {
    starts: BTreeMap<Key, LastStart>,
    /// The times of each one's failures within the window.
    failures: BTreeMap<Key, Vec<Moment>>,
    pub(in crate::failover::executor) mutation: Mutation,
}

impl CrashLoops {
    /// A start has succeeded. `record` has the failures before it.
    pub(super) fn started(&mut self, key: &Key, record: &Record, now: Moment) {
        // A cleanup forgets early failures too.
        let before = self.starts.get(key).filter(|_| record.fail_count > 0);
        if before.is_none() {
            self.failures.remove(key);
        }
        let early_failures = before.map_or(0, |before| before.early_failures);
        self.starts.insert(key.clone(), LastStart { at: now, early_failures, has_failed: false });
    }

    /// Whether the resource is kept from this node because it has failed after its last start.
    pub(in crate::failover::executor) fn is_looping(&self, key: &Key, record: &Record) -> bool {
        record.start_failed && self.starts.get(key).is_some_and(|last| last.has_failed)
    }

    /// Whether its last failure came long after its start.
    pub(in crate::failover::executor) fn has_served(&self, key: &Key) -> bool {
        self.failures.contains_key(key) && self.starts.get(key).is_some_and(|last| last.early_failures == 0)
    }

    /// The previous daemon had found a crash loop.
    pub(in crate::failover::executor) fn restore(&mut self, key: Key) {
        self.starts.insert(key, LastStart { at: Moment(0), early_failures: 0, has_failed: true });
    }

    /// A running resource has failed, found by the monitor with this interval or, with 0, reported by its supervisor. Whether that
    /// counts as a failed start.
    pub(super) fn failed(
        &mut self,
        (key, resource): (&Key, &Resource),
        (ended, interval_ms): (Ended, u64),
        now: Moment,
    ) -> bool {
        let is_unverified = matches!(resource.kind, Some(Kind::Service | Kind::Systemd | Kind::Lsb))
            || resource.kind == Some(Kind::Address) && ended == Ended::Unable && interval_ms == 0;
        let is_ruled = resource.meta.migration_threshold.is_none() && resource.meta.is_managed != Some(false);
        // An address has no process to die. It is lost with its interface, and `outages` deals with that.
        let is_lost_address = resource.kind == Some(Kind::Address) && !is_unverified;
        if is_lost_address || !is_ruled || self.mutation == Mutation::CrashLoopIgnored {
            return false;
        }
        let recent = self.failures.entry(key.clone()).or_default();
        recent.retain(|at| now.0.abs_diff(at.0) < FAILURE_WINDOW_S);
        recent.push(now);
        let is_repeated = recent.len() >= WINDOW_FAILURES_MAX && self.mutation != Mutation::RepeatsIgnored;
        // A former daemon may have started it.
        let long_ago = LastStart { at: Moment(0), early_failures: 0, has_failed: false };
        let last = self.starts.entry(key.clone()).or_insert(long_ago);
        let is_early = now.0.saturating_sub(last.at.0) <= EARLY_S + interval_ms.div_ceil(1000);
        last.early_failures = if is_early { last.early_failures + 1 } else { 0 };
        // A service has been restarted, or an address claimed, several times already.
        let is_exhausted = ended == Ended::Unable && interval_ms == 0;
        last.has_failed = true;
        is_repeated || is_unverified && (is_exhausted || last.early_failures >= EARLY_FAILURES_MAX)
    }
}
