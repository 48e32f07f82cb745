//! Which sets of nodes may provide service, by the quorum rules of the manual.

use ringbeat_cluster::membership::choice::bits;

use crate::world::World;
use crate::world::plan::MS;
use crate::world::promises::tie::{self, SoleHolder};

/// Nodes that can join each other have a common view, and have stored it, within this time.
pub(super) const SETTLED_NS: u64 = 1500 * MS;

/// Nodes that can all join each other, and have quorum.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Partition {
    pub(crate) members: u64,
    /// With `two_node`, one node has quorum without a lease.
    pub(crate) has_lease: bool,
}

/// What each of two voters can know of the other.
#[derive(Debug, Default)]
pub(crate) struct PairHistory {
    /// The nodes whose incarnation has been together with the peer.
    pub(crate) current: u64,
    /// The nodes that were together with the peer until its daemon ended, and have heard its kernel since.
    outlived: u64,
    together_ns: Option<u64>,
    /// The node that must go on without the other.
    pub(crate) holder: Option<SoleHolder>,
}

impl World {
    /// The voters, if there are two with equal votes.
    pub(crate) fn pair(&self) -> Option<[u8; 2]> {
        let mut voters = (0u8..).zip(&self.plan.votes).filter(|(_, votes)| **votes != 0);
        let (one, other) = (voters.next()?, voters.next()?);
        (one.1 == other.1 && voters.next().is_none()).then_some([one.0, other.0])
    }

    pub(super) fn observe_pair(&mut self) {
        let Some([one, other]) = self.pair() else { return };
        let is_well = |slot: u8| {
            !self.has_failed_disk(slot)
                && self.nodes[usize::from(slot)].is_alive
                && self.upper.machines[usize::from(slot)].record.has_vote
        };
        let is_together = self.facts.network.can_join(one, other) && is_well(one) && is_well(other);
        let has_ended = |slot: u8| {
            let node = &self.nodes[usize::from(slot)];
            node.is_up && !node.is_alive && !node.daemon.is_drained
        };
        let is_wired = self.wires.between(self.plan.links, one, other) != 0;
        let left = self
            .slots(|slot| is_wired && (slot == one && has_ended(other) || slot == other && has_ended(one)));
        let pair = &mut self.facts.pair;
        if pair.together_ns.is_some_and(|since_ns| self.now_ns >= since_ns + SETTLED_NS) {
            (pair.current, pair.outlived) = (1 << one | 1 << other, left);
        }
        pair.outlived &= left & pair.current;
        pair.together_ns = is_together.then(|| pair.together_ns.unwrap_or(self.now_ns));
        self.facts.pair.holder = tie::sole_holder(self);
    }

    /// The nodes whose disk says that they are the sole survivor.
    pub(crate) fn survivors(&self) -> u64 {
        self.slots(|slot| self.upper.machines[usize::from(slot)].record.is_sole)
    }
}

pub(super) fn find(world: &World) -> Vec<Partition> {
    let (facts, is_two_node) = (&world.facts, world.plan.two_node);
    let is_availability_first = world.pair().is_some()
        && facts.desired().is_some_and(|it| it.cluster.is_availability_first(is_two_node));
    // A joint quorum knows no survivor, and no `two_node`. It needs the next configuration on all nodes, and a clean shutdown waits
    // for its end.
    let may_be_joint = world.nodes.iter().all(|node| node.disk.is_next)
        && !world.nodes.iter().any(|node| node.daemon.is_leaving);
    let settled =
        world.slots(|slot| !may_be_joint || world.nodes[usize::from(slot)].disk.record.outgoing().is_none());
    let sole = (world.survivors() | facts.pair.outlived) & settled;
    let partition = |members: u64| {
        let is_alone = bits(members).all(|slot| facts.network.heard[usize::from(slot)] == 1 << slot);
        let has_lease =
            world.plan.has_quorum(members) || members & sole != 0 || is_availability_first && is_alone;
        (has_lease || is_two_node && members & settled & facts.pair.current != 0)
            .then_some(Partition { members, has_lease })
    };
    facts.network.cliques.iter().copied().filter_map(partition).collect()
}
