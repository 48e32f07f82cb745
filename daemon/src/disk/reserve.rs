//! What this node may have said of views and promised of leases, on disk ahead of need.
//!
//! Two numbers: a ceiling of view epochs, below which any may have been announced, and the longest lease that was ever
//! promised for. A daemon that starts announces only epochs above the ceiling that it finds, and one that finds no
//! pinned promises waits until the longest of them has run out. A thread of its own writes, so no disk stands in the
//! way of a failover.
//!
//! A clean stop waits its promises out and leaves a note that names the boot: the next start need not wait.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_mailbox::{LOSSLESS, Mailbox, RecvTimeoutError, Sender, Wake, mailbox};
use thiserror::Error;

use crate::configuration::start_watch::StartWatch;
use crate::disk::persist::{BOOT_ID, SpaceWatch, StateFile};

/// Between two tries of a disk that refuses.
const AGAIN: Duration = Duration::from_millis(500);
/// Between two checks of the free space.
const WATCH_INTERVAL: Duration = Duration::from_nanos(ringbeat_health::watch::REPORT_INTERVAL_NS);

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
    Watch(SpaceWatch),
    WatchStart(StartWatch),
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
        let path = state.join(DurableFile::Views.name());
        let disk = |source| ReserveError::Disk { path: path.clone(), source };
        let found = read(&path)?.unwrap_or(Reserved { ceiling: 0, lease_ns: 0 });
        let lease_ns = found.lease_ns.max(lease_ns);
        if found.lease_ns != lease_ns {
            StateFile::durable(&path).write(&text(Reserved { lease_ns, ..found })).map_err(disk)?;
        }
        let (wanted, wishes) = mailbox(LOSSLESS, None);
        let durable = Arc::new(AtomicU64::new(found.ceiling));
        let written = Arc::new(AtomicU64::new(0));
        let on_disk = Reserved { lease_ns, ..found };
        let writer = DiskWriter {
            path: path.clone(),
            on_disk,
            next: on_disk,
            files: VecDeque::new(),
            absent: None,
            durable: Arc::clone(&durable),
            written: Arc::clone(&written),
            wake,
        };
        let named = std::thread::Builder::new().name("ringbeat-disk".to_owned());
        named.spawn(move || writer.run(wishes)).map_err(disk)?;
        Ok(Self { wanted, durable, files: AtomicU64::new(0), written, found })
    }

    /// Has the thread run this check now, and then between its writes.
    pub(crate) fn watch(&self, watch: SpaceWatch) {
        self.wanted.send(Wish::Watch(watch));
    }

    /// The same for the inputs of the next start.
    pub(crate) fn watch_start(&self, watch: StartWatch) {
        self.wanted.send(Wish::WatchStart(watch));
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

/// The thread's state.
struct DiskWriter {
    path: PathBuf,
    on_disk: Reserved,
    next: Reserved,
    /// They become durable in this order.
    files: VecDeque<(PathBuf, String)>,
    /// A failed write of `absent`. Its length has no bound and nothing waits for it, so it holds up no other file.
    absent: Option<(PathBuf, String)>,
    durable: Arc<AtomicU64>,
    written: Arc<AtomicU64>,
    wake: Wake,
}

impl DiskWriter {
    fn run(mut self, mut wishes: Mailbox<Wish>) {
        let (mut watch, mut start_watch, mut check_at) = (None, None, Instant::now());
        loop {
            let first = match wishes.recv_timeout(if self.is_behind() { AGAIN } else { WATCH_INTERVAL }) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            for wish in first.into_iter().chain(std::iter::from_fn(|| wishes.take())) {
                match wish {
                    Wish::Ceiling(wish) => self.next.ceiling = wish.max(self.next.ceiling),
                    Wish::Lease(wish) => self.next.lease_ns = wish.max(self.next.lease_ns),
                    Wish::File { path, text } => self.files.push_back((path, text)),
                    Wish::Watch(wish) => watch = Some(wish),
                    Wish::WatchStart(wish) => start_watch = Some(wish),
                }
            }
            if self.is_behind() {
                self.write();
                self.wake.signal();
            }
            if let Some(watch) = watch.as_mut().filter(|_| Instant::now() >= check_at) {
                check_at = Instant::now() + WATCH_INTERVAL;
                watch.check();
                if let Some(start_watch) = &mut start_watch {
                    start_watch.check();
                }
            }
        }
    }

    fn is_behind(&self) -> bool {
        self.on_disk != self.next || !self.files.is_empty() || self.absent.is_some()
    }

    /// Writes as much as the disk takes.
    fn write(&mut self) {
        // Epochs first: a view may wait for them.
        if self.on_disk != self.next {
            if !persist(&self.path, &text(self.next)) {
                return;
            }
            self.on_disk = self.next;
            self.durable.store(self.next.ceiling, Ordering::Release);
        }
        self.absent.take_if(|(path, text)| persist(path, text));
        while let Some((path, text)) = self.files.pop_front() {
            let is_written = persist(&path, &text);
            if path.ends_with(DurableFile::Absent.name()) {
                self.absent = (!is_written).then_some((path, text));
            } else if !is_written {
                return self.files.push_front((path, text));
            }
            self.written.fetch_add(1, Ordering::Release);
        }
    }
}

/// Whether it is written.
fn persist(path: &Path, text: &str) -> bool {
    let written = StateFile::durable(path).write(text);
    if let Err(error) = &written {
        tracing::error!(path = %path.display(), %error, "cannot write a state file; retrying (check the disk)");
    }
    written.is_ok()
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
    fn a_file_that_cannot_be_written_holds_up_no_epoch() {
        let folder = tempfile::tempdir().expect("a folder");
        let (reserve, wake) = open(folder.path(), 5).expect("new");
        let until = |is_done: &dyn Fn() -> bool| {
            let began = Instant::now();
            while !is_done() {
                assert!(began.elapsed() < Duration::from_secs(60));
                wake.wait(AGAIN);
            }
        };
        let [_, recovery, quorum] = ["later/absent", "recovery", "later/quorum"]
            .map(|name| reserve.write(folder.path().join(name), "text".to_owned()));
        until(&|| reserve.is_written(recovery));
        reserve.want(4096);
        until(&|| reserve.durable() == 4096);
        assert!(!reserve.is_written(quorum));
        fs::create_dir(folder.path().join("later")).expect("created");
        until(&|| reserve.is_written(quorum) && folder.path().join("later/absent").exists());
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
