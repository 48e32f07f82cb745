//! The kernel's programs as the heartbeat plane: maps as memory, the ring buffer, pins.
//!
//! Closing comes before adopting: a daemon that finds the pins of a dead one closes the plane, clears the cells, and
//! opens as a new incarnation. Only a planned hand-over, inside its time, goes on as it was.

use std::mem::offset_of;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aya::maps::{Array, HashMap, MapData, MapError, RingBuf};
use ringbeat_common::drops::DROPS_MAX;
use ringbeat_common::event::Event;
use ringbeat_common::frame::flags;
use ringbeat_common::limits::{KEYS_MAX, LINKS_MAX, NODES_MAX, SLOTS_MAX, cell};
use ringbeat_common::maps::{ABI, ABI_OLDEST, Counters, Drops, Latch, Node, Tick, Trips, Watches, latch};
use ringbeat_common::slot::Slot;
use ringbeat_common::test_session::TEST_ROWS;
use ringbeat_common::watch::{Watch, state};

use super::cell_reader::{CellReader, MappedCells};
use super::gates::{KernelGates, array, map_error, mapped};
use super::keys::Step;
use super::lease::LeaseCells;
use super::link_table::LinkTable;
use super::load::{LoadError, Loaded, Tried, chain};
use super::pins::Pins;
use super::relay::FrameRelay;
use super::stub::XdpStub;
use super::test_table::TestTable;
use super::timer_thread::TimerThread;
use super::{CellReading, FrameKeys, Identity, PlaneLink};
use crate::configuration::agreed::digest_of;
use crate::sys::clock::boot_ns;
use crate::sys::mapped::Mapped;
use crate::sys::pod::Value;

/// BPF_F_LOCK: the whole value changes under its lock.
const UNDER_LOCK: u64 = 4;

/// The kernel's programs, loaded. `crate::network` attaches them to the links.
pub struct KernelPlane {
    /// The gates, and the loaded object.
    pub gates: KernelGates,
    pub(super) leader_beat: Arc<Mapped<u64>>,
    pub(super) tests: Arc<TestTable>,
    node: Arc<Mapped<Node>>,
    watches: Arc<Mapped<Watches>>,
    tick: Arc<Mapped<Tick>>,
    pub(super) counters: Arc<Mapped<Counters>>,
    trips: Arc<Mapped<Trips>>,
    silence: Mapped<u64>,
    drops: Arc<Mapped<Drops>>,
    slots: Array<MapData, Value<Slot>>,
    keys: Array<MapData, [u64; 2]>,
    link_table: Arc<LinkTable>,
    relay: Arc<FrameRelay>,
    events: RingBuf<MapData>,
    identity: Identity,
    links: Vec<PlaneLink>,
    /// The incarnation of a former daemon whose hand-over was taken up, and the end of it.
    adopted: Option<(u64, u64)>,
    /// Whether the maps hold this daemon's state, and no longer a former one's.
    is_ours: bool,
}

/// The cluster's ids under the keys of the table, by their places.
fn ids_of(node: &Node) -> [u64; KEYS_MAX] {
    let mut ids = [node.cluster_id; KEYS_MAX];
    ids[1..].copy_from_slice(&node.further_ids);
    ids
}

/// Where in `NODE` the id of a place stands.
const fn id_word(place: usize) -> usize {
    match place {
        0 => offset_of!(Node, cluster_id),
        _ => offset_of!(Node, further_ids) + (place - 1) * size_of::<u64>(),
    }
}

impl KernelPlane {
    /// Loads the programs and attaches them to no link, for tests and benches.
    pub fn start(
        object: &[u8],
        identity: Identity,
        links: &[PlaneLink],
        pins: Option<&Pins>,
    ) -> Result<Self, LoadError> {
        let (gates, support) = KernelGates::new(Loaded::new(object, pins)?, pins, true)?;
        support.has_heartbeats().map_err(LoadError::Unsupported)?;
        Self::new(gates, identity, &[], links)
    }

