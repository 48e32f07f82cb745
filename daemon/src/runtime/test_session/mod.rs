//! A test session in the daemon: it fills the table, starts the probes, and turns the kernel's events into results.
//!
//! The rules are in `ringbeat_common::test_session`. Events of test cells come here and never reach the detector.

mod runs;
mod sender;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use ringbeat_common::event::Event;
use ringbeat_common::frame::{Frame, Kind};
use ringbeat_common::lease::Words as _;
use ringbeat_common::limits::{SLOTS_MAX, TICK_MAX_NS, cell};
use ringbeat_common::test_session::{
    FIRST_TEST_CELL, ROW_WORDS, TEST_CELLS_MAX, cell_row, edge, edge_row, header, running, token, word,
};
use ringbeat_control::{TEST_LINKS_MAX, TEST_POLL_TIMEOUT_MS, TestLinkReport, TestReport};

use self::runs::TargetRuns;
use self::sender::{ProbeSender, ProbeStream};
use crate::network::SharedLink;
use crate::plane::test_table::TestTable;
use crate::plane::{FrameKeys, Identity};
use crate::sys::clock::boot_ns;

const _: () = assert!(TEST_LINKS_MAX == TEST_CELLS_MAX);

/// A target, checked against the configuration.
pub(super) struct PlannedTarget {
    /// The peer's slot.
    pub(super) slot: u8,
    /// Its accepted incarnation.
    pub(super) incarnation: u64,
    /// Its links.
    pub(super) links: Vec<PlannedLink>,
}

/// A link with the timing to test.
pub(super) struct PlannedLink {
    /// The link.
    pub(super) link: Arc<SharedLink>,
    /// The probe interval.
    pub(super) interval_ns: u64,
    /// Interval × count.
    pub(super) deadline_ns: u64,
    /// The timer waits this much longer, as it would on a real link.
    pub(super) margin_ns: u64,
}

/// A session that was started. Dropping it ends it.
pub(super) struct TestSession {
    sender: Arc<ProbeSender>,
    thread: Option<JoinHandle<()>>,
    targets: Vec<RunningTarget>,
}

struct RunningTarget {
    slot: u8,
    incarnation: u64,
    cells: std::ops::Range<usize>,
    runs: TargetRuns,
}

impl RunningTarget {
    fn cell_bits(&self) -> u64 {
        self.cells.clone().fold(0, |bits, index| bits | 1 << index)
    }

    /// Ends its probes. The first reason stands.
    fn stop(&mut self, sender: &ProbeSender, reason: String, is_backed_off: bool) {
        sender.stopped_cells.fetch_or(self.cell_bits(), Ordering::Relaxed);
        if self.runs.report.skipped.is_none() {
            (self.runs.report.skipped, self.runs.report.is_backed_off) = (Some(reason), is_backed_off);
        }
    }
}

impl TestSession {
    /// Fills the table. Nothing is sent before [`Self::start`].
    pub(super) fn new(
        table: Arc<TestTable>,
        (identity, incarnation): (&Identity, u64),
        planned: Vec<PlannedTarget>,
        runs: u32,
    ) -> Self {
        let session = boot_ns() / 1000;
        (0..SLOTS_MAX).for_each(|index| table.at(edge_row(index)).store(edge::FOLLOWER, 0));
        let (mut streams, mut targets) = (Vec::new(), Vec::new());
        for target in planned {
            let (first, mut reports) = (streams.len(), Vec::new());
            for link in target.links {
                fill_cell(&table, streams.len(), target.slot, &link);
                let PlannedLink { link, interval_ns, deadline_ns, .. } = link;
                let mut template = Frame::new(Kind::TestProbe);
                template.set_sender(identity.slot);
                template.set_target(target.slot);
                template.set_link(link.id);
                template.set_incarnation(incarnation);
                template.set_target_incarnation(target.incarnation);
                template.set_sequence(token(session, streams.len()));
                streams.push(ProbeStream { link, template, interval_ns, sent: AtomicU64::new(0) });
                let (interval_us, deadline_us) = (interval_ns / 1000, deadline_ns / 1000);
                reports.push(TestLinkReport { interval_us, deadline_us, ..TestLinkReport::default() });
            }
            let (cells, runs) = (first..streams.len(), TargetRuns::new(reports, runs));
            targets.push(RunningTarget { slot: target.slot, incarnation: target.incarnation, cells, runs });
        }
        table.at(0).store(header::SESSION, session);
        table.at(0).store(header::CELLS, streams.len() as u64);
        let stopped_cells = AtomicU64::new(0);
        let sender = ProbeSender { session, table, keys: identity.keys, streams, stopped_cells };
        Self { sender: Arc::new(sender), thread: None, targets }
    }

