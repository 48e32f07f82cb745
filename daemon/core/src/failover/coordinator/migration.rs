//! What a live migration makes a start or a shutdown wait for.

use ringbeat_policy::desired::Action;
use ringbeat_policy::plan::Task;

use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Order};
use crate::failover::status::{StatusSource, ways};
use crate::mutation::Mutation;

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
        if traits.is_released {
            continue;
        }
        let started = order.key.as_ref().and_then(|key| node.records.get_key_value(key));
        let released = (order.task == Task::Release && order.slot == *slot).then(|| node.records.unusual());
        let records = started.into_iter().chain(released.into_iter().flatten());
        let open = records.filter(|(key, it)| it.may_arrive && !it.is_active() && catalogue.is_probed(key));
        // If that source cannot be fenced, the node leaves with the mark, and is fenced before the resource starts elsewhere.
        let open = open.filter(|(key, _)| order.task == Task::Start || !has_lost_source(source, key));
        found.extend(open.map(|(key, _)| (*slot, key.clone())));
    }
    found
}

/// The possible arrivals that a probe would settle now, if all members have been probed.
pub(super) fn settled_arrivals(source: StatusSource<'_>, catalogue: &Catalogue) -> Vec<(u8, Key)> {
    let mut found: Vec<(u8, Key)> = Vec::new();
    for (slot, node) in &source.book.nodes {
        let takes_orders: bool = source.context.view.has(*slot) && !node.standing.traits.is_released;
        for (key, record) in node.records.unusual().filter(|(_, record)| takes_orders && record.may_arrive) {
            if source.context.quorate
                && !record.is_active()
                && catalogue.is_probed(key)
                && !has_lost_source(source, key)
            {
                found.push((*slot, key.clone()));
            }
        }
    }
    found
}

/// Whether a migration from a lost node may yet end on this member.
pub(super) fn awaits_lost_source(source: StatusSource<'_>, slot: u8) -> bool {
    let mut records = source.book.nodes.get(&slot).into_iter().flat_map(|node| node.records.unusual());
    records.any(|(key, record)| record.may_arrive && has_lost_source(source, key))
}

/// Whether an absent node that is not fenced may be sending this resource.
fn has_lost_source(source: StatusSource<'_>, key: &Key) -> bool {
    let mut absent = source.context.resource_nodes().filter(|(slot, _)| !source.context.view.has(*slot));
    source.context.mutation != Mutation::ArrivalIgnored
        && !source.book.is_located(key)
        && absent.any(|(slot, _)| source.book.nodes.get(&slot).is_some_and(|node| node.may_send(key)))
}

/// Something is being sent to this node just now, so it cannot be stopped there yet.
pub(super) fn is_target(source: StatusSource<'_>, slot: u8) -> bool {
    // A lost source may go on sending until it is fenced.
    let awaits = |key: &Key| source.book.runners(key).any(|(runner, _)| runner == slot);
    source.book.nodes.iter().any(|(sender, node)| {
        let mut records = node.records.unusual().filter(|(_, it)| {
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
