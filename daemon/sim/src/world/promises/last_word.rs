//! The administrator's last word stands: a stopped cluster stays stopped, and no earlier operation overrides a later command.

use std::collections::BTreeSet;

use ringbeat_core::node::admin::AdminRequest;
use ringbeat_policy::desired::{OperationPhase, StoredOperation};

use crate::invariants::Broken;
use crate::world::World;

#[derive(Debug, Default)]
pub(crate) struct LastWord {
    /// The daemons that have run and been members ever since the last `cluster stop`, unless a `cluster start` has followed.
    stopped: u64,
    /// The steps of drills that were under way at a later change.
    overruled: BTreeSet<u64>,
}

/// A daemon has accepted a request.
pub(crate) fn note_request(world: &mut World, request: &AdminRequest) {
    // Otherwise the end of an earlier stop may be on its way.
    let is_first_stop: bool = *request == AdminRequest::StopCluster
        && !world.facts.operations.iter().any(StoredOperation::stops_cluster);
    if is_first_stop {
        world.upper.admin.last_word.stopped = world.slots(|slot| {
            world.upper.story.witness != Some(slot)
                && world.nodes[usize::from(slot)].daemon.applied.view.is_some()
        });
    } else if *request == AdminRequest::StartCluster {
        world.upper.admin.last_word.stopped = 0;
    }
}

pub(crate) fn note_change(world: &mut World) {
    let drills = world
        .facts
        .operations
        .iter()
        .filter(|operation| operation.is_drill() && operation.phase < OperationPhase::Starting);
    world.upper.admin.last_word.overruled.extend(drills.map(|drill| drill.id));
}

pub(crate) fn observe(world: &mut World) {
    let episode = &world.facts.episode;
    world.upper.admin.last_word.stopped &= world.facts.common() & !(episode.leaving | episode.starved);
}

/// These operations are committed next.
pub(crate) fn broken(world: &World, next: &[StoredOperation]) -> Option<Broken> {
    let LastWord { stopped, overruled } = &world.upper.admin.last_word;
    let has_stop = |operations: &[StoredOperation]| operations.iter().any(StoredOperation::stops_cluster);
    if has_stop(&world.facts.operations) && !has_stop(next) && *stopped != 0 {
        return Some((
            "stays_stopped",
            format!("the cluster starts, and the daemons of {stopped:b} have never stopped"),
        ));
    }
    let drill: &StoredOperation = next
        .iter()
        .find(|operation| operation.phase == OperationPhase::Starting && overruled.contains(&operation.id))?;
    Some(("last_word", format!("a drill moves {:?} back after a later change", drill.homes)))
}
