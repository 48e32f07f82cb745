//! A witness plans nothing, and may be a small machine: it never reads the text of the desired state, which takes some ninety times its bytes.
//!
//! It goes by a state of the same version, with the cluster's notes and without a text: so it reports, and remembers lost nodes, as
//! every member has to. After each piece of work it gives back what memory that has used.
//! Deliberately not here: its store, which has all of the text, and a vote.

use ringbeat_core::failover::inspection::is_of_inspection;
use ringbeat_core::policy::desired::Notes;

use super::worker::Worker;
use super::{News, reading};
use crate::sys::clock::boot_ns;
use crate::sys::realtime;

/// So long after a view, a change or a question memory is given back, in ns.
const SHED_NS: u64 = 200_000_000;

/// Why a witness cannot tell what runs.
pub(super) const EXCUSE: &str = "a witness does not read the desired state: ask a node that runs resources";

impl Worker {
    /// Gives back what is still to be taken as on any node.
    pub(super) fn take_as_witness(&mut self, news: News) -> Option<News> {
        match &news {
            _ if !self.is_witness => return Some(news),
            News::Committed(entry) => {
                let notes = Notes::join("", Notes::split(&entry.change.text()).1);
                self.committed(entry, reading::read(&notes));
            }
            News::Regular { .. } | News::Asked { .. } => {}
            News::Deliver { bytes, .. } if is_of_inspection(bytes) => {}
            _ => return Some(news),
        }
        self.shed_ns.get_or_insert_with(|| boot_ns() + SHED_NS);
        Some(news).filter(|news| !matches!(news, News::Committed(_)))
    }

    pub(super) fn shed_if_due(&mut self) {
        if self.shed_ns.take_if(|at_ns| *at_ns <= boot_ns()).is_some() {
            // That it is not locked again costs nothing here.
            let _ = realtime::shed();
        }
    }
}
