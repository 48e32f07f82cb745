//! The recent events in the file format of libqb's blackbox, which `corosync-blackbox` and `crm_report` print.
//!
//! ```text
//! file     marker (5 words), ring size in words, write position, read position, version 1, the sum of these four; the ring
//! chunk    length in bytes, magic, record, padding to a whole word
//! record   line (4 bytes), tags (4), syslog priority (1), length (4) and name of the function, timespec (16),
//!          length (4) of a printf format with its arguments, and these
//! ```

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::Arc;

use ringbeat_control::text::printable;
use ringbeat_control::{EventRecord, Severity};

const PATH: &str = "/var/lib/corosync/fdata";
const MARKER: [u32; 5] = [0, 0xccbb_ccbb, 0xbbcc_bbcc, 2, 0];
const CHUNK_MAGIC: u32 = 0xa1a1_a1a1;
/// The reader takes 512 bytes.
const TEXT_BYTES_MAX: usize = 500;
/// The ring is a whole number of pages, of any usual size.
const PAGE_BYTES: usize = 1 << 16;

pub(super) async fn dump(events: Vec<Arc<EventRecord>>) -> Result<(), String> {
    let write = move || -> io::Result<()> {
        // Corosync leaves a symbolic link to its last dump here, which must stay as it is.
        let _ = fs::remove_file(PATH);
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(PATH)?.write_all(&encode(&events))
    };
    let written = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| format!("{PATH}: {error}; `ringbeat events` shows the same"))
}

fn encode(events: &[Arc<EventRecord>]) -> Vec<u8> {
    let mut ring: Vec<u8> = Vec::new();
    for record in events.iter().map(|event| record(event)) {
        ring.extend([record.len() as u32, CHUNK_MAGIC].into_iter().flat_map(u32::to_ne_bytes).chain(record));
        ring.resize(ring.len().next_multiple_of(4), 0);
    }
    let written = (ring.len() / 4) as u32;
    // An empty chunk header marks the end.
    ring.resize((ring.len() + 8).next_multiple_of(PAGE_BYTES), 0);
    let size = (ring.len() / 4) as u32;
    MARKER
        .into_iter()
        .chain([size, written, 0, 1, size + written + 1])
        .flat_map(u32::to_ne_bytes)
        .chain(ring)
        .collect()
}

fn record(event: &EventRecord) -> Vec<u8> {
    let sized = |text: String| (text.len() as u32).to_ne_bytes().into_iter().chain(text.into_bytes());
    let time: jiff::Timestamp = event.wall.parse().unwrap_or_default();
    let text = printable(&event.message().to_string()).into_owned();
    let priority = if event.severity() == Severity::Warning { libc::LOG_WARNING } else { libc::LOG_INFO };
    let mut bytes: Vec<u8> = [event.seq as u32, 0].into_iter().flat_map(u32::to_ne_bytes).collect();
    bytes.push(priority as u8);
    bytes.extend(sized(format!("{}\0", event.kind)));
    bytes.extend([time.as_second(), time.subsec_nanosecond().into()].into_iter().flat_map(i64::to_ne_bytes));
    bytes.extend(sized(format!("%s\0{}\0", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)])));
    bytes
}
