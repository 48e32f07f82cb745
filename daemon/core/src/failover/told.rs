//! What is written into the journal: the same at all members, but for the plans, which only the coordinator knows.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use super::record::Key;
use super::wire::{Order, Update};
use crate::policy::plan::Task;

/// One event.
#[derive(Clone, Debug, PartialEq)]
pub enum Told {
    /// This node coordinates from now on.
    Coordinates {
        /// In this view.
        view: View,
    },
    /// There is a new plan, and something to do.
    Planned {
        /// How many steps it has.
        steps: usize,
        /// What could not be done as it is wanted, and why.
        remarks: Vec<String>,
    },
    /// A resource has no place in the plan.
    Nowhere {
        /// Which.
        resource: String,
        /// Why.
        reason: String,
    },
    /// A step was ordered.
    Ordered {
        /// The slot of the node that does it.
        slot: u8,
        /// What.
        task: Task,
        /// With which resource; none: with a whole node.
        key: Option<Key>,
        /// The node that is fenced, or where the resource goes alive.
        target: Option<u8>,
        /// Why.
        reason: String,
    },
    /// A resource has started.
    Started {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
        /// Where it last ran, if that was another node: it has moved.
        from: Option<u8>,
    },
    /// A resource has stopped, as it should.
    Stopped {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
    },
    /// Something else that was ordered has been done.
    Done {
        /// The slot of the node.
        slot: u8,
        /// What.
        task: Task,
        /// With which resource.
        key: Key,
    },
    /// A resource has failed, or an action with it.
    Failed {
        /// The slot of its node.
        slot: u8,
        /// Which.
        key: Key,
        /// The action; none: it was seen to have failed.
        task: Option<Task>,
        /// Why, as the agent has it.
        reason: String,
    },
    /// A node was fenced, or could not be.
    Fenced {
        /// Its slot.
        slot: u8,
        /// It was.
        is_dead: bool,
        /// Why not.
        reason: String,
    },
}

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