    /// What a former daemon left goes on as it is until [`Self::open`]. One that had a configuration in `before` may hand over, too.
    pub fn new(
        mut gates: KernelGates,
        identity: Identity,
        before: &[u32],
        links: &[PlaneLink],
    ) -> Result<Self, LoadError> {
        let program = |name| gates.program(name).map_err(LoadError::Unsupported);
        let (heartbeat, egress) = (program("heartbeat")?, program("egress")?);
        let classifier = program("heartbeat_tc")?;
        let loaded = &mut gates.loaded;
        let drops = Arc::new(mapped(loaded, "DROPS", LINKS_MAX)?);
        let lower = HashMap::try_from(loaded.take("LOWER")?).map_err(map_error("LOWER"))?;
        let mut plane = Self {
            leader_beat: Arc::new(mapped(loaded, "LEADER_BEAT", 1)?),
            tests: Arc::new(TestTable::Mapped(mapped(loaded, "TESTS", TEST_ROWS)?)),
            node: Arc::new(mapped(loaded, "NODE", 1)?),
            watches: Arc::new(mapped(loaded, "WATCHES", 1)?),
            tick: Arc::new(mapped(loaded, "TICK", 1)?),
            counters: Arc::new(mapped(loaded, "COUNTERS", SLOTS_MAX)?),
            trips: Arc::new(mapped(loaded, "TRIPS", SLOTS_MAX)?),
            silence: mapped(loaded, "SILENCE", 1)?,
            relay: Arc::new(FrameRelay::new(heartbeat, classifier, egress, Arc::clone(&drops))),
            drops,
            slots: array(loaded, "SLOTS")?,
            keys: array(loaded, "KEYS")?,
            link_table: Arc::new(LinkTable::new(
                mapped(loaded, "LINKS", LINKS_MAX)?,
                array(loaded, "OWN_ADDRESSES")?,
                lower,
            )),
            events: RingBuf::try_from(loaded.take("EVENTS")?).map_err(map_error("EVENTS"))?,
            identity,
            links: links.to_vec(),
            adopted: None,
            is_ours: false,
            gates,
        };
        plane.adopted = plane.adoptable(before);
        if let Some(pins) = &plane.gates.pins {
            pins.remove_links(|pin| {
                let id = pin.strip_prefix("xdp-").or_else(|| pin.strip_prefix("tcx-"));
                id.is_none_or(|id| links.iter().any(|link| id.starts_with(&format!("{}-", link.id))))
            });
        }
        Ok(plane)
    }

    /// Starts the thread that stands in for the kernel's timer, if there is none.
    pub fn start_timer_thread(&self, realtime: bool) -> std::io::Result<()> {
        if self.gates.has_timer {
            return Ok(());
        }
        let timer = TimerThread {
            program: self.gates.program("timer_step").map_err(std::io::Error::other)?,
            node: Arc::clone(&self.node),
            watches: Arc::clone(&self.watches),
            tick: Arc::clone(&self.tick),
            tests: Arc::clone(&self.tests),
        };
        timer.start(realtime)
    }

    /// Has the programs drop all heartbeats and gated packets until this time. After it, 0 spares them the clock.
    pub fn set_silence(&self, until_ns: u64) {
        self.silence.word(0, 0).store(until_ns, Ordering::SeqCst);
    }

    /// See [`super::Plane::cell_reader`].
    pub fn cell_reader(&self) -> CellReader {
        CellReader::Kernel(MappedCells {
            watches: Arc::clone(&self.watches),
            counters: Arc::clone(&self.counters),
            trips: Arc::clone(&self.trips),
        })
    }

    /// The programs of the links.
    pub const fn relay(&self) -> &Arc<FrameRelay> {
        &self.relay
    }

    /// Where the programs learn the links' interfaces.
    pub const fn link_table(&self) -> &Arc<LinkTable> {
        &self.link_table
    }

    /// Whether the previous daemon has ended without a clean shutdown, so that the peers may still count on this node.
    pub const fn was_running(&self) -> bool {
        self.gates.found_pins
    }

