//! What only the lease keeps single is served by one node at the most, whatever runs; an address whatever its name is.

use ringbeat_core::failover::Key;
use ringbeat_core::policy::desired::{Fence, Kind, Resource};

use super::Broken;
use crate::adversaries::failover::world::World;

pub(crate) fn broken(world: &World) -> Option<Broken> {
    let desired = world.desired();
    let addresses = world.plan.desired.iter().flat_map(|desired| &desired.resources);
    for address in addresses.filter_map(Resource::address) {
        let serving: Vec<u8> = world.holders(address).filter(|slot| world.serves(*slot)).collect();
        if serving.len() > 1 {
            return Some(("single_served", format!("{address} is served by {serving:?}")));
        }
    }
    let is_leased = |kind: Option<Kind>| kind.is_some_and(|kind| kind.fence() == Fence::Lease);
    desired.resources.iter().filter(|resource| is_leased(resource.kind)).find_map(|resource| {
        if desired.clones.iter().any(|clone| clone.of == resource.name) {
            return None;
        }
        let key = Key { resource: resource.name.clone(), copy: None };
        let serving: Vec<u8> = world.runners(&key).filter(|slot| world.serves(*slot)).collect();
        (serving.len() > 1).then(|| ("single_served", format!("{} is served by {serving:?}", resource.name)))
    })
}
