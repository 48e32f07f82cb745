//! When the holder walks all TCP sockets of the host, to repair what the gate's reports have missed. No I/O.

use std::time::{Duration, Instant};

/// Walks go on for this long after a gap in the reports, because a handshake that began in the gap may end later.
const GAP_FOLLOW_UP: Duration = Duration::from_secs(2);
/// Between two of those walks: at least this time, and this multiple of a walk's CPU time.
const GAP_PACE: (Duration, u32) = (Duration::from_millis(100), 20);
/// The same for routine walks. They find the connections whose segments pass no gate, and those that time out.
const ROUTINE_PACE: (Duration, u32) = (Duration::from_secs(5), 1000);

pub(super) struct WalkSchedule {
    /// The start and the CPU time of the last walk.
    last: (Instant, Duration),
    /// Until a walk at this time or later, the lists may lack a connection.
    gap_until: Option<Instant>,
    /// A list may differ from the sockets even if no connection has opened or closed.
    is_forced: bool,
}

impl WalkSchedule {
    pub(super) const fn new(now: Instant) -> Self {
        Self { last: (now, Duration::ZERO), gap_until: None, is_forced: false }
    }

    /// Reports are missing for the time until now.
    pub(super) fn note_gap(&mut self, now: Instant) {
        self.gap_until = Some(now + GAP_FOLLOW_UP);
    }

    /// Asks for one walk, unless no connection has opened or closed since the last.
    pub(super) fn request(&mut self, now: Instant) {
        self.gap_until.get_or_insert(now);
    }

    /// Asks for one walk in any case.
    pub(super) fn force(&mut self, now: Instant) {
        self.request(now);
        self.is_forced = true;
    }

    pub(super) const fn is_forced(&self) -> bool {
        self.is_forced
    }

    pub(super) const fn has_gap(&self) -> bool {
        self.gap_until.is_some()
    }

    pub(super) fn next_due(&self) -> Instant {
        let (began, cost) = self.last;
        let (interval, cost_factor) = if self.has_gap() { GAP_PACE } else { ROUTINE_PACE };
        began + interval.max(cost * cost_factor)
    }

    /// The lists were right at `now`. Finding that out has taken this CPU time.
    pub(super) fn note_walk(&mut self, now: Instant, cost: Duration) {
        self.last = (now, cost);
        self.gap_until.take_if(|until| now >= *until);
        self.is_forced = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first walks after a gap, if each takes so long.
    fn walks_ms(cost_ms: u64, count: usize) -> Vec<u128> {
        let (start, cost) = (Instant::now(), Duration::from_millis(cost_ms));
        let mut walks = WalkSchedule::new(start);
        walks.note_gap(start);
        let walk = |_| {
            let now: Instant = walks.next_due();
            walks.note_walk(now, cost);
            (now - start).as_millis()
        };
        (0..count).map(walk).collect()
    }

    #[test]
    fn walks_are_frequent_only_after_a_gap() {
        assert_eq!(walks_ms(1, 22)[18..], [1900, 2000, 7000, 12_000]);
    }

    #[test]
    fn costly_walks_are_rarer_and_still_close_the_gap() {
        assert_eq!(walks_ms(200, 3), [100, 4100, 204_100]);
    }
}