    /// Removes the pins after a clean shutdown. The `kept` links and interfaces keep their XDP stub, with an empty slot.
    pub fn park(&self, kept: &[(u8, u32)]) {
        let Some(pins) = &self.gates.pins else { return };
        let prefix = |(link, ifindex): &(u8, u32)| format!("xdp-{link}-{ifindex}-");
        pins.remove_all_but(|pin| kept.iter().any(|port| pin.starts_with(&prefix(port))));
        for port in kept {
            let stub = XdpStub { pins, prefix: prefix(port) };
            if stub.found().is_some()
                && let Err(error) = stub.attach(port.1, None)
            {
                tracing::debug!(link = port.0, %error, "cannot attach the XDP stub; the next start tries again");
            }
        }
    }

    /// The incarnation to go on as, if a planned hand-over is waiting for exactly this node on exactly these links.
    fn adoptable(&self, before: &[u32]) -> Option<(u64, u64)> {
        let identity = self.identity;
        let (node, latch) = (self.node.copy(0), self.latch());
        // The deadlines may differ: a view names its lease length, and this daemon goes on by the one in force.
        let fits = self.gates.found_pins
            && self.link_table.has(&self.links)
            && latch.state == self.gates.state_after_handover()
            && boot_ns() + latch::ADOPT_LEAST_NS < latch.handover_until_ns
            && self.lease().can_go_on()
            // What was released is released for that life.
            && node.flags & u64::from(flags::RELEASED) == 0
            && (u64::from(ABI_OLDEST)..=u64::from(ABI)).contains(&node.abi)
            && node.incarnation != 0
            && node.slot == u64::from(identity.slot)
            && ids_of(&node).contains(&identity.keys.seals().cluster_id)
            && (node.config_version == identity.config_version
                || before.contains(&digest_of(node.config_version)));
        fits.then_some((node.incarnation, latch.handover_until_ns))
    }

    /// Closes the plane and forgets every peer.
    fn clear(&mut self) -> Result<(), MapError> {
        self.close();
        self.lease().adopt_closed();
        self.node.fill(0, &Node { slot: NODES_MAX as u64, ..Node::default() });
        for index in 0..SLOTS_MAX {
            self.watch_word(index, offset_of!(Watch, state)).store(0, Ordering::SeqCst);
            self.slots.set(index as u32, &Value(Slot::default()), UNDER_LOCK)?;
            self.counters.fill(index, &Counters::default());
            self.trips.fill(index, &empty_trips());
        }
        for link in 0..LINKS_MAX {
            self.drops.fill(link, &Drops::default());
        }
        while self.next_event().is_some() {}
        Ok(())
    }

    /// Writes what this node is, into the closed plane.
    fn configure(&mut self) -> Result<(), MapError> {
        for place in 0..KEYS_MAX as u32 {
            self.keys.set(place, &[0; 2], 0)?;
        }
        let node = Node { slot: u64::from(self.identity.slot), abi: u64::from(ABI), ..Node::default() };
        self.node.fill(0, &node);
        Ok(())
    }

    /// The incarnation that goes on, if a planned hand-over was taken up.
    pub fn adopted(&self) -> Option<u64> {
        self.adopted.map(|(incarnation, _)| incarnation)
    }

    /// The latch, for the thread that beats.
    pub fn latch(&self) -> Latch {
        self.gates.latch.copy(0)
    }

    /// Makes a cell look as if its peer had been heard then and not answered since, and had the longest deadline for that: for
    /// the bench of the scan.
    #[doc(hidden)]
    pub fn pretend(&self, link: u8, slot: u8, heard_ns: u64) {
        let index = cell(link, slot);
        self.watch_word(index, offset_of!(Watch, deadline_ns))
            .store(1_000_000 << 32 | u64::from(u32::MAX), Ordering::SeqCst);
        self.watch_word(index, offset_of!(Watch, heard_ns)).store(heard_ns, Ordering::SeqCst);
        self.watch_word(index, offset_of!(Watch, unanswered_ns)).store(heard_ns, Ordering::SeqCst);
        self.watch_word(index, offset_of!(Watch, state))
            .store(state::WATCHED | state::HEARD, Ordering::SeqCst);
    }

    /// See [`Loaded::try_out`].
    pub fn try_out(&mut self, packet: &[u8], repeat: u32) -> Result<Tried, LoadError> {
        self.gates.loaded.try_out(packet, repeat)
    }

