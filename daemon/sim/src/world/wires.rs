//! Who reaches whom on which link, as the faults in force have it.

use crate::splitmix::SplitMix;
use crate::world::plan::{Fault, Plan};

/// Of a thousand directions, so many are cut in a graph.
const GRAPH_CUT_PERMILLE: u64 = 150;

/// For each link and sender a set of slots.
pub(crate) struct Wires {
    nodes: usize,
    /// Whom its packets do not reach.
    cut: Vec<u64>,
    /// Whom frames of its ring do not reach, on any link.
    ring_cut: Vec<u64>,
}

impl Wires {
    pub(crate) fn new(plan: &Plan, in_force: &[usize]) -> Self {
        let (nodes, links) = (usize::from(plan.nodes), usize::from(plan.links));
        let mut wires = Self { nodes, cut: vec![0; nodes * links], ring_cut: vec![0; nodes] };
        if let Some((one, other)) = plan.broken_path {
            wires.one(1, one, 1 << other);
        }
        for (link, absent) in plan.absent.iter().enumerate().take(links) {
            for slot in ringbeat_cluster::slots::bits(*absent) {
                wires.part(link, 1 << slot);
            }
        }
        let client_link = plan.clients.and_then(|layout| layout.link).map(usize::from);
        for fault in in_force {
            match plan.faults[*fault].2 {
                Fault::Oneway(from, to) => (0..links).for_each(|link| wires.one(link, from, 1 << to)),
                Fault::Parted(side) => (0..links).for_each(|link| wires.part(link, side)),
                Fault::Link(link, side) => wires.part(usize::from(link), side),
                Fault::Port(slot) if let Some(link) = client_link => wires.part(link, 1 << slot),
                Fault::Uplink(side) if let Some(link) = client_link => wires.part(link, side),
                Fault::Graph(seed) => {
                    let mut dice = SplitMix::new(seed);
                    for from in 0..plan.nodes {
                        let cut = |set, to| set | u64::from(dice.permille(GRAPH_CUT_PERMILLE)) << to;
                        let set = (0..nodes).fold(0, cut);
                        (0..links).for_each(|link| wires.one(link, from, set));
                    }
                }
                Fault::RingOnly(from, to) => wires.ring_cut[usize::from(from)] |= 1 << to,
                _ => {}
            }
        }
        wires
    }

    fn one(&mut self, link: usize, from: u8, to: u64) {
        self.cut[link * self.nodes + usize::from(from)] |= to;
    }

    fn part(&mut self, link: usize, side: u64) {
        for from in 0..self.nodes as u8 {
            self.one(link, from, if side >> from & 1 == 0 { side } else { !side });
        }
    }

    /// Whether a packet gets from one to another.
    pub(crate) fn reaches(&self, link: u8, from: u8, to: u8) -> bool {
        self.cut[usize::from(link) * self.nodes + usize::from(from)] >> to & 1 == 0
    }

    /// Whether a frame of the ring does, where other packets get through.
    pub(crate) fn lets_ring(&self, from: u8, to: u8) -> bool {
        self.ring_cut[usize::from(from)] >> to & 1 == 0
    }

    /// On which links two hear one another: proof of life is an answer.
    pub(crate) fn between(&self, links: u8, one: u8, other: u8) -> u8 {
        let both = |link: &u8| self.reaches(*link, one, other) && self.reaches(*link, other, one);
        (0..links).filter(both).fold(0, |set, link| set | 1 << link)
    }
}
