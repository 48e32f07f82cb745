//! The daemon's log: to the systemd journal with fields where that is its standard error, else to standard error as text.
//! `[logging]` can add a file and syslog.
//!
//! In each case a thread does the writing, and lines are lost before a real-time thread would wait. That is why this is not
//! `tracing-journald`, which sends from the thread that logs.

mod file;
mod filter;
mod swap;
mod syslog;

use std::fmt::{self, Write as _};
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use ringbeat_config::{LogLevel, LoggingConfig};
use ringbeat_control::text::printable;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::layer::{Context, Filter, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry};

use self::file::LogFile;
use self::swap::Slot;
use self::syslog::{SyslogLayer, SyslogSocket};
use crate::sys::realtime;

/// Lines that wait to be written; more are lost. Each has its place in memory from the start on, 32 bytes.
const LINES_MAX: usize = 8192;
/// The longest value; a datagram has to fit into the socket's buffer.
const VALUE_BYTES_MAX: usize = 32 << 10;
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// Standard error or the journal, syslog, and the file.
static SLOTS: LazyLock<[Slot; 3]> = LazyLock::new(Default::default);
static WRITERS: Mutex<Writers> = Mutex::new(Writers { _queues: Vec::new(), has_stderr: false });

/// The threads of the current destinations. Dropping them writes what is left.
#[derive(Default)]
struct Writers {
    _queues: Vec<WorkerGuard>,
    has_stderr: bool,
}

fn writers() -> MutexGuard<'static, Writers> {
    WRITERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The running log. Dropping it writes what is left.
pub(crate) struct Log(());

type Destination = Box<dyn Layer<Registry> + Send + Sync>;
type DestinationFilter = Box<dyn Filter<Registry> + Send + Sync>;

/// Starts the log.
pub(crate) fn start(config: &LoggingConfig) -> Log {
    let slots: Vec<_> = SLOTS.iter().map(|slot| slot.clone().with_filter(slot.clone())).collect();
    tracing_subscriber::registry().with(slots).init();
    let log = Log(());
    if let Some(text) = configure(config) {
        log.also_on_stderr(&text);
    }
    log
}

/// Replaces the destinations; returns a warning if the file cannot be opened. Each destination has its own queue and
/// thread, so that a slow one does not hold up the others.
pub(crate) fn configure(config: &LoggingConfig) -> Option<String> {
    let (mut queues, mut destinations) = (Vec::new(), Vec::new());
    let mut queue = |writer: Box<dyn Write + Send>| {
        let (queue, guard) = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).finish(writer);
        queues.push(guard);
        queue
    };
    let mut add = |destination: Destination, priorities: &[Option<LogLevel>]| {
        let filter: DestinationFilter = match EnvFilter::try_from_env("RINGBEAT_LOG") {
            Ok(filter) => Box::new(filter),
            Err(_) => Box::new(filter::targets(config, priorities)),
        };
        destinations.push((destination, filter));
    };
    let (journal, facility, fileline) = (journal(), config.syslog_facility, config.fileline);
    // Standard error and /dev/log would both end up in the journal.
    let syslog_is_journal = config.syslog && journal.is_some() && syslog::is_journal();
    let has_stderr = config.stderr || syslog_is_journal;
    match journal.filter(|_| has_stderr) {
        Some(journal) => {
            let wanted = [(config.stderr, None), (syslog_is_journal, config.syslog_priority)];
            let priorities: Vec<_> =
                wanted.into_iter().filter_map(|(is_on, it)| is_on.then_some(it)).collect();
            let facility = syslog_is_journal.then_some(facility);
            add(JournalLayer { queue: queue(Box::new(journal)), facility, fileline }.boxed(), &priorities);
        }
        None if has_stderr => add(text_lines(config, queue(Box::new(EscapedLines(io::stderr())))), &[None]),
        None => {}
    }
    if let Some(socket) =
        (config.syslog && !syslog_is_journal).then(UnixDatagram::unbound).and_then(Result::ok)
    {
        let queue = queue(Box::new(SyslogSocket(socket)));
        add(SyslogLayer { queue, facility, fileline }.boxed(), &[config.syslog_priority]);
    }
    let mut file_error = None;
    if let Some(path) = &config.file {
        let mut file = LogFile::new(path.clone());
        file_error = file.current().err().map(|error| (path.display(), error));
        add(text_lines(config, queue(Box::new(EscapedLines(file)))), &[config.file_priority]);
    }
    let mut destinations = destinations.into_iter();
    SLOTS.iter().for_each(|slot| slot.set(destinations.next()));
    tracing::callsite::rebuild_interest_cache();
    // The records of aya come through the crate `log`, which has a limit of its own.
    log::set_max_level(LevelFilter::current().to_string().parse().unwrap_or(log::LevelFilter::Info));
    *writers() = Writers { _queues: queues, has_stderr };
    let (path, error) = file_error?;
    let text = format!("cannot open the log file {path}: {error}; it is tried again for each line");
    tracing::warn!("{text}");
    Some(text)
}

