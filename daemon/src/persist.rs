//! The small files that outlive a daemon. Each is replaced whole, so no reader sees half of one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

use crate::exit::{Exit, Refusal};

/// Has another text after each boot (random(4)).
pub(crate) const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// One such file, readable by its owner only.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: PathBuf,
    is_durable: bool,
}

impl StateFile {
    /// A file that must survive a power failure.
    pub fn durable(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), is_durable: true }
    }

    /// A file that counts only until the next boot, so writing it waits for no disk.
    pub fn volatile(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), is_durable: false }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Its text; none if it does not exist.
    pub fn read(&self) -> io::Result<Option<String>> {
        match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    /// Its text; empty if it cannot be read.
    pub fn text(&self) -> String {
        fs::read_to_string(&self.path).unwrap_or_default()
    }

    /// Replaces it. A durable one is on disk when this returns.
    pub fn write(&self, text: &str) -> io::Result<()> {
        let fresh = self.path.with_added_extension("new");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
        file.write_all(text.as_bytes())?;
        if self.is_durable {
            file.sync_all()?;
        }
        fs::rename(&fresh, &self.path)?;
        if self.is_durable {
            File::open(self.path.parent().unwrap_or(Path::new("/")))?.sync_all()?;
        }
        Ok(())
    }

    /// Removes it, and returns whether that worked.
    pub fn remove(&self) -> bool {
        fs::remove_file(&self.path).is_ok()
    }
}

/// Locks a file for as long as the result lives.
pub(crate) fn lock_file(path: &Path) -> Result<File, Refusal> {
    let failed = |error: &io::Error| Refusal::because(Exit::State, format!("{}: {error}", path.display()));
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(|error| failed(&error))?;
    }
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path);
    let file = file.map_err(|error| failed(&error))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
        Refusal::because(
            Exit::Running,
            format!("ringbeatd is already running: another daemon holds {}", path.display()),
        )
    })?;
    Ok(file)
}
