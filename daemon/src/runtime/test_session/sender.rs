//! The thread that sends the probes of a test session, for as long as the session runs.
//!
//! It is not the probe thread, whose CPU reservation is sized for the real heartbeats. It runs below every other real-time
//! thread of the daemon, and gives up real-time scheduling above half a core.
//!
//! Test probes share the link with the real ones, so they yield: a cell that gets no timely answers sends no faster
//! than the real heartbeat, and a full send buffer stops all cells of the link.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use ringbeat_common::frame::{Frame, flags};
use ringbeat_common::lease::Words as _;
use ringbeat_common::test_session::{cell_row, running, word};

use crate::network::SharedLink;
use crate::plane::FrameKeys;
use crate::plane::probe::Pace;
use crate::plane::test_table::TestTable;
use crate::sys::clock::{boot_ns, sleep_until};
use crate::sys::realtime::Courtesy;

const PRIORITY: i32 = 40;
/// The thread sleeps in every round, so it never runs into the daemon's real-time budget.
const SLEEP_MIN_NS: u64 = 20_000;
/// How soon the thread notices the end of its session.
const SLEEP_MAX_NS: u64 = 20_000_000;

/// The probes of one test cell.
pub(super) struct ProbeStream {
    pub(super) link: Arc<SharedLink>,
    /// The probe without its stamp, flags and tag.
    pub(super) template: Frame,
    pub(super) interval_ns: u64,
    pub(super) sent: AtomicU64,
}

/// What the thread shares with the main loop.
pub(super) struct ProbeSender {
    pub(super) session: u64,
    pub(super) table: Arc<TestTable>,
    pub(super) keys: FrameKeys,
    /// By test cell.
    pub(super) streams: Vec<ProbeStream>,
    /// The test cells that send no more probes, a bit each.
    pub(super) stopped_cells: AtomicU64,
}

impl ProbeSender {
    pub(super) fn start(self: &Arc<Self>, is_realtime: bool) -> io::Result<JoinHandle<()>> {
        let sender = Arc::clone(self);
        let thread = std::thread::Builder::new().name("ringbeat-test".to_owned()).stack_size(128 << 10);
        thread.spawn(move || sender.run(Courtesy::enter(is_realtime.then_some(PRIORITY))))
    }

    fn run(&self, mut courtesy: Courtesy) {
        let (mut now_ns, mut stamp_ns) = (boot_ns(), 0);
        // Latency depends on how the real probes fall between the peer's, so test probes leave together with them.
        let on_grid = |stream: &ProbeStream| {
            let phase_ns = stream.link.next_probe_ns.load(Ordering::Relaxed) % stream.interval_ns;
            Pace::new(stream.interval_ns, now_ns - now_ns.saturating_sub(phase_ns) % stream.interval_ns)
        };
        let mut paces: Vec<Pace> = self.streams.iter().map(on_grid).collect();
        let mut sent_ns = vec![0; self.streams.len()];
        while running(&&*self.table, now_ns).is_some_and(|(session, _)| session == self.session) {
            for (index, pace) in paces.iter_mut().enumerate() {
                if pace.due(now_ns).is_some() && !self.is_throttled(index, now_ns - sent_ns[index]) {
                    sent_ns[index] = now_ns;
                    // The peer takes a stamp that does not rise for a replay.
                    stamp_ns = boot_ns().max(stamp_ns + 1);
                    self.send(index, stamp_ns);
                }
            }
            now_ns = boot_ns();
            courtesy.look(now_ns);
            let next_ns = paces.iter().map(Pace::next_ns).min().unwrap_or(u64::MAX);
            sleep_until(next_ns.clamp(now_ns + SLEEP_MIN_NS, now_ns + SLEEP_MAX_NS));
            now_ns = boot_ns();
        }
    }

    fn is_throttled(&self, index: usize, since_last_ns: u64) -> bool {
        let stream = &self.streams[index];
        let is_heard = self.table.at(cell_row(index)).load(word::STATE) != 0;
        !is_heard && since_last_ns + stream.interval_ns < stream.link.plane().interval_ns
    }

    fn send(&self, index: usize, stamp_ns: u64) {
        let (stream, row) = (&self.streams[index], self.table.at(cell_row(index)));
        let (mut probe, binding) = (stream.template, stream.link.binding());
        let is_stopped = self.stopped_cells.load(Ordering::Relaxed) & 1 << index != 0;
        let Some(sockets) = binding.sockets.as_ref().filter(|_| !is_stopped) else { return };
        if (1..=stamp_ns).contains(&row.load(word::FAULT_NS)) {
            probe.set_flags(flags::TEST_FAULT);
        }
        probe.set_stamp(stamp_ns);
        self.keys.seal(&mut probe);
        row.swap_if(word::UNANSWERED_NS, 0, stamp_ns);
        let Err(error) = sockets.send_test(probe.target(), &probe.to_bytes()) else {
            stream.sent.fetch_add(1, Ordering::Relaxed);
            return;
        };
        // As with a real probe: one that could not leave raises no alarm.
        row.swap_if(word::UNANSWERED_NS, stamp_ns, 0);
        if matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::ENOBUFS)) {
            let of_link =
                self.streams.iter().enumerate().filter(|(_, it)| Arc::ptr_eq(&it.link, &stream.link));
            self.stopped_cells
                .fetch_or(of_link.fold(0, |cells, (index, _)| cells | 1 << index), Ordering::Relaxed);
        }
    }
}
