//! Publishes one cluster snapshot to all monitoring clients.
//!
//! The main loop and the failover thread only copy values. Planning and encoding run here, once per snapshot however many
//! clients read it. Without clients no snapshot is taken, and while nothing changes only its measurements are renewed.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ringbeat_admin::readiness::ReadinessCache;
use ringbeat_admin::snapshot::reuse::{self, NodeBasis};
use ringbeat_admin::snapshot::{self, EventCounter, NodeSample, SnapshotInputs};
use ringbeat_admin::stored;
use ringbeat_cluster::state::Place;
use ringbeat_control::{
    ClusterSnapshot, ErrorReply, EventRecord, RESPONSE_BYTES_MAX, Response, WaitCondition, code, encode,
};
use ringbeat_failover_node::report::FailoverSample;
use ringbeat_policy::desired::{Desired, Notes};
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::control::state;
use crate::messages::{FailoverDoor, FailoverMessage};
use crate::messages::{StateDoor, StateNow};
use crate::sys::clock::wall_ns;

/// How long a snapshot is reused if no event arrives.
const MAX_AGE: Duration = Duration::from_secs(1);
/// Time alone can change a cluster at rest, as when a failure expires, and nothing announces that unless an action follows. So a
/// snapshot is built anew after this multiple of its build time, or after `REBUILD_MAX`.
const REBUILD_FACTOR: u32 = 1000;
const REBUILD_MAX: Duration = Duration::from_secs(30);
/// The delay between an event and the snapshot that shows it. Most failovers finish within it, so sampling does not slow them.
const SETTLE: Duration = Duration::from_millis(100);
/// The pause after a snapshot is at least this multiple of its build time, which bounds the CPU share in a large cluster.
const PAUSE_FACTOR: u32 = 4;
/// The longest such pause. Clients time out after 5 s.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long the main loop and the failover thread have to answer.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// More than the control socket and HTTP have connections.
const QUEUE_MAX: usize = 128;

/// A snapshot, shared by all its readers.
#[derive(Debug)]
pub struct PublishedSnapshot {
    /// The snapshot.
    pub snapshot: Arc<ClusterSnapshot>,
    /// Rises when the cluster's state changes, and not for counters.
    pub revision: u64,
    /// Counts all snapshots.
    serial: u64,
    /// Its forecasts are those from before the last change.
    has_old_forecasts: bool,
    line: OnceLock<Vec<u8>>,
    metrics: OnceLock<Bytes>,
}

impl PublishedSnapshot {
    fn after(last: Option<&Self>, snapshot: ClusterSnapshot) -> Self {
        let (revision, serial) = last.map_or((0, 0), |last| {
            (last.revision + u64::from(snapshot::has_changed(&last.snapshot, &snapshot)), last.serial + 1)
        });
        Self {
            snapshot: Arc::new(snapshot),
            revision,
            serial,
            has_old_forecasts: false,
            line: OnceLock::new(),
            metrics: OnceLock::new(),
        }
    }

    /// The body of `/metrics`, encoded on first use.
    pub fn metrics(&self) -> Bytes {
        self.metrics.get_or_init(|| snapshot::metrics::encode(Arc::clone(&self.snapshot)).into()).clone()
    }

    /// The answer line for the control socket, encoded on first use.
    pub fn line(&self) -> &[u8] {
        self.line.get_or_init(|| {
            let fitting = |cluster: &ClusterSnapshot| {
                let mut line = serde_json::to_vec(&Response::Ok(cluster)).ok()?;
                line.push(b'\n');
                (line.len() <= RESPONSE_BYTES_MAX).then_some(line)
            };
            fitting(&self.snapshot).unwrap_or_else(|| {
                let mut smaller = ClusterSnapshot::clone(&self.snapshot);
                while snapshot::shrink(&mut smaller) {
                    if let Some(line) = fitting(&smaller) {
                        return line;
                    }
                }
                encode(&Response::Ok(smaller))
            })
        })
    }
}

type Answer = Result<Arc<PublishedSnapshot>, ErrorReply>;

struct Waiter {
    /// The serial of a snapshot that the client already has.
    after: Option<u64>,
    /// Forecasts take longer than all the rest, so a screen or a load balancer gets a change before them.
    needs_forecasts: bool,
    reply: oneshot::Sender<Answer>,
}

/// The clients' end of the publisher.
#[derive(Clone)]
pub struct SnapshotReader(mpsc::Sender<Waiter>);

impl SnapshotReader {
    /// A snapshot that reflects all events so far and is about a second old at most.
    ///
    /// # Errors
    /// The main loop or the failover thread does not answer.
    pub async fn current(&self) -> Answer {
        self.wait(None, true).await
    }

    /// The same for a client that reads neither `readiness` nor the problems, which may be older.
    ///
    /// # Errors
    /// The main loop or the failover thread does not answer.
    pub async fn current_state(&self) -> Answer {
        self.wait(None, false).await
    }

