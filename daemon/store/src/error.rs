//! What can be wrong with a store: what, where, and what to do.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::file::FORMAT;

/// Why the state cannot be read or written.
#[derive(Debug, Error)]
pub enum StoreError {
    /// No room.
    #[error("{}: the disk is full or the quota is exceeded; free some space", path.display())]
    Full {
        /// Where.
        path: PathBuf,
    },
    /// It can only be read.
    #[error(
        "{}: the file system is read-only; check `dmesg` for the cause, and remount it read-write",
        path.display()
    )]
    ReadOnly {
        /// Where.
        path: PathBuf,
    },
    /// Anything else that the system says of the file.
    #[error("{}: {source}", path.display())]
    Disk {
        /// Where.
        path: PathBuf,
        /// What.
        source: io::Error,
    },
    /// Somebody else's file.
    #[error("{} is not a Ringbeat configuration store; move it away, and this node will copy the cluster \
         configuration from its peers", path.display())]
    Foreign {
        /// Where.
        path: PathBuf,
    },
    /// It was one.
    #[error(
        "{} is damaged ({what}); keep a copy and move it away, and this node will copy the cluster \
         configuration from its peers",
        path.display()
    )]
    Damaged {
        /// Where.
        path: PathBuf,
        /// How that shows.
        what: String,
    },
    /// A later version wrote it.
    #[error("{} has format {found}, but this version supports {FORMAT}; install the version that wrote it", path.display())]
    Newer {
        /// Where.
        path: PathBuf,
        /// Its format.
        found: u32,
    },
    /// There is another daemon.
    #[error("{} is open in another process; is a second daemon running?", path.display())]
    InUse {
        /// Where.
        path: PathBuf,
    },
    /// The thread.
    #[error("cannot start the store thread: {0}")]
    Thread(#[source] io::Error),
}

impl StoreError {
    /// As the system says it.
    pub(crate) fn of_disk(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Full { path },
            ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { path },
            // So the database says that a file is not one.
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
                Self::Damaged { path, what: source.to_string() }
            }
            _ => Self::Disk { path, source },
        }
    }

    /// As the database says it.
    pub(crate) fn of_database(path: &Path, error: redb::Error) -> Self {
        let path = path.to_owned();
        match error {
            redb::Error::Io(source) => Self::of_disk(&path, source),
            redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => Self::InUse { path },
            // Ours has its table and its types from the first moment on.
            redb::Error::TableDoesNotExist(_)
            | redb::Error::TableTypeMismatch(_)
            | redb::Error::TypeDefinitionChanged(_)
            | redb::Error::TableIsMultimap(_) => Self::Foreign { path },
            other => Self::Damaged { path, what: other.to_string() },
        }
    }
}
