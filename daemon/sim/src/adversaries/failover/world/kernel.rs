//! What the kernel does beside the daemon: the lease, the gate of services, the watchdog.

use ringbeat_core::failover::{Failover, Input, is_watchdog_extended};

use super::{Event, World};
use crate::adversaries::failover::invariants;
use crate::adversaries::failover::plan::MS;

/// Between two looks of a watchdog, in ns.
const LOOK_NS: u64 = 20 * MS;
/// A lease goes on for so long after others have gone on without its node, as far as the watchdog is fed by it.
const LEASE_NS: u64 = 6 * MS;

/// One node's.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Kernel {
    /// The gate of services is open, as long as there is a lease.
    is_open: bool,
    /// The epoch of the last view with quorum that was installed here.
    pub(crate) front: u64,
    /// The daemon lets the watchdog fence its node.
    pub(super) starves: bool,
    leased_ns: u64,
    fed_ns: u64,
}

impl World {
    /// A majority grants this node its lease: those who are in its view, or on the way to its next one. Nobody ever goes
    /// back to a view, so a lease that is lost is lost with it.
    fn has_lease(&self, slot: u8) -> bool {
        let goal = |slot: u8| {
            let node = &self.nodes[usize::from(slot)];
            node.next.map(|next| next.ring).or(node.ring)
        };
        let Some(ring) = self.nodes[usize::from(slot)].ring.filter(|ring| self.rings[*ring].quorate) else {
            return false;
        };
        let own = goal(slot).filter(|goal| self.rings[*goal].quorate).unwrap_or(ring);
        let grants = (0..self.plan.nodes).filter(|other| goal(*other) == Some(own)).count();
        2 * grants > usize::from(self.plan.nodes)
    }

    /// What runs on a node behind a gate can be reached. In a pair it needs no lease, and as long as its daemon is dead nobody
    /// may count on that.
    pub(crate) fn serves(&self, slot: u8) -> bool {
        if self.plan.is_pair {
            return true;
        }
        let node = &self.nodes[usize::from(slot)];
        // Whoever was away has shut its gate before the others grant it anything in the next view.
        let is_let_in = node.next.is_none_or(|next| next.is_in_front);
        node.kernel.is_open && is_let_in && node.machine.is_some() && self.has_lease(slot)
    }

    /// A view is installed: the gate goes on only if its node was in front.
    pub(super) fn install(&mut self, slot: u8, ring: usize, is_in_front: bool) {
        let (quorate, epoch) = (self.rings[ring].quorate, self.rings[ring].view.epoch);
        let kernel = &mut self.nodes[usize::from(slot)].kernel;
        kernel.is_open &= is_in_front;
        if quorate {
            kernel.front = epoch;
        }
        let is_silent = !kernel.is_open;
        self.counts.shut += u64::from(is_silent);
        self.feed(slot, Input::Silent { is_silent }, None);
    }

    pub(super) fn opens(&mut self, slot: u8, life: u64, ring: usize) {
        let node = &mut self.nodes[usize::from(slot)];
        if node.life != life || node.ring != Some(ring) {
            return;
        }
        node.kernel.is_open = true;
        self.say(|| format!("{slot} opens its gate"));
        self.wrong.extend(invariants::single_served::broken(self));
        self.feed(slot, Input::Silent { is_silent: false }, None);
    }

    /// The daemon has died: its gate is shut, and what it knew of views is forgotten.
    pub(super) fn shut(&mut self, slot: u8) {
        let kernel = &mut self.nodes[usize::from(slot)].kernel;
        (kernel.is_open, kernel.front, kernel.starves) = (false, 0, false);
    }

    /// An armed watchdog is fed by a daemon that has a lease, or that runs nothing that needs fencing.
    pub(super) fn watchdog(&mut self, slot: u8, boot: u64) {
        let now_ns = self.now_ns;
        let node = &self.nodes[usize::from(slot)];
        if node.boot != boot || self.plan.armed >> slot & 1 == 0 {
            return;
        }
        let is_awake = node.machine.is_some() && node.frozen_until_ns <= now_ns;
        let is_idle = node.agents.running.values().all(|process| process.is_own);
        let is_leased = self.has_lease(slot);
        let extension_ms = node.machine.as_ref().map_or(0, Failover::watchdog_extension_ms);
        let kernel = &mut self.nodes[usize::from(slot)].kernel;
        if is_leased {
            kernel.leased_ns = now_ns;
        }
        let is_extended = is_watchdog_extended(Some(kernel.leased_ns), extension_ms, now_ns);
        if is_awake && !kernel.starves && (is_idle || is_extended || now_ns <= kernel.leased_ns + LEASE_NS) {
            kernel.fed_ns = now_ns;
        }
        // Its clock is a slow one.
        if now_ns >= kernel.fed_ns + self.plan.watchdog_ms * MS * 6 / 5 {
            self.counts.watched += 1;
            return self.crash(slot, "is ended by its watchdog");
        }
        self.at(now_ns + LOOK_NS, Event::Watchdog(slot, boot));
    }

    /// A watchdog begins anew with its machine.
    pub(super) fn boot(&mut self, slot: u8) {
        let (now_ns, boot) = (self.now_ns, self.nodes[usize::from(slot)].boot);
        self.nodes[usize::from(slot)].kernel.fed_ns = now_ns;
        self.at(now_ns + LOOK_NS, Event::Watchdog(slot, boot));
    }
}
