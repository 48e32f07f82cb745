//! Detects a full or failing disk, and keeps the space of the state files reserved.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use ringbeat_config::Config;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_failover_node::health::Obstacles;
use ringbeat_health::watch::WRITE_INTERVAL_NS;

use super::StateFile;
use crate::sys::clock::boot_ns;

/// A disk with less room is full, in bytes: a new state directory needs about as much.
const ROOM_BYTES_MIN: u64 = 2 << 20;
const INODES_MIN: u64 = 16;

/// Whether the file system of this directory has run out of blocks or inodes, or is about to.
pub(crate) fn is_full(directory: &Path) -> bool {
    // A total of 0 means that there is no limit.
    rustix::fs::statvfs(directory).is_ok_and(|disk| {
        disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < ROOM_BYTES_MIN
            || disk.f_files > 0 && disk.f_favail < INODES_MIN
    })
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// The repeated check of the state directory and the runtime directory.
pub(crate) struct SpaceWatch {
    state: PathBuf,
    runtime: Option<PathBuf>,
    full: Vec<PathBuf>,
    has_warned: bool,
    /// When the next test write is due.
    write_at_ns: u64,
    report: Box<dyn Fn(Obstacles) + Send>,
}

impl SpaceWatch {
    /// `report` gets the result of each check.
    pub(crate) fn new(config: &Config, report: impl Fn(Obstacles) + Send + 'static) -> Self {
        let state = config.cluster().state().to_owned();
        let runtime = config.cluster().control().parent().filter(|it| *it != state).map(Path::to_owned);
        Self {
            state,
            runtime,
            full: Vec::new(),
            has_warned: false,
            write_at_ns: boot_ns() + WRITE_INTERVAL_NS,
            report: Box::new(report),
        }
    }

    pub(crate) fn check(&mut self) {
        let directories = std::iter::once(&self.state).chain(&self.runtime);
        let full: Vec<PathBuf> = directories.filter(|it| is_full(it)).cloned().collect();
        // The last free blocks are left to the writes that need them now.
        if !full.contains(&self.state) {
            self.reserve();
        }
        for directory in full.iter().filter(|it| !self.full.contains(it)) {
            tracing::warn!("the disk of {} is full; free space there", directory.display());
        }
        for directory in self.full.iter().filter(|it| !full.contains(it)) {
            tracing::info!("the disk of {} has free space again", directory.display());
        }
        self.full = full;
        let error: Option<String> = self.write_error();
        (self.report)(Obstacles::Disks {
            full: self.full.iter().map(|directory| directory.display().to_string()).collect(),
            error,
        });
    }

    /// A test that has failed is repeated in each check.
    fn write_error(&mut self) -> Option<String> {
        if boot_ns() < self.write_at_ns || self.full.contains(&self.state) {
            return None;
        }
        let result: io::Result<()> = test_write(&self.state);
        if result.is_ok() {
            self.write_at_ns = boot_ns() + WRITE_INTERVAL_NS;
        }
        result.err().map(|error| error.to_string())
    }

    fn reserve(&mut self) {
        let reserved = DurableFile::ALL
            .iter()
            .try_for_each(|it| StateFile::durable(self.state.join(it.name())).reserve());
        if let (false, Err(error)) = (self.has_warned, &reserved) {
            tracing::warn!(%error, "cannot reserve space in {}; a full disk may get this node fenced", self.state.display());
        }
        self.has_warned = reserved.is_err();
    }
}

/// Writes one block to the disk of a directory.
pub(crate) fn test_write(directory: &Path) -> io::Result<()> {
    let path: &Path = &directory.join("write-test");
    let mut file = File::create(path)?;
    // Another test may have removed it.
    let _ = fs::remove_file(path);
    file.write_all(&[1; 4096])?;
    file.sync_all()
}
