//! A floating IP on `lo` is announced with a metric that falls with each view. A former holder whose uplink has failed cannot
//! withdraw its route, so a move within one view needs a new view.

use std::collections::BTreeSet;

use crate::failover::{Key, Member, Told};

/// The members of a group start within this time of each other, and then share one new view.
const SETTLE_NS: u64 = 50_000_000;

/// The moves in one view.
#[derive(Debug, Default)]
pub(super) struct RoutedMoves {
    stopped_elsewhere: BTreeSet<Key>,
    pub(super) renew_at_ns: Option<u64>,
}

impl RoutedMoves {
    pub(super) fn note(&mut self, told: &Told, own: u8, member: Member<'_>, now_ns: u64) {
        let is_routed = |key: &Key| {
            member
                .definition(&key.resource)
                .is_some_and(|(it, _)| it.interface() == "lo" && it.address().is_some())
        };
        match told {
            Told::Stopped { slot, key } if *slot != own && is_routed(key) => {
                _ = self.stopped_elsewhere.insert(key.clone())
            }
            Told::Started { slot, key, .. } if *slot == own && self.stopped_elsewhere.contains(key) => {
                self.renew_at_ns = Some(now_ns + SETTLE_NS);
            }
            _ => {}
        }
    }
}
