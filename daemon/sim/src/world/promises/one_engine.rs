//! During a takeover and its way back, the two engines never move resources at once, and nothing serves twice.

use ringbeat_cluster::slots::bits;
use ringbeat_core::node::admin::takeover::EngineKind;

use super::single_active;
use crate::invariants::Broken;
use crate::world::World;
use crate::world::plan::MS;

/// A node that joins has stopped its keepalived by then, long before that could elect a master.
const RETIRE_NS: u64 = 800 * MS;

pub(crate) fn broken(world: &mut World) -> Option<Broken> {
    if let [one, other, ..] = bits(world.serving_nodes()).collect::<Vec<u8>>()[..] {
        let is_accepted: bool = single_active::is_availability_first(world);
        let resource = &world.upper.story.desired[0].resources[0];
        let name: String =
            resource.address().map_or_else(|| resource.name.clone(), |address| address.to_string());
        if let Some(broken) = single_active::judge(world, &name, is_accepted, [one, other]) {
            return Some(broken);
        }
    }
    let mut managed: u64 = 0;
    for node in world.nodes.iter().filter(|node| node.is_alive) {
        let controller = node.daemon.failover.controller();
        let is_in_charge: bool = controller.desired().is_some_and(|desired| desired.migration.is_none());
        if is_in_charge
            && !controller.is_witness()
            && !controller.is_apart()
            && controller.machine().member().is_quorate()
        {
            managed |= controller.view().members;
        }
    }
    let has_joined: bool = world.now_ns < world.counts.announced_ns + RETIRE_NS;
    let shared: u64 = managed & world.former().active();
    let is_retiring: bool = has_joined && world.former().kind == EngineKind::Keepalived;
    (shared != 0 && !is_retiring).then(|| ("one_engine", format!("both engines manage the nodes {shared:b}")))
}
