//! What services write, handed on in whole lines, and bounded.
//!
//! A service writes to a pipe that it could read from too: so it gets no SIGPIPE when this daemon goes, and the next daemon
//! finds the pipe in /proc and reads on. While nobody reads, the pipe holds [`PIPE_BYTES`]; who then writes more waits.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::rc::Rc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::time::{Instant, sleep};

use crate::order::Report;
use crate::teller::Teller;

/// Enough for a daemon's restart.
const PIPE_BYTES: usize = 1 << 20;
/// So much of what one service writes is handed on in a second.
const BYTES_PER_SECOND: usize = 64 << 10;
/// Short lines must not fill the log's queue, where the daemon's own lines and the service's last ones would be lost.
const LINES_PER_SECOND: usize = 2000;
/// A longer line is cut in two.
const TEXT_MAX: usize = 8 << 10;
/// So much is kept of the end of what exceeds that, and is handed on after so long a silence.
const TAIL_MAX: usize = 16 << 10;
const TAIL_LINES_MAX: usize = 500;
const SILENCE: Duration = Duration::from_secs(1);
/// Lines come in company: what follows within this time goes with them.
const GATHER: Duration = Duration::from_millis(2);

/// A pipe for a service: our end, and the one that becomes its output.
pub(super) fn pipe() -> io::Result<(Receiver, OwnedFd)> {
    let (read, write) = pipe_with(PipeFlags::CLOEXEC)?;
    // Without the right to more it is as long as pipes are.
    let _ = fcntl_setpipe_size(&write, PIPE_BYTES);
    let both =
        OpenOptions::new().read(true).write(true).open(format!("/proc/self/fd/{}", write.as_raw_fd()))?;
    Ok((Receiver::from_owned_fd(read)?, both.into()))
}

/// The pipe that a former daemon made for this process.
pub(super) fn pipe_of(pid: i32) -> io::Result<Receiver> {
    let pipe =
        OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(format!("/proc/{pid}/fd/1"))?;
    Receiver::from_owned_fd(pipe.into())
}

/// Reads until nobody can write any more. Of what exceeds the limit the end is kept, and handed on when the service exits or
/// falls silent, because that is where it says why.
pub(super) async fn follow(mut pipe: Receiver, resource: String, teller: Rc<Teller>) {
    let mut text = Vec::with_capacity(TEXT_MAX);
    let mut skipped = SkippedOutput::default();
    let mut second = Instant::now();
    let (mut told, mut told_lines) = (0, 0);
    loop {
        let before = text.len();
        text.resize(TEXT_MAX, 0);
        let length = loop {
            tokio::select! {
                biased;
                length = pipe.read(&mut text[before..]) => break length.unwrap_or(0),
                () = sleep(SILENCE), if !skipped.tail.is_empty() => skipped.flush(&resource, &teller),
            }
        };
        text.truncate(before + length);
        if second.elapsed() >= Duration::from_secs(1) {
            (second, told, told_lines) = (Instant::now(), 0, 0);
            // In a flood of short lines no piece is within the limit, and the log would never hear of it.
            if skipped.dropped > 0 {
                skipped.flush(&resource, &teller);
            }
        }
        let whole = match text.iter().rposition(|byte| *byte == b'\n') {
            Some(last) => last + 1,
            None if length == 0 || text.len() == TEXT_MAX => text.len(),
            None => continue,
        };
        if whole > 0 {
            let lines = String::from_utf8_lossy(&text[..whole]).into_owned();
            let dropped: u64 = skipped.dropped + skipped.tail.len() as u64;
            told_lines += lines.lines().count();
            let report = Report::Log { resource: resource.clone(), text: lines, dropped };
            if told + whole <= BYTES_PER_SECOND && told_lines <= LINES_PER_SECOND && teller.tell_log(report) {
                told += whole;
                skipped = SkippedOutput::default();
            } else {
                // Nothing more in this second, or a short last line would come without those before it.
                told = BYTES_PER_SECOND;
                skipped.add(&text[..whole]);
            }
            text.drain(..whole);
        }
        if length == 0 {
            return skipped.flush(&resource, &teller);
        }
        // The rest of a service that has exited is read at once.
        let mut events = [PollFd::new(&pipe, PollFlags::empty())];
        if poll(&mut events, Some(&Timespec::default())).is_ok_and(|closed| closed > 0) {
            continue;
        }
        // Also a flood is slowed down by that, for its pipe is full then.
        sleep(GATHER).await;
    }
}

/// The output beyond the limit.
#[derive(Default)]
struct SkippedOutput {
    /// Its last lines.
    tail: Vec<u8>,
    /// The bytes before them.
    dropped: u64,
}

impl SkippedOutput {
    fn add(&mut self, lines: &[u8]) {
        self.tail.extend_from_slice(lines);
        let excess: usize = self.tail.len().saturating_sub(TAIL_MAX);
        let line_end = self.tail[excess..].iter().position(|byte| *byte == b'\n').filter(|_| excess > 0);
        let cut: usize =
            line_end.map(|end| excess + end + 1).filter(|cut| *cut < self.tail.len()).unwrap_or(excess);
        let mut line_ends = (0..self.tail.len()).rev().filter(|at| self.tail[*at] == b'\n');
        let cut = line_ends.nth(TAIL_LINES_MAX).map_or(cut, |end| cut.max(end + 1));
        self.dropped += self.tail.drain(..cut).len() as u64;
    }

    fn flush(&mut self, resource: &str, teller: &Teller) {
        let Self { tail, dropped } = std::mem::take(self);
        if !tail.is_empty() {
            let text = String::from_utf8_lossy(&tail).into_owned();
            teller.tell_last_log(Report::Log { resource: resource.to_owned(), text, dropped });
        }
    }
}
