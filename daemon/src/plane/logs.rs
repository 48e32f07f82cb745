//! The gates' logs: from when to when each has let packets pass, in its present *tenure* and in those before.
//!
//! They are the evidence for "never two holders", so nothing that a log has said may get lost between two looks at it, nor with the
//! daemon. Deliberately not here: the judgement, which takes the logs of all nodes and one clock.

use std::mem::offset_of;
use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use ringbeat_common::limits::{GATES_MAX, PASS_ROWS, TENURES_MAX};
use ringbeat_common::maps::{GateLog, GatePasses, GatePast};

use crate::sys::mapped::Mapped;

/// The logs of one node.
#[derive(Debug)]
pub struct GateLogs {
    /// `GATE_LOGS`.
    pub present: Mapped<GateLog>,
    /// `GATE_PASSES`.
    pub passes: Mapped<GatePasses>,
    /// `GATE_PASTS`.
    pub past: Mapped<GatePast>,
}

impl GateLogs {
    /// The log of a gate, summed over all CPUs.
    pub fn read(&self, gate: usize) -> GateLog {
        let mut log = self.present.copy(gate % GATES_MAX);
        for row in (0..PASS_ROWS).map(|row| self.passes.copy(row * GATES_MAX + gate % GATES_MAX)) {
            log.passed += row.passed;
            log.last_pass_ns = log.last_pass_ns.max(row.last_pass_ns);
        }
        log
    }

    /// What passes a gate from here on is another tenure. For one caller at a time.
    pub fn begin_tenure(&self, gate: usize) {
        // A daemon that dies in between leaves the tenure in both places, and never in none.
        if let Some(over) = self.standing(gate) {
            let number = self.count(gate).load(SeqCst);
            let [first, last] = self.place(gate, number);
            first.store(*over.start(), SeqCst);
            last.store(*over.end(), SeqCst);
            self.count(gate).store(number + 1, SeqCst);
        }
        self.word(gate, offset_of!(GateLog, first_pass_ns)).store(0, SeqCst);
    }

    /// First and last pass of each tenure in which something has passed after `since_ns`, the oldest first; one that is just ending
    /// may be there twice. None: there were more than are remembered.
    pub fn tenures(&self, gate: usize, since_ns: u64) -> Option<Vec<RangeInclusive<u64>>> {
        loop {
            let count = self.count(gate).load(SeqCst);
            // The place of the next one may be half written.
            let oldest = count.saturating_sub(TENURES_MAX as u64 - 1);
            let past = (oldest..count).map(|number| {
                let [first, last] = self.place(gate, number);
                first.load(SeqCst)..=last.load(SeqCst)
            });
            let mut all: Vec<_> = past.chain(self.standing(gate)).collect();
            if self.count(gate).load(SeqCst) == count {
                let remembered = all.len();
                all.retain(|tenure| *tenure.end() > since_ns);
                return (oldest == 0 || all.len() < remembered).then_some(all);
            }
        }
    }

    /// The present tenure, if anything has passed in it.
    fn standing(&self, gate: usize) -> Option<RangeInclusive<u64>> {
        // In this order: a last pass must not be of a later tenure than the first. Of an earlier one it is until the first run ends.
        let last_ns = self.read(gate).last_pass_ns;
        let first_ns = self.word(gate, offset_of!(GateLog, first_pass_ns)).load(SeqCst);
        (first_ns != 0).then_some(first_ns..=last_ns.max(first_ns))
    }

    fn word(&self, gate: usize, offset: usize) -> &AtomicU64 {
        self.present.word(gate % GATES_MAX, offset)
    }

    fn count(&self, gate: usize) -> &AtomicU64 {
        self.past.word(gate % GATES_MAX, offset_of!(GatePast, count))
    }

    fn place(&self, gate: usize, number: u64) -> [&AtomicU64; 2] {
        let offset = offset_of!(GatePast, passes_ns) + number as usize % TENURES_MAX * size_of::<[u64; 2]>();
        [offset, offset + size_of::<u64>()].map(|offset| self.past.word(gate % GATES_MAX, offset))
    }
}
