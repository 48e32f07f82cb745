//! Orders that a node had not heard of when it said something.
//!
//! News and orders pass one another on the ring. What a node says of a resource is as it was when it said so; an order that has got its
//! place before that, and reached the node after, stands all the same: else something would count as stopped that is being started, and be
//! started elsewhere. So each news names how many orders to its node had come by then, and those after them are put on top of it.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_policy::plan::Task;

use crate::failover::message::{Key, Order, Record};

/// What was ordered in this view, by the slot of whom it is about.
#[derive(Clone, Debug, Default)]
pub(crate) struct Calls {
    by_slot: BTreeMap<u8, Line>,
}

#[derive(Clone, Debug, Default)]
struct Line {
    /// Orders so far.
    count: u64,
    /// Those that the node may not have heard of, with their numbers. They are no more than are under way at once, for the end of each is
    /// news.
    open: VecDeque<(u64, Order)>,
}

impl Calls {
    /// An order has got its place. One that sends something alive is about its new node, too.
    pub(super) fn add(&mut self, order: &Order) {
        let target = (order.task == Task::MigrateTo && order.target != order.slot).then_some(order.target);
        for slot in [Some(order.slot), target].into_iter().flatten() {
            let line = self.by_slot.entry(slot).or_default();
            line.count += 1;
            line.open.push_back((line.count, order.clone()));
        }
    }

    /// How many there were for a node.
    pub(crate) fn count(&self, slot: u8) -> u64 {
        self.by_slot.get(&slot).map_or(0, |line| line.count)
    }

    /// How many some node may not have heard of.
    pub(super) fn open(&self) -> usize {
        self.by_slot.values().map(|line| line.open.len()).sum()
    }

    /// Only their number is kept.
    pub(super) fn forget(&mut self) {
        self.by_slot.values_mut().for_each(|line| line.open = VecDeque::new());
    }

    /// Puts on a record what its node had not heard of when it said that; it had heard of so many.
    pub(super) fn renew(&mut self, slot: u8, heard: u64, key: &Key, record: &mut Record) {
        let Some(line) = self.by_slot.get_mut(&slot) else { return };
        while line.open.front().is_some_and(|(number, _)| *number <= heard) {
            line.open.pop_front();
        }
        for (_, order) in line.open.iter().filter(|(_, order)| order.key.as_ref() == Some(key)) {
            if order.slot == slot {
                record.claim(order);
                record.begin(order.task);
            } else {
                record.expect();
            }
        }
    }
}
