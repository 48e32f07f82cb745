//! Keeps the blocks of the store's file, so that the database can grow into them on a full disk.
//!
//! The database sees a length of its own, and the file never shrinks. At the next open the database takes the surplus as free
//! pages, as it does after a crash during a resize. So builds without this module read the file too.

use std::fs::{File, OpenOptions};
use std::io;
use std::ops::{Bound, Range};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

/// The database's smallest page, and so the smallest hole. It refuses a file that ends within one.
const PAGE_BYTES: usize = 4096;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// The file, and the part of it that the database uses.
#[derive(Debug)]
pub(crate) struct FileSpace {
    file: File,
    used: AtomicU64,
}

impl FileSpace {
    pub(crate) fn open(path: &Path) -> io::Result<(Arc<Self>, impl StorageBackend)> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let inner = FileBackend::new(file.try_clone()?);
        let space = Arc::new(Self { used: file.metadata()?.len().into(), file });
        Ok((Arc::clone(&space), ReservedBackend { inner, space }))
    }

    /// The length that the database has set.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Allocates the first `bytes` of the file. If that would take more than half of the free space, it takes half and fails.
    pub(crate) fn reserve(&self, bytes: u64) -> io::Result<()> {
        let (found, disk) = (self.file.metadata()?, fstatvfs(&self.file)?);
        let allocated = found.len().min(found.blocks() * 512);
        // A file system without a limit reports no blocks.
        if allocated >= bytes || disk.f_blocks == 0 {
            return Ok(());
        }
        let half = allocated.midpoint(disk.f_bfree.saturating_mul(disk.f_frsize));
        let length = bytes.min(half).next_multiple_of(PAGE_BYTES as u64);
        if length > allocated {
            // The length changes in one step, and only on success.
            fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, length)?;
            self.file.set_len(length.max(found.len()))?;
        }
        if length < bytes { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Writes zeros where zeros are read, and waits for the disk.
    pub(crate) fn fill_holes(&self, range: Range<u64>) -> io::Result<()> {
        self.zero_pages(range, |page| *page == ZEROS)?;
        self.file.sync_data()
    }

    fn zero_pages(&self, range: Range<u64>, applies: fn(&[u8; PAGE_BYTES]) -> bool) -> io::Result<()> {
        let mut page = ZEROS;
        for at in range.step_by(PAGE_BYTES) {
            self.file.read_exact_at(&mut page, at)?;
            if applies(&page) {
                self.file.write_all_at(&ZEROS, at)?;
            }
        }
        Ok(())
    }

    fn set_used(&self, bytes: u64) -> io::Result<()> {
        let length = self.file.metadata()?.len();
        // The database expects new pages to be empty.
        self.zero_pages(self.used()..bytes.min(length), |page| *page != ZEROS)?;
        if bytes > length {
            self.file.set_len(bytes)?;
        }
        self.used.store(bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// The database's own backend in all but the length.
#[derive(Debug)]
struct ReservedBackend {
    inner: FileBackend,
    space: Arc<FileSpace>,
}

impl StorageBackend for ReservedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.space.used())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.space.set_used(len)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if offset.saturating_add(out.len() as u64) > self.space.used() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.inner.read(offset, out)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.query_lock_range(start, end)
    }
}