    /// Starts the timer's checks and the probes.
    pub(super) fn start(&mut self, is_realtime: bool) -> io::Result<()> {
        self.extend();
        let watched_from_ns: u64 = boot_ns() + TICK_MAX_NS;
        for target in &mut self.targets {
            target.runs.watched_from_ns = watched_from_ns;
        }
        self.thread = Some(self.sender.start(is_realtime)?);
        Ok(())
    }

    /// The id that the client names it by.
    pub(super) fn id(&self) -> u64 {
        self.sender.session
    }

    /// The keys that its probes are sealed with.
    pub(super) fn keys(&self) -> &FrameKeys {
        &self.sender.keys
    }

    /// Whether its thread still sends, or is about to notice the end.
    pub(super) fn is_sending(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// Whether it has neither ended nor timed out.
    pub(super) fn is_running(&self) -> bool {
        running(&&*self.sender.table, boot_ns()).is_some() && self.is_sending()
    }

    /// Lets it run for another poll timeout.
    pub(super) fn extend(&self) {
        self.sender.table.at(0).store(header::UNTIL_NS, boot_ns() + TEST_POLL_TIMEOUT_MS * 1_000_000);
    }

    /// Ends the timer's checks at once, and the probes within a few milliseconds.
    pub(super) fn end(&self) {
        self.sender.table.end_session();
    }

    /// Stops probing each peer for which `obstacle`, given slot and incarnation, has a reason.
    pub(super) fn drop_peers(&mut self, obstacle: impl Fn(u8, u64) -> Option<String>) {
        for target in self.targets.iter_mut().filter(|target| target.runs.report.skipped.is_none()) {
            if let Some(reason) = obstacle(target.slot, target.incarnation) {
                target.stop(&self.sender, reason, false);
            }
        }
    }

    /// A real cell has timed out. The test may be the cause, so targets that probe it at the real rate or faster stop.
    pub(super) fn back_off(&mut self, real_cell: usize) {
        let loads_it = |stream: &ProbeStream| {
            let real = stream.link.plane();
            cell(real.id, stream.template.target()) == real_cell && stream.interval_ns <= real.interval_ns
        };
        for target in &mut self.targets {
            if self.sender.streams[target.cells.clone()].iter().any(loads_it) {
                target.stop(&self.sender, "its real heartbeats timed out during the test".to_owned(), true);
            }
        }
    }

    /// Takes an event of a test cell, which the main loop has read at `now_ns`.
    pub(super) fn take(&mut self, event: &Event, now_ns: u64) {
        let index = event.cell.wrapping_sub(FIRST_TEST_CELL) as usize;
        let target = self.targets.iter_mut().find(|target| target.cells.contains(&index));
        let Some(target) = target.filter(|_| event.incarnation == self.sender.session) else { return };
        target.runs.take(index - target.cells.start, event, now_ns);
        for index in target.cells.clone() {
            self.sender.table.at(cell_row(index)).store(word::FAULT_NS, target.runs.fault_ns);
        }
    }

    /// The counters, and the samples since the last report.
    pub(super) fn report(&mut self) -> TestReport {
        let sender = &self.sender;
        let one = |target: &mut RunningTarget| {
            if sender.stopped_cells.load(Ordering::Relaxed) & target.cell_bits() != 0 {
                target.stop(sender, "the link's send buffer was full".to_owned(), true);
            }
            for (link, index) in target.runs.report.links.iter_mut().zip(target.cells.clone()) {
                let row = sender.table.at(cell_row(index));
                link.answered = row.load(word::ANSWERS);
                link.sent = sender.streams[index].sent.load(Ordering::Relaxed);
                link.silence_max_ns = row.load(word::SILENCE_MAX_NS);
                link.stalls = row.load(word::STALLS);
                link.stall_max_ns = row.load(word::STALL_MAX_NS);
            }
            let report = target.runs.report.clone();
            target.runs.report.links.iter_mut().for_each(|link| link.samples.clear());
            report
        };
        TestReport { id: sender.session, targets: self.targets.iter_mut().map(one).collect() }
    }
}

impl Drop for TestSession {
    fn drop(&mut self) {
        self.end();
    }
}

fn fill_cell(table: &TestTable, index: usize, slot: u8, planned: &PlannedLink) {
    let (row, real) = (table.at(cell_row(index)), planned.link.plane());
    (0..ROW_WORDS).for_each(|at| row.store(at, 0));
    row.store(word::EDGE, cell(real.id, slot) as u64);
    row.store(word::INTERVAL_NS, planned.interval_ns);
    row.store(word::DEADLINE_NS, planned.deadline_ns + planned.margin_ns);
    if planned.interval_ns == real.interval_ns {
        table.at(edge_row(cell(real.id, slot))).store(edge::FOLLOWER, index as u64 + 1);
    }
}
