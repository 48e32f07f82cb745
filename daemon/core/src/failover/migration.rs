//! What both ends of a live migration have to know of it. It is the one action that brings something up on another node than its own.
//!
//! Deliberately not here: its steps, and how a new plan goes on with them; that is the [policy](crate::policy)'s.

use super::Key;
use super::catalogue::{Catalogue, Version};
use super::member::Member;
use super::wire::{Order, Update};
use crate::policy::desired::{Action, Desired};
use crate::policy::plan::Task;
use crate::policy::status::Migration;

/// An order, to whichever node. Both ends note a migration even if it is too late to begin, for only together can they tell so.
pub(super) fn note_migration(member: &mut Member, order: &Order) {
    let (Task::MigrateTo, Some(key)) = (order.task, &order.key) else { return };
    if order.target == member.config.own {
        member.own.records.entry(key.clone()).or_default().expect();
    } else if order.slot == member.config.own {
        member.own.records.entry(key.clone()).or_default().claim(order);
    }
}

/// All have reported. A target whose daemon has started anew awaits again what is on its way there: no probe would find it yet.
pub(super) fn remind_targets(member: &mut Member) {
    for (source, target, key) in ways(member).collect::<Vec<_>>() {
        // What another one runs by now is on its way nowhere.
        let is_known = member.book.runners(&key).any(|(slot, _)| slot != source);
        let node = member.book.nodes.get_mut(&target).filter(|_| member.view.has(target) && !is_known);
        // Who has been searched was in a view with somebody who remembers.
        let Some(node) = node.filter(|node| node.standing.traits.searched == 0) else { continue };
        node.records.entry(key.clone()).or_default().expect();
        if target == member.config.own {
            let record = member.own.records.entry(key.clone()).or_default();
            record.expect();
            // News from before, on their way, would take it back.
            let news = Update { key, record: record.clone(), ended: None, reason: String::new() };
            member.tell_news(Some(news));
        }
    }
}

/// The members and resources that have to be probed again before this order.
///
/// `migrate_to` can outlive all daemons that knew of it, and end after the target's first probe. A start is ready only when each
/// possible source has been probed or fenced, which ends that action. So only a probe from then on is reliable.
pub(super) fn possible_arrivals(member: &Member, order: &Order, catalogue: &Catalogue) -> Vec<(u8, Key)> {
    let mut found = Vec::new();
    if order.task != Task::Release && !(order.task == Task::Start && member.quorate) {
        return found;
    }
    for (slot, node) in member.book.nodes.iter().filter(|(slot, _)| member.view.has(**slot)) {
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

/// This is the result of such a probe.
pub(super) fn is_rechecked(member: &Member, slot: u8, update: &Update) -> bool {
    let known = member.book.nodes.get(&slot).and_then(|node| node.records.get(&update.key));
    known.is_some_and(|it| it.may_arrive) && !update.record.may_arrive
}

/// It has `allow_migrate`, or may inherit it.
pub(super) fn is_migratable(key: &Key, catalogue: &Catalogue) -> bool {
    let own = catalogue.resource(&key.resource).and_then(|it| it.meta.allow_migrate);
    own == Some(true) || is_inheritable(&catalogue.desired)
}

fn is_inheritable(desired: &Desired) -> bool {
    let outer = desired.groups.iter().map(|it| &it.meta).chain(desired.clones.iter().map(|it| &it.meta));
    let templates = desired.templates.iter().map(|it| &it.meta);
    outer.chain(templates).chain([&desired.defaults]).any(|meta| meta.allow_migrate == Some(true))
}

/// Something is being sent to this node just now, so it cannot be stopped there yet.
pub(super) fn is_target(member: &Member, slot: u8) -> bool {
    // A lost source may go on sending until it is fenced.
    let awaits = |key: &Key| member.book.runners(key).any(|(runner, _)| runner == slot);
    member.book.nodes.iter().any(|(source, node)| {
        let mut records = node.records.iter().filter(|(_, it)| {
            it.in_flight == Some(Action::MigrateTo) && it.migration.is_some() && it.target == slot
        });
        records.any(|(key, _)| member.view.has(*source) || awaits(key))
    })
}

/// Something has left this node and is still arriving, so the stop that cleans up here cannot be planned yet.
pub(super) fn is_source(member: &Member, slot: u8) -> bool {
    ways(member).filter(|(source, ..)| *source == slot).any(|(_, target, key)| {
        let record = member.book.nodes.get(&target).and_then(|node| node.records.get(&key));
        record.is_some_and(|it| it.in_flight == Some(Action::MigrateFrom))
    })
}

/// Source and target of all that is leaving a node, be it lost, or has left it and is not stopped there yet.
fn ways(member: &Member) -> impl Iterator<Item = (u8, u8, Key)> {
    member.book.nodes.iter().flat_map(|(source, node)| {
        let leaving = node.records.iter().filter(|(_, it)| {
            matches!(
                (it.migration, it.in_flight),
                (Some(Migration::Ordered), Some(Action::MigrateTo)) | (Some(Migration::Sent), _)
            )
        });
        leaving.map(|(key, record)| (*source, record.target, key.clone()))
    })
}

/// Something here can move alive, or does.
pub(super) fn may_migrate(member: &Member) -> bool {
    let may = |desired: &Desired| {
        desired.resources.iter().any(|it| it.meta.allow_migrate == Some(true)) || is_inheritable(desired)
    };
    let mut records = member.book.nodes.values().flat_map(|node| node.records.values());
    member.known().is_some_and(|known| may(&known.desired))
        || records.any(|it| matches!(it.in_flight, Some(Action::MigrateTo | Action::MigrateFrom)))
}