    /// The snapshot after `previous`. It is taken after the next change, or when `previous` has expired.
    ///
    /// # Errors
    /// The main loop or the failover thread does not answer.
    pub async fn next(&self, previous: &PublishedSnapshot) -> Answer {
        self.wait(Some(previous.serial), false).await
    }

    async fn wait(&self, after: Option<u64>, needs_forecasts: bool) -> Answer {
        let (reply, answered) = oneshot::channel();
        // A failed send drops `reply`, which is reported below.
        let _ = self.0.send(Waiter { after, needs_forecasts, reply }).await;
        answered.await.unwrap_or_else(|_| Err(ErrorReply::new(code::INTERNAL, "the daemon is stopping")))
    }
}

/// The publisher's end, before it runs.
pub struct SnapshotQueue(mpsc::Receiver<Waiter>);

/// Creates both ends.
pub fn channel() -> (SnapshotReader, SnapshotQueue) {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    (SnapshotReader(sender), SnapshotQueue(receiver))
}

/// What the last snapshot was built from. While that stays, the next one is a copy with new measurements.
struct Basis {
    node: NodeBasis,
    /// The failover thread's.
    revision: u64,
    until: Instant,
}

/// Takes snapshots on demand.
pub struct SnapshotPublisher {
    events: broadcast::Receiver<Arc<EventRecord>>,
    state: StateDoor,
    failover: FailoverDoor,
    counter: EventCounter,
    last: Option<Arc<PublishedSnapshot>>,
    /// None after an event, and while the cluster is not at rest.
    basis: Option<Basis>,
    /// Gets the failover thread's first change after `last`. Many changes have no event, such as those of attributes.
    change: Option<oneshot::Receiver<Result<u64, ErrorReply>>>,
    /// The committed version that `last` shows.
    version: Option<Place>,
    /// When `last` stops being current.
    expires: Instant,
    /// No snapshot is taken before this.
    not_before: Instant,
    unconfirmed: Option<(Place, Option<Arc<Desired>>)>,
    readiness: ReadinessCache,
}

impl SnapshotPublisher {
    /// A publisher that counts the events from `events` on.
    pub fn new(
        events: broadcast::Receiver<Arc<EventRecord>>,
        state: StateDoor,
        failover: FailoverDoor,
    ) -> Self {
        let (now, counter) = (Instant::now(), EventCounter::default());
        Self {
            events,
            state,
            failover,
            counter,
            last: None,
            basis: None,
            change: None,
            version: None,
            expires: now,
            not_before: now,
            unconfirmed: None,
            readiness: ReadinessCache::default(),
        }
    }

    /// Serves `queue` until the daemon stops. `sample` asks the main loop for its values.
    pub async fn run<F>(mut self, SnapshotQueue(mut queue): SnapshotQueue, sample: impl Fn() -> F)
    where
        F: Future<Output = Result<NodeSample, ErrorReply>>,
    {
        let mut waiters: Vec<Waiter> = Vec::new();
        // Set during a burst of events. The channel is not awaited then, so the main loop wakes this thread once per burst.
        let mut settled: Option<Instant> = None;
        loop {
            let due = self.expires.max(self.not_before);
            tokio::select! {
                biased;
                event = self.events.recv(), if settled.is_none() => {
                    match event {
                        Ok(event) => self.counter.count(&event),
                        Err(RecvError::Lagged(missed)) => self.counter.miss(missed),
                        Err(RecvError::Closed) => return,
                    }
                    settled = Some(self.outdate());
                }
                Some(_) = async { Some(self.change.as_mut()?.await) } => settled = Some(self.outdate()),
                () = sleep_until(settled.unwrap_or(due)), if settled.is_some() || !waiters.is_empty() => {
                    settled = None;
                    self.count_events();
                    waiters.retain(|waiter| !waiter.reply.is_closed());
                    if !waiters.is_empty() && due <= Instant::now() {
                        self.readiness.may_defer = !waiters.iter().any(|waiter| waiter.needs_forecasts);
                        let answer = self.take(sample()).await;
                        waiters.drain(..).for_each(|waiter| drop(waiter.reply.send(answer.clone())));
                    }
                }
                waiter = queue.recv() => {
                    let Some(waiter) = waiter else { return };
                    let lacks_forecasts = waiter.needs_forecasts && self.last.as_ref().is_some_and(|last| last.has_old_forecasts);
                    if lacks_forecasts || self.state.now().committed.map(|entry| entry.version) != self.version {
                        self.expires = self.expires.min(Instant::now());
                    }
                    // A follower that has missed a snapshot gets it even if it has expired.
                    let is_usable = |last: &&Arc<PublishedSnapshot>| {
                        waiter.after.map_or(Instant::now() < self.expires, |serial| serial != last.serial)
                    };
                    match self.last.as_ref().filter(is_usable) {
                        Some(last) => drop(waiter.reply.send(Ok(Arc::clone(last)))),
                        None => waiters.push(waiter),
                    }
                }
            }
        }
    }

