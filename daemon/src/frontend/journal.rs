//! The main loop's end of the event stream. It numbers and logs each event; the [front end](crate::frontend::events) does the rest.

use ringbeat_control::{EventRecord, Severity};
use ringbeat_policy::desired::Alert;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc::Sender;

use crate::frontend::event_log::LogProgress;
use crate::frontend::events::Entry;
use crate::sys::clock::wall_ns;

/// A daemon that exits waits at most this long for its last events to reach the log.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(50);

/// The daemon's events.
pub struct Journal {
    queue: Sender<Entry>,
    progress: Arc<LogProgress>,
    told: u64,
    /// The events of the present round, each with its time by the wall clock.
    pending: Vec<(EventRecord, u64)>,
}

impl Journal {
    pub(crate) const fn new(queue: Sender<Entry>, progress: Arc<LogProgress>) -> Self {
        Self { queue, progress, told: 0, pending: Vec::new() }
    }

    /// Numbers an event, and keeps it for [`Self::publish`]. Logging wakes two threads, for which a failover must not wait.
    pub fn tell(&mut self, mut record: EventRecord) {
        self.told += 1;
        record.seq = self.told;
        self.pending.push((record, wall_ns()));
    }

    /// Logs the events of a round. Never blocks: a full queue loses an event, which shows as a gap in the numbers.
    pub fn publish(&mut self) {
        for (record, wall_ns) in std::mem::take(&mut self.pending) {
            self.log(record, wall_ns);
        }
    }

    fn log(&self, record: EventRecord, wall_ns: u64) {
        let kind = if record.kind.is_empty() { record.details.kind() } else { &record.kind };
        let message = record.message();
        let (node, link, view) = (record.node.as_deref(), record.link, record.view.as_deref());
        let (resource, address) = (record.resource.as_deref(), record.address.as_deref());
        match record.severity() {
            Severity::Info => tracing::info!(node, link, view, resource, address, "{kind}: {message}"),
            Severity::Warning => tracing::warn!(node, link, view, resource, address, "{kind}: {message}"),
        }
        let _ = self.queue.try_send(Entry::Event { record: Box::new(record), wall_ns });
    }

    /// Sets the alerts that later events run.
    pub fn set_alerts(&mut self, alerts: Vec<Alert>) {
        self.publish();
        if self.queue.try_send(Entry::Alerts(alerts)).is_err() {
            tracing::warn!(
                "the event queue is full, so changed alerts take effect with the next configuration change"
            );
        }
    }

    /// Events recorded so far.
    pub const fn told(&self) -> u64 {
        self.told
    }

    /// Gives the log a moment to take the last events, before the daemon exits.
    pub fn flush(&mut self) {
        self.publish();
        let start = Instant::now();
        while self.progress.last_seq() < self.told && start.elapsed() < FLUSH_TIMEOUT {
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}
