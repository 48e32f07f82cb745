//! Whether some hosts of a client network answer this node, and the peers' proofs that they answer others.

use std::collections::BTreeMap;

use super::super::{MS, SECOND};
use super::message::Proof;
use crate::mutation::Mutation;

/// After an outage that the nodes have shared, as when a switch reboots, their ports return one by one. A peer counts as better off
/// only once it has been back for this long.
pub const SHARED_OUTAGE_WAIT_NS: u64 = 10 * SECOND;
/// A shorter silence is no outage: the host that was probed has failed, or is slow.
const OUTAGE_NS: u64 = 100 * MS;
/// The same before the first answer, which has to wait for the peers' addresses.
const FIRST_OUTAGE_NS: u64 = SECOND;
/// A proof that is not renewed counts for this long.
const PROOF_NS: u64 = 3 * SECOND;
/// Rounds that must go unanswered after a peer has proved that it is better off. They show that the network has not just returned.
const CONFIRMATIONS: u32 = 2;

#[derive(Clone, Copy, Debug)]
struct PeerProof {
    until_ns: u64,
    /// The peer has not shared this outage, or has been back for long enough.
    is_better_off: bool,
}

/// Silence is counted in rounds and not in time, so that a stall of this node proves nothing.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The rounds in a row without an answer.
    pub(super) misses: u32,
    pub(super) has_answered: bool,
    /// When the last answer came.
    pub(super) answered_ns: u64,
    pub(super) is_awaited: bool,
    /// The time and the round of the first miss.
    silent_since: (u64, u32),
    /// When the last outage ended.
    pub(super) resumed_ns: Option<u64>,
    proofs: BTreeMap<u8, PeerProof>,
    confirmations: u32,
}

impl Evidence {
    pub(super) fn answer(&mut self, now_ns: u64) {
        let outage_ns = if self.has_answered { OUTAGE_NS } else { FIRST_OUTAGE_NS };
        let is_outage = self.misses > 1 && self.silent_ns(now_ns) >= outage_ns;
        let resumed_ns = if is_outage { Some(now_ns) } else { self.resumed_ns };
        *self = Self { has_answered: true, answered_ns: now_ns, resumed_ns, ..Self::default() };
    }

    /// An answer is due by the next round.
    pub(super) const fn await_answer(&mut self) {
        self.is_awaited = true;
    }

    pub(super) fn begin_round(&mut self, round: u32, now_ns: u64) {
        self.proofs.retain(|_, proof| now_ns < proof.until_ns);
        if !std::mem::take(&mut self.is_awaited) {
            return;
        }
        if self.misses == 0 {
            self.silent_since = (now_ns, round);
        }
        self.misses = self.misses.saturating_add(1);
        self.confirmations = if self.better_peers() == 0 { 0 } else { self.confirmations.saturating_add(1) };
    }

    pub(super) const fn silent_ns(&self, now_ns: u64) -> u64 {
        if self.misses == 0 { 0 } else { now_ns.saturating_sub(self.silent_since.0) }
    }

    pub(super) fn connected_ms(&self, now_ns: u64) -> u32 {
        let connected_ms = self.resumed_ns.map(|resumed_ns| now_ns.saturating_sub(resumed_ns) / MS);
        connected_ms.and_then(|ms| u32::try_from(ms).ok()).unwrap_or(u32::MAX)
    }

    /// Ignores the answer to a question from before this silence.
    pub(super) fn take_proof(&mut self, peer: u8, proof: &Proof, mutation: Mutation, now_ns: u64) {
        if self.misses == 0 || proof.round < self.silent_since.1 {
            return;
        }
        let needed_ns = self.silent_ns(now_ns).min(SHARED_OUTAGE_WAIT_NS);
        let is_better_off =
            u64::from(proof.connected_ms) * MS >= needed_ns || mutation == Mutation::SharedOutageIgnored;
        self.proofs.insert(peer, PeerProof { until_ns: now_ns + PROOF_NS, is_better_off });
    }

    /// The peers that get answers while this node gets none.
    pub(super) fn connected_peers(&self) -> u64 {
        self.proofs.keys().fold(0, |set, slot| set | 1 << slot)
    }

    /// Those of them that a floating IP may move to.
    pub(super) fn better_peers(&self) -> u64 {
        self.proofs.iter().filter(|(_, proof)| proof.is_better_off).fold(0, |set, (slot, _)| set | 1 << slot)
    }

    pub(super) fn awaits_confirmation(&self) -> bool {
        self.better_peers() != 0 && !self.is_confirmed()
    }

    /// The round in which the proof arrived does not count, because its probes were sent before.
    pub(super) const fn is_confirmed(&self) -> bool {
        self.confirmations > CONFIRMATIONS
    }
}
