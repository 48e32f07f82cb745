//! Publishes the main loop's events: to the list in memory, to followers, to the log on disk and to alerts.
//!
//! It runs on the control thread, so no real-time thread copies, encodes or stores an event.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use jiff::Timestamp;
use ringbeat_config::Config;
use ringbeat_control::{EventLogReport, EventRecord, RESPONSE_BYTES_MAX};
use ringbeat_policy::desired::Alert;
use tokio::sync::{broadcast, mpsc};

use super::alerts::Alerts;
use super::event_log::EventLog;
use super::journal::Journal;

/// Events that a follower may lag behind before it is told so and let go.
pub const LAG_MAX: usize = 4096;
/// Events that are kept in memory, and that may wait for this thread.
const KEPT_MAX: usize = 10_000;
/// The same on a witness: each takes some 600 bytes.
const KEPT_MAX_OF_WITNESS: usize = 1_000;
/// Entries that are published before other tasks of the thread get a turn.
const BATCH: usize = 64;

/// What the main loop sends.
pub(crate) enum Entry {
    /// An event whose `wall` is still empty, as are `kind` and `text` if they follow from its details.
    Event { record: Box<EventRecord>, wall_ns: u64 },
    /// The alerts for the events that follow.
    Alerts(Vec<Alert>),
}

/// The control thread's end of the event stream.
#[derive(Clone)]
pub struct EventHub {
    publisher: Arc<Mutex<Publisher>>,
    news: broadcast::Sender<Arc<EventRecord>>,
}

struct Publisher {
    queue: mpsc::Receiver<Entry>,
    kept: VecDeque<Arc<EventRecord>>,
    kept_max: usize,
    news: broadcast::Sender<Arc<EventRecord>>,
    log: EventLog,
    alerts: Alerts,
}

/// Creates both ends, and starts the thread of the log.
///
/// # Errors
/// The thread cannot be started.
pub fn open(config: &Config) -> io::Result<(Journal, EventHub)> {
    let kept_max = if config.own().witness() { KEPT_MAX_OF_WITNESS } else { KEPT_MAX };
    let (sender, queue) = mpsc::channel(kept_max);
    let log = EventLog::start(config.cluster().state(), kept_max)?;
    let journal = Journal::new(sender, log.progress());
    let news = broadcast::channel(LAG_MAX).0;
    let alerts = Alerts::new(config);
    let publisher = Publisher { queue, kept: VecDeque::new(), kept_max, news: news.clone(), log, alerts };
    Ok((journal, EventHub { publisher: Arc::new(Mutex::new(publisher)), news }))
}

impl EventHub {
    /// Where followers subscribe.
    pub fn news(&self) -> broadcast::Sender<Arc<EventRecord>> {
        self.news.clone()
    }

    /// Publishes events until the main loop ends.
    pub async fn run(self) {
        let next = |context: &mut std::task::Context<'_>| {
            let mut publisher = self.lock();
            for _ in 0..BATCH {
                let Some(entry) = std::task::ready!(publisher.queue.poll_recv(context)) else {
                    return Poll::Ready(false);
                };
                publisher.publish(entry);
            }
            Poll::Ready(true)
        };
        while poll_fn(next).await {
            tokio::task::yield_now().await;
        }
    }

    /// The newest `limit` events after number `since`. It includes everything that the main loop has recorded by now.
    pub fn kept(&self, since: Option<u64>, limit: Option<u32>) -> Vec<Arc<EventRecord>> {
        let mut publisher = self.lock();
        while let Ok(entry) = publisher.queue.try_recv() {
            publisher.publish(entry);
        }
        newest(&publisher.kept, since, limit)
    }

    /// Follows a reload.
    pub fn set_nodes(&self, config: &Config) {
        self.lock().alerts.set_nodes(config);
    }

    /// Where the log is, and whether it can be written.
    pub fn log_report(&self) -> EventLogReport {
        self.lock().log.report()
    }

    fn lock(&self) -> MutexGuard<'_, Publisher> {
        self.publisher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Publisher {
    fn publish(&mut self, entry: Entry) {
        let (mut record, wall_ns) = match entry {
            Entry::Event { record, wall_ns } => (*record, wall_ns),
            Entry::Alerts(alerts) => return self.alerts.configure(alerts),
        };
        let time: Timestamp = ringbeat_admin::event_log::complete(&mut record, wall_ns);
        let record = Arc::new(record);
        if self.kept.len() == self.kept_max {
            self.kept.pop_front();
        }
        self.kept.push_back(Arc::clone(&record));
        // There may be no follower.
        let _ = self.news.send(Arc::clone(&record));
        self.alerts.raise(&record, time);
        self.log.append(record);
    }
}

fn newest(
    kept: &VecDeque<Arc<EventRecord>>,
    since: Option<u64>,
    limit: Option<u32>,
) -> Vec<Arc<EventRecord>> {
    let after = kept.partition_point(|event| since.is_some_and(|since| event.seq <= since));
    let first = limit.map_or(0, |limit| kept.len().saturating_sub(limit as usize));
    kept.range(after.max(first)..).cloned().collect()
}

/// The newest events that fit into one answer.
pub fn fitting(events: &[Arc<EventRecord>]) -> Vec<&EventRecord> {
    let mut room = RESPONSE_BYTES_MAX - "{\"ok\":[]}\n".len();
    let fits = |event: &&Arc<EventRecord>| {
        let bytes = serde_json::to_vec(&***event).map_or(0, |json| json.len() + 1);
        room.checked_sub(bytes).inspect(|left| room = *left).is_some()
    };
    let count = events.iter().rev().take_while(fits).count();
    events[events.len() - count..].iter().map(|event| &**event).collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_control::{Response, encode};

    use super::*;

    fn events(count: u64, text_bytes: usize) -> VecDeque<Arc<EventRecord>> {
        let event = |seq| EventRecord { seq, text: Some("x".repeat(text_bytes)), ..EventRecord::default() };
        (1..=count).map(event).map(Arc::new).collect()
    }

    #[test]
    fn since_and_limit_select_the_newest() {
        let numbers =
            |since, limit| newest(&events(9, 0), since, limit).iter().map(|it| it.seq).collect::<Vec<_>>();
        assert_eq!(numbers(Some(4), Some(3)), [7, 8, 9]);
        assert_eq!(numbers(Some(7), Some(5)), [8, 9]);
        assert_eq!((numbers(Some(9), None).len(), numbers(None, None).len()), (0, 9));
    }

    #[test]
    fn an_answer_stays_within_the_bound_of_clients() {
        let all = Vec::from(events(1000, 5000));
        let answer = fitting(&all);
        assert!(answer.len() > 750 && answer.last().is_some_and(|event| event.seq == 1000));
        assert!(encode(&Response::Ok(answer)).len() <= RESPONSE_BYTES_MAX);
    }
}
