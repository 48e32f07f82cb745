//! What happens when. Events of one instant keep the order in which they were added.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

pub(crate) struct EventQueue<E> {
    /// Time, number and place in `events`.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<E>>,
    free: Vec<usize>,
    count: u64,
}

impl<E> EventQueue<E> {
    pub(crate) const fn new() -> Self {
        Self { order: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), count: 0 }
    }

    pub(crate) fn push(&mut self, at_ns: u64, event: E) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        (self.events[place], self.count) = (Some(event), self.count + 1);
        self.order.push(Reverse((at_ns, self.count, place)));
    }

    pub(crate) fn next_ns(&self) -> u64 {
        self.order.peek().map_or(u64::MAX, |Reverse((at_ns, ..))| *at_ns)
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, E)> {
        let Reverse((at_ns, _, place)) = self.order.pop()?;
        self.free.push(place);
        Some((at_ns, self.events[place].take()?))
    }
}
