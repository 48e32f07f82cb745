//! The small files that outlive a daemon. Each is replaced whole, so no reader sees half of one.

mod space;
mod spare;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};

pub(crate) use self::space::{SpaceWatch, is_full, is_out_of_space};
use self::spare::{ReservedFile, allocate};
use crate::process::exit::{Exit, Refusal};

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
        let read = || match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        };
        let (reserved, mut found) = (self.reserved(), read()?);
        // During a read the file may become the spare, and be overwritten.
        while reserved.is_some() && std::mem::replace(&mut found, read()?) != found {}
        let Some(bytes) = found else { return Ok(None) };
        let mut text =
            String::from_utf8(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if reserved.is_some_and(|it| it.is_padded()) {
            text.truncate(text.trim_end_matches(' ').len());
        }
        Ok(Some(text))
    }

    /// Its text; empty if it cannot be read.
    pub fn text(&self) -> String {
        self.read().ok().flatten().unwrap_or_default()
    }

    fn reserved(&self) -> Option<ReservedFile<'_>> {
        ReservedFile::at(&self.path).filter(|_| self.is_durable)
    }

    /// Reserves its space, if it is one of the files that have some.
    fn reserve(&self) -> io::Result<()> {
        self.reserved().map_or(Ok(()), |it| it.reserve())
    }

    /// Whether it can be written on a full disk.
    pub(crate) fn has_spare(&self) -> bool {
        self.reserved().is_some_and(|it| it.has_spare())
    }

    /// Replaces it. A durable one is on disk when this returns.
    pub fn write(&self, text: &str) -> io::Result<()> {
        let Some(reserved) = self.reserved() else { return self.write_new(text, 0) };
        // A full file system may flush all its files before it refuses a block, and a view may be waiting.
        if !self.path.parent().is_some_and(is_full) {
            match self.write_new(text, reserved.capacity(text.len() as u64)) {
                Err(error) if is_out_of_space(&error) => {}
                written => return written,
            }
        }
        // Without a spare there may still be room for the text alone.
        reserved.write(text).or_else(|_| self.write_new(text, 0))
    }

    /// Replaces it by a new file, for which `capacity` bytes are allocated where the file system can do that.
    fn write_new(&self, text: &str, capacity: u64) -> io::Result<()> {
        let fresh = self.path.with_added_extension("new");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
        let mut replace = || {
            if capacity > 0 {
                allocate(&file, capacity).err().filter(is_out_of_space).map_or(Ok(()), Err)?;
            }
            file.write_all(text.as_bytes())?;
            if self.is_durable {
                file.sync_all()?;
            }
            fs::rename(&fresh, &self.path)
        };
        replace().inspect_err(|_| drop(fs::remove_file(&fresh)))?;
        if self.is_durable { sync_directory(&self.path) } else { Ok(()) }
    }

    /// Removes it, and returns whether that worked.
    pub fn remove(&self) -> bool {
        fs::remove_file(&self.path).is_ok()
    }
}

/// Makes the name of this file durable.
fn sync_directory(file: &Path) -> io::Result<()> {
    File::open(file.parent().unwrap_or(Path::new("/")))?.sync_all()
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
