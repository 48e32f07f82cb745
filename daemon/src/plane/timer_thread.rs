//! Stands in for the BPF timer on kernels that lack it or its loops, so that XDP can still answer heartbeats.
//!
//! The thread only finds the cells that are due. A BPF program checks each again, marks it and reports it, so that the event
//! keeps its order with those of frames. No gate depends on this thread.

use std::io;
use std::sync::Arc;

use ringbeat_common::limits::{NODES_MAX, SLOTS_MAX, TICK_LATE_NS, TICK_MAX_NS, TICK_MIN_NS};
use ringbeat_common::maps::{Node, Tick, Watches};
use ringbeat_common::watch::{Survey, oldest_asked_ns};
use ringbeat_common::{test_session, userspace};

use super::attach::InterfaceProgram;
use super::test_table::TestTable;
use crate::sys::bpf;
use crate::sys::clock::{boot_ns, sleep_until};
use crate::sys::mapped::Mapped;
use crate::sys::realtime::{self, PROBE_PRIORITY};

/// The step that checks the lease. Those before it are the cells, and those after it the test cells.
const LEASE_STEP: usize = SLOTS_MAX;

/// The maps that the timer uses.
pub(super) struct TimerThread {
    pub(super) program: InterfaceProgram,
    pub(super) node: Arc<Mapped<Node>>,
    pub(super) watches: Arc<Mapped<Watches>>,
    pub(super) tick: Arc<Mapped<Tick>>,
    pub(super) tests: Arc<TestTable>,
}

impl TimerThread {
    pub(super) fn start(self, is_realtime: bool) -> io::Result<()> {
        // A kernel that cannot run the program must not go unnoticed.
        self.step(LEASE_STEP, boot_ns(), 0)?;
        let run = move || {
            if is_realtime && let Err(error) = realtime::enter(PROBE_PRIORITY) {
                tracing::info!(%error, "the timer thread runs with normal scheduling");
            }
            let mut tick = Tick { next_ns: boot_ns(), ..self.tick.copy(0) };
            loop {
                let now_ns = boot_ns();
                if now_ns >= tick.next_ns {
                    self.check_cells(&mut tick, now_ns);
                    self.tick.fill(0, &tick);
                }
                sleep_until(self.check_tests(now_ns).min(tick.next_ns).max(boot_ns() + TICK_MIN_NS));
            }
        };
        std::thread::Builder::new()
            .name("ringbeat-timer".to_owned())
            .stack_size(256 << 10)
            .spawn(run)
            .map(drop)
    }

    /// A step that fails is repeated in the next run.
    fn check_cells(&self, tick: &mut Tick, now_ns: u64) {
        let (node, mut watches, late_ns) = (self.node.copy(0), self.watches.copy(0), now_ns - tick.next_ns);
        let credit = tick.credit.since_heard(oldest_asked_ns(&watches.cells));
        let credit = credit.after_tick(tick.next_ns, now_ns, TICK_LATE_NS, node.deadline_max_ns);
        let cells =
            watches.cells.iter().enumerate().map(|(index, watch)| ((index % NODES_MAX) as u64, watch));
        tick.credit = credit.after_silence(&Survey::of(cells, credit.ns, now_ns + TICK_MAX_NS), now_ns);
        (tick.runs, tick.late_max_ns) = (tick.runs + 1, tick.late_max_ns.max(late_ns));
        if late_ns > TICK_LATE_NS {
            (tick.stalls, tick.stalled_ns) = (tick.stalls + 1, tick.stalled_ns + late_ns);
        }
        let lease_ns = self.step(LEASE_STEP, now_ns, 0).unwrap_or(u64::MAX);
        tick.next_ns = lease_ns.min(now_ns + node.grid_ns.clamp(TICK_MIN_NS, TICK_MAX_NS));
        for (index, watch) in watches.cells.iter_mut().enumerate() {
            if userspace::expire(watch, index, tick.credit.ns, now_ns, &mut tick.next_ns).is_some() {
                let _ = self.step(index, now_ns, tick.credit.ns);
            }
        }
        tick.scan_ns = boot_ns() - now_ns;
    }

    /// Returns when the test cells are due next.
    fn check_tests(&self, now_ns: u64) -> u64 {
        let cells = test_session::running(&&*self.tests, now_ns).map_or(0, |(_, cells)| cells);
        (0..cells)
            .filter_map(|index| self.step(LEASE_STEP + 1 + index, now_ns, 0).ok())
            .min()
            .unwrap_or(u64::MAX)
    }

    /// Returns when the step is due next.
    fn step(&self, step: usize, now_ns: u64, credit_ns: u64) -> io::Result<u64> {
        // The first two words are an empty Ethernet header.
        let mut packet = [0, 0, step as u64, now_ns, credit_ns].map(u64::to_ne_bytes);
        bpf::run(self.program.fd(), packet.as_flattened_mut()).map(|wait_ns| now_ns + u64::from(wait_ns))
    }
}
