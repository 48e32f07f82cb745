//! Finds the links that keep receiving frames of another cluster, key or link.

use std::collections::BTreeMap;

use ringbeat_common::drops::Drop;

use super::SECOND_NS;
use crate::{Fault, FaultKind};

const REASONS: [(Drop, &str); 4] = [
    (Drop::Forged, "fail authentication"),
    (Drop::UnknownKey, "use an unknown key"),
    (Drop::Foreign, "belong to another cluster name or authkey"),
    (Drop::WrongLink, "belong to another link"),
];
/// A few frames are on their way during each change of the key.
const LASTING_NS: u64 = SECOND_NS;
const QUIET_NS: u64 = 3 * SECOND_NS;

#[derive(Debug)]
struct RejectionCount {
    total: u64,
    /// When it first and last rose, since it was quiet.
    rises_ns: Option<(u64, u64)>,
}

/// By link and reason.
#[derive(Debug, Default)]
pub struct RejectionWatch(BTreeMap<(u8, &'static str), RejectionCount>);

impl RejectionWatch {
    /// Takes a link's counters, which are indexed by [`Drop`], and returns its faults.
    pub fn faults(&mut self, link: u8, drops: &[u64], now_ns: u64) -> Vec<Fault> {
        let mut faults: Vec<Fault> = Vec::new();
        for (reason, text) in REASONS {
            let total: u64 = drops[reason as usize];
            let count =
                self.0.entry((link, reason.name())).or_insert(RejectionCount { total, rises_ns: None });
            count.rises_ns.take_if(|(_, last_ns)| now_ns >= *last_ns + QUIET_NS);
            if std::mem::replace(&mut count.total, total) < total {
                count.rises_ns.get_or_insert((now_ns, now_ns)).1 = now_ns;
            }
            if count.rises_ns.is_some_and(|(first_ns, last_ns)| last_ns >= first_ns + LASTING_NS) {
                faults.push(
                    Fault::new(FaultKind::FramesRejected).on_link(link).about(reason.name()).with(text),
                );
            }
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rejections_that_go_on_are_a_fault() {
        let mut watch = RejectionWatch::default();
        let totals = [50, 50, 53, 53, 53, 53, 54, 55, 55, 55, 55];
        let found = (0..).zip(totals).map(|(second, total)| {
            let mut drops = [0; 16];
            drops[Drop::Foreign as usize] = total;
            watch.faults(0, &drops, second * SECOND_NS).len()
        });
        assert_eq!(found.collect::<Vec<_>>(), [0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 0]);
    }
}
