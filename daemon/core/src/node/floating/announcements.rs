//! When an address is announced, and when a claim of another host counts as a conflict.

use super::{MS, SECOND};

/// The first series: at once, then for neighbours that lost a packet, then for those that were away.
const SERIES_MS: [u64; 7] = [0, 2, 10, 50, 200, 1000, 3000];
/// The first of the series that comes with a probe for conflicts. The former holder is silent by then.
const FIRST_PROBE: usize = 5;
/// The least time between two later announcements.
const REFRESH_NS: u64 = 5 * SECOND;
/// Each address of the node stretches that interval to this much, which bounds the rate of broadcasts.
const REFRESH_EACH_NS: u64 = 20 * MS;
/// The most addresses that are refreshed at the same moment.
const REFRESH_BATCH_MAX: u64 = 25;
/// The wait for room in the socket's buffer.
const RESEND_NS: u64 = 5 * MS;
/// Packets of the former holder may be on their way for so long.
const CONFLICT_GRACE_NS: u64 = SECOND;
/// More claims than these are not the former holder's.
const LATE_CLAIMS_MAX: u32 = 4;
/// A conflict with the same host is reported so often at most.
const CONFLICT_INTERVAL_NS: u64 = 60 * SECOND;

/// The announcements of one address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Schedule {
    began_ns: u64,
    /// Of the first series.
    sent: usize,
    refresh_ns: u64,
    resend_ns: Option<u64>,
}

/// An address's place among those of the node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turn {
    pub(super) number: u64,
    pub(super) count: u64,
}

impl Schedule {
    pub(super) const fn new(now_ns: u64) -> Self {
        Self { began_ns: now_ns, sent: 0, refresh_ns: 0, resend_ns: None }
    }

    pub(super) const fn is_unsent(&self) -> bool {
        self.sent == 0
    }

    pub(super) fn due_ns(&self) -> u64 {
        let in_series = SERIES_MS.get(self.sent).map(|ms| self.began_ns + ms * MS);
        self.resend_ns.or(in_series).unwrap_or(self.refresh_ns)
    }

    /// Counts the announcement that is due as sent, and returns whether a probe goes with it.
    pub(super) fn take(&mut self, turn: Turn, now_ns: u64) -> Option<bool> {
        if self.due_ns() > now_ns {
            return None;
        }
        if self.resend_ns.take().is_some() {
            return Some(false);
        }
        // Addresses that came together take turns after the series. Many go in batches, because each turn wakes every holder.
        let batch: u64 = (turn.count / 10).clamp(1, REFRESH_BATCH_MAX);
        let place: u64 = turn.number - turn.number % batch;
        let offset_ns = if self.sent < SERIES_MS.len() { place * REFRESH_EACH_NS } else { 0 };
        self.refresh_ns = now_ns + REFRESH_NS.max(turn.count * REFRESH_EACH_NS) + offset_ns;
        let has_probe = self.sent >= FIRST_PROBE;
        self.sent = SERIES_MS.len().min(self.sent + 1);
        Some(has_probe)
    }

    /// Of many addresses, the last ones would otherwise miss every round.
    pub(super) const fn resend(&mut self, now_ns: u64) {
        self.resend_ns = Some(now_ns + RESEND_NS);
    }

    /// A refresh must not become the answer to another host's claim.
    pub(super) fn postpone_refresh(&mut self, now_ns: u64) {
        self.refresh_ns = self.refresh_ns.max(now_ns + REFRESH_NS);
    }
}

/// The claims of other hosts to one address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Claims {
    count: u32,
    /// The last conflict: the other host's MAC address, and when it was reported.
    pub(super) reported: Option<([u8; 6], u64)>,
}

impl Claims {
    /// Returns whether this claim is to be reported.
    pub(super) fn add(&mut self, mac: [u8; 6], added_ns: u64, now_ns: u64) -> bool {
        self.count = self.count.saturating_add(1);
        let is_certain = now_ns > added_ns + CONFLICT_GRACE_NS || self.count > LATE_CLAIMS_MAX;
        let is_known = self.reported.is_some_and(|(known, at_ns)| {
            now_ns < at_ns + if known == mac { CONFLICT_INTERVAL_NS } else { CONFLICT_GRACE_NS }
        });
        let is_new = is_certain && !is_known;
        if is_new {
            self.reported = Some((mac, now_ns));
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent_ms(schedule: &mut Schedule, turn: Turn, until_ms: u64) -> Vec<u64> {
        (0..until_ms).filter(|ms| schedule.take(turn, ms * MS).is_some()).collect()
    }

    #[test]
    fn announcements_are_several_and_spaced() {
        let mut schedule = Schedule::new(0);
        let sent = sent_ms(&mut schedule, Turn::default(), 20_000);
        assert_eq!(sent, [0, 2, 10, 50, 200, 1000, 3000, 8000, 13_000, 18_000]);
        schedule.postpone_refresh(22 * SECOND);
        assert_eq!(schedule.due_ns(), 27 * SECOND);
    }

    #[test]
    fn many_addresses_are_refreshed_in_turn() {
        let refreshes = |number| {
            sent_ms(&mut Schedule::new(0), Turn { number, count: 1000 }, 60_000).split_off(SERIES_MS.len())
        };
        assert_eq!([refreshes(0), refreshes(500)], [[23_000, 43_000], [33_000, 53_000]]);
        assert_eq!([refreshes(24), refreshes(25)], [[23_000, 43_000], [23_500, 43_500]]);
    }

    #[test]
    fn late_packets_of_the_former_holder_are_no_conflict() {
        let mut claims = Claims::default();
        let reported = [1, 2, 2000, 3000, 63_000].map(|ms| claims.add([2; 6], 0, ms * MS));
        assert_eq!(reported, [false, false, true, false, true]);
    }
}
