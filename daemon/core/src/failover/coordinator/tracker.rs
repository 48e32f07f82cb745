//! The progress of a plan's steps, indexed so that an input costs only as much as the steps that it concerns.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::plan::{Step, Task};

use super::load::ActionClass;
use crate::failover::message::Key;
use crate::work::Work;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waits,
    Ordered,
    Done,
}

/// A step, and how far it has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Item {
    pub(super) slot: Option<u8>,
    pub(super) key: Option<Key>,
    pub(super) class: ActionClass,
    pub(super) progress: Progress,
}

/// The items of a plan, by the numbers of its steps.
#[derive(Clone, Debug)]
pub(super) struct StepTracker {
    items: Vec<Item>,
    /// For each step, those that wait for it.
    followers: Vec<Vec<usize>>,
    /// For each step, how many of those that it waits for are not done.
    blockers: Vec<usize>,
    /// The waiting steps without blockers, by their node and the limit that applies there.
    ready: BTreeMap<(u8, ActionClass), BTreeSet<usize>>,
    unfinished: usize,
    by_resource: BTreeMap<String, Vec<usize>>,
    /// Fencings and releases.
    node_steps: Vec<usize>,
    notices: Vec<usize>,
}

impl StepTracker {
    pub(super) fn new(steps: &[Step], items: Vec<Item>) -> Self {
        let mut tracker = Self {
            followers: vec![Vec::new(); items.len()],
            blockers: steps.iter().map(|step| step.after.len()).collect(),
            ready: BTreeMap::new(),
            unfinished: items.len(),
            by_resource: BTreeMap::new(),
            node_steps: Vec::new(),
            notices: Vec::new(),
            items,
        };
        for (number, step) in steps.iter().enumerate() {
            for first in &step.after {
                tracker.followers[*first as usize].push(number);
            }
            match &step.resource {
                Some(resource) => tracker.by_resource.entry(resource.clone()).or_default().push(number),
                None => tracker.node_steps.push(number),
            }
            if matches!(step.task, Task::NotifyBefore(_) | Task::NotifyAfter(_)) {
                tracker.notices.push(number);
            }
            tracker.update_ready(number);
        }
        tracker
    }

    pub(super) fn items(&self) -> &[Item] {
        &self.items
    }

    pub(super) fn followers(&self, number: usize) -> &[usize] {
        &self.followers[number]
    }

    /// The steps of a resource; without one, those of whole nodes.
    pub(super) fn steps_of(&self, resource: Option<&str>) -> &[usize] {
        let Some(resource) = resource else { return &self.node_steps };
        self.by_resource.get(resource).map_or(&[], Vec::as_slice)
    }

    pub(super) fn notices(&self) -> &[usize] {
        &self.notices
    }

    /// Whether there are steps, and all are done.
    pub(super) const fn is_finished(&self) -> bool {
        self.unfinished == 0 && !self.items.is_empty()
    }

    /// The first ready step from this number on, among those for which `has_room` holds.
    pub(super) fn next_ready(
        &self,
        from: usize,
        has_room: impl Fn(u8, ActionClass) -> bool,
    ) -> Option<usize> {
        let open = self.ready.iter().filter(|((slot, class), _)| has_room(*slot, *class));
        open.filter_map(|(_, numbers)| numbers.range(from..).next()).min().copied()
    }

    /// A step never goes back.
    pub(super) fn advance(&mut self, number: usize, progress: Progress) {
        let before: Progress = std::mem::replace(&mut self.items[number].progress, progress);
        debug_assert!(before != Progress::Done && progress != Progress::Waits, "{before:?} to {progress:?}");
        self.update_ready(number);
        if progress == Progress::Done {
            self.unfinished -= 1;
            for follower in self.followers[number].clone() {
                Work::Step.count();
                self.blockers[follower] -= 1;
                self.update_ready(follower);
            }
        }
    }

    fn update_ready(&mut self, number: usize) {
        let Item { slot: Some(slot), class, progress, .. } = self.items[number] else { return };
        let ready: &mut BTreeSet<usize> = self.ready.entry((slot, class)).or_default();
        if progress == Progress::Waits && self.blockers[number] == 0 {
            ready.insert(number);
        } else {
            ready.remove(&number);
        }
    }

    /// Compares the indexes with a pass over all steps.
    pub(super) fn check_invariants(&self, steps: &[Step]) {
        let is_done = |number: &u32| self.items[*number as usize].progress == Progress::Done;
        for (number, (item, step)) in self.items.iter().zip(steps).enumerate() {
            let Some(slot) = item.slot else { continue };
            let is_ready: bool = item.progress == Progress::Waits && step.after.iter().all(is_done);
            assert_eq!(self.ready[&(slot, item.class)].contains(&number), is_ready, "readiness of {step:?}");
        }
        let unfinished = self.items.iter().filter(|item| item.progress != Progress::Done);
        assert_eq!(self.unfinished, unfinished.count(), "every finished step is counted");
    }
}
