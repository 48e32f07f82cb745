//! What is no clone serves on one node at the most, at every instant; of what can be promoted, one copy is. What only the lease
//! keeps single may run on two nodes, and is heard on one. For addresses, see `floating`.

use crate::invariants::Broken;
use crate::world::World;

/// What runs on this node, against all others.
pub(crate) fn broken(world: &World, slot: u8) -> Option<Broken> {
    world.lone(slot).filter(|(key, _)| world.serves(slot, key)).find_map(|(key, _)| {
        let has_it =
            |other: &u8| world.lone(*other).any(|(theirs, _)| theirs == key) && world.serves(*other, key);
        let other = (0..world.plan.nodes).filter(|other| *other != slot).find(has_it)?;
        Some(("single_active", format!("{} serves on {slot} and on {other}", key.resource)))
    })
}
