//! A client as one with a machine of its own would be: nothing that the bench does keeps it from asking.
//!
//! It goes before the daemons, and asks and hears on two cores, for a kernel that is not preempted keeps one for milliseconds when it takes a
//! crashed node's network down. It is a process of its own, for the bench forks, which holds up every thread that touches a page meanwhile. And
//! its threads share no lock, with one another or with the bench: each writes a [`Tape`].

use std::{
    fs::File,
    net::Ipv4Addr,
    os::fd::{AsFd as _, AsRawFd as _, OwnedFd},
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use anyhow::{Context as _, Result};
use rustix::fs::{MemfdFlags, ftruncate, memfd_create};
use rustix::mm::{MlockAllFlags, mlockall};
use rustix::time::{ClockId, clock_gettime};

use super::{Answer, Asker, EVERY_NS, Note, after};
use crate::Lab;
use crate::bench::subprocess::{self, Subprocess};
use crate::sys::{
    memory::SharedWords,
    sched::{cores, enter_fifo, pin_to},
};

/// Above the daemons, below the monitor of stalls.
const PRIORITY: i32 = 90;
/// Threads that ask, each on a core of its own.
const ASKERS_MAX: usize = 2;
/// A tape holds so many notes: twelve seconds of them.
const NOTES_MAX: usize = 1 << 16;
/// A note is its node, 0 for a request, and the times of request and answer.
const NOTE_WORDS: usize = 3;
const TAPE_WORDS: usize = 1 + NOTES_MAX * NOTE_WORDS;

/// The process. It ends with this.
pub(super) struct Insistent {
    process: Subprocess,
    tapes: SharedWords,
    /// Notes that were read of each.
    read: [u64; ASKERS_MAX],
}

impl Insistent {
    /// Starts it; it asks when this returns.
    pub(super) fn start(lab: &Lab, address: Ipv4Addr) -> Result<Self> {
        let file: OwnedFd = memfd_create("tapes", MemfdFlags::CLOEXEC)?;
        ftruncate(&file, (ASKERS_MAX * TAPE_WORDS * size_of::<u64>()) as u64)?;
        let tapes = SharedWords::map(file.as_fd(), ASKERS_MAX * TAPE_WORDS)?;
        let path = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        let process = Subprocess::start(&["insist", &lab.spec().name, &address.to_string(), &path]);
        Ok(Self { process: process.context("cannot start the client")?, tapes, read: [0; ASKERS_MAX] })
    }

    /// It has not ended by itself.
    pub(super) fn is_alive(&mut self) -> bool {
        self.process.is_alive()
    }

    /// Hands on what it has noted since the last time, one thread's after the other's.
    pub(super) fn drain(&mut self, mut take: impl FnMut(Note)) {
        for (words, read) in self.tapes.words().chunks(TAPE_WORDS).zip(&mut self.read) {
            Tape(words).read(read, &mut take);
        }
    }
}

/// The process itself: asks the nodes of a lab for an address until its input ends.
pub fn insist(lab: &str, address: Ipv4Addr, tapes: &Path) -> Result<()> {
    let asker = Asker::new(&Lab::open(lab)?, address)?;
    let file = File::options().read(true).write(true).open(tapes).context("cannot open the tapes")?;
    let tapes = SharedWords::map(file.as_fd(), ASKERS_MAX * TAPE_WORDS)?;
    mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE).context("cannot lock the client's memory")?;
    let (cores, begin) = (cores().min(ASKERS_MAX), clock_gettime(ClockId::Monotonic));
    thread::scope(|scope| {
        for (core, words) in tapes.words().chunks(TAPE_WORDS).take(cores).enumerate() {
            let (asker, tape) = (&asker, Tape(words));
            scope.spawn(move || {
                if let Err(error) = pin_to(core).and_then(|()| enter_fifo(PRIORITY)) {
                    eprintln!("the client does not go before the daemons: {error}");
                }
                let (first, note) = (after(begin, EVERY_NS * core as u64), |note| tape.write(note));
                asker.ask(first, EVERY_NS * cores as u64, note, || asker.hear_at_once(note));
            });
        }
        let ended = subprocess::serve();
        asker.stop.store(true, Ordering::Relaxed);
        Ok(ended?)
    })
}

/// How many notes one thread has written, and the last [`NOTES_MAX`] of them.
#[derive(Clone, Copy)]
struct Tape<'w>(&'w [AtomicU64]);

impl<'w> Tape<'w> {
    fn write(self, note: Note) {
        let words = match note {
            Note::Asked(sent_ns) => [0, sent_ns, 0],
            Note::Answered(answer) => [answer.node.into(), answer.sent_ns, answer.received_ns],
        };
        let count = self.0[0].load(Ordering::Relaxed);
        self.place(count).iter().zip(words).for_each(|(place, word)| place.store(word, Ordering::Relaxed));
        self.0[0].store(count + 1, Ordering::Release);
    }

    /// All after the first `read`. Of a reader that is half a tape behind the oldest are lost, which counts as a silence.
    fn read(self, read: &mut u64, mut take: impl FnMut(Note)) {
        let count = self.0[0].load(Ordering::Acquire);
        for number in count.saturating_sub(NOTES_MAX as u64 / 2).max(*read)..count {
            let [node, sent_ns, received_ns] =
                [0, 1, 2].map(|at| self.place(number)[at].load(Ordering::Relaxed));
            take(match node as u8 {
                0 => Note::Asked(sent_ns),
                node => Note::Answered(Answer { node, sent_ns, received_ns }),
            });
        }
        *read = count;
    }

    fn place(self, number: u64) -> &'w [AtomicU64] {
        &self.0[1 + number as usize % NOTES_MAX * NOTE_WORDS..][..NOTE_WORDS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_note_is_read_once_however_often_the_tape_goes_round() {
        let words: Vec<AtomicU64> = (0..TAPE_WORDS).map(|_| AtomicU64::new(0)).collect();
        let note = |at_ns: u64| match at_ns % 3 {
            0 => Note::Asked(at_ns),
            node => Note::Answered(Answer { node: node as u8, sent_ns: at_ns - 1, received_ns: at_ns }),
        };
        let (tape, mut read, mut all) = (Tape(&words), 0, Vec::new());
        for round in 0..10 {
            (20_000 * round..20_000 * (round + 1)).for_each(|at_ns| tape.write(note(at_ns)));
            tape.read(&mut read, |note| all.push(note));
        }
        assert!(all.into_iter().eq((0..200_000).map(note)));
    }
}
