//! The file: one table for what the store says of itself, one for the changes.
//!
//! ```text
//! about     "format"   a number of 32 bits
//!           "mark"     place (32 bytes), lineage (8); flags (1 has a vote, 2 decides alone);
//!                      then of its electorate slot and votes, a byte each
//! changes   version (32 bytes) -> the change, as the ring carries it, or packed from format 4 on; of a long one the first piece
//!           version, number from 1 on (16 bits, big-endian) -> its other pieces, from format 2 on
//! ```
//! Little-endian. A new file gets its name only once all of this is in it. The database gives a row pages for the next power of two of its
//! bytes: in one row 64 KiB and a few would take 128.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::{Entry, Place, Record};

use crate::error::StoreError;
use crate::space::FileSpace;

/// The latest format that this version reads: a change may be packed. Each format is written only once it is needed: until then the
/// versions before can read the file, too. From format 3 on there may be expired changes, which the next write removes.
pub(crate) const FORMAT: u32 = 4;
/// Of files in which a change may be in pieces.
const FORMAT_PIECES: u32 = 2;
/// Of files in which each change is in one piece.
const FORMAT_WHOLE: u32 = 1;
/// Bytes of a row beside its piece: the key, and the head of its page.
const ROW_HEAD: usize = 64;
/// A row of up to so many bytes is not cut: one more write would cost more than its empty pages.
const ROW_WHOLE: usize = 16 * 1024;
/// No row has more bytes: the database holds one in memory whole, whatever its cache may have.
const ROW_MAX: usize = 64 * 1024;

const ABOUT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("ringbeat state");
const CHANGES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("changes");
const FORMAT_KEY: &str = "format";
const MARK_KEY: &str = "mark";
/// Flags of the mark.
const VOTES: u8 = 1;
const SOLE: u8 = 2;
/// What every database of this kind begins with.
const MAGIC: &[u8] = b"redb";
/// Pages that the database keeps, in bytes: the daemon has the state in its own memory already.
const CACHE_BYTES: usize = 384 << 10;

/// So much room is laid out at a time, in bytes: a record may come meanwhile, and has to wait.
const LAY_BYTES: u64 = 512 << 10;

/// The open file.
pub(crate) struct StoreFile {
    path: PathBuf,
    database: Database,
    pub(crate) space: Arc<FileSpace>,
    /// The versions of the changes that it has, the oldest first. Before the history there may be expired ones, which every reader lets go of again.
    versions: Vec<Place>,
    /// Up to here nothing is to be [laid out](Self::lay_out), in bytes.
    laid: u64,
}

