//! One direction of a libqb connection: a ring of chunks in two shared files.
//!
//! The header file holds both positions, the paths, a reference count and a semaphore that counts the chunks. A chunk
//! is its length, a magic word and its bytes, padded to 32-bit words. The server keeps its own position to itself, and
//! checks everything that it reads.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ringbeat_cluster::slab::Slab;

use crate::sys::{SharedMapping, Truncated};
use crate::wire::Violation;

const WRITE_POSITION: usize = 0;
const READ_POSITION: usize = 4;
const WORD_COUNT: usize = 8;
const HEADER_PATH: usize = 12;
const DATA_PATH: usize = 4108;
const REFERENCES: usize = 8204;
const SEMAPHORE: usize = 8208;
/// glibc's field that says whether a semaphore is shared between processes, and its value if so.
const SEMAPHORE_SHARED: (usize, u32) = (SEMAPHORE + 8, 128);
const HEADER_BYTES: usize = 8252;

const CHUNK_VALID: u32 = 0xA1A1_A1A1;
const CHUNK_DEAD: u32 = 0xD0D0_D0D0;
/// A ring is this much larger than its longest chunk.
pub(super) const CHUNK_MARGIN: usize = 13;

impl From<Truncated> for Violation {
    fn from(Truncated: Truncated) -> Self {
        Self("its shared memory was truncated")
    }
}

const CORRUPT: Violation = Violation("its shared memory is corrupt");

/// The server's end of a ring.
#[derive(Debug)]
pub(super) struct ChunkRing {
    header: SharedMapping,
    chunks: SharedMapping,
    size: usize,
    /// Where the server reads or writes next, in bytes.
    position: usize,
    /// Chunks that were written since the last [`Self::publish`].
    unpublished: u32,
}

impl ChunkRing {
    /// Creates `NAME-header` and `NAME-data` for the user `owner`.
    pub(super) fn create(name: &Path, size: usize, owner: u32) -> io::Result<Self> {
        let create = |suffix: &str, size: usize| -> io::Result<(File, PathBuf)> {
            let mut path = name.as_os_str().to_owned();
            path.push(suffix);
            let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
            file.set_len(size as u64)?;
            fchown(&file, Some(owner), None)?;
            Ok((file, path.into()))
        };
        let (header, header_path) = create("-header", HEADER_BYTES)?;
        let (chunks, data_path) = create("-data", size)?;
        let fields: [(usize, &[u8]); 5] = [
            (WORD_COUNT, &words(size).to_ne_bytes()),
            (HEADER_PATH, header_path.as_os_str().as_bytes()),
            (DATA_PATH, data_path.as_os_str().as_bytes()),
            (REFERENCES, &1u32.to_ne_bytes()),
            (SEMAPHORE_SHARED.0, &SEMAPHORE_SHARED.1.to_ne_bytes()),
        ];
        for (offset, bytes) in fields {
            header.write_all_at(bytes, offset as u64)?;
        }
        let (header, chunks) =
            (SharedMapping::new(&header, HEADER_BYTES)?, SharedMapping::new(&chunks, size)?);
        Ok(Self { header, chunks, size, position: 0, unpublished: 0 })
    }

    /// Whether the client has mapped both files.
    pub(super) fn is_attached(&self) -> Result<bool, Violation> {
        Ok(self.header.load(REFERENCES)? >= 2)
    }

    /// How far the client says that it has read, in bytes.
    pub(super) fn read_position(&self) -> Result<usize, Violation> {
        Ok(self.header.load(READ_POSITION)? as usize * 4)
    }

    /// Copies the next chunk out.
    pub(super) fn pop(&mut self, slab: &mut Slab) -> Result<Option<Bytes>, Violation> {
        if !self.header.semaphore_take(SEMAPHORE)? {
            return Ok(None);
        }
        let length = self.chunks.load(self.position)? as usize;
        if self.chunks.load(self.ahead(4))? != CHUNK_VALID || length > self.size - CHUNK_MARGIN {
            return Err(CORRUPT);
        }
        let buffer = slab.room(length);
        buffer.resize(length, 0);
        let start = self.ahead(8);
        let (before_end, wrapped) = buffer.split_at_mut(length.min(self.size - start));
        self.chunks.read(start, before_end)?;
        self.chunks.read(0, wrapped)?;
        self.chunks.store(self.ahead(4), CHUNK_DEAD)?;
        self.position = self.ahead(8 + length.next_multiple_of(4));
        self.header.store(READ_POSITION, words(self.position))?;
        Ok(Some(slab.cut()))
    }

