//! The log file. It is opened again when it has been moved or removed, so logrotate needs no signal.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

pub(super) struct LogFile {
    path: PathBuf,
    /// With its device and inode.
    open: Option<(File, (u64, u64))>,
}

impl LogFile {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self { path, open: None }
    }

    /// The file that is at the path now. Creates it, and its directory.
    pub(super) fn current(&mut self) -> io::Result<&mut File> {
        let at_path = fs::metadata(&self.path).ok().map(|found| (found.dev(), found.ino()));
        let open = match self.open.take().filter(|(_, identity)| Some(*identity) == at_path) {
            Some(open) => open,
            None => {
                if let Some(directory) = self.path.parent() {
                    DirBuilder::new().recursive(true).mode(0o755).create(directory)?;
                }
                // Appending follows `copytruncate`. A FIFO without a reader must not hold up the start.
                let flags = libc::O_NONBLOCK | libc::O_NOCTTY;
                let file = OpenOptions::new()
                    .append(true)
                    .create(true)
                    .mode(0o640)
                    .custom_flags(flags)
                    .open(&self.path)?;
                let opened = file.metadata()?;
                (file, (opened.dev(), opened.ino()))
            }
        };
        Ok(&mut self.open.insert(open).0)
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.current()?.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
