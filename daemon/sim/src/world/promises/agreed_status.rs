//! All members of a view know the same after the same messages, if they have the same configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_core::failover::Version;
use ringbeat_core::node::controller::Controller;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Moment};
use ringbeat_policy::status::{Instance, NodeState};

use crate::exemptions::Exemption;
use crate::invariants::Broken;
use crate::world::World;

/// By the view, the number of messages and the configuration: the first node to get there, its status and its configuration.
pub(crate) type Statuses = BTreeMap<(View, u64, Version), (u8, Status, Arc<Desired>)>;

/// A controller has taken a message.
pub(crate) fn broken(world: &mut World, slot: u8) -> Option<Broken> {
    let (now_ns, is_old) = (world.local_ns(slot), world.upper.story.old_builds >> slot & 1 == 1);
    let daemon = &mut world.nodes[usize::from(slot)].daemon;
    let controller = daemon.failover.controller();
    let count = daemon.delivered.entry(controller.view()).or_default();
    *count += 1;
    let place = (controller.view(), *count, controller.version()?);
    // A witness shows no resources.
    let is_shown = !controller.is_apart() && !controller.is_witness();
    let is_unconfirmed = controller.machine().member().is_unconfirmed();
    let mut status =
        (is_shown && !Exemption::OldBuild.excuses(is_old)).then(|| controller.machine().status(now_ns))??;
    // These are readings of the node's clock.
    status.now = Moment(0);
    status
        .nodes
        .iter_mut()
        .for_each(|it| (it.unreachable_ms, it.rejoin_ms, it.may_rejoin) = (None, None, false));
    if Exemption::LocalStatus.excuses(is_unconfirmed) {
        return None;
    }
    let desired: &Arc<Desired> = controller.desired()?;
    let (first, before, first_desired) =
        world.upper.statuses.entry(place).or_insert_with(|| (slot, status.clone(), Arc::clone(desired)));
    // After a graceful restart, the uncommitted write of fail counts that has replaced a committed one stands in for it.
    let failures = |desired: &Desired, instance: &Instance| {
        desired.notes.memory.failures.get(&instance.node).and_then(|it| it.get(&instance.resource)).cloned()
    };
    let comparable = |status: &Status| {
        let mut status = shared(status, controller);
        status.instances.retain(|it| failures(first_desired, it) == failures(desired, it));
        status
    };
    (*before != status && !Exemption::LocalStatus.excuses(comparable(before) == comparable(&status)))
        .then(|| ("same_status", format!("at {place:?} {first} knows\n{before:#?}\nand {slot}\n{status:#?}")))
}

/// A loss of quorum is not a message, and the failure behind a standby expires by each node's clock. The failures of a fenced
/// node reach a joining node through the store.
fn shared(status: &Status, controller: &Controller) -> Status {
    let mut shared = Status { quorate: true, majority: true, ..status.clone() };
    let has_absent_node = status.nodes.iter().any(|node| node.state != NodeState::Online);
    for node in &mut shared.nodes {
        node.standby = false;
        // A daemon that has not met all nodes does not know their order.
        if has_absent_node {
            node.fence_turn = None;
        }
    }
    let is_stored = |instance: &Instance| {
        let on_node =
            controller.desired().and_then(|desired| desired.notes.memory.failures.get(&instance.node));
        on_node
            .and_then(|failures| failures.get(&instance.resource))
            .is_some_and(|stored| stored.lasting.is_some() && stored.last == instance.last_failure)
    };
    shared.instances.retain(|instance| {
        let is_off: bool =
            status.nodes.iter().any(|node| node.name == instance.node && node.state == NodeState::Offline);
        let is_only_failure: bool = instance.failed.is_some() && !instance.role.is_active();
        !(is_off && is_only_failure) || is_stored(instance)
    });
    shared
}
