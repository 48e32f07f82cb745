//! Finds the peers that answer heartbeats but cannot be reached on the ring's port, as behind a firewall.
//!
//! After a lost token, each peer is probed on that port until it answers. A probe counts as missed only if the peer has sent a
//! membership message since the last miss, so a stalled daemon is not taken for a blocked port.
//!
//! Only an answer ends the verdict. A firewall outlasts a reboot, and each rejoin would break the ring and get the peer fenced again.

use ringbeat_common::limits::NODES_MAX;

use super::choice::bits;
use super::{Membership, Output};
use crate::mutation::Mutation;

/// Between two probes, in ns.
const INTERVAL_NS: u64 = 100_000_000;
/// Misses after which a peer is unreachable.
const MISSES: u8 = 4;

/// The probes that are under way.
#[derive(Clone, Debug)]
pub(super) struct RingCheck {
    /// The peers that have yet to answer.
    pending: u64,
    misses: [u8; NODES_MAX],
    /// When each peer's last miss was counted, or its check began.
    counted_ns: [u64; NODES_MAX],
    /// When each peer's check began.
    began_ns: [u64; NODES_MAX],
    /// No peer is unreachable before its check has lasted this long.
    pub(super) blip_timeout_ns: u64,
    due_ns: u64,
    unreachable: u64,
    /// The unreachable peers that have not answered since, also while they are silent.
    unanswered: u64,
}

impl RingCheck {
    pub(super) const NEW: Self = Self {
        pending: 0,
        misses: [0; NODES_MAX],
        counted_ns: [0; NODES_MAX],
        began_ns: [0; NODES_MAX],
        blip_timeout_ns: 0,
        due_ns: 0,
        unreachable: 0,
        unanswered: 0,
    };

    pub(super) fn begin(&mut self, peers: u64, now_ns: u64) {
        for slot in bits(peers & !self.pending).map(usize::from) {
            (self.misses[slot], self.counted_ns[slot], self.began_ns[slot]) = (0, now_ns, now_ns);
        }
        self.pending |= peers;
    }

    pub(super) const fn answered(&mut self, slot: u8) {
        self.pending &= !(1 << (slot & 63));
        self.unanswered &= !(1 << (slot & 63));
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        (self.pending != 0).then_some(self.due_ns)
    }
}

impl Membership {
    /// Waits this long for an answer on the ring's port. In a one-way blip a peer's messages arrive, but no answers do.
    #[must_use]
    pub const fn with_blip_timeout(mut self, timeout_ns: u64) -> Self {
        self.ring_check.blip_timeout_ns = timeout_ns;
        self
    }

    /// The peers that are heard, and do not answer on the ring's port.
    pub const fn ring_unreachable(&self) -> u64 {
        self.ring_check.unreachable & self.hears
    }

    /// Sends the probes that are due, and counts the misses.
    pub(super) fn check_ring(&mut self, now_ns: u64) {
        let check = &mut self.ring_check;
        check.pending = (check.pending | check.unanswered) & self.hears;
        if check.pending != 0 && now_ns >= check.due_ns {
            check.due_ns = now_ns + INTERVAL_NS;
            for slot in bits(check.pending & !self.restarting).map(usize::from) {
                if self.said_ns[slot] > check.counted_ns[slot] {
                    (check.misses[slot], check.counted_ns[slot]) =
                        (check.misses[slot].saturating_add(1), now_ns);
                }
            }
            self.outputs.push_back(Output::ProbeRing { peers: check.pending });
        }
        let missed = bits(check.pending).map(usize::from).filter(|slot| {
            check.misses[*slot] >= MISSES
                && now_ns.saturating_sub(check.began_ns[*slot]) >= check.blip_timeout_ns
        });
        let unreachable = missed.fold(check.unanswered, |set, slot| set | 1 << slot);
        if self.mutation != Mutation::RingBlockForgotten {
            check.unanswered = unreachable;
        }
        let before = std::mem::replace(&mut check.unreachable, unreachable);
        for slot in bits((before ^ unreachable) & self.hears) {
            self.outputs.push_back(Output::RingReach { slot, is_reachable: before >> slot & 1 != 0 });
        }
    }

    /// `company` without the unreachable peers, if the rest is a majority. Otherwise leaving them out would only cost the lease,
    /// which does not need the ring, and two nodes would fence each other.
    pub(super) fn ring_company(&self, company: u64) -> u64 {
        // A sole survivor would go on serving beside the rest.
        let rest = company & !(self.ring_check.unreachable & !self.survivors());
        let is_enough = self.quorum.voters().is_majority(rest) || self.mutation == Mutation::RingSplitsAll;
        if is_enough && self.mutation != Mutation::RingBlockKept { rest } else { company }
    }
}
