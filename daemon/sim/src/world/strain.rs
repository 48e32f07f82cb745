//! Load that reaches the ring's rare paths: programs that reply at once, changing MTUs, and cuts during recovery.

use ringbeat_cluster::srp;
use ringbeat_common::view::View;
use ringbeat_core::node::messages::ToReplication;

use super::plan::{Fault, MS, US};
use super::{Event, World};

/// The payload of a frame, at the smallest and the largest MTU.
pub(crate) const PAYLOADS: (u64, u64) = (400, 9000);

/// How often each thing happens, in a thousand opportunities.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Strain {
    /// The last node replies to a message of another, so the token waits there.
    pub(crate) replies: u64,
    /// The first node sends again when it receives its own message, so the token stays there.
    pub(crate) follows: u64,
    /// Such a message asks for safe delivery.
    pub(crate) safe: u64,
    /// A node's MTU changes.
    pub(crate) mtu_changes: u64,
    /// A node is cut off just as another installs their ring.
    pub(crate) late_cuts: u64,
}

impl World {
    pub(crate) fn after_delivery(&mut self, slot: u8, from: u8, counter: u32) {
        let Some(strain) = self.plan.strain.filter(|_| self.calm.is_none()) else { return };
        let log = &self.logs[self.nodes[usize::from(slot)].daemon.log];
        let permille = match slot {
            0 if from == 0 && counter as usize + 1 == log.submits.len() => strain.follows,
            _ if from != slot && slot + 1 == self.plan.nodes => strain.replies,
            _ => 0,
        };
        if self.dice.permille(permille) {
            let wait_ns = self.dice.within(5, 90) * US;
            self.after(wait_ns, Event::Reply { slot });
        }
    }

    pub(crate) fn reply(&mut self, slot: u8) {
        let Some(strain) = self.plan.strain.filter(|_| self.calm.is_none()) else { return };
        if !self.nodes[usize::from(slot)].is_alive || self.stands_still(slot) {
            return;
        }
        let most = if self.dice.permille(800) { 300 } else { 6000 };
        let (size, safe) = (self.dice.within(0, most) as usize, self.dice.permille(strain.safe));
        let bytes = self.numbered_message(slot, size, safe);
        self.daemon(slot).orders.push_back(ToReplication::Submit(vec![(bytes, safe)]));
        let bytes = self.dice.within(PAYLOADS.0, PAYLOADS.1) as usize;
        let change = self.dice.permille(strain.mtu_changes).then_some(srp::Input::Payload { bytes });
        self.ring_round(slot, change);
    }

    pub(crate) fn after_ring_installed(&mut self, view: View) {
        let Some(strain) = self.plan.strain.filter(|_| self.calm.is_none()) else { return };
        let is_behind = |slot: &u8| view.has(*slot) && self.nodes[usize::from(*slot)].ring().view() < view;
        if let Some(slot) = (0..self.plan.nodes).find(is_behind)
            && self.dice.permille(strain.late_cuts)
        {
            self.plan.faults.push((0, self.dice.within(3, 30) * MS, Fault::Parted(1 << slot)));
            self.after(0, Event::Begin { fault: self.plan.faults.len() - 1 });
        }
    }
}
