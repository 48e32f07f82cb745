//! The event log on disk: one JSON record a line, in a bounded set of files.
//!
//! `events.jsonl` is the newest file, `events.1.jsonl` the one before it. A crash or a full disk may leave half a line, which
//! readers skip. The command reads the files itself, so the log can be read while the daemon is down.

use std::collections::VecDeque;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use ringbeat_control::EventRecord;

/// Files of the log.
pub const FILES: u32 = 4;
/// A file is rotated before it exceeds so many bytes.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// The log's directory within a state directory.
pub fn directory(state: &Path) -> PathBuf {
    state.join("events")
}

fn path(directory: &Path, age: u32) -> PathBuf {
    directory.join(if age == 0 { "events.jsonl".to_owned() } else { format!("events.{age}.jsonl") })
}

/// Appends to the log. After an error, drop it and open another.
#[derive(Debug)]
pub struct LogWriter {
    directory: PathBuf,
    file: File,
    length: u64,
    file_bytes_max: u64,
}

impl LogWriter {
    /// Opens the newest file, creating it and the directory if necessary.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn open(directory: &Path, file_bytes_max: u64) -> io::Result<Self> {
        match DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        let mut file = options.read(true).append(true).create(true).mode(0o600).open(path(directory, 0))?;
        let mut length = file.metadata()?.len();
        let mut last = *b"\n";
        if length > 0 {
            file.read_exact_at(&mut last, length - 1)?;
        }
        // Otherwise half a line would take the next record with it.
        if last != *b"\n" {
            file.write_all(b"\n")?;
            length += 1;
        }
        Ok(Self { directory: directory.to_owned(), file, length, file_bytes_max })
    }

    /// Appends one record.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn append(&mut self, record: &EventRecord) -> io::Result<()> {
        let mut line = serde_json::to_vec(record)?;
        line.push(b'\n');
        if self.length > 0 && self.length + line.len() as u64 > self.file_bytes_max {
            self.rotate()?;
        }
        self.length += line.len() as u64;
        self.file.write_all(&line)
    }

    /// Makes what was appended durable.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn rotate(&mut self) -> io::Result<()> {
        for age in (1..FILES).rev() {
            match fs::rename(path(&self.directory, age - 1), path(&self.directory, age)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        *self = Self::open(&self.directory, self.file_bytes_max)?;
        Ok(())
    }
}

/// All records of the log, oldest first. A log that does not exist is empty.
///
/// # Errors
/// A file cannot be read.
pub fn read(directory: &Path) -> io::Result<Vec<EventRecord>> {
    read_latest(directory, usize::MAX, |_| true)
}

/// The last `count` records that are wanted, oldest first.
///
/// # Errors
/// A file cannot be read.
pub fn read_latest(
    directory: &Path,
    count: usize,
    is_wanted: impl Fn(&EventRecord) -> bool,
) -> io::Result<Vec<EventRecord>> {
    // Opened before any is read, so that a rotation during the read changes nothing.
    let mut files = Vec::new();
    for age in (0..FILES).rev() {
        match File::open(path(directory, age)) {
            Ok(file) => files.push(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    let mut records = VecDeque::new();
    for line in files.into_iter().flat_map(|file| BufReader::new(file).split(b'\n')) {
        records.extend(serde_json::from_slice::<EventRecord>(&line?).ok().filter(&is_wanted));
        if records.len() > count {
            records.pop_front();
        }
    }
    Ok(records.into())
}

/// Completes the log with the events that the running daemon has in memory, which a full disk may have kept out of the log.
pub fn merge(mut logged: Vec<EventRecord>, recent: Vec<EventRecord>) -> Vec<EventRecord> {
    let (Some(first), Some(last)) = (recent.first(), recent.last()) else { return logged };
    // Numbers restart with each run, so the time identifies the run.
    let is_recent = |record: &EventRecord| {
        let at = record
            .seq
            .checked_sub(first.seq)
            .and_then(|_| recent.binary_search_by_key(&record.seq, |it| it.seq).ok());
        at.is_some_and(|at| (recent[at].told_ns, &recent[at].wall) == (record.told_ns, &record.wall))
    };
    if let Some(at) = logged.iter().position(is_recent) {
        let later: Vec<EventRecord> = logged.drain(at..).filter(|record| record.seq > last.seq).collect();
        logged.extend(recent);
        logged.extend(later);
    } else {
        logged.extend(recent);
    }
    logged
}

/// When an event was recorded, by the wall clock.
pub fn time_of(record: &EventRecord) -> Timestamp {
    record.wall.parse().unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Fills in a new record's wall time, which it returns, and the kind and text that follow from its details.
pub fn complete(record: &mut EventRecord, wall_ns: u64) -> Timestamp {
    let time = Timestamp::from_nanosecond(wall_ns.into()).unwrap_or_default();
    record.wall = format!("{time:.3}");
    if record.kind.is_empty() {
        record.kind = record.details.kind().to_owned();
        record.text = record.details.text(record.node.as_deref().unwrap_or_default());
    }
    time
}
#[cfg(test)]
mod tests {
    use super::*;

    fn record(seq: u64, run: u64) -> EventRecord {
        EventRecord { seq, told_ns: run * 1000 + seq, kind: "peer_up".to_owned(), ..EventRecord::default() }
    }

    fn numbers(records: &[EventRecord]) -> Vec<u64> {
        records.iter().map(|record| record.told_ns).collect()
    }

    #[test]
    fn the_log_is_bounded_and_keeps_the_newest_in_order() {
        let state = tempfile::tempdir().expect("a directory");
        let directory = directory(state.path());
        let mut writer = LogWriter::open(&directory, 2000).expect("opened");
        (1..=200).for_each(|seq| writer.append(&record(seq, 0)).expect("appended"));
        let sizes: Vec<u64> = fs::read_dir(&directory)
            .expect("listed")
            .map(|it| it.and_then(|it| it.metadata()).expect("a file").len())
            .collect();
        assert!(sizes.len() == FILES as usize && sizes.iter().all(|size| *size <= 2000), "{sizes:?}");
        let kept = numbers(&read(&directory).expect("read"));
        assert!(kept.len() > 15);
        assert_eq!(kept, (kept[0]..=200).collect::<Vec<_>>());
    }

    #[test]
    fn damage_costs_only_its_own_line() {
        let state = tempfile::tempdir().expect("a directory");
        let directory = directory(state.path());
        assert_eq!(read(&directory).expect("read"), []);
        let mut writer = LogWriter::open(&directory, FILE_BYTES_MAX).expect("opened");
        writer.append(&record(1, 0)).expect("appended");
        writer.file.write_all(b"\0\0\xff\n{\"seq\":2,\"sta").expect("written");
        LogWriter::open(&directory, FILE_BYTES_MAX).expect("opened").append(&record(1, 1)).expect("appended");
        assert_eq!(numbers(&read(&directory).expect("read")), [1, 1001]);
    }

    #[test]
    fn memory_fills_the_gaps_of_the_log_without_repeats() {
        let run = |run, seqs: &[u64]| seqs.iter().map(|seq| record(*seq, run)).collect::<Vec<_>>();
        let logged = [run(0, &[1, 2, 3]), run(1, &[1, 3, 6])].concat();
        assert_eq!(
            numbers(&merge(logged, run(1, &[2, 3, 4, 5]))),
            [1, 2, 3, 1001, 1002, 1003, 1004, 1005, 1006]
        );
        assert_eq!(numbers(&merge(run(0, &[1, 2]), run(1, &[1, 2]))), [1, 2, 1001, 1002]);
    }
}