impl Drop for Log {
    fn drop(&mut self) {
        // A guard spins until its writer has taken the signal to end. In real time it would keep that thread from a shared core.
        realtime::leave();
        *writers() = Writers::default();
    }
}

impl Log {
    /// For a message that whoever starts the daemon must see, even if the log goes elsewhere.
    pub(crate) fn also_on_stderr(&self, message: &str) {
        if !writers().has_stderr {
            let _ = writeln!(io::stderr(), "ringbeatd: {}", printable(message));
        }
    }
}

fn text_lines(config: &LoggingConfig, queue: NonBlocking) -> Destination {
    let lines = tracing_subscriber::fmt::layer().with_writer(queue).with_ansi(false);
    let lines = lines.with_file(config.fileline).with_line_number(config.fileline);
    if config.timestamps { lines.boxed() } else { lines.without_time().boxed() }
}

/// The level as syslog(3) numbers it.
const fn severity(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// The journal, if standard error is connected to it (`JOURNAL_STREAM` in systemd.exec(5)).
fn journal() -> Option<JournalSocket> {
    let stderr = rustix::fs::fstat(io::stderr()).ok()?;
    if std::env::var("JOURNAL_STREAM").ok()? != format!("{}:{}", stderr.st_dev, stderr.st_ino) {
        return None;
    }
    let socket = UnixDatagram::unbound().ok()?;
    std::path::Path::new(JOURNAL_SOCKET).exists().then_some(JournalSocket(socket))
}

/// Writes each event as one line without control characters. The appender's thread passes one event per write.
struct EscapedLines<W>(W);

impl<W: Write> Write for EscapedLines<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        self.0.write_all(format!("{}\n", printable(&text)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Sends each write as one entry.
struct JournalSocket(UnixDatagram);

impl Write for JournalSocket {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        self.0.send_to(entry, JOURNAL_SOCKET)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct JournalLayer {
    queue: NonBlocking,
    /// Set where the journal stands for syslog.
    facility: Option<u8>,
    fileline: bool,
}

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut entry = JournalEntry::of(event, self.fileline);
        if let Some(facility) = self.facility {
            entry.put("SYSLOG_FACILITY", &facility.to_string());
        }
        let _ = self.queue.clone().write_all(&entry.finish(*event.metadata().level()));
    }
}

/// An entry in the journal's native protocol.
#[derive(Default)]
struct JournalEntry {
    bytes: Vec<u8>,
    message: String,
    /// The fields once more as text, because `journalctl` shows only the message.
    suffix: String,
}

impl JournalEntry {
    fn of(event: &Event<'_>, fileline: bool) -> Self {
        let mut entry = Self::default();
        event.record(&mut entry);
        if let Some((file, line)) = event.metadata().file().zip(event.metadata().line()).filter(|_| fileline)
        {
            entry.message.insert_str(0, &format!("{file}:{line}: "));
        }
        entry
    }

    /// Appends a field in the form with a length. Control characters are escaped.
    fn put(&mut self, name: &str, value: &str) {
        let value = printable(value);
        let value = &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
        let length = (value.len() as u64).to_le_bytes();
        self.bytes.extend([name.as_bytes(), b"\n", &length, value.as_bytes(), b"\n"].concat());
    }

    fn finish(mut self, level: Level) -> Vec<u8> {
        self.put("PRIORITY", &severity(level).to_string());
        self.put("SYSLOG_IDENTIFIER", "ringbeatd");
        self.put("MESSAGE", &format!("{}{}", self.message, self.suffix));
        self.bytes
    }

    fn add(&mut self, name: &str, value: &str, shown: &dyn fmt::Debug) {
        if name == "message" {
            return value.clone_into(&mut self.message);
        }
        let _ = write!(self.suffix, " {name}={shown:?}");
        // Some fields of the journal have a meaning of their own.
        let name = name.to_ascii_uppercase().replace('.', "_");
        self.put(if name == "PRIORITY" { "RT_PRIORITY" } else { &name }, value);
    }
}

impl Visit for JournalEntry {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value, &value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), &format!("{value:?}"), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn journal_layer(queue: NonBlocking) -> JournalLayer {
        JournalLayer { queue, facility: None, fileline: false }
    }

    #[test]
    fn control_characters_reach_neither_log() {
        for is_journal in [false, true] {
            let (mut ours, theirs) = std::os::unix::net::UnixStream::pair().expect("sockets");
            let log = || tracing::info!(resource = %"a\rb", "{}", "c\nd\u{202e}\x1b[2J");
            let queue = NonBlockingBuilder::default();
            let (writer, guard) =
                if is_journal { queue.finish(theirs) } else { queue.finish(EscapedLines(theirs)) };
            if is_journal {
                tracing::subscriber::with_default(
                    tracing_subscriber::registry().with(journal_layer(writer)),
                    log,
                );
            } else {
                tracing::subscriber::with_default(
                    tracing_subscriber::fmt().with_writer(writer).finish(),
                    log,
                );
            }
            drop(guard);
            let mut text = String::new();
            io::Read::read_to_string(&mut ours, &mut text).expect("an entry");
            assert!(
                text.contains(r"c\nd\u202e") && text.contains(r"a\rb") && !text.contains("\x1b["),
                "{text:?}"
            );
        }
    }

    #[test]
    fn an_event_becomes_one_entry_with_its_fields() {
        let (mut ours, theirs) = std::os::unix::net::UnixStream::pair().expect("sockets");
        let (writer, guard) = NonBlockingBuilder::default().finish(theirs);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(journal_layer(writer)), || {
            tracing::warn!(node = "n\n2", link = 1, "peer_down");
        });
        drop(guard);
        let mut entry = Vec::new();
        io::Read::read_to_end(&mut ours, &mut entry).expect("an entry");
        let wanted: &[u8] =
            b"NODE\n\x04\0\0\0\0\0\0\0n\\n2\nLINK\n\x01\0\0\0\0\0\0\x001\nPRIORITY\n\x01\0\0\0\0\0\0\x004\n";
        assert!(
            entry.starts_with(wanted) && entry.ends_with(b"peer_down node=\"n\\n2\" link=1\n"),
            "{entry:?}"
        );
    }

    #[test]
    fn a_real_time_thread_ends_the_log_without_spinning() {
        if !ringbeat_test_support::in_own_process() {
            return;
        }
        let mut one_core = rustix::thread::CpuSet::new();
        one_core.set(rustix::thread::sched_getcpu());
        rustix::thread::sched_setaffinity(None, &one_core).unwrap();
        let log = start(&LoggingConfig::default());
        realtime::set_budget().unwrap();
        if let Err(error) = realtime::enter(1) {
            return ringbeat_test_support::skipped(error);
        }
        let began_ns = realtime::thread_cpu_ns();
        drop(log);
        let used_ms = (realtime::thread_cpu_ns() - began_ns) / 1_000_000;
        assert!(used_ms < 200, "{used_ms} ms of CPU");
    }
}
