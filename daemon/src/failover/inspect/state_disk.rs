//! Tests for `ringbeat doctor` whether the state directory can be written. The periodic test may be some seconds old.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use ringbeat_admin::doctor::{Finding, Health, STATE_DISK};

/// Less than the time for which the asking node waits.
const TIMEOUT: Duration = Duration::from_secs(3);
/// On a hung disk each test leaves its thread behind.
const RUNNING_MAX: usize = 8;
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// A write in progress.
pub(super) struct DiskProbe {
    directory: PathBuf,
    began: Instant,
    result: Receiver<io::Result<()>>,
}

impl DiskProbe {
    pub(super) fn start(directory: PathBuf) -> Self {
        let ((done, result), path) = (channel(), directory.clone());
        let failed = done.clone();
        let test = move || {
            RUNNING.fetch_add(1, Ordering::Relaxed);
            let _ = done.send(crate::disk::persist::test_write(&path));
            RUNNING.fetch_sub(1, Ordering::Relaxed);
        };
        let thread = std::thread::Builder::new().name("ringbeat-doctor".to_owned()).stack_size(64 << 10);
        if RUNNING.load(Ordering::Relaxed) < RUNNING_MAX
            && let Err(error) = thread.spawn(test)
        {
            let _ = failed.send(Err(error));
        }
        Self { directory, began: Instant::now(), result }
    }

    /// None if the write has succeeded in time.
    pub(super) fn finding(self) -> Option<Finding> {
        let repair = "read `dmesg`, and repair the disk or its file system";
        let (found, advice) = match self.result.recv_timeout(TIMEOUT.saturating_sub(self.began.elapsed())) {
            Ok(Ok(())) => return None,
            Ok(Err(error)) => match error.kind() {
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                    ("is full".to_owned(), "free space there")
                }
                ErrorKind::ReadOnlyFilesystem => ("is read-only".to_owned(), repair),
                _ => (format!("cannot be written: {error}"), repair),
            },
            Err(_) => (format!("hangs: a write did not finish within {TIMEOUT:?}"), repair),
        };
        Some(Finding::new(STATE_DISK, Health::Bad, format!("{} {found}", self.directory.display()), advice))
    }
}
