//! The cluster's state on this node's disk: what [`ringbeat_cluster::state::Replica`] wants stored, durable before
//! anybody is told so.
//!
//! A thread of its own writes, so nobody waits for the disk. What cannot be written is tried again until it is: the
//! node goes on without a vote in the state meanwhile, and [`Store::trouble`] says why. After each error the file is
//! opened anew, for what the system keeps of a failed write cannot be relied on. A record is whole, so it does not
//! matter what the file had before.
//!
//! Deliberately not here: what a record means. The format is in `file.rs`.

#![forbid(unsafe_code)]

mod error;
mod file;
mod space;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ringbeat_cluster::state::Record;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_mailbox::{LOSSLESS, Mailbox, RecvTimeoutError, Sender, mailbox};

pub use self::error::StoreError;
use self::file::StoreFile;

/// The file's name in the state folder.
pub const NAME: &str = DurableFile::Store.name();
/// Between two tries of a disk that refuses.
const AGAIN: Duration = Duration::from_millis(500);
/// Between two tries to reserve space.
const RESERVE_AGAIN: Duration = Duration::from_secs(2);

/// Without a record for so long the thread has time for the file itself.
const IDLE: Duration = Duration::from_millis(5);

/// What the thread is to write.
struct Order {
    record: Record,
    may_pack: bool,
}

/// What the thread tells.
#[derive(Default)]
struct Told {
    is_written: AtomicBool,
    durable_ns: AtomicU64,
    trouble: Mutex<Option<String>>,
}

/// The store, and the thread that writes it. The thread ends with it.
pub struct Store {
    orders: Sender<Order>,
    told: Arc<Told>,
    thread: JoinHandle<()>,
}

impl Store {
    /// Opens the store of a state folder, or makes a new one, and gives what it holds. Its thread calls `pace` before each write, for its
    /// own scheduling, and `wake` each time that there is something to be asked for. `clock` gives ns.
    ///
    /// The file gets `reserved_bytes` as soon as the disk has room, and keeps them.
    ///
    /// # Errors
    /// It cannot be read or written, or it is not one: the daemon should not start, for it may have had a vote.
    pub fn open(
        folder: &Path,
        reserved_bytes: u64,
        clock: fn() -> u64,
        pace: impl FnMut() + Send + 'static,
        wake: impl Fn() + Send + 'static,
    ) -> Result<(Self, Record), StoreError> {
        let path = folder.join(NAME);
        let (file, record) = StoreFile::open(&path)?;
        // The replica waits for each write before it asks for the next.
        let (orders, taken) = mailbox(LOSSLESS, None);
        let told = Arc::new(Told::default());
        let writer = Writer {
            path,
            file: Some(file),
            reserved_bytes,
            lacks_space: false,
            taken,
            told: Arc::clone(&told),
            wake,
        };
        let named = thread::Builder::new().name("ringbeat-store".to_owned());
        let thread = named.spawn(move || writer.run(clock, pace)).map_err(StoreError::Thread)?;
        Ok((Self { orders, told, thread }, record))
    }

    /// Has a record written. The next one is to wait until [`Store::take_written`] has said that this one is.
    ///
    /// With `may_pack` long changes are packed.
    pub fn write(&self, record: Record, may_pack: bool) {
        // The thread lives as long as this.
        self.orders.send(Order { record, may_pack });
    }

    /// Whether the record has become durable; says so once.
    pub fn take_written(&self) -> bool {
        self.told.is_written.swap(false, Ordering::AcqRel)
    }

    /// When a record last became durable, by the clock that it was opened with; none before the first.
    pub fn durable_ns(&self) -> Option<u64> {
        Some(self.told.durable_ns.load(Ordering::Relaxed)).filter(|at_ns| *at_ns > 0)
    }

    /// Why the record is not durable yet, if there is more to say than that a disk takes its time.
    pub fn trouble(&self) -> Option<String> {
        self.told.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Ends the thread, and waits until the file is closed. What has not been written by then never will be.
    ///
    /// # Errors
    /// The thread died of a fault of its own.
    pub fn close(self) -> io::Result<()> {
        drop(self.orders);
        self.thread.join().map_err(|_| io::Error::other("the store thread has died"))
    }
}

struct Writer<F> {
    path: PathBuf,
    /// None after an error.
    file: Option<StoreFile>,
    reserved_bytes: u64,
    /// The last try to reserve them has failed.
    lacks_space: bool,
    taken: Mailbox<Order>,
    told: Arc<Told>,
    wake: F,
}

impl<F: Fn()> Writer<F> {
    fn run(mut self, clock: fn() -> u64, mut pace: impl FnMut()) {
        self.reserve();
        while let Some(mut order) = self.next() {
            pace();
            while let Err(error) = self.write(&order) {
                self.tell(Some(error.to_string()));
                match self.taken.recv_timeout(AGAIN) {
                    Ok(later) => order = later,
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
            self.told.durable_ns.store(clock(), Ordering::Relaxed);
            self.tell(None);
            self.told.is_written.store(true, Ordering::Release);
            (self.wake)();
        }
    }

    /// Waits for a record, and makes room for it meanwhile; none: the store is closed.
    fn next(&mut self) -> Option<Order> {
        while let Some(file) = &mut self.file {
            match self.taken.recv_timeout(IDLE) {
                Err(RecvTimeoutError::Timeout) => {}
                taken => return taken.ok(),
            }
            match file.lay_out() {
                Ok(true) => {}
                Ok(false) => break,
                // Nothing is lost. If it lasts, the next record will tell of it.
                Err(_) => self.file = None,
            }
        }
        while self.lacks_space {
            self.reserve();
            match self.taken.recv_timeout(RESERVE_AGAIN) {
                Err(RecvTimeoutError::Timeout) => {}
                taken => return taken.ok(),
            }
        }
        self.taken.blocking_recv()
    }

    fn reserve(&mut self) {
        self.file = self.file.take().or_else(|| Some(StoreFile::open(&self.path).ok()?.0));
        let Some(file) = &self.file else { return };
        let reserved = file.space.reserve(self.reserved_bytes);
        let (path, mib) = (self.path.display(), self.reserved_bytes >> 20);
        match (&reserved, self.lacks_space) {
            (Err(error), false) => {
                tracing::warn!(%error, "cannot reserve {mib} MiB for {path}; it may not be writable on a full disk");
            }
            (Ok(()), true) => tracing::info!("{mib} MiB are now reserved for {path}"),
            _ => {}
        }
        self.lacks_space = reserved.is_err();
    }

    fn write(&mut self, order: &Order) -> Result<(), StoreError> {
        let mut file = match self.file.take() {
            Some(file) => file,
            None => StoreFile::open(&self.path)?.0,
        };
        file.write(&order.record, order.may_pack)?;
        self.file = Some(file);
        Ok(())
    }

    fn tell(&self, trouble: Option<String>) {
        let mut told = self.told.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        if *told == trouble {
            return;
        }
        match &trouble {
            Some(trouble) => tracing::error!("cannot write the configuration store: {trouble}"),
            None => tracing::info!("the configuration store is writable again"),
        }
        *told = trouble;
        drop(told);
        (self.wake)();
    }
}
