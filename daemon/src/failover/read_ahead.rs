//! Reads a desired state while the disks take it, on a thread with normal scheduling.
//!
//! Failover's own thread must not do it then. The kernel sends a disk its flush from a worker that is bound to one core and has no
//! real-time priority: a real-time thread that reads there holds up the very commit that it reads ahead of.
//!
//! Deliberately not here: how a text is read (`reading`).

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use ringbeat_core::state::{Entry, Place};

use super::reading::{self, Reading};

/// About what reading takes for each byte, in ns. The thread is waited for as long: where it gets no processor, a state takes twice
/// its time, and no more.
const BYTE_NS: u64 = 100;

type Job = (Arc<Entry>, SyncSender<Reading>);

/// Failover's end of the thread, which ends with it. The default has no thread, and reads nothing ahead.
#[derive(Default)]
pub(super) struct Reader {
    jobs: Option<SyncSender<Job>>,
    /// The last state that the thread was given.
    ahead: Option<(Place, Receiver<Reading>)>,
}

impl Reader {
    pub(super) fn start() -> io::Result<Self> {
        let (jobs, taken) = sync_channel::<Job>(1);
        thread::Builder::new().name("ringbeat-reader".to_owned()).spawn(move || {
            for (entry, reply) in taken {
                let _ = reply.send(reading::read(&entry.change.text()));
            }
        })?;
        Ok(Self { jobs: Some(jobs), ahead: None })
    }

    /// This state may be committed soon. A thread that is behind leaves it out.
    pub(super) fn begin(&mut self, entry: Arc<Entry>) {
        let (version, (reply, read)) = (entry.version, sync_channel(1));
        if self.jobs.as_ref().is_some_and(|jobs| jobs.try_send((entry, reply)).is_ok()) {
            self.ahead = Some((version, read));
        }
    }

    /// What a state says, whether it was read ahead or not.
    pub(super) fn read(&mut self, entry: &Entry) -> Reading {
        let patience = Duration::from_nanos(BYTE_NS * entry.change.value.len() as u64);
        let ahead = self.ahead.take_if(|(version, _)| *version == entry.version);
        let read = ahead.and_then(|(_, read)| read.recv_timeout(patience).ok());
        read.unwrap_or_else(|| reading::read(&entry.change.text()))
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_core::state::Change;

    use super::*;

    /// A state that is known by its number.
    fn entry(index: u64) -> Arc<Entry> {
        let value = format!("[cluster]\noperation_timeout_ms = {index}").into();
        let change = Change { value, ..Change::default() };
        Arc::new(Entry { version: Place { index, ..Place::NONE }, change, ..Entry::default() })
    }

    fn number(reader: &mut Reader, index: u64) -> u64 {
        reader.read(&entry(index)).0.cluster.operation_timeout_ms
    }

    /// The test is its thread.
    fn reader() -> (Reader, Receiver<Job>) {
        let (jobs, taken) = sync_channel(1);
        (Reader { jobs: Some(jobs), ahead: None }, taken)
    }

    #[test]
    fn what_was_read_ahead_stands_for_its_own_version_only() {
        let (mut reader, taken) = reader();
        reader.begin(entry(2));
        let (_, reply) = taken.recv().expect("a job");
        reply.send(reading::read(&entry(77).change.text())).expect("it is waited for");
        assert_eq!([1, 3, 2].map(|index| number(&mut reader, index)), [1, 3, 77]);
    }

    #[test]
    fn a_thread_that_never_runs_holds_nothing_up() {
        let (mut reader, _taken) = reader();
        (1..=3).for_each(|index| reader.begin(entry(index)));
        assert_eq!([1, 2, 3].map(|index| number(&mut reader, index)), [1, 2, 3]);
    }
}
