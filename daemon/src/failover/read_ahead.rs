//! Reads a desired state while the disks take it, on a thread with normal scheduling; and no text twice.
//!
//! Failover's own thread must not do it then. The kernel sends a disk its flush from a worker that is bound to one core and has no
//! real-time priority: a real-time thread that reads there holds up the very commit that it reads ahead of.
//!
//! Deliberately not here: how a text is read (`reading`).

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use ringbeat_cluster::state::{Entry, Place};
use ringbeat_mailbox::{Mailbox, Sender, mailbox};
use ringbeat_policy::desired::Desired;
use rustix::thread::{Pid, gettid};

use super::reading::{self, Reading};
use crate::control::state::is_same_text;
use crate::sys::realtime;

/// About what reading takes for each byte, in ns. After so long a thread that gets no processor is lent failover's priority.
const BYTE_NS: u64 = 100;

/// The thread that reads a state: whichever comes to it first.
type Claim = Arc<OnceLock<Pid>>;
type Job = (Arc<Entry>, Claim, Sender<Reading>);

/// Failover's end of the thread, which ends with it. The default has no thread, and reads nothing ahead.
#[derive(Default)]
pub(super) struct Reader {
    jobs: Option<Sender<Job>>,
    /// The last state that the thread was given.
    ahead: Option<(Place, Claim, Mailbox<Reading>)>,
    /// The last one that was read, if it had no fault. The cluster notes failures beside its text just when there is most to do.
    last: Option<(Arc<Entry>, Arc<Desired>)>,
}

impl Reader {
    pub(super) fn start() -> io::Result<Self> {
        let (jobs, mut taken) = mailbox(1, None);
        thread::Builder::new()
            .name("ringbeat-reader".to_owned())
            .spawn(move || std::iter::from_fn(|| taken.blocking_recv()).for_each(work))?;
        Ok(Self { jobs: Some(jobs), ..Self::default() })
    }

    /// This state may be committed soon. A thread that is behind leaves it out.
    pub(super) fn begin(&mut self, entry: Arc<Entry>) {
        let Some(jobs) = self.jobs.as_ref().filter(|_| self.known(&entry).is_none()) else { return };
        let (version, claim, (reply, read)) = (entry.version, Claim::default(), mailbox(1, None));
        if jobs.try_send((entry, Arc::clone(&claim), reply)).is_ok() {
            self.ahead = Some((version, claim, read));
        }
    }

    /// What a state says, whether it was read ahead or not.
    pub(super) fn read(&mut self, entry: &Arc<Entry>) -> Reading {
        let (desired, why) = self.wait_for(entry).unwrap_or_else(|| match self.known(entry) {
            Some(known) => reading::with_notes(known.clone(), None, &entry.change.text()),
            None => reading::read(&entry.change.text()),
        });
        self.last = why.is_none().then(|| (Arc::clone(entry), Arc::clone(&desired)));
        (desired, why)
    }

    fn known(&self, entry: &Arc<Entry>) -> Option<&Desired> {
        self.last.as_ref().filter(|(last, _)| is_same_text(last, entry)).map(|(_, desired)| &**desired)
    }

    /// None if the thread does not read it, and never will.
    fn wait_for(&mut self, entry: &Entry) -> Option<Reading> {
        let (_, claim, mut read) = self.ahead.take_if(|(version, ..)| *version == entry.version)?;
        let patience = Duration::from_nanos(BYTE_NS * entry.change.value.len() as u64);
        read.recv_timeout(patience).ok().or_else(|| {
            // To begin anew here would double the work just when processors are short.
            let reader = Some(*claim.get_or_init(gettid)).filter(|reader| *reader != gettid())?;
            realtime::lend(reader, || read.blocking_recv())
        })
    }
}

fn work((entry, claim, reply): Job) {
    // Else the flush and the answer to the author wait for the end of this thread's slice. Before the claim: it would undo a loan.
    let _ = realtime::stand_back();
    if claim.set(gettid()).is_ok() {
        let reading = reading::read(&entry.change.text());
        realtime::settle_loan();
        reply.send(reading);
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_cluster::state::Change;
    use ringbeat_policy::desired::Notes;

    use super::*;

    /// A state that is known by its number.
    fn entry(index: u64) -> Arc<Entry> {
        let value = format!("[cluster]\noperation_timeout_ms = {index}").into();
        let change = Change { value, ..Change::default() };
        Arc::new(Entry { version: Place { index, ..Place::NONE }, change, ..Entry::default() })
    }

    fn number(reader: &mut Reader, index: u64) -> u64 {
        reader.read(&entry(index)).0.cluster.operation_timeout_ms.expect("it is set")
    }

    /// The test is its thread.
    fn reader() -> (Reader, Mailbox<Job>) {
        let (jobs, taken) = mailbox(1, None);
        (Reader { jobs: Some(jobs), ..Reader::default() }, taken)
    }

    #[test]
    fn what_was_read_ahead_stands_for_its_own_version_only() {
        let (mut reader, mut taken) = reader();
        reader.begin(entry(2));
        let (.., reply) = taken.blocking_recv().expect("a job");
        reply.send(reading::read(&entry(77).change.text()));
        assert_eq!([1, 3, 2].map(|index| number(&mut reader, index)), [1, 3, 77]);
    }

    #[test]
    fn a_thread_that_has_begun_is_waited_for() {
        let (mut reader, mut taken) = reader();
        reader.begin(entry(2));
        let (_, claim, reply) = taken.blocking_recv().expect("a job");
        thread::scope(|scope| {
            scope.spawn(|| {
                claim.set(gettid()).expect("the first");
                thread::sleep(Duration::from_millis(20));
                reply.send(reading::read(&entry(77).change.text()));
            });
            claim.wait();
            assert_eq!(number(&mut reader, 2), 77);
        });
    }

    #[test]
    fn a_note_has_no_text_read_again_and_hides_no_fault() {
        let noted = |text, notes| {
            let change = Change { value: Notes::join(text, notes).into(), ..Change::default() };
            Arc::new(Entry { change, ..Entry::default() })
        };
        let (good, bad) = ("[cluster]\noperation_timeout_ms = 7", "[[resource]]\nname = 'web'");
        let (mut reader, mut taken) = reader();
        reader.read(&noted(good, ""));
        reader.begin(noted(good, "cluster.a = 'b'"));
        assert!(taken.take().is_none());
        for text in [good, bad, good] {
            for entry in ["cluster.a = 'b'", "", "[", ""].map(|notes| noted(text, notes)) {
                assert_eq!(reader.read(&entry), reading::read(&entry.change.text()));
            }
        }
    }

    #[test]
    fn a_thread_that_never_runs_holds_nothing_up() {
        let (mut reader, _taken) = reader();
        (1..=3).for_each(|index| reader.begin(entry(index)));
        assert_eq!([1, 2, 3].map(|index| number(&mut reader, index)), [1, 2, 3]);
    }
}
