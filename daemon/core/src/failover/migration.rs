//! What both ends of a live migration have to know of it. It is the one action that brings something up on another node than its own.
//!
//! Deliberately not here: its steps, and how a new plan goes on with them; that is the [policy](crate::policy)'s.

use super::Key;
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
        let own = desired.resources.iter().chain(&desired.templates).map(|it| &it.meta);
        let outer = desired.groups.iter().map(|it| &it.meta).chain(desired.clones.iter().map(|it| &it.meta));
        own.chain(outer).chain([&desired.defaults]).any(|meta| meta.allow_migrate == Some(true))
    };
    let mut records = member.book.nodes.values().flat_map(|node| node.records.values());
    member.known().is_some_and(|known| may(&known.desired))
        || records.any(|it| matches!(it.in_flight, Some(Action::MigrateTo | Action::MigrateFrom)))
}
