//! What people ask for: failures that are to be forgotten, and nodes that are to be fenced.
//!
//! Their messages may be lost with the view in which they were sent. One that has not come back is sent again in the next one.

use std::collections::BTreeMap;

use super::wire::{Message, Order};
use super::{CLEANUPS_MAX, Failover, short};
use crate::policy::plan::Task;

/// Whoever fences a node expects it to begin within so long, in ns: later it would come as a surprise.
const FENCE_NS: u64 = 5_000_000_000;

/// Of one resource or of all, on one node or on all.
pub(super) type Cleanup = (Option<String>, Option<u8>);

#[derive(Clone, Debug, Default)]
pub(super) struct Wishes {
    /// Clean-ups that wait until all members have reported.
    cleanups: Vec<Cleanup>,
    /// Those that were sent.
    sent: Vec<Cleanup>,
    /// Whose fencing was ordered.
    fencing: BTreeMap<u8, Request>,
}

#[derive(Clone, Debug)]
struct Request {
    reason: String,
    since_ns: u64,
    /// The request rests on the node's absence, and ends when the node joins.
    was_absent: bool,
}

impl Failover {
    pub(super) fn wish_cleanup(&mut self, cleanup: Cleanup) {
        if self.by_hand.cleanups.len() < CLEANUPS_MAX {
            self.by_hand.cleanups.push(cleanup);
        }
    }

    pub(super) fn wish_fencing(&mut self, slot: u8, reason: String, now_ns: u64) {
        let reason = short(reason);
        let request = Request { reason: reason.clone(), since_ns: now_ns, was_absent: !self.view.has(slot) };
        self.by_hand.fencing.insert(slot, request);
        self.order_fencing(slot, reason);
    }

    /// A view has begun: what did not come back in the one before is lost.
    pub(super) fn wish_again(&mut self, now_ns: u64) {
        let sent = std::mem::take(&mut self.by_hand.sent);
        self.by_hand.cleanups.extend(sent);
        let view = self.view;
        self.by_hand
            .fencing
            .retain(|slot, it| now_ns < it.since_ns + FENCE_NS && !(it.was_absent && view.has(*slot)));
        for (slot, Request { reason, .. }) in self.by_hand.fencing.clone() {
            self.order_fencing(slot, reason);
        }
    }

    /// All members have reported.
    pub(super) fn send_cleanups(&mut self) {
        for (resource, slot) in std::mem::take(&mut self.by_hand.cleanups) {
            self.by_hand.sent.push((resource.clone(), slot));
            self.submit(&Message::Cleanup { resource, slot });
        }
    }

    fn order_fencing(&mut self, slot: u8, reason: String) {
        let order = Order {
            slot: self.config.own,
            task: Task::Fence,
            key: None,
            target: slot,
            after: Vec::new(),
            meta: BTreeMap::new(),
            is_preferred: false,
            version: self.catalogue.as_ref().map(|catalogue| catalogue.version).unwrap_or_default(),
            address: None,
            is_unleased: false,
            reason,
        };
        self.order(vec![order], true);
    }
}

impl Wishes {
    /// A clean-up of this node's has come back.
    pub(super) fn cleaned(&mut self, cleanup: &Cleanup) {
        self.sent.retain(|sent| sent != cleanup);
    }

    /// Orders of this node's have come back.
    pub(super) fn ordered(&mut self, orders: &[Order]) {
        let fenced = orders.iter().filter(|order| order.task == Task::Fence);
        fenced.for_each(|order| drop(self.fencing.remove(&order.target)));
    }

    /// Nothing is on its way.
    #[cfg(test)]
    pub(super) fn is_done(&self) -> bool {
        self.cleanups.is_empty() && self.sent.is_empty() && self.fencing.is_empty()
    }
}