impl StoreFile {
    /// Opens it, or makes a new one, and reads all of it.
    pub(crate) fn open(path: &Path) -> Result<(Self, Record), StoreError> {
        let disk = |source| StoreError::of_disk(path, source);
        if !path.try_exists().map_err(disk)? {
            create(path)?;
        }
        let mut head = Vec::new();
        File::open(path)
            .and_then(|file| file.take(MAGIC.len() as u64).read_to_end(&mut head))
            .map_err(disk)?;
        if head != MAGIC {
            return Err(StoreError::Foreign { path: path.to_owned() });
        }
        let (space, backend) = FileSpace::open(path).map_err(disk)?;
        let opened = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend);
        let database = opened.map_err(|error| StoreError::of_database(path, error.into()))?;
        let (record, versions) = read(&database).map_err(|trouble| trouble.at(path))?;
        let laid = space.used();
        Ok((Self { path: path.to_owned(), database, space, versions, laid }, record))
    }

    /// Once it returns, exactly this is what a reader gets. After an error the file must be opened anew.
    pub(crate) fn write(&mut self, record: &Record, may_pack: bool) -> Result<(), StoreError> {
        let next = record.history.entries();
        let write = || -> Result<(), redb::Error> {
            let transaction = self.database.begin_write()?;
            let mut format = FORMAT_WHOLE;
            {
                let mut changes = transaction.open_table(CHANGES)?;
                for gone in self.versions.iter().filter(|version| record.history.at(**version).is_none()) {
                    for number in 0.. {
                        if changes.remove(&*piece_key(gone, number))?.is_none() {
                            break;
                        }
                    }
                }
                for entry in next.iter().filter(|entry| self.versions.binary_search(&entry.version).is_err())
                {
                    let bytes = match may_pack.then(|| Entry::packed(&entry.to_bytes())).flatten() {
                        Some(packed) => {
                            format = FORMAT;
                            Buf::chain(Bytes::new(), packed)
                        }
                        None => Buf::chain(entry.head(), entry.change.value.clone()),
                    };
                    for (number, piece) in (0..).zip(pieces(bytes)) {
                        changes.insert(&*piece_key(&entry.version, number), &*piece)?;
                        if number > 0 {
                            format = format.max(FORMAT_PIECES);
                        }
                    }
                }
            }
            {
                let mut about = transaction.open_table(ABOUT)?;
                about.insert(MARK_KEY, &*mark(record))?;
                if format_of(&about)? < Some(format) {
                    about.insert(FORMAT_KEY, &format.to_le_bytes()[..])?;
                }
            }
            Ok(transaction.commit()?)
        };
        write().map_err(|error| StoreError::of_database(&self.path, error))?;
        self.versions = next.iter().map(|entry| entry.version).collect();
        Ok(())
    }

    /// Has the file system find blocks for some of the room by which the file has grown; whether there is more of that. The database only
    /// sets a length, and each commit into a hole would wait for the file system's own records, too. Zeros are written where zeros are
    /// read, so nothing changes, wherever this is cut short. After an error the file must be opened anew.
    pub(crate) fn lay_out(&mut self) -> io::Result<bool> {
        let length = self.space.used();
        self.laid = self.laid.min(length);
        if self.laid == length {
            return Ok(false);
        }
        let end = length.min(self.laid + LAY_BYTES);
        self.space.fill_holes(self.laid..end)?;
        self.laid = end;
        Ok(end < length)
    }
}

/// What a file can be found to be, before anybody says where.
enum Trouble {
    Database(redb::Error),
    Newer(u32),
    Spoiled(&'static str),
}

impl Trouble {
    fn at(self, path: &Path) -> StoreError {
        let path_of = || path.to_owned();
        match self {
            Self::Database(error) => StoreError::of_database(path, error),
            Self::Newer(found) => StoreError::Newer { path: path_of(), found },
            Self::Spoiled(what) => StoreError::Damaged { path: path_of(), what: what.to_owned() },
        }
    }
}

impl<E: Into<redb::Error>> From<E> for Trouble {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}

/// A new store, under another name until it is whole.
fn create(path: &Path) -> Result<(), StoreError> {
    let fresh = path.with_extension("new");
    let make = || -> io::Result<()> {
        match fs::remove_file(&fresh) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&fresh).map(drop)
    };
    make().map_err(|source| StoreError::of_disk(&fresh, source))?;
    let fill = || -> Result<(), redb::Error> {
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(&fresh)?;
        let transaction = database.begin_write()?;
        transaction.open_table(ABOUT)?.insert(FORMAT_KEY, &FORMAT_WHOLE.to_le_bytes()[..])?;
        transaction.open_table(CHANGES)?;
        Ok(transaction.commit()?)
    };
    fill().map_err(|error| StoreError::of_database(&fresh, error))?;
    let name = || {
        fs::rename(&fresh, path)?;
        File::open(path.parent().unwrap_or(Path::new("/")))?.sync_all()
    };
    name().map_err(|source| StoreError::of_disk(path, source))
}

