//! Finds the members that do not answer on the ring's port of a link, while their heartbeats pass.
//!
//! The ring works around such a block for as long as it can: it takes another link, and its token uses only one direction between
//! two nodes. The block then shows at the next failure, so every member is probed on every link. This only reports; the probes
//! that decide membership are those of `membership::ring_check` in the core.

use std::collections::BTreeMap;

use ringbeat_cluster::detector::PeerState;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_core::node::supervisor::Supervisor;

use crate::{Fault, FaultKind};

const INTERVAL_NS: u64 = 1_000_000_000;
/// After so many rounds in a row without an answer, a port counts as blocked.
const MISSES: u8 = 3;

/// The answers to one round of probes.
#[derive(Clone, Debug)]
pub struct PortAnswers {
    /// A bit for the id of each link that the ring uses.
    pub links: u8,
    /// By slot: the same for the links on which it has answered.
    pub answered: [u8; NODES_MAX],
}

/// The state of one node's probes.
#[derive(Debug, Default)]
pub struct RingPortWatch {
    due_ns: u64,
    /// The ring thread has yet to reply. Without this, the rounds of its stall would all count as misses.
    is_awaited: bool,
    /// By slot and link, for the paths of the round that is under way: the rounds in a row without an answer.
    misses: BTreeMap<(u8, u8), u8>,
}

impl RingPortWatch {
    /// The peers to probe, if a round is due. The caller replies with the answers to the round before.
    pub fn poll(&mut self, supervisor: &Supervisor, now_ns: u64) -> Option<u64> {
        // A silence that has another cause says nothing of the port.
        self.misses.retain(|(slot, link), _| working_links(supervisor, *slot) >> link & 1 == 1);
        if self.is_awaited || now_ns < self.due_ns {
            return None;
        }
        self.due_ns = now_ns + INTERVAL_NS;
        self.is_awaited = true;
        let peers = supervisor.peers().filter(|slot| working_links(supervisor, *slot) != 0);
        Some(peers.fold(0, |set, slot| set | 1 << slot))
    }

    /// Ends the round before, and begins the one whose probes have just been sent.
    pub fn take_answers(&mut self, answers: &PortAnswers, supervisor: &Supervisor) {
        self.is_awaited = false;
        let before: BTreeMap<(u8, u8), u8> = std::mem::take(&mut self.misses);
        for slot in supervisor.peers() {
            for link in bits(u64::from(working_links(supervisor, slot) & answers.links)) {
                let has_answered: bool = answers.answered[usize::from(slot)] >> link & 1 == 1;
                let misses: u8 = match before.get(&(slot, link)) {
                    Some(misses) if !has_answered => misses.saturating_add(1),
                    _ => 0,
                };
                self.misses.insert((slot, link), misses);
            }
        }
    }

    pub(super) fn faults(&self, name: impl Fn(u8) -> String) -> Vec<Fault> {
        let mut faults: Vec<Fault> = Vec::new();
        for ((slot, link), _) in self.misses.iter().filter(|(_, misses)| **misses >= MISSES) {
            faults.push(Fault::new(FaultKind::RingPortBlocked).on_link(*link).about(name(*slot)));
            let mut paths = self.misses.range((*slot, 0)..=(*slot, u8::MAX));
            let whole: Fault = Fault::new(FaultKind::RingPathBlocked).about(name(*slot));
            if paths.all(|(_, misses)| *misses >= MISSES) && !faults.contains(&whole) {
                faults.push(whole);
            }
        }
        faults
    }
}

/// The links on which a member is heard. None unless its daemon runs, and so could answer.
fn working_links(supervisor: &Supervisor, slot: u8) -> u8 {
    let is_member: bool = supervisor.membership().installed().view.has(slot);
    let is_running: bool = supervisor.detector().peer_state(slot) == PeerState::Up;
    if is_member && is_running { supervisor.detector().links_of(slot) } else { 0 }
}
