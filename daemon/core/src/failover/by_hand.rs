//! What people ask for: failures that are to be forgotten, and nodes that are to be fenced.
//!
//! Their messages may be lost with the view in which they were sent. One that has not come back is sent again in the next one.

use std::collections::BTreeMap;

use super::member::Member;
use super::wire::{Message, Order};
use super::{CLEANUPS_MAX, Refresh, short};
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
    /// Each with whether it was sent in this view.
    refreshes: Vec<(Refresh, bool)>,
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

impl Wishes {
    pub(super) fn wish_cleanup(&mut self, cleanup: Cleanup) {
        if self.cleanups.len() < CLEANUPS_MAX {
            self.cleanups.push(cleanup);
        }
    }

    pub(super) fn wish_refresh(&mut self, refresh: Refresh) {
        self.refreshed(&refresh);
        self.refreshes.push((refresh, false));
    }

    pub(super) fn refreshed(&mut self, refresh: &Refresh) {
        self.refreshes.retain(|(it, _)| it != refresh);
    }

    pub(super) const fn has_refresh(&self) -> bool {
        !self.refreshes.is_empty()
    }

    pub(super) fn wish_fencing(&mut self, member: &mut Member, slot: u8, reason: String, now_ns: u64) {
        let reason = short(reason);
        let request =
            Request { reason: reason.clone(), since_ns: now_ns, was_absent: !member.view.has(slot) };
        self.fencing.insert(slot, request);
        order_fencing(member, slot, reason);
    }

    /// A view has begun: what did not come back in the one before is lost.
    pub(super) fn wish_again(&mut self, member: &mut Member, now_ns: u64) {
        let sent = std::mem::take(&mut self.sent);
        self.cleanups.extend(sent);
        self.refreshes.iter_mut().for_each(|(_, is_sent)| *is_sent = false);
        let view = member.view;
        self.fencing
            .retain(|slot, it| now_ns < it.since_ns + FENCE_NS && !(it.was_absent && view.has(*slot)));
        for (slot, Request { reason, .. }) in self.fencing.clone() {
            order_fencing(member, slot, reason);
        }
    }

    /// All members have reported.
    pub(super) fn send_cleanups(&mut self, member: &mut Member) {
        for (refresh, is_sent) in &mut self.refreshes {
            if member.protocol >= crate::protocol::OPERATIONS && !std::mem::replace(is_sent, true) {
                member.submit(&Message::Refresh(refresh.clone()));
            }
        }
        for (resource, slot) in std::mem::take(&mut self.cleanups) {
            self.sent.push((resource.clone(), slot));
            member.submit(&Message::Cleanup { resource, slot });
        }
    }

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

fn order_fencing(member: &mut Member, slot: u8, reason: String) {
    let order = Order {
        slot: member.config.own,
        task: Task::Fence,
        key: None,
        target: slot,
        after: Vec::new(),
        meta: BTreeMap::new(),
        is_preferred: false,
        version: member.catalogue.as_ref().map(|catalogue| catalogue.version).unwrap_or_default(),
        address: None,
        is_unleased: false,
        reason,
    };
    member.order(vec![order], true);
}
