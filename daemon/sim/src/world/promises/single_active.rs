//! What is no clone serves on one node at the most, at every instant; of what can be promoted, one copy is. What only the lease
//! keeps single may run on two nodes, and is heard on one. An address is one thing, whatever its name is.

use crate::invariants::Broken;
use crate::world::World;

/// What runs on this node, against all others.
pub(crate) fn broken(world: &World, slot: u8) -> Option<Broken> {
    for (key, process) in world.lone(slot).filter(|(key, _)| world.serves(slot, key)) {
        for other in (0..world.plan.nodes).filter(|other| *other != slot) {
            let is_same = |(theirs, running): &(&_, &crate::adversaries::failover::agents::Process)| {
                *theirs == key || process.address.is_some() && running.address == process.address
            };
            let found = world.lone(other).filter(is_same).find(|(theirs, _)| world.serves(other, theirs));
            if let Some((theirs, _)) = found {
                let how = format!("{} serves on {slot}, and {} on {other}", key.resource, theirs.resource);
                return Some(("single_active", how));
            }
        }
    }
    None
}
