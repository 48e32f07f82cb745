//! Where the threads that only do I/O list their faults. The main loop reads the lists without a lock, and passes them on.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use ringbeat_health::Fault;

/// By observer. One without faults has no entry.
static LISTS: LazyLock<ArcSwap<BTreeMap<u64, Vec<Fault>>>> = LazyLock::new(ArcSwap::default);
static OBSERVERS: AtomicU64 = AtomicU64::new(0);

/// The owner of one list. Its faults end when it is dropped.
#[derive(Debug)]
pub(crate) struct FaultObserver(u64);

impl Default for FaultObserver {
    fn default() -> Self {
        Self(OBSERVERS.fetch_add(1, Ordering::Relaxed))
    }
}

impl FaultObserver {
    /// Replaces its whole list.
    pub(crate) fn report(&self, faults: impl IntoIterator<Item = Fault>) {
        let faults: Vec<Fault> = faults.into_iter().collect();
        if LISTS.load().get(&self.0).map_or(&[][..], Vec::as_slice) == faults {
            return;
        }
        LISTS.rcu(|lists| {
            let mut lists = BTreeMap::clone(lists);
            lists.insert(self.0, faults.clone());
            lists.retain(|_, faults| !faults.is_empty());
            lists
        });
    }
}

impl Drop for FaultObserver {
    fn drop(&mut self) {
        self.report(None);
    }
}

/// Lists a fault that lasts until the daemon ends.
pub(crate) fn raise(fault: Fault) {
    let observer = FaultObserver::default();
    observer.report(Some(fault));
    std::mem::forget(observer);
}

/// The faults of all observers.
pub(crate) fn listed() -> Vec<Fault> {
    LISTS.load().values().flatten().cloned().collect()
}
