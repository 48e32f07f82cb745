//! A witness plans nothing, and may be a small machine: it never reads the text of the desired state, which takes some ninety times its bytes.
//!
//! It goes by a state of the same version, that wants nothing and has the history of fencing: so it reports, and remembers lost
//! nodes, as every member has to. Once it has grown it gives back what it no longer uses.
//! Deliberately not here: its store, which has all of the text, and a vote.

use std::sync::Arc;

use ringbeat_admin::stored;
use ringbeat_cluster::state::Entry;
use ringbeat_policy::desired::{Desired, Notes};

use super::reading::Reading;
use crate::sys::clock::boot_ns;
use crate::sys::realtime;
use crate::sys::resident::resident_kib;

/// So long after any work it looks at its memory, in ns.
const SHED_NS: u64 = 200_000_000;
/// Between two times that it gives back, in ns.
const SHED_PAUSE_NS: u64 = 2_000_000_000;
/// With less nothing is given back, in KiB: code that is needed again costs a page fault, in whatever thread.
const SHED_FROM_KIB: u64 = 9 << 10;

/// What a witness reads of a committed state.
pub(super) fn read(entry: &Entry) -> Reading {
    let text = entry.change.text();
    let notes = stored::parse_notes(Notes::fencings(Notes::split(&text).1)).unwrap_or_default();
    (Arc::new(Desired { notes, ..Desired::default() }), None)
}

/// When a witness looks at its memory, and from when on it may give back again, in ns.
#[derive(Default)]
pub(super) struct Shedding {
    pub(super) at_ns: Option<u64>,
    not_before_ns: u64,
}

impl Shedding {
    pub(super) fn worked(&mut self) {
        self.at_ns.get_or_insert_with(|| self.not_before_ns.max(boot_ns() + SHED_NS));
    }

    pub(super) fn shed_if_due(&mut self) {
        if self.at_ns.take_if(|at_ns| *at_ns <= boot_ns()).is_some() && resident_kib() >= SHED_FROM_KIB {
            // That it is not locked again costs nothing here.
            let _ = realtime::shed();
            self.not_before_ns = boot_ns() + SHED_PAUSE_NS;
        }
    }
}
