//! What a change of the configuration will mean to the resources that run.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_policy::desired::Desired;
use ringbeat_policy::status::{Changed, Instance, NodeState, Status};

use super::catalogue::Catalogue;
use super::message::{Key, Staleness, Version};

/// Marks what runs as the coordinator will once `after` has replaced `before`: to be restarted, or to be reloaded.
/// `reloadable` is [`Member::reloadable`](super::Member::reloadable).
pub fn mark_changed(
    status: &mut Status,
    (before, after): (&Desired, &Desired),
    reloadable: &BTreeMap<String, BTreeMap<String, Vec<String>>>,
) {
    let [before, after] = [before, after]
        .map(|desired| Catalogue::new(Version::default(), Arc::new(desired.clone()), status.pair));
    // A lost node cannot be probed for what is new or managed again, and may be fenced for that.
    for node in status.nodes.iter_mut().filter(|it| it.state == NodeState::Unclean) {
        let is_resumed = |name: &str| {
            after.is_probed(&after.key(name, Some(0)))
                && Staleness::of(name, &node.name, &after) < Staleness::of(name, &node.name, &before)
        };
        node.probed &= before.foreign == after.foreign && !after.fences().any(|(name, _)| is_resumed(name));
    }
    let is_corrected = |it: &Instance| {
        it.last_failure.is_some()
            && !it.role.is_active()
            && before.digest(&it.resource) != after.digest(&it.resource)
    };
    status.instances.retain(|it| !is_corrected(it));
    for instance in status.instances.iter_mut().filter(|instance| instance.role.is_active()) {
        let name = &instance.resource;
        if before.resource(name).is_none() || after.resource(name).is_none() {
            continue;
        }
        let is_same =
            |without: &[String]| before.digest_without(name, without) == after.digest_without(name, without);
        let parameters = reloadable.get(&instance.node).and_then(|all| all.get(name));
        if after.is_stray(&Key { resource: name.clone(), copy: instance.copy }) {
            (instance.copy, instance.changed) = (after.key(name, Some(0)).copy, Some(Changed::Restart));
        } else if !is_same(parameters.map_or(&[], Vec::as_slice)) {
            instance.changed = Some(Changed::Restart);
        } else if !is_same(&[]) {
            instance.changed = instance.changed.or(Some(Changed::Reload));
        }
    }
}
