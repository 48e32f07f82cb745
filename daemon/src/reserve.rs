//! What this node may have said of views and promised of leases, on disk ahead of need.
//!
//! Two numbers: a ceiling of view epochs, below which any may have been announced, and the longest lease that was ever
//! promised for. A daemon that starts announces only epochs above the ceiling that it finds, and one that finds no
//! pinned promises waits until the longest of them has run out. A thread of its own writes, so no disk stands in the
//! way of a failover.
//!
//! A clean stop waits its promises out and leaves a note that names the boot: the next start need not wait.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_mailbox::{LOSSLESS, Sender, Wake, mailbox};
use thiserror::Error;

use crate::persist::{BOOT_ID, StateFile};

/// Between two tries of a disk that refuses.
const AGAIN: Duration = Duration::from_millis(500);

/// Why what was reserved cannot be known.
#[derive(Debug, Error)]
pub enum ReserveError {
    /// The state folder or file is not usable.
    #[error("{path}: {source}")]
    Disk {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The file holds something else.
    #[error(
        "{path} is damaged: expected an epoch limit and a lease length, found {found:?}; read the epoch \
         with `ringbeat status` on another node and write a greater one and {LEASE_MAX_NS} to the file, or \
         remove the file if this node is new"
    )]
    Spoiled {
        /// Which.
        path: PathBuf,
        /// What it holds, its beginning.
        found: String,
    },
}

/// What is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reserved {
    /// Any epoch up to this may have been announced.
    pub ceiling: u64,
    /// The longest lease that was promised for, in ns.
    pub lease_ns: u64,
}

/// What the thread is to write.
enum Wish {
    Ceiling(u64),
    Lease(u64),
    File { path: PathBuf, text: String },
}

/// The file, and the thread that writes it.
pub struct Reserve {
    wanted: Sender<Wish>,
    durable: Arc<AtomicU64>,
    /// Files that were asked for, and that are written.
    files: AtomicU64,
    written: Arc<AtomicU64>,
    found: Reserved,
}

impl Reserve {
    /// Reads what former daemons reserved, and makes `lease_ns` durable before anything is promised for it. `wake` is
    /// written when a wish has come true.
    pub fn open(state: &Path, lease_ns: u64, wake: Wake) -> Result<Self, ReserveError> {
        let path = state.join("views");
        let disk = |source| ReserveError::Disk { path: path.clone(), source };
        let found = read(&path)?.unwrap_or(Reserved { ceiling: 0, lease_ns: 0 });
        let lease_ns = found.lease_ns.max(lease_ns);
        if found.lease_ns != lease_ns {
            StateFile::durable(&path).write(&text(Reserved { lease_ns, ..found })).map_err(disk)?;
        }
        let (wanted, mut wishes) = mailbox(LOSSLESS, None);
        let durable = Arc::new(AtomicU64::new(found.ceiling));
        let told = Arc::clone(&durable);
        let written = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&written);
        let failed = path.clone();
        let run = move || {
            let mut on_disk = Reserved { lease_ns, ..found };
            while let Some(first) = wishes.blocking_recv() {
                let (mut next, mut files) = (on_disk, Vec::new());
                for wish in std::iter::once(first).chain(std::iter::from_fn(|| wishes.take())) {
                    match wish {
                        Wish::Ceiling(wish) => next.ceiling = wish.max(next.ceiling),
                        Wish::Lease(wish) => next.lease_ns = wish.max(next.lease_ns),
                        Wish::File { path, text } => files.push((path, text)),
                    }
                }
                // Epochs first: a view may wait for them.
                if std::mem::replace(&mut on_disk, next) != next {
                    persist(&path, &text(next));
                    told.store(next.ceiling, Ordering::Release);
                }
                for (path, text) in files {
                    persist(&path, &text);
                    counted.fetch_add(1, Ordering::Release);
                }
                wake.signal();
            }
        };
        let named = std::thread::Builder::new().name("ringbeat-disk".to_owned());
        named.spawn(run).map_err(|source| ReserveError::Disk { path: failed, source })?;
        Ok(Self { wanted, durable, files: AtomicU64::new(0), written, found })
    }

    /// What former daemons left.
    pub const fn found(&self) -> Reserved {
        self.found
    }

    /// Wants this ceiling.
    pub fn want(&self, ceiling: u64) {
        // The thread lives as long as the process.
        self.wanted.send(Wish::Ceiling(ceiling));
    }

    /// Records a lease length if it is the longest so far. It is durable before any later [`Self::write`] is.
    pub fn want_lease(&self, lease_ns: u64) {
        self.wanted.send(Wish::Lease(lease_ns));
    }

    /// Has another file of the state folder written, whole, in a while; gives a number for [`Self::is_written`].
    pub fn write(&self, path: PathBuf, text: String) -> u64 {
        self.wanted.send(Wish::File { path, text });
        self.files.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Whether the file that was given this number is durable.
    pub fn is_written(&self, number: u64) -> bool {
        self.written.load(Ordering::Acquire) >= number
    }

    /// The ceiling that is durable now.
    pub fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }
}

