//! Which daemons run, and which of them can hear and join each other.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::maps::latch;
use ringbeat_core::node::state_files::DurableFile;

use crate::world::World;
use crate::world::node::STALL_NS;
use crate::world::plan::{Fault, MS};

/// The others have gone on so long after they have given a daemon up.
const NOTICED_NS: u64 = 200 * MS;

pub(crate) struct Connectivity {
    /// The daemons that run, or whose kernel stands in for them in a graceful restart.
    pub(crate) running: u64,
    /// For each running daemon: those with which it exchanges heartbeats, and itself.
    pub(crate) heard: Vec<u64>,
    /// Those of them with which it can also form a ring.
    pub(crate) joinable: Vec<u64>,
    /// When two nodes last became joinable.
    pub(crate) met_ns: u64,
    /// For each two nodes: since when they hear each other, and when the first last got an answer from the second.
    heard_ns: Vec<Vec<u64>>,
    answered_ns: Vec<Vec<u64>>,
    /// The faults and the misconfigured nodes that this was computed for.
    inputs: (Vec<usize>, u64),
    /// All sets of mutually joinable nodes that no other node can be added to. Only in histories with resources.
    pub(crate) cliques: Vec<u64>,
}

impl Connectivity {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            running: 0,
            heard: vec![0; nodes],
            joinable: vec![0; nodes],
            met_ns: 0,
            heard_ns: vec![vec![0; nodes]; nodes],
            answered_ns: vec![vec![0; nodes]; nodes],
            inputs: (Vec::new(), 0),
            cliques: Vec::new(),
        }
    }

    /// Since when two daemons have heard each other without a gap.
    pub(crate) fn heard_since_ns(&self, one: u8, other: u8) -> Option<u64> {
        (self.heard[usize::from(one)] >> other & 1 == 1)
            .then(|| self.heard_ns[usize::from(one.min(other))][usize::from(one.max(other))])
    }

    pub(crate) fn can_join(&self, one: u8, other: u8) -> bool {
        self.joinable[usize::from(one)] >> other & 1 == 1
    }

    pub(crate) fn hear_anew(&mut self, one: u8, other: u8, now_ns: u64) {
        self.heard_ns[usize::from(one.min(other))][usize::from(one.max(other))] = now_ns;
    }
}

impl World {
    fn runs(&self, slot: u8) -> bool {
        let node = &self.nodes[usize::from(slot)];
        let is_restarting = || {
            node.kernel.latch.state == latch::HANDED_OVER
                && node.daemon.is_drained
                && self.disk_waits(slot, DurableFile::Incarnation).is_none()
        };
        node.is_up
            && !self.stands_still(slot)
            && (node.is_alive && (!node.is_stopping() || node.daemon.is_leaving) || is_restarting())
    }

    pub(super) fn observe_network(&mut self) {
        let running = self.slots(|slot| self.runs(slot));
        let edited = self.slots(|slot| self.nodes[usize::from(slot)].daemon.is_misconfigured);
        let known = &self.facts.network;
        if (running, &self.in_force, edited) == (known.running, &known.inputs.0, known.inputs.1) {
            return;
        }
        for one in 0..self.plan.nodes {
            let is_wired = |other: u8| other == one || self.wires.between(self.plan.links, one, other) != 0;
            let heard = if running >> one & 1 == 1 { running & self.slots(is_wired) } else { 0 };
            let fits = |other: u8| {
                let is_open = self.wires.lets_ring(one, other) && self.wires.lets_ring(other, one);
                other == one || is_open && edited >> one & 1 == edited >> other & 1
            };
            let (joinable, network) = (heard & self.slots(fits), &mut self.facts.network);
            for other in bits(heard & !std::mem::replace(&mut network.heard[usize::from(one)], heard)) {
                network.hear_anew(one, other, self.now_ns);
            }
            if joinable & !std::mem::replace(&mut network.joinable[usize::from(one)], joinable) != 0 {
                network.met_ns = self.now_ns;
            }
        }
        let network = &mut self.facts.network;
        (network.running, network.inputs) = (running, (self.in_force.clone(), edited));
        if self.upper.story.has_resources() {
            let common =
                |set: u64| bits(set).fold(running, |all, it| all & network.joinable[usize::from(it)]);
            network.cliques = (1..=running).filter(|set| common(*set) == *set).collect();
        }
    }

    /// A heartbeat was answered. Lost and late packets can add up to a gap that is as good as a cut.
    pub(crate) fn observe_answer(&mut self, slot: u8, peer: u8) {
        let network = &mut self.facts.network;
        let last_ns =
            std::mem::replace(&mut network.answered_ns[usize::from(slot)][usize::from(peer)], self.now_ns);
        let is_lossy = self.plan.loss_permille + self.plan.late_permille != 0;
        let gap_ns = 3 * self.plan.interval_ns.min(self.plan.interval_of(true));
        if is_lossy
            && network.heard_since_ns(slot, peer).is_some_and(|it| self.now_ns > it.max(last_ns) + gap_ns)
        {
            network.hear_anew(slot, peer, self.now_ns);
            self.facts.episode.impaired |= 1 << slot | 1 << peer;
            self.facts.episode.has_failure = true;
            self.busy_for(0);
            self.disturbed();
        }
    }

    /// Whether the others still wait for a daemon that does not run.
    pub(crate) fn has_stalled_daemon(&self) -> bool {
        (0u8..).zip(&self.nodes).any(|(slot, node)| {
            let latch = &node.kernel.latch;
            let until_ns = match latch.state {
                latch::HANDED_OVER => latch.handover_until_ns,
                _ if self.paused >> slot & 1 == 1 => latch.beat_ns + STALL_NS,
                _ => return false,
            };
            node.is_up && self.local_ns(slot) < until_ns + NOTICED_NS
        })
    }

    pub(crate) fn faults(&self) -> impl Iterator<Item = Fault> {
        self.in_force.iter().map(|fault| self.plan.faults[*fault].2)
    }

    /// A full disk has not failed.
    pub(crate) fn has_failed_disk(&self, slot: u8) -> bool {
        self.faults()
            .any(|it| [Fault::DiskHangs(slot), Fault::DiskFails(slot), Fault::StoreFails(slot)].contains(&it))
    }
}
