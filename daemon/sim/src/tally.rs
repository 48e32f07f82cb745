//! What a series of histories has met, so that a test can fail when its histories no longer reach anything.

use crate::world::World;
use crate::world::plan::Fault;
use crate::world::resources::Met;

#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) histories: u64,
    pub(crate) messages: u64,
    pub(crate) changes: u64,
    pub(crate) lost: u64,
    pub(crate) moved: u64,
    pub(crate) faults: [u64; Fault::KINDS],
    /// Histories whose network stays torn, and in which not all could be together.
    pub(crate) apart: u64,
    pub(crate) met: Met,
    stable_max_ns: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, world: &World) {
        self.histories += 1;
        self.lost += world.counts.lost;
        self.moved += world.counts.moved;
        self.messages += world.group_logs.iter().map(|log| log.messages()).sum::<u64>();
        self.changes += world.group_logs.iter().map(|log| log.changes()).sum::<u64>();
        self.faults.iter_mut().zip(world.counts.met).for_each(|(sum, met)| *sum += met);
        self.apart +=
            u64::from(world.nodes.iter().any(|node| node.ring().view() != world.nodes[0].ring().view()));
        self.stable_max_ns = self.stable_max_ns.max(world.counts.stable_ns);
        self.met.add(world.upper.met);
    }
}
