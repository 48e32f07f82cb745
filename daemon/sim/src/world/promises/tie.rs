//! The tie-breaking vote of two nodes. While one node has a lease by itself, the other has none. A node that has been the only one
//! to serve keeps its gates open when it loses its peer.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::lease::{self, Words as _};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_core::failover::has_lease;
use ringbeat_policy::desired::NoQuorumPolicy;

use super::single_active::is_availability_first;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::node::Node;
use crate::world::plan::{Fault, MS};

/// The vote has followed the resources within this time.
const FOLLOWED_NS: u64 = 1500 * MS;

/// The only one of two nodes that served when they were last together and at rest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SoleHolder {
    pub(crate) slot: u8,
    /// Its gates that were open then.
    gates: u64,
    since_ns: u64,
}

/// The nodes, if they are two that no option and no other resource manager tells how to decide a tie.
fn plain_pair(world: &World) -> Option<[u8; 2]> {
    let plan = &world.plan;
    let is_plain = plan.nodes == 2 && !plan.two_node && !plan.has_ungated_clients;
    world.pair().filter(|_| is_plain && world.upper.former.is_none() && !is_availability_first(world))
}

/// Whether a node's lease needs no grant.
pub(crate) fn needs_no_grant(world: &World, slot: u8) -> bool {
    world.nodes[usize::from(slot)].kernel.table.load(lease::ALONE_FROM_NS) != u64::MAX
}

fn open_gates(world: &World, slot: u8) -> u64 {
    let (kernel, now_ns) = (&world.nodes[usize::from(slot)].kernel, world.local_ns(slot));
    let open = (0..=SERVICE_GATE as u8).filter(|gate| kernel.is_open(*gate, now_ns));
    open.fold(0, |set, gate| set | 1 << gate)
}

/// The node that must go on without its peer, from now on.
pub(crate) fn sole_holder(world: &World) -> Option<SoleHolder> {
    let [one, other] = plain_pair(world)?;
    let facts = &world.facts;
    let mut clusters = world.upper.story.desired.iter().map(|desired| &desired.cluster);
    let has_turns = clusters.any(|it| it.stonith_enabled && it.no_quorum_policy == NoQuorumPolicy::Ignore);
    if has_turns || world.nodes.iter().any(|node| node.disk.record.outgoing().is_some()) {
        return None;
    }
    if !facts.network.can_join(one, other) {
        return facts.pair.holder.filter(|holder| is_undisturbed(world, *holder));
    }
    let is_at_rest = world.in_force.is_empty()
        && facts.pair.current == 0b11
        && facts.failures.is_empty()
        && world.now_ns >= facts.changed_ns.max(facts.network.met_ns) + FOLLOWED_NS;
    let serving = world.slots(|slot| {
        let machine = &world.upper.machines[usize::from(slot)];
        !machine.agents.running.is_empty()
            || !machine.host.addresses.is_empty()
            || lease::owned(&*world.nodes[usize::from(slot)].kernel.table) != 0
    });
    let slot = bits(serving).next().filter(|_| is_at_rest && serving.count_ones() == 1)?;
    Some(SoleHolder { slot, gates: open_gates(world, slot), since_ns: world.now_ns })
}

/// Whether nothing but a graceful restart has happened to the holder itself.
fn is_undisturbed(world: &World, SoleHolder { slot, since_ns, .. }: SoleHolder) -> bool {
    let (facts, at) = (&world.facts, usize::from(slot));
    (facts.network.running & facts.pair.current) >> slot & 1 == 1
        && !world.nodes[at].daemon.is_leaving
        && facts.carrier_ns[at] < since_ns
        && !facts.failures.any_of_network(1 << slot)
        && world.faults().all(|fault| fault.kind().1 != Some(slot) || fault == Fault::Replace(slot))
}

pub(crate) fn interrupted(world: &World) -> Option<Broken> {
    let SoleHolder { slot, gates, .. } = world.facts.pair.holder?;
    let closed = gates & !open_gates(world, slot);
    (closed != 0)
        .then(|| ("holder_stays", format!("{slot} has lost its idle peer, and closed gates {closed:#x}")))
}

/// Two nodes have the vote, or one has a lease beside a peer that has gone on without it.
pub(crate) fn doubled(world: &World) -> Option<Broken> {
    let takes_part = |node: &Node| node.is_alive && !node.is_stopping() && node.resumed_ns.is_none();
    let [one, other] = [0, 1];
    if !matches!(&world.nodes[..], [first, second] if takes_part(first) && takes_part(second)) {
        return None;
    }
    let table = |slot: u8| &*world.nodes[usize::from(slot)].kernel.table;
    let outlasts = |slot: u8, peer: u8| {
        let is_alone = lease::installed(table(slot)).members == 1 << slot
            && world.local_ns(slot) >= table(slot).load(lease::ALONE_FROM_NS);
        is_alone && has_lease(table(peer), world.local_ns(peer))
    };
    let has_two_votes = needs_no_grant(world, one) && needs_no_grant(world, other);
    ((has_two_votes || outlasts(one, other) || outlasts(other, one)) && plain_pair(world).is_some())
        .then(|| ("one_tie_vote", "each of two nodes has a lease without the other".to_owned()))
}
