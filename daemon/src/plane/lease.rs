//! The lease's table as memory, in whichever plane it is, and the steps that startup and tests take on it.
//!
//! The rule itself is `ringbeat_common::lease`; here it gets its words, and status its figures.

use std::sync::atomic::AtomicU64;

use ringbeat_common::lease::{self, Ballot, Installation, LEASE_WORDS, Whole, Words};
use ringbeat_common::limits::{NODES_MAX, SERVICE_GATE};
use ringbeat_common::maps::LeaseTable;
use ringbeat_common::view::View;

use super::orderings::{LOAD, STORE, SWAP};
use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;

/// Where the table lies.
pub enum LeaseMemory {
    /// In the map that the gates read.
    Mapped(Mapped<LeaseTable>),
    /// In this process, on a node without gates.
    Heap(Box<[AtomicU64]>),
}

impl std::ops::Deref for LeaseMemory {
    type Target = [AtomicU64];

    fn deref(&self) -> &[AtomicU64] {
        match self {
            Self::Mapped(table) => table.words(),
            Self::Heap(words) => words,
        }
    }
}

/// The words, shared with the programs or with the plane's thread.
#[derive(Clone, Copy)]
pub struct LeaseCells<'a>(pub &'a [AtomicU64]);

impl Words for LeaseCells<'_> {
    fn load(&self, at: usize) -> u64 {
        self.0[at].load(LOAD)
    }

    fn store(&self, at: usize, value: u64) {
        self.0[at].store(value, STORE);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.0[at].compare_exchange(old, new, SWAP, LOAD).is_ok()
    }
}

/// Who counts votes, and how.
#[derive(Clone, Debug)]
pub struct Votes {
    /// This node.
    pub own: u8,
    /// Of the view that is installed.
    pub ballot: Ballot,
}

impl LeaseCells<'_> {
    /// See [`lease::announce`].
    pub fn announce(&self, view: &View, owned: u64) -> u64 {
        lease::announce::<Whole, _>(self, view, owned)
    }

    /// See [`lease::install`].
    pub fn install(&self, view: View, not_before_ns: u64, owned: u64, keeps: bool, votes: &Votes) {
        let new = Installation {
            view,
            not_before_ns,
            own: votes.own,
            ballot: &votes.ballot,
            owned,
            keeps,
            now_ns: boot_ns(),
        };
        lease::install::<Whole, _>(self, &new);
    }

    /// See [`lease::open_services`].
    pub fn open_services(&self, view: &View) -> bool {
        lease::open_services::<Whole, _>(self, view)
    }

    /// Whether the gate of services is this node's to open.
    pub fn serves(&self) -> bool {
        self.load(lease::GATES + 2 * SERVICE_GATE) != 0
    }

    /// Closes all gates and serves nobody; promises stay.
    pub fn adopt_closed(&self) {
        lease::adopt_closed(self);
    }

    /// See [`lease::can_go_on`].
    pub fn can_go_on(&self) -> bool {
        lease::can_go_on(self)
    }

    /// Closes all gates.
    pub fn release(&self) {
        lease::release(self);
    }

    /// Sets by how much gates close before the lease ends, in µs.
    pub fn set_slack(&self, us: u32) {
        self.store(lease::SLACK_US, u64::from(us));
    }

    /// Until when the latest promise of this node runs, in ns.
    pub fn promised_ns(&self) -> u64 {
        let until = (0..NODES_MAX).map(|slot| lease::Promise(self.load(lease::PROMISES + slot)).until_us());
        until.max().unwrap_or(0).max(self.load(lease::REPLACED_UNTIL_US)) * 1000
    }

    /// From when on the own votes alone are a quorum, in ns; none if they never are.
    pub fn alone_from_ns(&self) -> Option<u64> {
        Some(self.load(lease::ALONE_FROM_NS)).filter(|from| *from != u64::MAX)
    }

    /// The end of the lease, in ns: that of the installed view's grants, or of what was carried over.
    pub fn until_ns(&self) -> u64 {
        lease::until_us(self).max(self.load(lease::CARRIED_MAX_US)) * 1000
    }

    /// The installed view.
    pub fn installed(&self) -> View {
        lease::installed(self)
    }

    /// How often the lease has run out and come back, for how long at the most, and when the last time was over, both
    /// in µs.
    pub fn lapses(&self) -> (u64, u64, u64) {
        (self.load(lease::LAPSES), self.load(lease::LAPSE_MAX_US), self.load(lease::LAPSE_ENDED_US))
    }
}

/// A table of zeros whose gates are closed, for a plane without a kernel.
pub fn empty() -> Box<[AtomicU64]> {
    let words: Box<[AtomicU64]> = (0..LEASE_WORDS).map(|_| AtomicU64::new(0)).collect();
    LeaseCells(&words).adopt_closed();
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_table_is_gone_on_with() {
        let words = empty();
        let cells = LeaseCells(&words);
        let votes = Votes { own: 0, ballot: Ballot::majority(&[1; NODES_MAX]) };
        let view = View::new(1, 0, 0b11, 5000, 1);
        assert!(cells.can_go_on(), "nothing was said yet");
        cells.announce(&view, 0);
        assert!(!cells.can_go_on(), "announced, and the next daemon could not install it");
        cells.install(view, 0, 0, false, &votes);
        assert!(cells.can_go_on());
        cells.announce(&View::new(2, 0, 0b11, 5000, 1), 0);
        assert!(cells.can_go_on(), "the installed view goes on");
        // A daemon that died in the middle: all is written but the generation.
        cells.store(lease::GENERATION_LAST, cells.load(lease::GENERATION_LAST) + 1);
        assert!(!cells.can_go_on());
    }
}
