//! Ordered loads and stores for CPUs that reorder them. BPF has no instructions for those before Linux 6.15.
//!
//! A full barrier follows each access, so shared words are accessed in program order, as the lease's proof assumes.
//! `tests/ordering` runs this file under a model checker.

/// The place of a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    AfterLoad,
    AfterStore,
}

/// Orders a plain load.
#[inline(always)]
pub(crate) fn load(read: impl FnOnce() -> u64, barrier: impl FnOnce(Barrier)) -> u64 {
    let value = read();
    barrier(Barrier::AfterLoad);
    value
}

/// Orders a plain store.
#[inline(always)]
pub(crate) fn store(write: impl FnOnce(), barrier: impl FnOnce(Barrier)) {
    write();
    barrier(Barrier::AfterStore);
}
