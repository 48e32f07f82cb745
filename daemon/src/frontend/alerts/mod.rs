//! Runs `[[alert]]` scripts on a thread of their own, which exists only once an alert has been raised.
//!
//! Each alert has its own queue and its own limit on running scripts, so a script that hangs delays no other alert.

mod environment;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use ringbeat_agents::Script;
use ringbeat_config::Config;
use ringbeat_control::EventRecord;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_policy::desired::{ALERTS_MAX, Alert};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{LocalSet, spawn_local};

use self::environment::{Notification, notifications};
use crate::faults::FaultObserver;

/// Scripts of one alert that run at the same time.
const RUNNING_MAX: usize = 16;
/// Events that wait for one alert. Further ones are dropped.
const WAITING_MAX: usize = 1024;

/// One event for one alert.
struct Job {
    notification: Arc<Notification>,
    time: Timestamp,
    sequence: u64,
}

/// The sending end of one alert's queue.
struct AlertQueue {
    alert: Arc<Alert>,
    jobs: Option<mpsc::Sender<Job>>,
    /// It ends when the queue is empty again.
    overflow: Arc<FaultObserver>,
}

/// The receiving end, on its way to the thread.
type NewQueue = (Arc<Alert>, mpsc::Receiver<Job>, Arc<FaultObserver>);

/// The configured alerts.
pub(super) struct Alerts {
    own: String,
    node_ids: Vec<(String, u8)>,
    queues: Vec<AlertQueue>,
    thread: Option<mpsc::Sender<NewQueue>>,
    sequence: u64,
}

impl Alerts {
    pub(super) fn new(config: &Config) -> Self {
        let own = config.own().name().to_owned();
        let mut alerts = Self { own, node_ids: Vec::new(), queues: Vec::new(), thread: None, sequence: 0 };
        alerts.set_nodes(config);
        alerts
    }

    /// A removed node keeps its entry, because events may still name it.
    pub(super) fn set_nodes(&mut self, config: &Config) {
        for node in config.nodes() {
            self.node_ids.retain(|(name, id)| name != node.name() && *id != node.id());
            self.node_ids.push((node.name().to_owned(), node.id()));
        }
    }

    /// An alert that has not changed keeps its queue. The others finish the events that wait for them.
    pub(super) fn configure(&mut self, alerts: Vec<Alert>) {
        self.queues.retain(|queue| alerts.contains(&queue.alert));
        for alert in alerts {
            if !self.queues.iter().any(|queue| *queue.alert == alert) {
                self.queues.push(AlertQueue { alert: Arc::new(alert), jobs: None, overflow: Arc::default() });
            }
        }
    }

    pub(super) fn raise(&mut self, record: &EventRecord, time: Timestamp) {
        if self.queues.is_empty() {
            return;
        }
        for notification in notifications(record, &self.own, &self.node_ids).into_iter().map(Arc::new) {
            self.sequence += 1;
            for queue in self.queues.iter_mut().filter(|it| it.alert.select.contains(&notification.class)) {
                let job = Job { notification: Arc::clone(&notification), time, sequence: self.sequence };
                if let Err(error) = queue.send(job, &mut self.thread) {
                    let dropped = Fault::new(FaultKind::AlertsDropped).about(&queue.alert.name);
                    queue.overflow.report(Some(dropped.with(error)));
                }
            }
        }
    }
}

impl AlertQueue {
    fn send(&mut self, job: Job, thread: &mut Option<mpsc::Sender<NewQueue>>) -> io::Result<()> {
        let jobs = match &self.jobs {
            Some(jobs) => jobs,
            None => {
                let thread = match thread {
                    Some(thread) => thread,
                    None => thread.insert(start_thread()?),
                };
                let (jobs, queue) = mpsc::channel(WAITING_MAX);
                let sent = thread.try_send((Arc::clone(&self.alert), queue, Arc::clone(&self.overflow)));
                sent.map_err(|_| io::Error::other("the alert thread does not respond"))?;
                self.jobs.insert(jobs)
            }
        };
        jobs.try_send(job)
            .map_err(|_| io::Error::other(format!("{WAITING_MAX} events are already queued for the script")))
    }
}

fn start_thread() -> io::Result<mpsc::Sender<NewQueue>> {
    let (sender, mut queues) = mpsc::channel::<NewQueue>(ALERTS_MAX);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(2).build()?;
    let accept = async move {
        while let Some((alert, jobs, overflow)) = queues.recv().await {
            spawn_local(serve(alert, jobs, overflow));
        }
    };
    let run = move || LocalSet::new().block_on(&runtime, accept);
    std::thread::Builder::new().name("ringbeat-alerts".to_owned()).spawn(run)?;
    Ok(sender)
}

async fn serve(alert: Arc<Alert>, mut jobs: mpsc::Receiver<Job>, overflow: Arc<FaultObserver>) {
    let places = Arc::new(Semaphore::new(RUNNING_MAX));
    // By recipient, so that one whose runs succeed does not hide another. They end with the alert.
    let results: Vec<Arc<FaultObserver>> =
        (0..alert.recipients.len().max(1)).map(|_| Arc::default()).collect();
    let recipients: Vec<Option<&str>> = match &alert.recipients[..] {
        [] => vec![None],
        recipients => recipients.iter().map(|recipient| Some(recipient.as_str())).collect(),
    };
    while let Some(job) = jobs.recv().await {
        if jobs.is_empty() {
            overflow.report(None);
        }
        for (recipient, result) in recipients.iter().zip(&results) {
            let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
            let script = Script {
                path: alert.path.clone(),
                arguments: Vec::new(),
                environment: job.notification.environment(&alert, *recipient, job.time, job.sequence),
                user: alert.user.clone(),
                group: None,
                timeout: Duration::from_millis(alert.timeout_ms),
            };
            let (alert, result) = (Arc::clone(&alert), Arc::clone(result));
            spawn_local(async move {
                let error = script.run().await.err();
                if let Some(error) = &error {
                    tracing::warn!(alert = alert.name, path = alert.path, "the alert script failed: {error}");
                }
                result.report(
                    error.map(|error| Fault::new(FaultKind::AlertFailing).about(&alert.name).with(error)),
                );
                drop(place);
            });
        }
    }
}
