//! Judges a node's disks. The thread that tests them reports regularly, so its silence means that a write hangs.

use super::SECOND_NS;
use crate::{Fault, FaultKind};

/// Between two reports of that thread.
pub const REPORT_INTERVAL_NS: u64 = 2 * SECOND_NS;
/// Between two test writes to a disk that works. More would wear out the flash memory of a small gateway.
pub const WRITE_INTERVAL_NS: u64 = 10 * SECOND_NS;
const HANG_NS: u64 = 8 * SECOND_NS;

/// The last report of that thread.
#[derive(Debug, Default)]
pub struct DiskWatch {
    full: Vec<String>,
    error: Option<String>,
    /// The time since the last report; none before the first.
    silent_ns: Option<u64>,
    polled_ns: u64,
}

impl DiskWatch {
    /// Takes the directories whose disks are full, and the error of the last write to the state directory.
    pub fn take_report(&mut self, full: Vec<String>, error: Option<String>) {
        (self.full, self.error, self.silent_ns) = (full, error, Some(0));
    }

    /// The present faults. To be called at least every second.
    pub fn faults(&mut self, now_ns: u64) -> Vec<Fault> {
        // A pause of the whole daemon is no fault of the disk.
        let passed_ns: u64 = now_ns.saturating_sub(self.polled_ns).min(SECOND_NS);
        self.polled_ns = now_ns;
        self.silent_ns = self.silent_ns.map(|silent_ns| silent_ns + passed_ns);
        let error =
            if self.silent_ns > Some(HANG_NS) { Some("a write hangs") } else { self.error.as_deref() };
        let full = self.full.iter().map(|directory| Fault::new(FaultKind::DiskFull).about(directory));
        full.chain(error.map(|error| Fault::new(FaultKind::DiskFailing).with(error))).collect()
    }
}