    /// See [`Loaded::try_in_fragments`].
    pub fn try_in_fragments(&mut self, packet: &[u8], linear: u32) -> Result<Tried, LoadError> {
        self.gates.loaded.try_in_fragments(packet, linear)
    }

    /// See [`Loaded::try_classifier`].
    pub fn try_classifier(
        &mut self,
        name: &'static str,
        packet: &[u8],
        repeat: u32,
    ) -> Result<Tried, LoadError> {
        self.gates.loaded.try_classifier(name, packet, repeat)
    }

    /// Registers this process and opens. Until now the kernel has gone on for the former daemon, and said that it is
    /// gone; what was its own is closed and cleared in this one step, shorter than any deadline. Opening again keeps the peers.
    pub fn open(&mut self, incarnation: u64) -> Result<(), LoadError> {
        let adopted = self.adopted.filter(|(life, _)| *life == incarnation && !self.is_ours);
        if !self.is_ours && adopted.is_none() {
            let prepared = self.clear().and_then(|()| self.configure());
            prepared.map_err(|error| LoadError::Map { name: "SLOTS", why: chain(&error) })?;
        }
        self.is_ours = true;
        self.tests.end_session();
        // Of what was taken over, too: the key files may have changed since.
        self.write_keys().map_err(|error| LoadError::Map { name: "KEYS", why: chain(&error) })?;
        self.node.word(0, offset_of!(Node, abi)).store(u64::from(ABI), Ordering::SeqCst);
        self.write_links();
        // What lies between the decision to take over and this may have taken its time. Registration opens the latch, so it
        // looks itself, and refuses where the end is near or over.
        self.gates.register()?;
        if self.latch().state != latch::ALIVE {
            return Err(self.too_late());
        }
        // Should a whole machine have stood still inside of that.
        if adopted.is_some_and(|(_, until_ns)| boot_ns() >= until_ns) {
            return Err(self.too_late());
        }
        self.node
            .word(0, offset_of!(Node, flags))
            .store(u64::from(ringbeat_common::frame::flags::ANSWERS_TESTS), Ordering::SeqCst);
        self.node.word(0, offset_of!(Node, incarnation)).store(incarnation, Ordering::SeqCst);
        Ok(())
    }

    /// See [`super::Plane::reconfigure`].
    pub fn reconfigure(&mut self, links: &[PlaneLink], config_version: u64) {
        (self.links, self.identity.config_version) = (links.to_vec(), config_version);
        if self.is_ours {
            self.write_links();
        }
    }

    /// Writes the links, their timing and the configuration's version. Each word is valid beside the old value of any other.
    fn write_links(&self) {
        for link in &self.links {
            for slot in 0..NODES_MAX as u8 {
                self.watch_word(cell(link.id, slot), offset_of!(Watch, deadline_ns))
                    .store(timing_word(link), Ordering::SeqCst);
            }
        }
        self.link_table.configure(&self.links);
        let set = |offset, value: Option<u64>| {
            self.node.word(0, offset).store(value.unwrap_or(0), Ordering::SeqCst)
        };
        set(offset_of!(Node, deadline_max_ns), self.links.iter().map(PlaneLink::watched_ns).max());
        set(offset_of!(Node, grid_ns), self.links.iter().map(PlaneLink::grid_ns).min());
        set(offset_of!(Node, config_version), Some(self.identity.config_version));
    }

    /// See [`super::Plane::rekey`].
    pub fn rekey(&mut self, keys: FrameKeys) -> Result<(), MapError> {
        self.identity.keys = keys;
        // Until then the table is a former daemon's.
        if self.is_ours { self.write_keys() } else { Ok(()) }
    }

    /// Brings the kernel's table to the keys in force; see [`super::keys`].
    fn write_keys(&mut self) -> Result<(), MapError> {
        let node = self.node.copy(0);
        for step in self.identity.keys.steps(ids_of(&node), node.seals as usize) {
            match step {
                Step::Fill(place, key) => {
                    self.keys.set(place as u32, &key.key, 0)?;
                    self.node.word(0, id_word(place)).store(key.cluster_id, Ordering::SeqCst);
                }
                Step::Seal(place) => {
                    self.node.word(0, offset_of!(Node, seals)).store(place as u64, Ordering::SeqCst);
                }
                Step::Empty(place) => {
                    self.node.word(0, id_word(place)).store(0, Ordering::SeqCst);
                    self.keys.set(place as u32, &[0; 2], 0)?;
                }
            }
        }
        Ok(())
    }

