//! The daemon's log: to the systemd journal with fields where that is its standard error, else to standard error as text.
//!
//! Either way a thread does the writing, and lines are lost before a real-time thread would wait. That is why this is not
//! `tracing-journald`, which sends from the thread that logs.

use std::fmt::{self, Write as _};
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;

use ringbeat_control::text::printable;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

/// Lines that wait to be written; more are lost. Each has its place in memory from the start on, 32 bytes.
const LINES_MAX: usize = 8192;
/// The longest value; a datagram has to fit into the socket's buffer.
const VALUE_BYTES_MAX: usize = 32 << 10;
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// Starts the log. Dropping the result writes what is left.
pub(crate) fn start() -> WorkerGuard {
    let filter = EnvFilter::try_from_env("RINGBEAT_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let queue = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX);
    if let Some(journal) = journal() {
        let (writer, guard) = queue.finish(journal);
        tracing_subscriber::registry().with(filter).with(JournalLayer(writer)).init();
        return guard;
    }
    let (writer, guard) = queue.finish(EscapedLines(io::stderr()));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(false).init();
    guard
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

struct JournalLayer(NonBlocking);

impl<S: Subscriber> Layer<S> for JournalLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut entry = JournalEntry::default();
        event.record(&mut entry);
        let _ = self.0.clone().write_all(&entry.finish(*event.metadata().level()));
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
    /// Appends a field in the form with a length. Control characters are escaped.
    fn put(&mut self, name: &str, value: &str) {
        let value = printable(value);
        let value = &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
        let length = (value.len() as u64).to_le_bytes();
        self.bytes.extend([name.as_bytes(), b"\n", &length, value.as_bytes(), b"\n"].concat());
    }

    fn finish(mut self, level: Level) -> Vec<u8> {
        let priority = match level {
            Level::ERROR => "3",
            Level::WARN => "4",
            Level::INFO => "6",
            _ => "7",
        };
        self.put("PRIORITY", priority);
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
                    tracing_subscriber::registry().with(JournalLayer(writer)),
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
        tracing::subscriber::with_default(tracing_subscriber::registry().with(JournalLayer(writer)), || {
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
}
