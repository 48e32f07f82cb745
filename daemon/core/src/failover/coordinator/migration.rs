//! What a live migration makes a start or a shutdown wait for.

use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Order, Version};
use crate::failover::status::{StatusSource, ways};
use crate::policy::desired::Action;
use crate::policy::plan::Task;

/// The members and resources that have to be probed again before this order.
///
/// `migrate_to` can outlive all daemons that knew of it, and end after the target's first probe. A start is ready only when each
/// possible source has been probed or fenced, which ends that action. So only a probe from then on is reliable.
pub(super) fn possible_arrivals(
    source: StatusSource<'_>,
    order: &Order,
    catalogue: &Catalogue,
) -> Vec<(u8, Key)> {
    let mut found = Vec::new();
    if order.task != Task::Release && !(order.task == Task::Start && source.context.quorate) {
        return found;
    }
    for (slot, node) in source.book.nodes.iter().filter(|(slot, _)| source.context.view.has(**slot)) {
        let traits = &node.standing.traits;
        if traits.is_released || traits.unread != Version::default() {
            continue;
        }
        let started = order.key.as_ref().and_then(|key| node.records.get_key_value(key));
        let released = (order.task == Task::Release && order.slot == *slot).then_some(&node.records);
        let records = started.into_iter().chain(released.into_iter().flatten());
        let open = records.filter(|(key, it)| it.may_arrive && !it.is_active() && catalogue.is_probed(key));
        found.extend(open.map(|(key, _)| (*slot, key.clone())));
    }
    found
}

/// Something is being sent to this node just now, so it cannot be stopped there yet.
pub(super) fn is_target(source: StatusSource<'_>, slot: u8) -> bool {
    // A lost source may go on sending until it is fenced.
    let awaits = |key: &Key| source.book.runners(key).any(|(runner, _)| runner == slot);
    source.book.nodes.iter().any(|(sender, node)| {
        let mut records = node.records.iter().filter(|(_, it)| {
            it.in_flight == Some(Action::MigrateTo) && it.migration.is_some() && it.target == slot
        });
        records.any(|(key, _)| source.context.view.has(*sender) || awaits(key))
    })
}

/// Something has left this node and is still arriving, so the stop that cleans up here cannot be planned yet.
pub(super) fn is_source(source: StatusSource<'_>, slot: u8) -> bool {
    ways(source.book).filter(|(sender, ..)| *sender == slot).any(|(_, target, key)| {
        let record = source.book.nodes.get(&target).and_then(|node| node.records.get(&key));
        record.is_some_and(|it| it.in_flight == Some(Action::MigrateFrom))
    })
}
