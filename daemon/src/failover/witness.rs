//! A witness may be a small machine, and plans nothing: it reads the desired state only while somebody asks about it, and only a short one.
//!
//! Else it goes by a state of the same version, with the cluster's notes and without a text, and gives back what memory it has used.
//! Deliberately not here: its store, which has all of the text, and a vote.

use std::sync::Arc;

use ringbeat_core::failover::inspection::is_of_inspection;
use ringbeat_core::policy::desired::Notes;
use ringbeat_core::state::Entry;

use super::worker::Worker;
use super::{News, reading};
use crate::sys::clock::boot_ns;
use crate::sys::realtime;

/// So long after a view, a change or a question memory is given back, in ns.
const SHED_NS: u64 = 200_000_000;

/// The longest state that it reads, in bytes: to read and plan one takes some ninety times as many.
const READ_BYTES_MAX: usize = 8 << 10;

/// What a witness has put off.
#[derive(Default)]
pub(super) struct Thrift {
    committed: Option<Arc<Entry>>,
    /// The machine has its text.
    is_read: bool,
    pub(super) shed_ns: Option<u64>,
}

impl Thrift {
    /// Why this node cannot tell what runs, if it is a witness that cannot.
    pub(super) fn excuse(&self) -> Option<String> {
        let most = READ_BYTES_MAX >> 10;
        (!self.may_read()).then(|| {
            format!(
                "a witness reads no desired state of more than {most} KiB: ask a node that runs resources"
            )
        })
    }

    fn may_read(&self) -> bool {
        self.committed
            .as_ref()
            .is_none_or(|entry| Notes::split(&entry.change.text()).0.len() <= READ_BYTES_MAX)
    }
}

impl Worker {
    /// Gives back what is still to be taken as on any node.
    pub(super) fn take_as_witness(&mut self, news: News) -> Option<News> {
        match &news {
            _ if !self.is_witness => return Some(news),
            News::Committed(entry) => {
                self.thrift.committed = Some(Arc::clone(entry));
                self.read_as_witness(self.thrift.is_read && self.thrift.may_read());
            }
            News::Asked { .. } if !self.thrift.is_read && self.thrift.may_read() => {
                // The code that reads and plans takes the place of what the last change has needed.
                let _ = realtime::shed();
                self.read_as_witness(true);
            }
            News::Regular { .. } => {}
            News::Deliver { bytes, .. } if is_of_inspection(bytes) => {}
            _ => return Some(news),
        }
        self.thrift.shed_ns.get_or_insert_with(|| boot_ns() + SHED_NS);
        Some(news).filter(|news| !matches!(news, News::Committed(_)))
    }

    pub(super) fn shed_if_due(&mut self) {
        if self.thrift.shed_ns.take_if(|at_ns| *at_ns <= boot_ns()).is_none() {
            return;
        }
        if !self.cleanups.is_empty() {
            // Somebody waits for an answer.
            self.thrift.shed_ns = Some(boot_ns() + SHED_NS);
            return;
        }
        if self.thrift.is_read {
            self.read_as_witness(false);
        }
        // That it is not locked again costs nothing here.
        let _ = realtime::shed();
    }

    fn read_as_witness(&mut self, is_whole: bool) {
        self.thrift.is_read = is_whole;
        let Some(entry) = self.thrift.committed.clone() else { return };
        let text = entry.change.text();
        let read = if is_whole {
            reading::read(&text)
        } else {
            reading::read(&Notes::join("", Notes::split(&text).1))
        };
        self.committed(&entry, read);
    }
}
