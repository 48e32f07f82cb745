//! The orderings of the daemon's accesses to the lease table. `tests/ordering` checks them with a model checker.

use std::sync::atomic::Ordering;

pub(crate) const LOAD: Ordering = Ordering::SeqCst;
pub(crate) const STORE: Ordering = Ordering::SeqCst;
pub(crate) const SWAP: Ordering = Ordering::SeqCst;