    /// Appends one chunk made of `parts`. False if there is no room.
    pub(super) fn push(&mut self, parts: [&[u8]; 2]) -> Result<bool, Violation> {
        let length = parts[0].len() + parts[1].len();
        let read = self.read_position()?;
        if read >= self.size {
            return Err(CORRUPT);
        }
        let used = (self.position + self.size - read) % self.size;
        if used + length + CHUNK_MARGIN > self.size {
            return Ok(false);
        }
        let mut written = 8;
        for part in parts {
            let start = self.ahead(written);
            let (before_end, wrapped) = part.split_at(part.len().min(self.size - start));
            self.chunks.write(start, before_end)?;
            self.chunks.write(0, wrapped)?;
            written += part.len();
        }
        self.chunks.store(self.position, u32::try_from(length).map_err(|_| CORRUPT)?)?;
        self.chunks.store(self.ahead(4), CHUNK_VALID)?;
        self.position = self.ahead(written.next_multiple_of(4));
        self.unpublished += 1;
        Ok(true)
    }

    /// Lets the client see the chunks written so far, and returns their number.
    pub(super) fn publish(&mut self) -> Result<u32, Violation> {
        let count = std::mem::take(&mut self.unpublished);
        if count > 0 {
            self.header.store(WRITE_POSITION, words(self.position))?;
            self.header.semaphore_post(SEMAPHORE, count)?;
        }
        Ok(count)
    }

    const fn ahead(&self, bytes: usize) -> usize {
        (self.position + bytes) % self.size
    }
}

impl Drop for ChunkRing {
    /// The client's next call then fails at once, instead of waiting for a response.
    fn drop(&mut self) {
        let _ = self.header.store(REFERENCES, 1);
    }
}

const fn words(bytes: usize) -> u32 {
    (bytes / 4) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const SIZE: usize = 4096;

    /// Both ends of one ring, and its two files.
    fn pair() -> (ChunkRing, ChunkRing, [File; 2]) {
        let folder = tempfile::tempdir().expect("a folder");
        let owner = rustix::process::getuid().as_raw();
        let writer = ChunkRing::create(&folder.path().join("r"), SIZE, owner).expect("a ring");
        let open = |name| OpenOptions::new().read(true).write(true).open(folder.path().join(name));
        let files = ["r-header", "r-data"].map(|name| open(name).expect("its file"));
        let header = SharedMapping::new(&files[0], HEADER_BYTES).expect("a mapping");
        let chunks = SharedMapping::new(&files[1], SIZE).expect("a mapping");
        (writer, ChunkRing { header, chunks, size: SIZE, position: 0, unpublished: 0 }, files)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(28), ..ProptestConfig::default() })]

        #[test]
        fn chunks_survive_wrapping(steps in prop::collection::vec(prop::option::of(0..=SIZE - CHUNK_MARGIN), 0..200)) {
            let (mut writer, mut reader, _files) = pair();
            let (mut sent, mut slab) = (VecDeque::new(), Slab::default());
            for step in steps {
                let Some(length) = step else {
                    prop_assert_eq!(reader.pop(&mut slab).map(|chunk| chunk.map(Vec::from)), Ok(sent.pop_front()));
                    continue;
                };
                let chunk: Vec<u8> = (0..length).map(|at| (at * 31 + length) as u8).collect();
                let has_room = writer.push(chunk.split_at(length / 3).into()).expect("a sound ring");
                prop_assert!(has_room || !sent.is_empty());
                writer.publish().expect("a sound ring");
                sent.extend(has_room.then_some(chunk));
            }
        }

        #[test]
        fn any_contents_are_safe(positions: [u8; 8], length: u32, shift in 0..32u32, count: u64) {
            let (mut writer, mut reader, [header, chunks]) = pair();
            header.write_all_at(&positions, 0).expect("written");
            header.write_all_at(&count.to_ne_bytes(), SEMAPHORE as u64).expect("written");
            let chunk = [(length >> shift).to_ne_bytes(), CHUNK_VALID.to_ne_bytes()].concat();
            chunks.write_all_at(&chunk, 0).expect("written");
            if let Ok(Some(chunk)) = reader.pop(&mut Slab::default()) {
                prop_assert_eq!(chunk.len(), (length >> shift) as usize);
            }
            let _ = (writer.push([&[1; 100], &[]]), writer.publish());
        }
    }
}