/// The record, and the versions of all changes that the file has.
fn read(database: &Database) -> Result<(Record, Vec<Place>), Trouble> {
    let transaction = database.begin_read()?;
    let about = transaction.open_table(ABOUT)?;
    match format_of(&about)? {
        Some(1..=FORMAT) => {}
        Some(found) if found > FORMAT => return Err(Trouble::Newer(found)),
        _ => return Err(Trouble::Spoiled("the format version is missing")),
    }
    let mut changes: Vec<(Vec<u8>, BytesMut)> = Vec::new();
    for row in transaction.open_table(CHANGES)?.iter()? {
        let (key, piece) = row?;
        match changes.last_mut().filter(|(version, _)| key.value().starts_with(version)) {
            Some((_, bytes)) => bytes.extend_from_slice(piece.value()),
            None => changes.push((key.value().to_vec(), piece.value().into())),
        }
    }
    let mut entries = Vec::new();
    for (version, bytes) in changes {
        let entry = Entry::from_bytes(bytes.freeze()).filter(|entry| *key(&entry.version) == *version);
        entries.push(Arc::new(entry.ok_or(Trouble::Spoiled("a change cannot be read"))?));
    }
    entries.sort_by_key(|entry| entry.version);
    if entries.windows(2).any(|pair| pair[1].change.from != pair[0].version) {
        return Err(Trouble::Spoiled("a change is missing"));
    }
    let record = match about.get(MARK_KEY)? {
        Some(mark) => unmark(Bytes::copy_from_slice(mark.value())),
        None => Some(Record::default()),
    };
    let record = record.ok_or(Trouble::Spoiled("its metadata cannot be read"))?;
    let versions = entries.iter().map(|entry| entry.version).collect();
    Ok((Record { history: entries.into_iter().collect(), ..record }, versions))
}

fn format_of(about: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Option<u32>, redb::Error> {
    Ok(about.get(FORMAT_KEY)?.and_then(|row| row.value().try_into().ok()).map(u32::from_le_bytes))
}

fn key(version: &Place) -> BytesMut {
    let mut bytes = BytesMut::new();
    version.put(&mut bytes);
    bytes
}

/// A change in few pieces that fill their pages, the longest first: each is one write for the disk, at a place of its own.
fn pieces(mut bytes: impl Buf) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let row = (bytes.remaining() + ROW_HEAD).min(ROW_MAX);
        let length = if row <= ROW_WHOLE { bytes.remaining() } else { (1 << row.ilog2()) - ROW_HEAD };
        (length > 0).then(|| bytes.copy_to_bytes(length))
    })
}

