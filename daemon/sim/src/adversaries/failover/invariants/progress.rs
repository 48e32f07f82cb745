//! With a stable view and agents that work, all that should run does, and all else has stopped.

use ringbeat_core::failover::Key;
use ringbeat_core::policy::desired::{Fence, Role};

use crate::adversaries::failover::world::World;

/// What is not yet as it should be.
pub(crate) fn missing(world: &World) -> Option<String> {
    let desired = world.desired();
    let wrong = desired.resources.iter().find_map(|resource| {
        let is_cloned = desired.clones.iter().any(|clone| clone.of == resource.name);
        let wanted = match resource.meta.target_role {
            Some(Role::Stopped) => 0,
            _ if is_cloned => world.able(),
            _ => 1,
        };
        let key = Key { resource: resource.name.clone(), copy: None };
        let is_promotable = desired.clones.iter().any(|clone| clone.of == resource.name && clone.promotable);
        if is_promotable && wanted > 0 && world.promoted(&key).count() != 1 {
            return Some(format!("{} is promoted on {} nodes", resource.name, world.promoted(&key).count()));
        }
        let notifies = desired.clones.iter().any(|clone| clone.of == resource.name && clone.notify);
        if let Some(slot) = world.unaware(&key).filter(|_| notifies) {
            return Some(format!("{slot} has not heard which copy of {} is promoted", resource.name));
        }
        let is_leased = resource.kind.is_some_and(|kind| kind.fence() == Fence::Lease);
        if let Some(silent) = world.runners(&key).find(|slot| is_leased && !world.serves(*slot)) {
            return Some(format!("{} runs on {silent}, and cannot be reached there", resource.name));
        }
        let found = world.runners(&key).count();
        (found != wanted).then(|| format!("{} runs on {found} nodes, and should on {wanted}", resource.name))
    });
    wrong.or_else(|| world.unrest())
}
