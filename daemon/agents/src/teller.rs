//! The way out: reports for whoever has ordered, who may wait for them by a descriptor, in any kind of loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ringbeat_mailbox::Sender;

use crate::order::{Outcome, Report};

/// So many log reports wait to be read; more are dropped, and counted. Of everything else there is one for each order,
/// and no more for a service or a monitor than its pauses allow.
const LOGS_MAX: usize = 256;

/// Tells reports.
pub(crate) struct Teller {
    pub(crate) say: Sender<Report>,
    /// The log reports that nobody has read yet.
    pub(crate) logs: Arc<AtomicUsize>,
}

impl Teller {
    pub(crate) fn tell(&self, report: Report) {
        // Nobody listens any more: then nobody misses it.
        self.say.send(report);
    }

    pub(crate) fn outcome(&self, outcome: Outcome) {
        self.tell(Report::Outcome(outcome));
    }

    /// The last lines of a run need no room.
    pub(crate) fn tell_last_log(&self, report: Report) {
        self.logs.fetch_add(1, Ordering::AcqRel);
        self.tell(report);
    }

    /// Whether there was room for it.
    pub(crate) fn tell_log(&self, report: Report) -> bool {
        let has_room = self.logs.fetch_add(1, Ordering::AcqRel) < LOGS_MAX;
        if has_room {
            self.tell(report);
        } else {
            self.logs.fetch_sub(1, Ordering::AcqRel);
        }
        has_room
    }
}
