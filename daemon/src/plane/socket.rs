//! The plain-socket plane: one thread that receives, answers, probes and watches, where there can be no XDP.
//!
//! It gives the same events. It is as prompt as its thread is scheduled, and it dies with its process, so peers see
//! a killed daemon as silence; `ringbeat status` says so. Where the kernel takes the gates, it keeps the lease in their map.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringbeat_common::drops::DROPS_MAX;
use ringbeat_common::event::Event;
use ringbeat_common::maps::{Counters, Tick};
use ringbeat_common::slot::Slot;
use ringbeat_common::watch::Watch;
use ringbeat_mailbox::Wake;
use rustix::event::{PollFd, PollFlags, poll};

use super::cell_reader::{CellReader, CopiedCells};
use super::gates::KernelGates;
use super::inbox::{self, DatagramQueue};
use super::lease::{LeaseCells, LeaseMemory};
use super::link_set::LinkSet;
use super::load::LoadError;
use super::table::Table;
use super::test_table::TestTable;
use super::{CellReading, FrameKeys, Identity, PlaneLink};
use crate::netstack::sockets::LinkSockets;
use crate::plane::probe::{Book, ProbeSchedule};
use crate::sys::clock::{boot_ns, timespec};

/// Between two copies of the cells for other threads.
const COPY_NS: u64 = 500_000_000;

/// The face of the thread.
pub struct SocketPlane {
    /// None: this node grants, and holds nothing.
    pub gates: Option<KernelGates>,
    pub(super) tests: Arc<TestTable>,
    shared: Arc<Shared>,
    lease: Arc<LeaseMemory>,
}

struct Shared {
    table: Mutex<Table>,
    copies: Arc<CopiedCells>,
    datagrams: DatagramQueue,
    wake: Wake,
}

impl Shared {
    /// A panic aborts the process, so a poisoned lock is never seen.
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SocketPlane {
    /// Starts the thread; `enter` runs first in it (scheduling).
    pub fn start(
        identity: Identity,
        mut gates: Option<KernelGates>,
        links: Arc<LinkSet>,
        book: Arc<Book>,
        enter: impl FnOnce(u64, usize) + Send + 'static,
    ) -> io::Result<Self> {
        let times: Vec<PlaneLink> = links.links().iter().map(|link| link.plane()).collect();
        let mut table = Table::new(identity, &times);
        if let Some(gates) = &mut gates {
            gates.stop_kernel_heartbeats().map_err(io::Error::other)?;
            table.lease = gates.lease_memory();
        }
        let (lease, tests) = (Arc::clone(&table.lease), Arc::clone(&table.tests));
        let shared = Arc::new(Shared {
            table: Mutex::new(table),
            copies: Arc::default(),
            datagrams: DatagramQueue::default(),
            wake: Wake::new()?,
        });
        let theirs = Arc::clone(&shared);
        std::thread::Builder::new().name("ringbeat-plane".to_owned()).spawn(move || {
            let mut schedule = ProbeSchedule::default();
            schedule.follow(&links);
            let (interval_ns, probes) = schedule.load(&links);
            enter(interval_ns, probes);
            run(&theirs, &links, schedule, &book);
        })?;
        Ok(Self { gates, tests, shared, lease })
    }

    /// See [`super::Plane::open`].
    pub fn open(&mut self, incarnation: u64) -> Result<(), LoadError> {
        self.gates.as_mut().map_or(Ok(()), KernelGates::register)?;
        let mut table = self.shared.table();
        table.node.flags |= u64::from(ringbeat_common::frame::flags::ANSWERS_TESTS);
        table.node.incarnation = incarnation;
        Ok(())
    }

    /// See [`super::Plane::close`].
    pub fn close(&self) {
        self.lease().release();
        self.shared.table().node.incarnation = 0;
    }

    /// See [`super::Plane::rekey`].
    pub fn rekey(&self, keys: FrameKeys) -> Result<(), aya::maps::MapError> {
        self.shared.table().rekey(keys);
        Ok(())
    }

    /// See [`super::Plane::accept`].
    pub fn accept(&self, slot: u8, incarnation: u64) -> Result<(), aya::maps::MapError> {
        self.shared.table().accept(slot, incarnation);
        Ok(())
    }

    /// See [`super::Plane::reset_cell`].
    pub fn reset_cell(
        &self,
        link: &PlaneLink,
        slot: u8,
        incarnation: u64,
    ) -> Result<(), aya::maps::MapError> {
        self.shared.table().reset_cell(link, slot, incarnation);
        Ok(())
    }

    /// See [`super::Plane::reconfigure`].
    pub fn reconfigure(&self, links: &[PlaneLink], config_version: u64) {
        self.shared.table().reconfigure(links, config_version);
    }

    /// See [`super::Plane::next_event`].
    pub fn next_event(&self) -> Option<Event> {
        let event = self.shared.table().events.pop_front();
        if event.is_none() {
            self.shared.wake.clear();
            return self.shared.table().events.pop_front();
        }
        event
    }

    /// See [`super::Plane::events_fd`].
    pub fn events_fd(&self) -> BorrowedFd<'_> {
        self.shared.wake.as_fd()
    }

