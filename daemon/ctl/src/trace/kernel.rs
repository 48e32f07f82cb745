//! Switches tracing on in the pinned programs of a cluster, and reads their log through aya-log.

use std::error::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use aya::maps::{Array, Map, MapData, MapInfo};
use aya::programs::ProgramInfo;
use aya_log::EbpfLogger;
use ringbeat_common::maps::ABI;
use ringbeat_common::trace::{RECORD_BYTES, TraceRecord, word};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::time::{ClockId, clock_gettime};

use crate::failure::Failure;

const BPFFS: &str = "/sys/fs/bpf";
/// The programs go on logging for so long after the command was killed.
const RENEWAL: Duration = Duration::from_secs(2);

/// Which frames the programs log. Each set has a bit for each member.
#[derive(Clone, Copy, Debug)]
pub(super) struct TraceFilter {
    pub(super) links: u64,
    pub(super) peers: u64,
    pub(super) verdicts: u64,
    pub(super) per_second: u64,
}

/// Tracing is on as long as this lives and is read.
pub(super) struct KernelTrace {
    folder: PathBuf,
    map_id: u32,
    words: Array<MapData, u64>,
    logger: EbpfLogger<RecordSender>,
    records: Receiver<TraceRecord>,
    /// The count of matching frames that would mean that none was left out.
    accounted: u64,
    /// A ring buffer has one reader.
    _lock: File,
}

impl KernelTrace {
    /// None if the cluster has no pinned heartbeat programs.
    pub(super) fn open(cluster: &str, filter: TraceFilter) -> Result<Option<Self>, Failure> {
        let folder: PathBuf =
            Path::new(BPFFS).join(format!("ringbeat-{}/abi{ABI}", cluster.replace('.', "_")));
        let Some(program_id) = heartbeat_program(&folder) else { return Ok(None) };
        if !folder.join("TRACE").exists() {
            return Err(Failure::Wish {
                what: "the running ringbeatd is older than this command, and its programs cannot trace"
                    .to_owned(),
                help: "run `systemctl restart ringbeatd`".to_owned(),
            });
        }
        let failed = |error: &dyn Error| Failure::Wish {
            what: format!("cannot trace the programs in {}: {error}", folder.display()),
            help: "run the command as root on the host, not in a container".to_owned(),
        };
        let lock: File = File::open(&folder).map_err(|error| failed(&error))?;
        if lock.try_lock().is_err() {
            return Err(Failure::Wish {
                what: "another `ringbeat trace` is running on this node".to_owned(),
                help: "end that one first; the programs have one log".to_owned(),
            });
        }
        Self::start(&folder, program_id, lock, filter).map(Some).map_err(|error| failed(&*error))
    }

    fn start(
        folder: &Path,
        program_id: u32,
        lock: File,
        filter: TraceFilter,
    ) -> Result<Self, Box<dyn Error>> {
        let map: MapData = MapData::from_pin(folder.join("TRACE"))?;
        let map_id: u32 = map.info()?.id();
        let mut words: Array<MapData, u64> = Map::from_map_data(map)?.try_into()?;
        // A killed command may have left tracing on, and records of its own filters.
        words.set(word::UNTIL_NS, &0, 0)?;
        let (sender, records) = mpsc::channel();
        let mut logger = EbpfLogger::init_from_id_with_logger(program_id, RecordSender(sender))?;
        logger.flush();
        while records.try_recv().is_ok() {}
        for (index, value) in [
            (word::LINKS, filter.links),
            (word::PEERS, filter.peers),
            (word::VERDICTS, filter.verdicts),
            (word::RATE, filter.per_second),
            (word::WINDOW_NS, 0),
        ] {
            words.set(index, &value, 0)?;
        }
        let accounted: u64 = words.get(&word::MATCHED, 0)?;
        Ok(Self { folder: folder.to_owned(), map_id, words, logger, records, accounted, _lock: lock })
    }

    /// Whether the maps are still the daemon's. A clean stop removes them, and a graceful restart does not.
    pub(super) fn is_current(&self) -> bool {
        MapInfo::from_pin(self.folder.join("TRACE")).is_ok_and(|map| map.id() == self.map_id)
    }

    /// Waits for records, no longer than `timeout`.
    pub(super) fn read(&mut self, timeout: Duration) -> Vec<TraceRecord> {
        let _ = self.words.set(word::UNTIL_NS, &((boot_time() + RENEWAL).as_nanos() as u64), 0);
        let timeout: Option<Timespec> = timeout.try_into().ok();
        let _ = poll(&mut [PollFd::new(&self.logger, PollFlags::IN)], timeout.as_ref());
        self.take_records()
    }

    /// Switches tracing off. Returns the last records, and how many frames the rate limit or a full ring has cost in all.
    pub(super) fn finish(mut self) -> (Vec<TraceRecord>, u64) {
        let _ = self.words.set(word::UNTIL_NS, &0, 0);
        let matched: u64 = self.words.get(&word::MATCHED, 0).unwrap_or(0);
        (self.take_records(), matched.saturating_sub(self.accounted))
    }

    fn take_records(&mut self) -> Vec<TraceRecord> {
        self.logger.flush();
        let records: Vec<TraceRecord> = self.records.try_iter().collect();
        self.accounted += records.len() as u64;
        records
    }
}

impl Drop for KernelTrace {
    fn drop(&mut self) {
        let _ = self.words.set(word::UNTIL_NS, &0, 0);
    }
}

/// The clock of the programs.
pub(super) fn boot_time() -> Duration {
    clock_gettime(ClockId::Boottime).try_into().unwrap_or_default()
}

/// The id of a pinned program that logs. During an upgrade there are two, with the same log.
fn heartbeat_program(folder: &Path) -> Option<u32> {
    let pins = fs::read_dir(folder).ok()?.flatten();
    let programs = pins.filter(|pin| pin.file_name().as_encoded_bytes().starts_with(b"program-heartbeat-"));
    programs.filter_map(|pin| Some(ProgramInfo::from_pin(pin.path()).ok()?.id())).max()
}

/// Takes aya-log's messages. Each is a record in hexadecimal digits.
struct RecordSender(Sender<TraceRecord>);

impl log::Log for RecordSender {
    fn enabled(&self, _metadata: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, message: &log::Record<'_>) {
        if let Some(record) = decode(&message.args().to_string()) {
            let _ = self.0.send(record);
        }
    }

    fn flush(&self) {}
}

fn decode(digits: &str) -> Option<TraceRecord> {
    let mut bytes: [u8; RECORD_BYTES] = [0; RECORD_BYTES];
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * index..2 * index + 2)?, 16).ok()?;
    }
    Some(TraceRecord::from_bytes(&bytes))
}
