//! The buffers of `cpg_zcb_alloc`. They are files of the client, which the server maps, so they take no file descriptors.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};

use bytes::Bytes;

use crate::sys::SharedMapping;
use crate::wire::Violation;

const PREFIXES: [&str; 2] = ["/dev/shm/corosync_zerocopy-", "/var/run/corosync_zerocopy-"];
/// Of all clients together: a quarter of the mappings that Linux allows a process by default.
const BUFFERS_MAX: usize = 16_384;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// Offsets in a buffer.
const HANDLE: usize = 8;
const LENGTH: usize = 48;
const MESSAGE: usize = 56;

/// The library ignores error codes in these calls, so only a disconnect tells it of a failure.
const UNUSABLE: Violation = Violation("its zero-copy buffer is unusable");

/// The buffers of one client.
#[derive(Debug, Default)]
pub(super) struct ZeroCopyBuffers {
    mappings: BTreeMap<u64, SharedMapping>,
    last_handle: u64,
}

impl ZeroCopyBuffers {
    /// Takes over the file at `path`, which must be a buffer of the user `uid`. All clients have `total` buffers.
    pub(super) fn add(&mut self, path: &[u8], uid: u32, total: usize) -> Result<(), Violation> {
        let file = open(path, uid).map_err(|_| UNUSABLE)?;
        // One client can take only half, which leaves some for the others.
        if total + self.count() >= BUFFERS_MAX {
            return Err(Violation("it has too many zero-copy buffers; free some"));
        }
        let length = file.metadata().ok().map(|it| it.len() as usize).filter(|length| *length >= MESSAGE);
        let length = length.ok_or(UNUSABLE)?.min(MESSAGE + MESSAGE_BYTES_MAX);
        let mapping = SharedMapping::new(&file, length).map_err(|_| UNUSABLE)?;
        self.last_handle += 1;
        mapping.write(HANDLE, &self.last_handle.to_ne_bytes()).map_err(|_| UNUSABLE)?;
        self.mappings.insert(self.last_handle, mapping);
        Ok(())
    }

    pub(super) fn count(&self) -> usize {
        self.mappings.len()
    }

    pub(super) fn remove(&mut self, handle: u64) {
        self.mappings.remove(&handle);
    }

    pub(super) fn message(&self, handle: u64) -> Result<Bytes, Violation> {
        let mapping = self.mappings.get(&handle).ok_or(UNUSABLE)?;
        let length = mapping.load(LENGTH).map_err(|_| UNUSABLE)? as usize;
        if length > mapping.length() - MESSAGE {
            return Err(UNUSABLE);
        }
        let mut message = vec![0; length];
        mapping.read(MESSAGE, &mut message).map_err(|_| UNUSABLE)?;
        Ok(message.into())
    }
}

/// Opens and unlinks a buffer. The daemon is root, so the client must not be able to name any other file.
fn open(path: &[u8], uid: u32) -> io::Result<File> {
    let suffix = PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix.as_bytes()));
    if !suffix.is_some_and(|suffix| suffix.iter().all(u8::is_ascii_alphanumeric)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let (path, flags) = (OsStr::from_bytes(path), libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_NOCTTY);
    let file = OpenOptions::new().read(true).write(true).custom_flags(flags).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.uid() != uid || metadata.nlink() != 1 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    fs::remove_file(path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buffers_are_opened() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let (path, uid) = (file.path().as_os_str().as_bytes(), rustix::process::getuid().as_raw());
        for path in [path.to_vec(), [PREFIXES[0].as_bytes(), b"x/../../..", path].concat()] {
            assert_eq!(
                open(&path, uid).map(drop).map_err(|error| error.kind()),
                Err(io::ErrorKind::InvalidInput)
            );
        }
        assert!(file.path().exists());
    }
}
