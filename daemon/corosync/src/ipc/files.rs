//! The directory in /dev/shm that holds a connection's rings until the client has mapped them.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const SHM: &str = "/dev/shm";
const PREFIX: &str = "ringbeat-ipc-";

/// Removed when dropped. It stays root's, so that a client cannot put links into it.
#[derive(Debug)]
pub(super) struct RingDirectory(PathBuf);

impl RingDirectory {
    pub(super) fn create() -> io::Result<Self> {
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let path = Path::new(SHM).join(format!("{PREFIX}{}-{random:016x}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let directory = Self(path);
        fs::set_permissions(&directory.0, Permissions::from_mode(0o711))?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for RingDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes the directories of daemons that died while a client was connecting.
pub(super) fn remove_stale() {
    for entry in fs::read_dir(SHM).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let pid = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.split('-').next()?.parse().ok());
        let is_stale = |pid: u32| pid == std::process::id() || !Path::new(&format!("/proc/{pid}")).exists();
        if pid.is_some_and(is_stale) && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == 0) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