    /// Expires the last snapshot, and returns when the change will have settled.
    fn outdate(&mut self) -> Instant {
        (self.expires, self.basis, self.change) = (Instant::now(), None, None);
        self.not_before = self.not_before.max(self.expires + SETTLE);
        self.expires + SETTLE
    }

    fn count_events(&mut self) {
        loop {
            match self.events.try_recv() {
                Ok(event) => self.counter.count(&event),
                Err(TryRecvError::Lagged(missed)) => self.counter.miss(missed),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
            self.basis = None;
        }
    }

    async fn take(&mut self, sample: impl Future<Output = Result<NodeSample, ErrorReply>>) -> Answer {
        let start = Instant::now();
        let answer = self.build(sample).await;
        let (now, pause) = (Instant::now(), (start.elapsed() * PAUSE_FACTOR).clamp(SETTLE, PAUSE_MAX));
        self.not_before = now + pause;
        if let Ok(published) = &answer {
            (self.last, self.expires) = (Some(Arc::clone(published)), now + MAX_AGE);
        }
        answer
    }

    async fn build(&mut self, sample: impl Future<Output = Result<NodeSample, ErrorReply>>) -> Answer {
        let began = Instant::now();
        let deadline = began + SAMPLE_TIMEOUT;
        let silent =
            |thread| ErrorReply::new(code::INTERNAL, format!("the daemon's {thread} does not answer"));
        let mut node = timeout_at(deadline, sample).await.map_err(|_| silent("main loop"))??;
        // Before the failover thread's sample, so that a change in between causes another snapshot.
        let revision = timeout_at(deadline, self.failover.wait(WaitCondition::Change { after: None })).await;
        let revision: u64 = revision.map_err(|_| silent("failover thread"))??;
        if self.change.is_none() {
            let (reply, change) = oneshot::channel();
            let until = WaitCondition::Change { after: Some(revision) };
            self.failover.tell(FailoverMessage::Wait { until, reply });
            self.change = Some(change);
        }
        let node_basis = NodeBasis::of(&node, &state::summary(&self.state.now()));
        self.basis
            .take_if(|basis| basis.revision != revision || basis.until <= began || basis.node != node_basis);
        if let Some(last) = self.last.as_deref().filter(|_| self.basis.is_some()) {
            let snapshot = reuse::renew(&last.snapshot, node, wall_ns() / 1_000_000);
            return Ok(Arc::new(PublishedSnapshot::after(Some(last), snapshot)));
        }

        let failover = timeout_at(deadline, self.failover.sample()).await;
        let FailoverSample { report, fencing_error, desired, status, facts, operations } =
            failover.ok().flatten().ok_or_else(|| silent("failover thread"))?;
        node.operations.extend(operations);
        let state = self.state.now();
        self.version = state.committed.as_ref().map(|entry| entry.version);
        let is_witness = node.quorum.nodes.iter().any(|it| it.id == node.status.node_id && it.witness);
        let (counter, last, mut unconfirmed) =
            (self.counter.clone(), self.last.clone(), self.unconfirmed.take());
        let mut readiness = std::mem::take(&mut self.readiness);
        let built = tokio::task::spawn_blocking(move || {
            let desired = match desired {
                _ if is_witness => None,
                None => read_unconfirmed(&state, &mut unconfirmed),
                Some(desired) => {
                    unconfirmed = None;
                    Some(desired)
                }
            };
            let inputs = SnapshotInputs {
                time_ms: wall_ns() / 1_000_000,
                node,
                store: state::summary(&state),
                report,
                fencing_error,
                desired: desired.as_deref(),
                status,
                events: counter,
                facts,
            };
            let snapshot = snapshot::build(inputs, &mut readiness);
            let has_old_forecasts: bool = !snapshot.readiness.is_empty() && readiness.has_deferred();
            let published = PublishedSnapshot {
                has_old_forecasts,
                ..PublishedSnapshot::after(last.as_deref(), snapshot)
            };
            (published, unconfirmed, readiness)
        });
        let (published, unconfirmed, readiness) =
            built.await.map_err(|error| ErrorReply::new(code::INTERNAL, error.to_string()))?;
        if reuse::is_at_rest(&published.snapshot) && !readiness.is_behind() && !published.has_old_forecasts {
            let until = began + (began.elapsed() * REBUILD_FACTOR).min(REBUILD_MAX);
            self.basis = Some(Basis { node: node_basis, revision, until });
        }
        (self.unconfirmed, self.readiness) = (unconfirmed, readiness);
        Ok(Arc::new(published))
    }
}

/// The newest configuration on this node's disk. After a start without quorum the failover thread has none yet.
fn read_unconfirmed(
    state: &StateNow,
    cache: &mut Option<(Place, Option<Arc<Desired>>)>,
) -> Option<Arc<Desired>> {
    let entry = state.history.head()?;
    if cache.as_ref().is_none_or(|(version, _)| *version != entry.version) {
        let desired = stored::parse(Notes::split(&entry.change.text()).0).ok();
        *cache = Some((entry.version, desired.map(Arc::new)));
    }
    cache.as_ref()?.1.clone()
}
