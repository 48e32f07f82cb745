//! The address thread: netlink calls and packets for floating IPs, so that the main loop waits for neither.
//!
//! It carries out the commands of [`ringbeat_core::node::floating`] in order, and reports their results. Addresses are marked
//! when they are added. One without the mark is the host's own, and is never changed or removed.

pub(crate) mod announcement;
pub mod conflict;
mod ear;
mod lines;
mod notes;
pub mod prober;
mod promotion;
mod reset;
mod routes;
mod rules;
mod sweep;
pub mod wire;
mod worker;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use ringbeat_core::node::floating::{Command, Report};
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};
use thiserror::Error;

use self::reset::ResetHandle;
use self::sweep::Sweep;
use self::worker::Worker;
use crate::network::InterfaceTable;
use crate::plane::segments::SegmentReports;

/// How long [`AddressThread::clear`] waits.
const CLEAR_TIMEOUT: Duration = Duration::from_secs(5);

enum Job {
    Command(Command),
    ReportTo(ResetHandle),
    Clear(Sweep, Sender<Result<(), String>>),
}

/// Why addresses are not known to be off all interfaces. Their gates must stay.
#[derive(Debug, Error)]
pub enum ClearError {
    /// Some are there.
    #[error(
        "{0}. Its gate stays closed until the address is removed: run `ip address del ADDRESS dev \
         INTERFACE`, then start ringbeatd again"
    )]
    Left(String),
    /// The thread hangs.
    #[error("the address thread did not respond within {CLEAR_TIMEOUT:?}; the gates stay closed")]
    Late,
    /// The thread has exited.
    #[error("the address thread has exited because netlink is unavailable; the gates stay closed")]
    Over,
}

/// The main loop's end of the thread.
pub struct AddressThread {
    jobs: Sender<Job>,
    reports: Mailbox<Report>,
    interfaces: InterfaceTable,
}

impl AddressThread {
    /// Starts the thread; `enter` runs first in it. Its reports signal `wake`.
    pub fn start(
        interfaces: &InterfaceTable,
        wake: &Wake,
        enter: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, inbox) = mailbox(LOSSLESS, None);
        let (reporter, reports) = mailbox(LOSSLESS, Some(wake));
        let table = interfaces.clone();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        std::thread::Builder::new().name("ringbeat-address".to_owned()).spawn(move || {
            enter();
            if let Err(error) = runtime.block_on(Worker::run(table, &reporter, inbox)) {
                crate::faults::raise(
                    Fault::new(FaultKind::ThreadFailed).about("manage floating IPs").with(error),
                );
                reporter.send(Report::Exited);
            }
        })?;
        Ok(Self { jobs, reports, interfaces: interfaces.clone() })
    }

    /// Starts the thread for `reset_connections`, which inherits the caller's scheduling. `cpg_socket` is this daemon's.
    pub fn start_resets(
        &self,
        cpg_socket: PathBuf,
        segments: Option<SegmentReports>,
        is_realtime: bool,
    ) -> io::Result<()> {
        // A node without the gate holds no address.
        if let Some(segments) = segments {
            let resets = ResetHandle::start(cpg_socket, segments, self.interfaces.clone(), is_realtime)?;
            self.jobs.send(Job::ReportTo(resets));
        }
        Ok(())
    }

    /// Queues a command.
    pub fn send(&self, command: Command) {
        self.jobs.send(Job::Command(command));
    }

    /// Removes the `gone` addresses from all interfaces but the `kept` ones, and waits until they are known to be off. Until
    /// then, no gate may go. This daemon has `added` some, whatever mark they have now.
    pub fn clear(
        &self,
        gone: BTreeSet<IpAddr>,
        kept: BTreeSet<(IpAddr, u32)>,
        added: BTreeSet<(IpNet, u32)>,
    ) -> Result<(), ClearError> {
        let (reply, mut result) = mailbox(1, None);
        self.jobs.send(Job::Clear(Sweep { gone, kept, added, interfaces: self.interfaces.clone() }, reply));
        match result.recv_timeout(CLEAR_TIMEOUT) {
            Ok(result) => result.map_err(ClearError::Left),
            Err(_) => Err(if self.has_exited() { ClearError::Over } else { ClearError::Late }),
        }
    }

    /// Whether the thread has exited. No address can be added or removed then.
    pub fn has_exited(&self) -> bool {
        self.jobs.is_closed()
    }

    /// The next report, if there is one.
    pub fn take_report(&mut self) -> Option<Report> {
        self.reports.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_was_never_added_is_cleared() {
        let thread = AddressThread::start(&InterfaceTable::default(), &Wake::new().unwrap(), || {}).unwrap();
        thread.clear([[192, 0, 2, 77].into()].into(), [].into(), [].into()).unwrap();
        assert!(!thread.has_exited());
    }

    #[test]
    fn a_thread_that_has_exited_clears_nothing() {
        let ((jobs, _), (_, reports)) = (mailbox(1, None), mailbox(1, None));
        let thread = AddressThread { jobs, reports, interfaces: InterfaceTable::default() };
        assert!(matches!(thread.clear([].into(), [].into(), [].into()), Err(ClearError::Over)));
    }
}
