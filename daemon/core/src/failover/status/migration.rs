//! What both ends of a live migration have to know of it. It is the one action that brings something up on another node than its own.
//!
//! Deliberately not here: its steps, and how a new plan goes on with them; that is the [policy](ringbeat_policy)'s.

use ringbeat_policy::desired::Action;
use ringbeat_policy::status::Migration;

use super::book::Book;
use crate::failover::context::NodeContext;
use crate::failover::message::{Key, Update};

/// All have reported. A target whose daemon has started anew awaits again what is on its way there: no probe would find it yet.
/// Returns what this node awaits.
pub(super) fn remind_targets(context: &NodeContext, book: &mut Book) -> Vec<Key> {
    let mut awaited: Vec<Key> = Vec::new();
    for (source, target, key) in ways(book).collect::<Vec<_>>() {
        // What another one runs by now is on its way nowhere.
        let is_known = book.runners(&key).any(|(slot, _)| slot != source);
        let node = book.nodes.get_mut(&target).filter(|_| context.view.has(target) && !is_known);
        // Who has been searched was in a view with somebody who remembers.
        let Some(node) = node.filter(|node| node.standing.traits.searched == 0) else { continue };
        node.records.entry(key.clone()).or_default().expect();
        if target == context.config.own {
            awaited.push(key);
        }
    }
    awaited
}

/// This is the result of such a probe.
pub(super) fn is_rechecked(book: &Book, slot: u8, update: &Update) -> bool {
    let known = book.nodes.get(&slot).and_then(|node| node.records.get(&update.key));
    known.is_some_and(|it| it.may_arrive) && !update.record.may_arrive
}

/// Source and target of all that is leaving a node, be it lost, or has left it and is not stopped there yet.
pub(crate) fn ways(book: &Book) -> impl Iterator<Item = (u8, u8, Key)> {
    book.nodes.iter().flat_map(|(source, node)| {
        let leaving = node.records.unusual().filter(|(_, it)| {
            matches!(
                (it.migration, it.in_flight),
                (Some(Migration::Ordered), Some(Action::MigrateTo)) | (Some(Migration::Sent), _)
            )
        });
        leaving.map(|(key, record)| (*source, record.target, key.clone()))
    })
}
