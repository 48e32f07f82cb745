//! A primary behind the gate never serves again once another one has served, for it lacks that one's writes.

use std::collections::BTreeMap;

use ringbeat_core::failover::Key;
use ringbeat_policy::desired::Role;

use super::single_active::is_unprotected;
use crate::invariants::Broken;
use crate::world::World;

/// For each resource, the promotions that have served, in that order.
pub(crate) type Tenures = BTreeMap<Key, Vec<u64>>;

/// Looks at the primaries of one node, whose gate may have opened.
pub(crate) fn broken(world: &mut World, slot: u8) -> Option<Broken> {
    let machine = &world.upper.machines[usize::from(slot)];
    let is_serving = |key: &Key| {
        machine.agents.running.get(key).is_some_and(|process| process.role == Role::Promoted)
            && world.serves(slot, key)
    };
    let serving = machine.leased_promotions.iter().filter(|(key, _)| is_serving(key));
    let serving: Vec<(Key, u64)> = serving.map(|(key, promotion)| (key.clone(), *promotion)).collect();
    for (key, promotion) in serving {
        let tenures: &mut Vec<u64> = world.upper.tenures.entry(key.clone()).or_default();
        if !tenures.contains(&promotion) {
            tenures.push(promotion);
        } else if tenures.last() != Some(&promotion) && !is_unprotected(world, &key.resource) {
            return Some((
                "newest_primary",
                format!("{} serves on {slot} again, after another primary", key.resource),
            ));
        }
    }
    None
}
