//! Turns actions and their results into events.

use std::collections::BTreeMap;

use crate::failover::message::{Key, Order, Update};
use crate::failover::told::Told;
use crate::policy::plan::Task;

/// What the journal remembers.
#[derive(Clone, Debug, Default)]
pub(super) struct Journal {
    /// Where each resource last started.
    places: BTreeMap<Key, u8>,
}

impl Journal {
    pub(super) fn order(&self, order: &Order) -> Option<Told> {
        // Monitors come and go with what they watch.
        if matches!(order.task, Task::Monitor(_) | Task::EndMonitor(_) | Task::Probe) {
            return None;
        }
        let has_target = matches!(order.task, Task::Fence | Task::MigrateTo);
        Some(Told::Ordered {
            slot: order.slot,
            task: order.task,
            key: order.key.clone(),
            target: has_target.then_some(order.target),
            reason: order.reason.clone(),
        })
    }

    /// An instance of an anonymous clone has no identity, so it never comes from another node.
    pub(super) fn update(&mut self, slot: u8, update: &Update, is_anonymous: bool) -> Option<Told> {
        let key = update.key.clone();
        let failed = |task| Told::Failed { slot, key: key.clone(), task, reason: update.reason.clone() };
        match update.ended {
            Some((task, false)) => Some(failed(Some(task))),
            Some((Task::Probe, true)) => None,
            Some((Task::Start | Task::MigrateFrom, true)) => {
                let from =
                    self.places.insert(key.clone(), slot).filter(|from| *from != slot && !is_anonymous);
                Some(Told::Started { slot, key, from })
            }
            Some((Task::Stop, true)) => Some(Told::Stopped { slot, key }),
            Some((task, true)) => Some(Told::Done { slot, task, key }),
            None if update.record.failed.is_some() => Some(failed(None)),
            None => None,
        }
    }
}
