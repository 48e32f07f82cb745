//! The local syslog daemon, through its datagram socket.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use ringbeat_control::text::printable;
use tracing::{Event, Subscriber};
use tracing_appender::non_blocking::NonBlocking;
use tracing_subscriber::layer::{Context, Layer};

use super::{JournalEntry, severity};

const SOCKET: &str = "/dev/log";
/// rsyslog's default limit, less the header.
const MESSAGE_BYTES_MAX: usize = 8000;

/// Whether journald is the syslog daemon.
pub(super) fn is_journal() -> bool {
    !Path::new(SOCKET).canonicalize().is_ok_and(|socket| !socket.starts_with("/run/systemd/journal"))
}

/// Sends each write as one message. It stays unconnected, so the syslog daemon may start later, or restart.
pub(super) struct SyslogSocket(pub(super) UnixDatagram);

impl Write for SyslogSocket {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        self.0.send_to(message, SOCKET)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct SyslogLayer {
    pub(super) queue: NonBlocking,
    pub(super) facility: u8,
    pub(super) fileline: bool,
}

impl<S: Subscriber> Layer<S> for SyslogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let entry = JournalEntry::of(event, self.fileline);
        let text = entry.message + &entry.suffix;
        let text = printable(&text);
        let text = &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)];
        // The receiver adds the time and the host name.
        let priority = self.facility * 8 + severity(*event.metadata().level());
        let message = format!("<{priority}>ringbeatd[{}]: {text}", std::process::id());
        let _ = self.queue.clone().write_all(message.as_bytes());
    }
}
