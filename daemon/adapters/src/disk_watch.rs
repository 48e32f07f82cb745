//! Judges the disk of the state directory. The thread that tests it reports regularly, so its silence means that a write hangs.

const SECOND_NS: u64 = 1_000_000_000;
/// Between two reports of that thread.
pub const REPORT_INTERVAL_NS: u64 = 2 * SECOND_NS;
/// Between two test writes to a disk that works. More would wear out the flash memory of a small gateway.
pub const WRITE_INTERVAL_NS: u64 = 10 * SECOND_NS;
const HANG_NS: u64 = 8 * SECOND_NS;

#[derive(Default)]
pub(crate) struct DiskWatch {
    error: Option<String>,
    /// The time since the last report; none before the first.
    silent_ns: Option<u64>,
    polled_ns: u64,
}

impl DiskWatch {
    pub(crate) fn take_report(&mut self, error: Option<String>) {
        self.error = error;
        self.silent_ns = Some(0);
    }

    /// The disk's error. To be called at least every second.
    pub(crate) fn poll(&mut self, now_ns: u64) -> Option<&str> {
        // A pause of the whole daemon is no fault of the disk.
        let passed_ns: u64 = now_ns.saturating_sub(self.polled_ns).min(SECOND_NS);
        self.polled_ns = now_ns;
        let silent_ns: &mut u64 = self.silent_ns.as_mut()?;
        *silent_ns += passed_ns;
        if *silent_ns > HANG_NS { Some("a write hangs") } else { self.error.as_deref() }
    }
}
