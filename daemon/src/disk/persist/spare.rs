//! Replaces a state file without a new block or inode: its spare is overwritten, synced, and swapped with it.
//!
//! The file and `NAME.spare` both have their space allocated beyond their ends. A file that does not exist yet has
//! `NAME.spare2` to take its place.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ringbeat_core::node::state_files::{BLOCK_BYTES_MIN, DurableFile};
use rustix::fs::{CWD, FallocateFlags, RenameFlags, fallocate, renameat_with};
use rustix::io::Errno;

use super::sync_directory;

/// A state file with reserved space.
pub(super) struct ReservedFile<'a> {
    path: &'a Path,
    kind: DurableFile,
}

impl<'a> ReservedFile<'a> {
    /// None if that file has no spare. The store keeps its space in its own file.
    pub(super) fn at(path: &'a Path) -> Option<Self> {
        let kind = DurableFile::ALL.into_iter().find(|it| path.ends_with(it.name()))?;
        (kind != DurableFile::Store && kind.reserved_bytes() > 0).then_some(Self { path, kind })
    }

    fn spares(&self) -> [PathBuf; 2] {
        ["spare", "spare2"].map(|it| self.path.with_added_extension(it))
    }

    /// Truncation frees all blocks behind the new end, so a file with several is filled up with spaces instead.
    pub(super) const fn is_padded(&self) -> bool {
        self.kind.reserved_bytes() > BLOCK_BYTES_MIN
    }

    /// The space to allocate while the text has this length. A long text has room to double.
    pub(super) fn capacity(&self, length: u64) -> u64 {
        self.kind.reserved_bytes().max(2 * length)
    }

    pub(super) fn has_spare(&self) -> bool {
        let [spare, _] = self.spares();
        OpenOptions::new()
            .write(true)
            .open(spare)
            .and_then(|it| it.metadata())
            .is_ok_and(|it| it.blocks() > 0)
    }

    /// Creates and allocates whatever is missing.
    pub(super) fn reserve(&self) -> io::Result<()> {
        let [spare, second] = self.spares();
        let (other, length) = match fs::metadata(self.path) {
            Ok(found) => {
                let _ = fs::remove_file(&second);
                (self.path, found.len())
            }
            Err(_) if self.kind.is_optional() => return Ok(()),
            Err(_) => (&*second, 0),
        };
        let bytes = self.capacity(length);
        for path in [&*spare, other] {
            if !fs::metadata(path).is_ok_and(|it| it.blocks() * 512 >= bytes) {
                let mut options = OpenOptions::new();
                options.write(true).create(path != self.path).truncate(false).mode(0o600);
                allocate(&options.open(path)?, bytes)?;
            }
        }
        Ok(())
    }

    /// The text is on disk when this returns. A crash leaves the old text or the new one.
    pub(super) fn write(&self, text: &str) -> io::Result<()> {
        let ([spare, second], exists) = (self.spares(), self.path.try_exists()?);
        let spare = if !exists && second.exists() { second } else { spare };
        let mut file = OpenOptions::new().write(true).open(&spare)?;
        // If the last swap was not synced, the disk still has this spare under the file's name.
        sync_directory(self.path)?;
        let surplus = (file.metadata()?.len() as usize).saturating_sub(text.len());
        file.write_all(text.as_bytes())?;
        if self.is_padded() {
            file.write_all(&vec![b' '; surplus])?;
        } else if surplus > 0 {
            file.set_len(text.len() as u64)?;
        }
        file.sync_all()?;
        match renameat_with(CWD, &spare, CWD, self.path, RenameFlags::EXCHANGE) {
            // There is no file yet, or the file system cannot swap. The next spare may get the blocks that this frees.
            Err(Errno::NOENT | Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
                fs::rename(&spare, self.path)?;
                let _ = self.reserve();
            }
            swapped => swapped?,
        }
        sync_directory(self.path)
    }
}

/// Allocates the first `bytes` of a file, and leaves its length.
pub(super) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::disk::persist::{StateFile, is_full, is_out_of_space};

    /// Takes every free block and inode.
    fn fill(folder: &Path) {
        let mut log = OpenOptions::new().append(true).create(true).open(folder.join("log")).expect("a log");
        while log.write_all(&[1; 4096]).is_ok() {}
        let _ = (0..).try_for_each(|number: u32| fs::write(folder.join(number.to_string()), ""));
    }

    #[test]
    fn files_appear_grow_and_shrink_on_a_full_disk() {
        if !ringbeat_test_support::in_namespaces(&["--mount", "--propagation", "private"]) {
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let (folder, options) = (folder.path(), ["-t", "tmpfs", "-o", "size=4m,nr_inodes=64", "state"]);
        assert!(Command::new("mount").args(options).arg(folder).status().unwrap().success());
        let file = |kind: DurableFile| StateFile::durable(folder.join(kind.name()));
        let kinds = || DurableFile::ALL.into_iter().filter(|it| *it != DurableFile::Store);
        // As an earlier release has left them.
        kinds().filter(|it| it.is_optional()).for_each(|it| fs::write(file(it).path(), "old\n").unwrap());
        kinds().for_each(|it| file(it).reserve().unwrap());
        file(DurableFile::Electorate).write("with room\n").unwrap();
        assert!(!is_full(folder) && file(DurableFile::Absent).read().unwrap().is_none());
        for kind in kinds() {
            let most = kind.reserved_bytes() as usize;
            for length in [9, most, most, 2, 3, most, most] {
                fill(folder);
                let text = "x".repeat(length - 1) + "\n";
                file(kind).write(&text).unwrap();
                assert!(is_full(folder) && file(kind).text() == text, "{kind:?}, {length}");
            }
        }
        let absent = file(DurableFile::Absent);
        let before = absent.text();
        assert!(is_out_of_space(&absent.write(&"y".repeat(1 << 20)).unwrap_err()));
        assert!(absent.text() == before);
        absent.write("short\n").unwrap();
        assert_eq!(absent.text(), "short\n");
        assert!(Command::new("umount").arg(folder).status().unwrap().success());
    }
}