    /// See [`super::Plane::say`].
    pub fn say(&self, heard: u64, flags: u8) {
        let mut table = self.shared.table();
        table.node.heard = heard;
        table.node.flags = u64::from(flags);
    }

    /// See [`super::Plane::beat`].
    pub fn beat(&self, now_ns: u64) {
        self.shared.table().latch.beat_ns = now_ns;
    }

    /// See [`super::Plane::hand_over`].
    pub fn hand_over(&self, until_ns: u64) {
        self.shared.table().latch.handover_until_ns = until_ns;
    }

    /// See [`super::Plane::cell`].
    pub fn cell(&self, link: u8, slot: u8) -> CellReading {
        let (watch, counters, trips) = self.shared.table().cell(link, slot);
        CellReading::new(watch, counters, &trips)
    }

    /// See [`super::Plane::cell_reader`].
    pub fn cell_reader(&self) -> CellReader {
        CellReader::Socket(Arc::clone(&self.shared.copies))
    }

    /// See [`super::Plane::watch`].
    pub fn watch(&self, link: u8, slot: u8) -> Watch {
        self.shared.table().cell(link, slot).0
    }

    /// See [`super::Plane::counters`].
    pub fn counters(&self, link: u8, slot: u8) -> Counters {
        self.shared.table().cell(link, slot).1
    }

    /// See [`super::Plane::heard_ns`].
    pub fn heard_ns(&self, link: u8, slot: u8) -> u64 {
        self.shared.table().cell(link, slot).0.heard_ns
    }

    /// See [`super::Plane::slot`].
    pub fn slot(&self, link: u8, slot: u8) -> Slot {
        self.shared.table().slot(link, slot)
    }

    /// See [`super::Plane::state`].
    pub fn state(&self, link: u8, slot: u8) -> u64 {
        self.shared.table().cell(link, slot).0.state
    }

    /// See [`super::Plane::drops`].
    pub fn drops(&self, link: u8) -> [u64; DROPS_MAX] {
        self.shared.table().drops(link)
    }

    /// See [`super::Plane::tick`].
    pub fn tick(&self) -> Tick {
        self.shared.table().tick
    }

    /// See [`super::Plane::lease`].
    pub fn lease(&self) -> LeaseCells<'_> {
        LeaseCells(&self.lease)
    }

    /// What the thread has for the main loop.
    pub fn queue(&self) -> &DatagramQueue {
        &self.shared.datagrams
    }
}

/// The thread: sleeps until a frame, a beat or a deadline.
fn run(shared: &Shared, links: &LinkSet, mut schedule: ProbeSchedule, book: &Book) {
    let mut tick_ns = boot_ns();
    let mut copy_ns: u64 = tick_ns;
    loop {
        schedule.follow(links);
        let mut now_ns = boot_ns();
        if now_ns >= tick_ns {
            tick_ns = shared.table().expire(tick_ns, now_ns);
        }
        if now_ns >= copy_ns
            && let Ok(mut copies) = shared.copies.try_lock()
        {
            copy_ns = now_ns + COPY_NS;
            shared.table().copy_cells(&mut copies, now_ns);
        }
        let test_ns = shared.table().expire_tests(now_ns);
        let sockets: Vec<_> =
            schedule.links.iter().map(|(link, _)| (link.id, link.binding().sockets.clone())).collect();
        for ((link, sockets), (shared_link, pace)) in sockets.iter().zip(&mut schedule.links) {
            if let (Some(late_ns), Some(sockets)) = (pace.due(now_ns), sockets) {
                shared_link.next_probe_ns.store(pace.next_ns(), Ordering::Relaxed);
                book.beat(*link, late_ns, pace.skipped());
                beat(shared, *link, sockets, book);
            }
        }
        wake_if_any(shared);
        now_ns = boot_ns();
        let next_ns = schedule.next_ns().min(tick_ns).min(test_ns);
        let timeout = timespec(next_ns.saturating_sub(now_ns));
        let mut polled: Vec<PollFd<'_>> = sockets
            .iter()
            .filter_map(|(_, sockets)| sockets.as_ref())
            .flat_map(|link| link.all())
            .map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN))
            .collect();
        let _ = poll(&mut polled, Some(&timeout));
        for (link, sockets) in &sockets {
            let Some(sockets) = sockets else { continue };
            let receive = |frame: &mut _| shared.table().receive(*link, frame, boot_ns());
            inbox::drain(sockets, receive, |datagram| shared.datagrams.push(*link, datagram));
        }
        wake_if_any(shared);
    }
}

fn beat(shared: &Shared, link: u8, sockets: &LinkSockets, book: &Book) {
    let targets: Vec<u8> = shared.table().accepted(link).collect();
    for target in targets {
        let now_ns = boot_ns();
        let Some(frame) = shared.table().probe(link, target, now_ns) else { continue };
        if let Err(error) = sockets.send(target, &frame.to_bytes()) {
            shared.table().unsent(link, target, now_ns);
            book.send_error(link, &error);
        }
    }
}

fn wake_if_any(shared: &Shared) {
    let waits = !shared.table().events.is_empty() || !shared.datagrams.is_empty();
    if waits {
        shared.wake.signal();
    }
}