    /// Closes what was to be taken over.
    fn too_late(&mut self) -> LoadError {
        self.lease().adopt_closed();
        self.close();
        LoadError::TooLate
    }

    /// See [`super::Plane::close`].
    pub fn close(&mut self) {
        self.lease().release();
        self.node.word(0, offset_of!(Node, incarnation)).store(0, Ordering::SeqCst);
    }

    /// See [`super::Plane::accept`].
    pub fn accept(&mut self, slot: u8, incarnation: u64) -> Result<(), MapError> {
        for index in 0..self.links.len() {
            let link = self.links[index];
            self.reset_cell(&link, slot, incarnation)?;
        }
        Ok(())
    }

    /// See [`super::Plane::reset_cell`]. The order: the cell is not watched, then the slot is replaced under its lock,
    /// then the cell is watched; an old frame in between finds either the old slot or a closed door.
    pub fn reset_cell(&mut self, link: &PlaneLink, slot: u8, incarnation: u64) -> Result<(), MapError> {
        let index = cell(link.id, slot);
        let set = |offset, value| watch_word(&self.watches, index, offset).store(value, Ordering::SeqCst);
        set(offset_of!(Watch, state), 0);
        self.slots.set(index as u32, &Value(Slot::accepting(incarnation)), UNDER_LOCK)?;
        set(offset_of!(Watch, heard_ns), 0);
        set(offset_of!(Watch, unanswered_ns), 0);
        set(offset_of!(Watch, deadline_ns), timing_word(link));
        if incarnation != 0 {
            set(offset_of!(Watch, state), state::watched(incarnation));
        }
        Ok(())
    }

    /// See [`super::Plane::next_event`].
    pub fn next_event(&mut self) -> Option<Event> {
        let item = self.events.next()?;
        event_of(&item)
    }

