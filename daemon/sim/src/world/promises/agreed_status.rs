//! All members of a view know the same after the same messages, if they have the same configuration.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_core::failover::Version;
use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::Moment;

use crate::invariants::Broken;
use crate::world::World;

/// By the view, the number of messages and the configuration: the first node to get there, and its status.
pub(crate) type Statuses = BTreeMap<(View, u64, Version), (u8, Status)>;

/// A controller has taken a message.
pub(crate) fn broken(world: &mut World, slot: u8) -> Option<Broken> {
    let (now_ns, is_old) = (world.local_ns(slot), world.upper.story.old_builds >> slot & 1 == 1);
    let daemon = &mut world.nodes[usize::from(slot)].daemon;
    let controller = &daemon.controller;
    let count = daemon.delivered.entry(controller.view()).or_default();
    *count += 1;
    let place = (controller.view(), *count, controller.version()?);
    let is_compared = !controller.is_apart() && !controller.is_witness() && !is_old;
    let mut status = is_compared.then(|| controller.machine().status(now_ns))??;
    // Clocks differ, so failures expire at different times, and a loss of quorum is not a message.
    (status.now, status.quorate, status.majority) = (Moment(0), true, true);
    status.nodes.iter_mut().for_each(|node| {
        (node.unreachable_ms, node.rejoin_ms, node.may_rejoin, node.standby) = (None, None, false, false)
    });
    let (first, before) = world.upper.statuses.entry(place).or_insert_with(|| (slot, status.clone()));
    (*before != status)
        .then(|| ("same_status", format!("at {place:?} {first} knows\n{before:#?}\nand {slot}\n{status:#?}")))
}
