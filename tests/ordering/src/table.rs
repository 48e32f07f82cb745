//! The lease table in loom's memory, with the shipped orderings of the BPF programs and of the daemon.

#[path = "../../../ebpf/src/ordered.rs"]
mod ordered;
#[path = "../../../daemon/src/plane/orderings.rs"]
mod orderings;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::{self, Relaxed, SeqCst};

use loom::sync::atomic::{AtomicU64, fence};
use ringbeat_common::lease::Words;

pub(crate) use self::ordered::Barrier;

/// The one ordering that a run leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Weakened {
    Nothing,
    Kernel(Barrier),
    DaemonLoad,
    DaemonStore,
    DaemonSwap,
}

/// The table before the race.
pub(crate) struct PlainTable(pub(crate) Vec<Cell<u64>>);

impl Words for PlainTable {
    fn load(&self, at: usize) -> u64 {
        self.0[at].get()
    }

    fn store(&self, at: usize, value: u64) {
        self.0[at].set(value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        (self.load(at) == old).then(|| self.store(at, new)).is_some()
    }
}

/// The table as a BPF program on arm64 uses it.
pub(crate) struct KernelTable(pub(crate) Arc<[AtomicU64]>, pub(crate) Weakened);

impl KernelTable {
    fn barrier(&self, place: Barrier) {
        if self.1 != Weakened::Kernel(place) {
            fence(SeqCst);
        }
    }
}

impl Words for KernelTable {
    fn load(&self, at: usize) -> u64 {
        ordered::load(|| self.0[at].load(Relaxed), |place| self.barrier(place))
    }

    fn store(&self, at: usize, value: u64) {
        ordered::store(|| self.0[at].store(value, Relaxed), |place| self.barrier(place));
    }

    /// The instruction orders only if it succeeds.
    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.0[at].compare_exchange(old, new, SeqCst, Relaxed).is_ok()
    }
}

/// The table as the daemon uses it.
pub(crate) struct DaemonTable(pub(crate) Arc<[AtomicU64]>, pub(crate) Weakened);

impl DaemonTable {
    fn unless(&self, weakened: Weakened, shipped: Ordering) -> Ordering {
        if self.1 == weakened { Relaxed } else { shipped }
    }
}

impl Words for DaemonTable {
    fn load(&self, at: usize) -> u64 {
        self.0[at].load(self.unless(Weakened::DaemonLoad, orderings::LOAD))
    }

    fn store(&self, at: usize, value: u64) {
        self.0[at].store(value, self.unless(Weakened::DaemonStore, orderings::STORE));
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        let on_failure = self.unless(Weakened::DaemonLoad, orderings::LOAD);
        self.0[at]
            .compare_exchange(old, new, self.unless(Weakened::DaemonSwap, orderings::SWAP), on_failure)
            .is_ok()
    }
}
