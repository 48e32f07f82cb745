//! Holds the scripts for MASTER back while the peer's silence may be this node's own pulled cable.
//!
//! A copper port falls silent at once, and reports the lost carrier up to 750 ms later. With availability first, the standby
//! takes over in that time. Its address harms no client on a dead cable, but its script would tell other systems to use it.
//! Any received packet shows that the cable is in, and the clients send one as soon as the address is announced.

use std::collections::BTreeMap;

/// The longest delay of a copper port's carrier, with a margin for the kernel's report, in ns.
const CARRIER_WAIT_NS: u64 = 1_000_000_000;
/// Between two readings of the counters, in ns.
const POLL_NS: u64 = 2_000_000;

#[derive(Debug, Default)]
pub(in crate::node::controller) struct CableCheck {
    was_alone: bool,
    /// While the cable is in doubt: when the carrier would have gone.
    until_ns: Option<u64>,
    /// By resource: the packets that its interfaces had received when the doubt began.
    received: BTreeMap<String, u64>,
    is_counted: bool,
}

impl CableCheck {
    /// A view begins. Only a node that has just lost its peer doubts.
    pub(in crate::node::controller) fn enter(&mut self, is_alone: bool, may_presume: bool, now_ns: u64) {
        if std::mem::replace(&mut self.was_alone, is_alone) != is_alone {
            let until_ns: Option<u64> = (is_alone && may_presume).then_some(now_ns + CARRIER_WAIT_NS);
            *self = Self { was_alone: is_alone, until_ns, ..Self::default() };
        }
    }

    /// Takes the received packets of each resource whose floating IP shares a copper port with the heartbeats.
    pub(super) fn count(&mut self, counts: impl FnOnce() -> BTreeMap<String, u64>, now_ns: u64) {
        if self.until_ns.is_none_or(|until_ns| until_ns <= now_ns) {
            self.until_ns = None;
            return;
        }
        let counts: BTreeMap<String, u64> = counts();
        if std::mem::replace(&mut self.is_counted, true) {
            self.received.retain(|resource, before| counts.get(resource) == Some(before));
        } else {
            self.received = counts;
        }
        if self.received.is_empty() {
            self.until_ns = None;
        }
    }

    pub(super) fn is_in_doubt(&self, resource: &str) -> bool {
        self.until_ns.is_some() && (!self.is_counted || self.received.contains_key(resource))
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        self.until_ns.map(|until_ns| until_ns.min(now_ns + POLL_NS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Whether `ip` is in doubt after each reading, which has its time in ms and its count.
    fn doubts(may_presume: bool, readings: &[(u64, Option<u64>)]) -> Vec<bool> {
        let mut check = CableCheck::default();
        check.enter(true, may_presume, 0);
        let read = |(ms, count): &(u64, Option<u64>)| {
            check.count(|| count.map(|count| ("ip".to_owned(), count)).into_iter().collect(), ms * MS);
            check.is_in_doubt("ip")
        };
        readings.iter().map(read).collect()
    }

    #[test]
    fn a_packet_or_the_carriers_delay_ends_the_doubt() {
        assert_eq!(doubts(true, &[(0, Some(7)), (2, Some(7)), (4, Some(8))]), [true, true, false]);
        assert_eq!(doubts(true, &[(0, Some(7)), (999, Some(7)), (1000, Some(7))]), [true, true, false]);
    }

    #[test]
    fn other_ports_and_other_clusters_do_not_wait() {
        assert_eq!(doubts(true, &[(0, None)]), [false]);
        assert_eq!(doubts(false, &[(0, Some(7))]), [false]);
    }
}