/// The row of a change's piece; the first one has its version's.
fn piece_key(version: &Place, number: u16) -> BytesMut {
    let mut bytes = key(version);
    if number > 0 {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
    bytes
}

fn mark(record: &Record) -> BytesMut {
    let mut bytes = key(&record.place);
    bytes.extend_from_slice(&record.lineage.to_le_bytes());
    let flags = if record.has_vote { VOTES } else { 0 } | if record.is_sole { SOLE } else { 0 };
    bytes.extend_from_slice(&[flags]);
    record.electorate.votes().iter().for_each(|(slot, votes)| bytes.extend_from_slice(&[*slot, *votes]));
    bytes
}

fn unmark(mut bytes: Bytes) -> Option<Record> {
    let place = Place::take(&mut bytes)?;
    let lineage = (bytes.len() > 8).then(|| bytes.get_u64_le())?;
    let flags = bytes.has_remaining().then(|| bytes.get_u8()).filter(|flags| *flags <= VOTES | SOLE)?;
    let (pairs, rest) = bytes.as_chunks::<2>();
    rest.is_empty().then(|| Record {
        place,
        lineage,
        electorate: Electorate::new(pairs.iter().map(|[slot, votes]| (*slot, *votes))),
        has_vote: flags & VOTES != 0,
        is_sole: flags & SOLE != 0,
        ..Record::default()
    })
}

#[cfg(test)]
mod tests {
    use ringbeat_cluster::state::{Change, Origin};
    use ringbeat_common::view::View;

    use super::*;

    fn place(index: u64) -> Place {
        Place { view: View::new(7, 1, 3, 5, 1), index }
    }

    fn record(changes: std::ops::RangeInclusive<u64>) -> Record {
        let entry = |index| {
            let from = if index == 1 { Place::NONE } else { place(index - 1) };
            let value = vec![index as u8; 40_000].into();
            let change = Change { from, author: "ann".to_owned(), value, ..Change::default() };
            Arc::new(Entry {
                version: place(index),
                origin: Origin { slot: 1, life: 9, number: index },
                change,
            })
        };
        Record {
            place: place(*changes.end()),
            lineage: 77,
            electorate: Electorate::new([(0, 1), (1, 1)]),
            has_vote: true,
            is_sole: true,
            history: changes.map(entry).collect(),
        }
    }

    fn set_format(file: &StoreFile, format: u32) {
        let transaction = file.database.begin_write().expect("a transaction");
        transaction
            .open_table(ABOUT)
            .expect("a table")
            .insert(FORMAT_KEY, &format.to_le_bytes()[..])
            .expect("in");
        transaction.commit().expect("written");
    }

    #[test]
    fn what_is_written_is_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (mut file, found) = StoreFile::open(&path).expect("new");
        assert_eq!(found, Record::default());
        for (changes, may_pack) in [(1..=3, false), (1..=7, true), (4..=9, false), (4..=6, true)] {
            let record = record(changes);
            file.write(&record, may_pack).expect("written");
            drop(file);
            let (again, found) = StoreFile::open(&path).expect("again");
            assert_eq!(found, record);
            file = again;
        }
        file.write(&Record::default(), false).expect("written");
        drop(file);
        assert_eq!(StoreFile::open(&path).expect("again").1, Record::default());
    }

    #[test]
    fn expired_changes_of_format_3_are_let_go() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (mut file, _) = StoreFile::open(&path).expect("new");
        file.write(&record(1..=6), false).expect("written");
        // So they stay.
        file.versions.clear();
        file.write(&record(1..=70), false).expect("written");
        set_format(&file, 3);
        drop(file);
        let (mut file, found) = StoreFile::open(&path).expect("again");
        assert!(found == record(1..=70) && file.versions.len() == 70);
        file.write(&found, false).expect("written");
        drop(file);
        assert_eq!(StoreFile::open(&path).expect("again").0.versions.len(), 64);
    }

    #[test]
    fn to_lay_out_room_changes_no_byte() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (mut file, _) = StoreFile::open(&path).expect("new");
        file.write(&record(1..=64), false).expect("written");
        let before = fs::read(&path).expect("there");
        let sparse = std::os::unix::fs::MetadataExt::blocks(&fs::metadata(&path).expect("there"));
        assert!(file.lay_out().expect("room"), "it has grown by more than one step");
        while file.lay_out().expect("room") {}
        assert!(fs::read(&path).expect("there") == before);
        let blocks = std::os::unix::fs::MetadataExt::blocks(&fs::metadata(&path).expect("there"));
        assert!(blocks > sparse, "no hole was filled");
        assert!(matches!(StoreFile::open(&path), Err(StoreError::InUse { .. })), "its lock holds");
    }

    /// Earlier releases open the file with the database's own backend.
    #[test]
    fn a_file_with_reserved_space_is_an_ordinary_database() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        for last in [40, 3, 9] {
            let (mut file, _) = StoreFile::open(&path).expect("opened");
            file.space.reserve(8 << 20).expect("room");
            file.write(&record(1..=last), false).expect("written");
            let crashed = folder.path().join("crashed");
            fs::copy(&path, &crashed).expect("copied");
            drop(file);
            assert_eq!(fs::metadata(&path).expect("there").len(), 8 << 20);
            for path in [&path, &crashed] {
                let plain = Database::builder().set_check_integrity_on_open(true).open(path).expect("valid");
                assert!(read(&plain).is_ok_and(|(found, _)| found == record(1..=last)));
            }
        }
    }

    #[test]
    fn pieces_fill_their_pages() {
        let rows = |bytes: usize| pieces(&*vec![0; bytes]).map(|it| it.len() + ROW_HEAD).collect::<Vec<_>>();
        assert_eq!(rows(9000), [9064]);
        assert_eq!(rows(65_536), [65_536, 128]);
        assert_eq!(rows(100_000), [65_536, 32_768, 1888]);
        assert_eq!(rows(140_000), [65_536, 65_536, 9120]);
    }

    #[test]
    fn one_process_has_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let _first = StoreFile::open(&path).expect("new");
        let error = StoreFile::open(&path).map(drop).expect_err("it is open");
        assert!(matches!(error, StoreError::InUse { .. }), "{error}");
    }

    #[test]
    fn what_is_not_ours_is_left_alone() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        for foreign in ["", "seven", "redb"] {
            fs::write(&path, foreign).expect("written");
            let error = StoreFile::open(&path).map(drop).expect_err("not a store");
            assert!(error.to_string().contains("move it away"), "{foreign:?}: {error}");
            assert_eq!(fs::read_to_string(&path).expect("kept"), foreign);
        }
        fs::remove_file(&path).expect("gone");
        let other = Database::create(&path).expect("a database");
        let transaction = other.begin_write().expect("a transaction");
        let table: TableDefinition<'_, u64, u64> = TableDefinition::new("something");
        transaction.open_table(table).expect("a table").insert(1, 2).expect("in");
        transaction.commit().expect("written");
        drop(other);
        let error = StoreFile::open(&path).map(drop).expect_err("not a store");
        assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    }

    #[test]
    fn a_later_format_is_not_guessed_at() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (file, _) = StoreFile::open(&path).expect("new");
        set_format(&file, FORMAT + 1);
        drop(file);
        let error = StoreFile::open(&path).map(drop).expect_err("a later one");
        let expected = format!("has format {}, but this version supports {FORMAT}", FORMAT + 1);
        assert!(error.to_string().contains(&expected), "{error}");
    }

    /// A version before this one goes on with the file where it can, and else is told that it cannot.
    #[test]
    fn the_format_says_whether_a_change_is_in_pieces_or_packed() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (mut file, _) = StoreFile::open(&path).expect("new");
        let format = |file: &StoreFile| {
            let about = file.database.begin_read().expect("a read").open_table(ABOUT).expect("a table");
            about.get(FORMAT_KEY).expect("read").expect("there").value().to_vec()
        };
        let mut short = record(1..=1);
        let entry = Arc::clone(&short.history.entries()[0]);
        let change = Change { value: vec![1; 9].into(), ..entry.change.clone() };
        short.history = std::iter::once(Arc::new(Entry { change, ..Entry::clone(&entry) })).collect();
        file.write(&short, true).expect("written");
        assert_eq!(format(&file), FORMAT_WHOLE.to_le_bytes());
        file.write(&record(1..=2), false).expect("written");
        assert_eq!(format(&file), FORMAT_PIECES.to_le_bytes());
        file.write(&record(1..=3), true).expect("written");
        file.write(&record(1..=4), false).expect("written");
        assert_eq!(format(&file), FORMAT.to_le_bytes(), "the packed one is still there");
    }

    /// Wherever a byte is changed, or the end is cut off: it is as before, or it is refused.
    #[test]
    fn damage_is_told_and_not_believed() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("state");
        let (mut file, _) = StoreFile::open(&path).expect("new");
        file.write(&record(1..=5), false).expect("written");
        let before = record(1..=30);
        file.write(&before, true).expect("written");
        drop(file);
        let whole = fs::read(&path).expect("there");
        let mut refused = 0;
        for step in 0..300 {
            let mut bytes = whole.clone();
            if step % 10 == 0 {
                bytes.truncate(whole.len() / 300 * step);
            } else {
                bytes[step * 7919 % whole.len()] ^= 1 << (step % 8);
            }
            fs::write(&path, &bytes).expect("written");
            match StoreFile::open(&path) {
                Ok((_, found)) => assert_eq!(found, before, "step {step}"),
                Err(error) => {
                    refused += 1;
                    assert!(error.to_string().contains("move it away"), "step {step}: {error}");
                }
            }
        }
        assert!(refused > 30, "{refused} of 300 are refused");
    }
}