/// Writes until it is written.
fn persist(path: &Path, text: &str) {
    while let Err(error) = StateFile::durable(path).write(text) {
        tracing::error!(path = %path.display(), %error, "cannot write a state file; retrying (check the disk)");
        std::thread::sleep(AGAIN);
    }
}

fn text(reserved: Reserved) -> String {
    format!("{} {}\n", reserved.ceiling, reserved.lease_ns)
}

pub(crate) fn read(path: &Path) -> Result<Option<Reserved>, ReserveError> {
    let disk = |source| ReserveError::Disk { path: path.to_owned(), source };
    let Some(text) = StateFile::durable(path).read().map_err(disk)? else { return Ok(None) };
    let mut numbers = text.split_whitespace().map(str::parse::<u64>);
    match (numbers.next(), numbers.next(), numbers.next()) {
        (Some(Ok(ceiling)), Some(Ok(lease_ns)), None) if lease_ns <= LEASE_MAX_NS => {
            Ok(Some(Reserved { ceiling, lease_ns }))
        }
        _ => {
            let found = text.chars().take(40).collect();
            Err(ReserveError::Spoiled { path: path.to_owned(), found })
        }
    }
}

/// Notes that every promise of this node has run out, until the next boot.
pub fn note_clean(note: &Path) -> io::Result<()> {
    StateFile::volatile(note).write(&fs::read_to_string(BOOT_ID)?)
}

/// Whether the last daemon noted so since this machine booted; the note is gone afterwards, before anything is promised.
pub fn take_clean(note: &Path) -> bool {
    let note = StateFile::volatile(note);
    let noted = note.text();
    note.remove() && fs::read_to_string(BOOT_ID).is_ok_and(|boot| boot == noted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(state: &Path, lease_ns: u64) -> Result<(Reserve, Wake), ReserveError> {
        let wake = Wake::new().expect("an eventfd");
        Reserve::open(state, lease_ns, wake.clone()).map(|reserve| (reserve, wake))
    }

    #[test]
    fn what_was_reserved_is_found_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let (reserve, wake) = open(folder.path(), 5_000_000).expect("new");
        assert_eq!(reserve.found(), Reserved { ceiling: 0, lease_ns: 0 });
        reserve.want(4096);
        wake.wait(Duration::from_secs(60));
        assert_eq!(reserve.durable(), 4096);
        let path = folder.path().join("other");
        let number = reserve.write(path.clone(), "text".to_owned());
        wake.wait(Duration::from_secs(60));
        assert!(reserve.is_written(number) && !reserve.is_written(number + 1) && path.exists());
        let (again, _) = open(folder.path(), 1_000_000).expect("again");
        assert_eq!(again.found(), Reserved { ceiling: 4096, lease_ns: 5_000_000 }, "the longest lease stays");
    }

    #[test]
    fn a_spoiled_file_is_refused_and_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        for spoiled in ["", "7", "7 x", "7 8 9", "7 99999999999999"] {
            fs::write(folder.path().join("views"), spoiled).expect("written");
            assert!(matches!(open(folder.path(), 5), Err(ReserveError::Spoiled { .. })), "{spoiled}");
        }
    }

    #[test]
    fn a_note_counts_once_and_for_this_boot_only() {
        let folder = tempfile::tempdir().expect("a folder");
        let note = folder.path().join("clean");
        assert!(!take_clean(&note));
        note_clean(&note).expect("noted");
        assert!(take_clean(&note));
        assert!(!take_clean(&note));
        fs::write(&note, "another boot\n").expect("written");
        assert!(!take_clean(&note));
    }
}
