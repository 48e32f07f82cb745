//! Persists fail counts and the fencing history, whenever the stored ones differ from the cluster status.
//!
//! Failures that follow one another are written together: the first after [`GATHER_NS`], the next after [`PAUSE_NS`], and so on.

use super::interface::{CoordinatorOutput, Outbox, Timer};
use crate::failover::catalogue::Catalogue;
use crate::failover::status::StatusSource;

/// What happens within so long after something worth remembering is written down with it, in ns.
const GATHER_NS: u64 = 100_000_000;

/// Between two writes, in ns: at first, and at the most. It doubles as long as there is always something new.
const PAUSE_NS: (u64, u64) = (1_000_000_000, 64_000_000_000);

/// When the next write is due.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryWriter {
    /// Something may have to be written.
    pub(super) is_new: bool,
    /// Somebody waits for that.
    pub(super) is_urgent: bool,
    /// It was gathered for long enough.
    pub(super) is_due: bool,
    /// Before this time nothing more is written, in ns, and how long after the last time that is.
    not_before_ns: u64,
    pause_ns: u64,
}

impl HistoryWriter {
    /// Has written down what is true, if something else stands there.
    pub(super) fn remember(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let is_due = std::mem::take(&mut self.is_due);
        if !self.is_new || !source.context.quorate || !self.is_urgent && outbox.timers.is_set(Timer::Remember)
        {
            return;
        }
        // The comparison reads all records, so it waits too.
        if !self.is_urgent && !is_due {
            let due_ns = self.not_before_ns.max(now_ns + GATHER_NS);
            return outbox.timers.set(Timer::Remember, due_ns);
        }
        let memory = source.memory(catalogue, source.context.moment(now_ns));
        if memory == catalogue.desired.notes.memory {
            (self.is_new, self.is_urgent) = (false, false);
            return;
        }
        self.is_urgent = false;
        // After a pause in which nothing came it is the first again.
        let is_storm = now_ns < self.not_before_ns.saturating_add(self.pause_ns);
        let pause_ns = if is_storm { 2 * self.pause_ns } else { 0 };
        self.pause_ns = pause_ns.clamp(PAUSE_NS.0, PAUSE_NS.1);
        self.not_before_ns = now_ns + self.pause_ns;
        // It may be lost on its way.
        outbox.timers.set(Timer::Remember, self.not_before_ns);
        outbox.outputs.push_back(CoordinatorOutput::Remember(Box::new(memory)));
    }
}
