//! Turns actions and their results into events.

use std::collections::BTreeMap;

use ringbeat_policy::desired::Role;
use ringbeat_policy::plan::Task;

use super::book::Book;
use crate::failover::message::{Key, Order, Update};
use crate::failover::told::Told;

/// What the journal remembers.
#[derive(Clone, Debug, Default)]
pub(super) struct Journal {
    /// Where each resource last started.
    places: BTreeMap<Key, u8>,
    /// By node and resource: the action whose result has not been delivered.
    pending: BTreeMap<(u8, Key), Task>,
}

impl Journal {
    pub(super) fn order(&mut self, order: &Order) -> Option<Told> {
        // Monitors come and go with what they watch.
        if matches!(order.task, Task::Monitor(_) | Task::EndMonitor(_) | Task::Probe) {
            return None;
        }
        if let Some(key) = &order.key
            && matches!(order.task, Task::Start | Task::Stop | Task::Promote | Task::Demote)
        {
            self.pending.insert((order.slot, key.clone()), order.task);
        }
        let has_target = matches!(order.task, Task::Fence | Task::MigrateTo);
        Some(Told::Ordered {
            slot: order.slot,
            task: order.task,
            key: order.key.clone(),
            target: has_target.then_some(order.target),
            reason: order.reason.clone(),
            motive: order.motive.clone(),
        })
    }

    /// An instance of an anonymous clone has no identity, so it never comes from another node.
    pub(super) fn update(&mut self, slot: u8, update: &Update, is_anonymous: bool) -> Option<Told> {
        let key = update.key.clone();
        if update.ended.is_some() {
            self.pending.remove(&(slot, key.clone()));
        }
        let failed = |task| Told::Failed { slot, key: key.clone(), task, reason: update.reason.clone() };
        match update.ended {
            // It was cancelled: every failure leaves its mark in the record.
            Some((_, false)) if update.record.failed.is_none() && !update.record.start_failed => None,
            Some((task, false)) => Some(failed(Some(task))),
            Some((Task::Probe, true)) => None,
            Some((task, true)) => Some(self.success(slot, key, task, is_anonymous)),
            None if update.record.failed.is_some() => Some(failed(None)),
            None => None,
        }
    }

    /// An action that ends during a change of the view has no update. Its success shows only in its node's report.
    pub(super) fn catch_up(&mut self, book: &Book, is_anonymous: impl Fn(&Key) -> bool) -> Vec<Told> {
        let mut events: Vec<Told> = Vec::new();
        for ((slot, key), task) in std::mem::take(&mut self.pending) {
            let node = book.nodes.get(&slot).filter(|_| book.view.has(slot));
            let Some(record) = node.and_then(|node| node.records.get(&key)) else { continue };
            let has_succeeded: bool = record.failed.is_none()
                && match task {
                    Task::Start => record.role.is_active(),
                    Task::Promote => record.role == Role::Promoted,
                    Task::Demote => record.role == Role::Unpromoted,
                    _ => !record.role.is_active(),
                };
            if record.in_flight.is_some() {
                self.pending.insert((slot, key), task);
            } else if has_succeeded {
                let is_anonymous: bool = is_anonymous(&key);
                events.push(self.success(slot, key, task, is_anonymous));
            }
        }
        events
    }

    fn success(&mut self, slot: u8, key: Key, task: Task, is_anonymous: bool) -> Told {
        match task {
            Task::Start | Task::MigrateFrom => {
                let from: Option<u8> =
                    self.places.insert(key.clone(), slot).filter(|from| *from != slot && !is_anonymous);
                Told::Started { slot, key, from }
            }
            Task::Stop => Told::Stopped { slot, key },
            _ => Told::Done { slot, task, key },
        }
    }
}
