//! The thread that writes the event log. A disk that is full or hangs costs events of the log, and nothing else.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use ringbeat_admin::event_log::{self, FILE_BYTES_MAX, LogWriter};
use ringbeat_control::{EventLogReport, EventRecord};
use ringbeat_health::{Fault, FaultKind};

use crate::faults::FaultObserver;

/// Events are synced this long after they were written, so that the sync does not compete with the failover they describe.
const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The log leaves so many bytes of the file system to the cluster's state.
const FREE_BYTES_MIN: u64 = 8 << 20;
/// Between two attempts to open a log that cannot be written.
const RETRY: Duration = Duration::from_secs(1);
/// The daemon's memory is locked, stacks included.
const STACK_BYTES: usize = 64 << 10;

/// How far the thread has got.
#[derive(Default)]
pub(crate) struct LogProgress {
    last_seq: AtomicU64,
    lost: AtomicU64,
    error: Mutex<Option<String>>,
    fault: FaultObserver,
}

impl LogProgress {
    /// The number of the last event that was written or given up.
    pub(crate) fn last_seq(&self) -> u64 {
        self.last_seq.load(Ordering::Acquire)
    }

    /// Logs changes only: a full disk gets one warning, not one for each event.
    fn set_error(&self, directory: &Path, error: Option<String>) {
        let mut known = self.error.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = directory.display();
        match (&*known, &error) {
            (None, Some(error)) => tracing::warn!(%directory, "cannot write the event log: {error}"),
            (Some(_), None) => tracing::info!(%directory, "writing to the event log has resumed"),
            _ => {}
        }
        self.fault.report(
            error.iter().map(|error| Fault::new(FaultKind::EventLogFailing).about(&directory).with(error)),
        );
        *known = error;
    }
}

/// The handle of the thread.
pub(super) struct EventLog {
    directory: PathBuf,
    queue: mpsc::SyncSender<Arc<EventRecord>>,
    progress: Arc<LogProgress>,
}

impl EventLog {
    pub(super) fn start(state: &Path, queue_max: usize) -> io::Result<Self> {
        let (queue, events) = mpsc::sync_channel(queue_max);
        let log = Self { directory: event_log::directory(state), queue, progress: Arc::default() };
        let mut file = LogFile { directory: log.directory.clone(), writer: None, retry_at: Instant::now() };
        let progress = log.progress();
        let thread = std::thread::Builder::new().name("ringbeat-events".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || file.serve(&events, &progress))?;
        Ok(log)
    }

    pub(super) fn progress(&self) -> Arc<LogProgress> {
        Arc::clone(&self.progress)
    }

    pub(super) fn append(&self, record: Arc<EventRecord>) {
        if self.queue.try_send(record).is_err() {
            self.progress.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn report(&self) -> EventLogReport {
        EventLogReport {
            directory: self.directory.clone(),
            lost: self.progress.lost.load(Ordering::Relaxed),
            error: self.progress.error.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }
}

struct LogFile {
    directory: PathBuf,
    writer: Option<LogWriter>,
    retry_at: Instant,
}

impl LogFile {
    fn serve(&mut self, events: &mpsc::Receiver<Arc<EventRecord>>, progress: &LogProgress) {
        let mut sync_at: Option<Instant> = None;
        loop {
            let wait = sync_at.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
            match events.recv_timeout(wait) {
                Ok(record) => {
                    if self.write(&record, progress) {
                        sync_at.get_or_insert_with(|| Instant::now() + SYNC_DELAY);
                    } else {
                        progress.lost.fetch_add(1, Ordering::Relaxed);
                    }
                    progress.last_seq.store(record.seq, Ordering::Release);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if sync_at.take_if(|at| *at <= Instant::now()).is_some()
                // Closed until the next event, so that a log which was deleted meanwhile is created again.
                && let Some(Err(error)) = self.writer.take().map(|writer| writer.sync())
            {
                progress.set_error(&self.directory, Some(error.to_string()));
            }
        }
    }

    fn write(&mut self, record: &EventRecord, progress: &LogProgress) -> bool {
        if self.writer.is_none() && Instant::now() < self.retry_at {
            return false;
        }
        let writer = self.writer.take().map_or_else(|| self.open(), Ok);
        let written = writer.and_then(|mut writer| writer.append(record).map(|()| writer));
        progress.set_error(&self.directory, written.as_ref().err().map(ToString::to_string));
        self.writer = written.ok();
        if self.writer.is_none() {
            self.retry_at = Instant::now() + RETRY;
        }
        self.writer.is_some()
    }

    fn open(&self) -> io::Result<LogWriter> {
        let space = rustix::fs::statvfs(self.directory.parent().unwrap_or(&self.directory))?;
        // Some file systems report no size at all.
        if space.f_blocks > 0 && space.f_bfree.saturating_mul(space.f_frsize) < FREE_BYTES_MIN {
            return Err(io::Error::other(format!(
                "less than {} MiB is free on its file system",
                FREE_BYTES_MIN >> 20
            )));
        }
        LogWriter::open(&self.directory, FILE_BYTES_MAX)
    }
}
