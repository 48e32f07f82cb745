//! The lines that another program appends to its log, each with the time at which it was read.
//!
//! A log's own timestamps come from a coarse clock, so a real-time thread waits for the lines with inotify.

use std::{
    fs::File,
    io::{Read as _, Seek as _, SeekFrom},
    os::fd::OwnedFd,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::inotify,
};

use crate::{boottime_ns, sys::sched::enter_fifo};

/// Above Pacemaker and the load, and below the real-time threads of all engines.
const PRIORITY: i32 = 1;
/// How soon the thread notices that the tail was dropped.
const STOP_POLL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

/// A line and its boot-time stamp.
type StampedLine = (u64, String);

/// Follows a log from its present end, until it is dropped.
pub(super) struct LogTail {
    lines: Receiver<Result<StampedLine>>,
    stop: Arc<AtomicBool>,
}

impl LogTail {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let mut file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
        let changes = inotify::init(inotify::CreateFlags::CLOEXEC)?;
        inotify::add_watch(&changes, path, inotify::WatchFlags::MODIFY)?;
        file.seek(SeekFrom::End(0))?;
        let ((sender, lines), stop) = (channel(), Arc::<AtomicBool>::default());
        let tail = Self { lines, stop: Arc::clone(&stop) };
        thread::spawn(move || {
            if let Err(error) = follow(file, &changes, &sender, &stop) {
                let _ = sender.send(Err(error.context("cannot follow a log")));
            }
        });
        Ok(tail)
    }

    /// The lines since the last call.
    pub(super) fn drain(&self) -> Result<Vec<StampedLine>> {
        self.lines.try_iter().collect()
    }

    /// The stamp of the next line that passes the test, unless that takes longer than `timeout`.
    pub(super) fn wait_for(&self, timeout: Duration, test: impl Fn(&str) -> bool) -> Result<Option<u64>> {
        let end = Instant::now() + timeout;
        while let Ok(line) = self.lines.recv_timeout(end.saturating_duration_since(Instant::now())) {
            let (read_ns, line) = line?;
            if test(&line) {
                return Ok(Some(read_ns));
            }
        }
        Ok(None)
    }
}

impl Drop for LogTail {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn follow(
    mut file: File,
    changes: &OwnedFd,
    lines: &Sender<Result<StampedLine>>,
    stop: &AtomicBool,
) -> Result<()> {
    enter_fifo(PRIORITY)?;
    let mut text = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        if poll(&mut [PollFd::new(changes, PollFlags::IN)], Some(&STOP_POLL))? == 0 {
            continue;
        }
        rustix::io::read(changes, &mut [0; 4096])?;
        file.read_to_end(&mut text)?;
        let read_ns = boottime_ns();
        let complete = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        for line in String::from_utf8_lossy(&text[..complete]).lines() {
            let _ = lines.send(Ok((read_ns, line.to_owned())));
        }
        text.drain(..complete);
    }
    Ok(())
}
