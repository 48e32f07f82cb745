//! One resource does not delay another. `timely` cannot see that, because each action of any agent renews its deadline.

use ringbeat_cluster::slots::bits;
use ringbeat_policy::desired::Resource;

use crate::invariants::Broken;
use crate::world::World;
use crate::world::facts::related;
use crate::world::plan::MS;

const FAILOVER_NS: u64 = 1000 * MS;

/// In a healthy cluster, an address that depends on nothing leaves a node without carrier at once.
pub(crate) fn broken(world: &World) -> Option<Broken> {
    let desired = world.facts.desired()?;
    let (story, episode) = (&world.upper.story, &world.facts.episode);
    let is_healthy: bool = episode.impaired | episode.cut | episode.starved == 0
        && world.in_force.is_empty()
        && episode.replaced.is_empty();
    let is_prompt: bool = story.late_permille + story.agents.hangs + story.agents.fails == 0;
    let is_unlimited: bool = desired.cluster.batch_limit + desired.cluster.node_action_limit == 0;
    let is_due = |slot: u8| {
        let since_ns: u64 = world
            .nodes
            .iter()
            .map(|node| node.daemon.installed_ns)
            .fold(world.facts.carrier_ns[usize::from(slot)], u64::max);
        !world.has_service_carrier(slot) && world.now_ns > since_ns + FAILOVER_NS
    };
    let unplugged: u64 = world.slots(is_due);
    if unplugged == 0 || !is_healthy || !is_prompt || !is_unlimited {
        return None;
    }
    let is_alone =
        |resource: &&Resource| related(desired, &resource.name).len() == 1 && resource.operations.is_empty();
    desired.resources.iter().filter(is_alone).find_map(|resource| {
        let address = resource.address()?;
        let slot: u8 = bits(unplugged & !world.held_nodes(desired, resource))
            .find(|slot| world.upper.machines[usize::from(*slot)].host.addresses.contains_key(&address))?;
        Some(("independent", format!("{} is still on {slot}, which has no carrier", resource.name)))
    })
}