    /// See [`super::Plane::events_fd`].
    pub fn events_fd(&self) -> BorrowedFd<'_> {
        self.events.as_fd()
    }

    /// See [`super::Plane::say`].
    pub fn say(&self, heard: u64, flags: u8) {
        self.node.word(0, offset_of!(Node, heard)).store(heard, Ordering::SeqCst);
        self.node.word(0, offset_of!(Node, flags)).store(u64::from(flags), Ordering::SeqCst);
    }

    /// See [`super::Plane::beat`].
    pub fn beat(&self, now_ns: u64) {
        self.gates.latch.word(0, offset_of!(Latch, beat_ns)).store(now_ns, Ordering::Relaxed);
    }

    /// See [`super::Plane::hand_over`].
    pub fn hand_over(&self, until_ns: u64) {
        self.gates.latch.word(0, offset_of!(Latch, handover_until_ns)).store(until_ns, Ordering::SeqCst);
    }

    /// Goes now, inside the hand-over that was announced: the last thing that a daemon does.
    pub fn go(&self) {
        let state = self.gates.latch.word(0, offset_of!(Latch, state));
        // Whatever else it says stays said.
        let _ = state.compare_exchange(latch::ALIVE, latch::GOING, Ordering::SeqCst, Ordering::SeqCst);
    }

    /// See [`super::Plane::cell`].
    pub fn cell(&self, link: u8, slot: u8) -> CellReading {
        let index = cell(link, slot);
        CellReading::new(self.watch(link, slot), self.counters.copy(index), &self.trips.copy(index))
    }

    /// See [`super::Plane::watch`].
    pub fn watch(&self, link: u8, slot: u8) -> Watch {
        let index = cell(link, slot);
        let word = |offset| self.watch_word(index, offset).load(Ordering::Relaxed);
        let times = word(offset_of!(Watch, deadline_ns));
        Watch {
            heard_ns: word(offset_of!(Watch, heard_ns)),
            unanswered_ns: word(offset_of!(Watch, unanswered_ns)),
            deadline_ns: times as u32,
            interval_ns: (times >> 32) as u32,
            state: word(offset_of!(Watch, state)) & state::BITS,
        }
    }

    /// See [`super::Plane::counters`].
    pub fn counters(&self, link: u8, slot: u8) -> Counters {
        self.counters.copy(cell(link, slot))
    }

    /// A probe was sent after `since_ns`. If the peer was overdue by then, it counts as unanswered even though the egress
    /// program has not seen it. Otherwise a dead peer without a neighbour entry would never expire.
    pub fn mark_unanswered(&self, link: u8, slot: u8, since_ns: u64, now_ns: u64) {
        let word = |offset| self.watch_word(cell(link, slot), offset);
        let is_heard = word(offset_of!(Watch, state)).load(Ordering::SeqCst) & state::HEARD != 0;
        let deadline_ns = word(offset_of!(Watch, deadline_ns)).load(Ordering::SeqCst) as u32;
        if is_heard && self.heard_ns(link, slot) + u64::from(deadline_ns) < since_ns {
            let unanswered = word(offset_of!(Watch, unanswered_ns));
            let _ = unanswered.compare_exchange(0, now_ns, Ordering::SeqCst, Ordering::SeqCst);
        }
    }

    /// See [`super::Plane::heard_ns`].
    pub fn heard_ns(&self, link: u8, slot: u8) -> u64 {
        self.watch_word(cell(link, slot), offset_of!(Watch, heard_ns)).load(Ordering::SeqCst)
    }

    /// See [`super::Plane::slot`].
    pub fn slot(&self, link: u8, slot: u8) -> Slot {
        self.slots.get(&(cell(link, slot) as u32), UNDER_LOCK).map_or(Slot::default(), |value| value.0)
    }

    /// See [`super::Plane::state`].
    pub fn state(&self, link: u8, slot: u8) -> u64 {
        self.watch_word(cell(link, slot), offset_of!(Watch, state)).load(Ordering::Acquire) & state::BITS
    }

    /// See [`super::Plane::drops`].
    pub fn drops(&self, link: u8) -> [u64; DROPS_MAX] {
        self.drops.copy(usize::from(link)).counts
    }

    /// See [`super::Plane::tick`].
    pub fn tick(&self) -> Tick {
        self.tick.copy(0)
    }

    /// See [`super::Plane::lease`].
    pub fn lease(&self) -> LeaseCells<'_> {
        self.gates.lease()
    }

    fn watch_word(&self, index: usize, offset: usize) -> &AtomicU64 {
        watch_word(&self.watches, index, offset)
    }
}

/// A word of a cell of the watches.
fn watch_word(watches: &Mapped<Watches>, index: usize, offset: usize) -> &AtomicU64 {
    watches.word(0, index * size_of::<Watch>() + offset)
}

/// `deadline_ns` and `interval_ns` of a watch: two halves of one word, low one first.
fn timing_word(link: &PlaneLink) -> u64 {
    let half = |ns: u64| ns.min(u64::from(u32::MAX));
    half(link.interval_ns) << 32 | half(link.watched_ns())
}

fn empty_trips() -> Trips {
    use ringbeat_common::histogram::Histogram;
    Trips { round_trip: Histogram::EMPTY, jitter: Histogram::EMPTY, silence: Histogram::EMPTY }
}

/// The event in a record of the ring; whose life its words are about is the kernel's own business.
fn event_of(bytes: &[u8]) -> Option<Event> {
    let (words, _) = bytes.as_chunks::<8>();
    let words: Vec<u64> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
    let [stamp_ns, cell, from, to, heard_ns, unanswered_ns, credit_ns, incarnation, last] = words[..] else {
        return None;
    };
    Some(Event {
        stamp_ns,
        cell: cell as u32,
        by_timer: (cell >> 32) as u32,
        from: from & state::BITS,
        to: to & state::BITS,
        heard_ns,
        unanswered_ns,
        credit_ns,
        incarnation,
        daemon_age_us: last as u32,
        flags: (last >> 32) as u32,
    })
}
