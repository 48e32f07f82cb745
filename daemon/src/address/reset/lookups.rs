//! The connections whose state is to be looked up, because the gate has reported one of their segments. No I/O.
//!
//! The gate does not report the plain ACK that ends a handshake. So a connection that is still opening or closing is looked up again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringbeat_agents::sock_diag::TcpPhase;

use crate::plane::segments::SegmentReport;

/// Connections that wait for a lookup. More of them cost about as much as a walk, and are mostly a SYN flood.
const PENDING_MAX: usize = 1024;
/// The pauses between the lookups of one connection. A slower handshake repeats its SYN or FIN, which is reported again.
const RETRY_MS: [u64; 3] = [100, 300, 1200];

#[derive(Clone, Copy)]
struct PendingLookup {
    due: Instant,
    retries: usize,
    is_opening: bool,
}

/// By the local and the remote end.
#[derive(Default)]
pub(super) struct PendingLookups(BTreeMap<(SocketAddr, SocketAddr), PendingLookup>);

impl PendingLookups {
    /// Returns false if there is no room.
    pub(super) fn add(&mut self, report: SegmentReport, now: Instant) -> bool {
        let has_room: bool = self.0.len() < PENDING_MAX;
        if has_room {
            let lookup = PendingLookup { due: now, retries: 0, is_opening: report.is_opening };
            self.0.insert((report.local, report.remote), lookup);
        }
        has_room
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().map(|lookup| lookup.due).min()
    }

    /// Calls `look_up` with the ends of each connection that is due. It returns none for a connection that is of no interest.
    pub(super) fn run(
        &mut self,
        now: Instant,
        mut look_up: impl FnMut(SocketAddr, SocketAddr) -> Option<TcpPhase>,
    ) {
        self.0.retain(|(local, remote), lookup| {
            if now < lookup.due {
                return true;
            }
            let is_changing: bool = match look_up(*local, *remote) {
                Some(TcpPhase::Opening | TcpPhase::Closing) => true,
                // With SYN cookies, the kernel has no socket until the handshake ends.
                Some(TcpPhase::Closed) => lookup.is_opening,
                Some(TcpPhase::Open) | None => false,
            };
            let Some(pause_ms) = RETRY_MS.get(lookup.retries).filter(|_| is_changing) else { return false };
            lookup.due = now + Duration::from_millis(*pause_ms);
            lookup.retries += 1;
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(port: u16, is_opening: bool) -> SegmentReport {
        SegmentReport {
            local: ([192, 0, 2, 1], 80).into(),
            remote: ([192, 0, 2, 9], port).into(),
            is_opening,
        }
    }

    /// The times of the lookups after these segments of one connection, which stays in its phase.
    fn lookups_ms(openings: &[bool], phase: TcpPhase) -> Vec<u128> {
        let (mut pending, start, mut times) = (PendingLookups::default(), Instant::now(), Vec::new());
        assert!(openings.iter().all(|is_opening| pending.add(report(1, *is_opening), start)));
        while let Some(now) = pending.next_due() {
            pending.run(now, |_, _| {
                times.push((now - start).as_millis());
                Some(phase)
            });
        }
        times
    }

    #[test]
    fn only_an_unfinished_handshake_is_looked_up_again() {
        assert_eq!(lookups_ms(&[true], TcpPhase::Open), [0]);
        assert_eq!(lookups_ms(&[true, false, false], TcpPhase::Closed), [0]);
        for (is_opening, phase) in
            [(true, TcpPhase::Opening), (true, TcpPhase::Closed), (false, TcpPhase::Closing)]
        {
            assert_eq!(lookups_ms(&[is_opening], phase), [0, 100, 400, 1600], "{phase:?}");
        }
    }

    #[test]
    fn a_flood_does_not_fit() {
        let (mut pending, now) = (PendingLookups::default(), Instant::now());
        assert_eq!((0..5000).filter(|port| pending.add(report(*port, true), now)).count(), PENDING_MAX);
    }
}
