//! The heartbeat plane as the supervisor sees it.

use std::sync::Arc;

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::event::Event;
use ringbeat_common::frame::flags::RELEASED;
use ringbeat_common::lease::Words;
use ringbeat_common::limits::{NODES_MAX, SLOTS_MAX, cell};
use ringbeat_common::watch::state;
use ringbeat_core::node::supervisor::Kernel;

use super::address_table::AddressTable;
use crate::freezer::Freezer;
use crate::plane::link_set::LinkSet;
use crate::plane::load::chain;
use crate::plane::probe::Book;
use crate::plane::silence;
use crate::plane::{Identity, Plane, PlaneLink};
use crate::sys::clock::boot_ns;

/// The plane, and what the main loop knows of its cells.
pub struct KernelPort {
    pub(super) plane: Plane,
    /// What every frame carries.
    pub(super) identity: Identity,
    /// The links, in the order of the configuration.
    pub(super) links: Vec<PlaneLink>,
    /// Shared with the probe thread.
    pub(super) book: Arc<Book>,
    /// The links as that thread sees them.
    set: Arc<LinkSet>,
    /// The slots that get probes.
    targets: u64,
    /// Whether the frames say that this node has given up its lease.
    has_released: bool,
    /// The state words as the detector knows them.
    known: Vec<u64>,
    pub(super) addresses: AddressTable,
    pub(super) freezer: Option<Freezer>,
}

impl KernelPort {
    /// The plane is still closed.
    pub fn new(
        plane: Plane,
        identity: Identity,
        set: Arc<LinkSet>,
        book: Arc<Book>,
        freezer: Option<Freezer>,
    ) -> Self {
        let links = set.links().iter().map(|link| link.plane()).collect();
        Self {
            plane,
            identity,
            links,
            book,
            set,
            targets: 0,
            has_released: false,
            known: vec![0; SLOTS_MAX],
            addresses: AddressTable::default(),
            freezer,
        }
    }

    /// Changes a link's probe interval, its deadline (as `Link::kernel_deadline_ns`) and its margin.
    pub(super) fn set_timing(&mut self, times: &LinkTimes) {
        let Some(own) = self.links.iter_mut().find(|own| own.id == times.link) else { return };
        if own.times() == *times {
            return;
        }
        let LinkTimes { interval_ns, deadline_ns, margin_ns, .. } = *times;
        *own = PlaneLink { interval_ns, deadline_ns, margin_ns, ..*own };
        self.plane.reconfigure(&self.links, self.identity.config_version);
        self.set.set_timing(times);
    }

    /// Changes the links and the set of peers. Only the cells of added and removed ones are touched. After an error the
    /// old configuration still runs.
    pub(super) fn reconfigure(
        &mut self,
        links: Vec<PlaneLink>,
        peers: u64,
        config_version: u64,
    ) -> Result<(), String> {
        let has = |links: &[PlaneLink], id| links.iter().any(|link| link.id == id);
        let accepted = self.accepted(&bits(peers).collect::<Vec<_>>());
        for link in links.iter().filter(|link| !has(&self.links, link.id)) {
            for (slot, incarnation) in &accepted {
                self.plane.reset_cell(link, *slot, *incarnation).map_err(|error| {
                    format!("cannot add link {} to the BPF maps: {}", link.id, chain(&error))
                })?;
                self.known[cell(link.id, *slot)] = state::WATCHED;
            }
        }
        let before = std::mem::replace(&mut self.links, links);
        self.identity.config_version = config_version;
        before.iter().filter(|link| !has(&self.links, link.id)).for_each(|link| self.book.aim(link.id, 0));
        self.plane.reconfigure(&self.links, config_version);
        self.aim(self.targets & peers);
        for link in &before {
            let kept = if has(&self.links, link.id) { peers } else { 0 };
            for slot in (0..NODES_MAX as u8).filter(|slot| kept >> slot & 1 == 0) {
                self.known[cell(link.id, slot)] = 0;
                if self.plane.state(link.id, slot) != 0
                    && let Err(error) = self.plane.reset_cell(link, slot, 0)
                {
                    tracing::warn!(link = link.id, slot, %error, "cannot remove a peer from the BPF map");
                }
            }
        }
        Ok(())
    }

    /// The links on which a slot is heard, a bit for each id.
    pub(super) fn heard_on(&self, slot: u8) -> u8 {
        let is_heard = |id| self.plane.state(id, slot) & (state::HEARD | state::GONE) == state::HEARD;
        self.links.iter().filter(|link| is_heard(link.id)).fold(0, |set, link| set | 1 << link.id)
    }

    /// Spares the programs a reading of the clock once a silence is over.
    pub(super) fn clear_silence(&self, now_ns: u64) {
        if let Plane::Kernel(plane) = &self.plane
            && silence::take_end(now_ns)
        {
            plane.set_silence(0);
        }
    }

    pub(super) fn next_event(&mut self) -> Option<Event> {
        let event = self.plane.next_event()?;
        if let Some(known) = self.known.get_mut(event.cell as usize) {
            *known = event.to;
        }
        Some(event)
    }

    /// An event for each cell that differs from what the detector knows. A full ring buffer loses events, but never states.
    pub(super) fn missed_events(&mut self, peers: &[u8], now_ns: u64) -> Vec<Event> {
        let mut events = Vec::new();
        for (slot, link) in peers.iter().flat_map(|slot| self.links.iter().map(|link| (*slot, link.id))) {
            let index = cell(link, slot);
            let (from, to) = (self.known[index], self.plane.state(link, slot));
            if from == to || to & state::WATCHED == 0 {
                continue;
            }
            let (there, watch) = (self.plane.slot(link, slot), self.plane.cell(link, slot).watch);
            self.known[index] = to;
            events.push(Event {
                stamp_ns: now_ns,
                cell: index as u32,
                by_timer: 0,
                from,
                to,
                heard_ns: watch.heard_ns,
                unanswered_ns: watch.unanswered_ns,
                credit_ns: 0,
                incarnation: there.incarnation,
                daemon_age_us: there.daemon_age_us,
                flags: there.flags as u32,
            });
        }
        events
    }

    /// The incarnations that the previous daemon had accepted.
    pub(super) fn accepted(&self, peers: &[u8]) -> Vec<(u8, u64)> {
        let link = self.links.first().map_or(0, |link| link.id);
        let all = peers.iter().map(|slot| (*slot, self.plane.slot(link, *slot).incarnation));
        all.filter(|(_, incarnation)| *incarnation != 0).collect()
    }
}

impl Words for KernelPort {
    fn load(&self, at: usize) -> u64 {
        self.plane.lease().load(at)
    }

    fn store(&self, at: usize, value: u64) {
        self.plane.lease().store(at, value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.plane.lease().swap_if(at, old, new)
    }
}

impl Kernel for KernelPort {
    fn now_ns(&self) -> u64 {
        boot_ns()
    }

    fn nonces(&mut self, count: usize) -> Option<Vec<u64>> {
        let mut bytes = vec![0; count * 8];
        let failed = |error: &getrandom::Error| tracing::error!(%error, "cannot get random bytes, so no new peer can be accepted");
        getrandom::fill(&mut bytes).inspect_err(failed).ok()?;
        Some(bytes.as_chunks::<8>().0.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect())
    }

    fn accept(&mut self, slot: u8, incarnation: u64) -> bool {
        if let Err(error) = self.plane.accept(slot, incarnation) {
            tracing::error!(slot, %error, "cannot write a peer's incarnation to the BPF map");
            return false;
        }
        self.links.iter().for_each(|link| self.known[cell(link.id, slot)] = state::WATCHED);
        true
    }

    fn aim(&mut self, peers: u64) {
        self.links.iter().for_each(|link| self.book.aim(link.id, peers));
        if std::mem::replace(&mut self.targets, peers) != peers {
            self.set.announce();
        }
    }

    fn say(&mut self, heard: u64, flags: u8) {
        let is_released: bool = flags & RELEASED != 0;
        // A service in maintenance may still run, and the peers will not wait for the end of its lease.
        if let Some(freezer) = self.freezer.as_ref().filter(|_| is_released && !self.has_released) {
            freezer.wake();
        }
        self.plane.say(heard, flags);
        // The successor waits for this flag, and the next regular heartbeat may be 400 ms away.
        if is_released && !self.has_released {
            self.set.announce();
        }
        self.has_released = is_released;
    }

    fn hand_over(&mut self, until_ns: u64) {
        self.plane.hand_over(until_ns);
    }

    fn close(&mut self) {
        self.plane.close();
    }

    fn fall_silent(&mut self, until_ns: u64) -> bool {
        let Plane::Kernel(plane) = &self.plane else { return false };
        plane.set_silence(until_ns);
        silence::begin(until_ns);
        true
    }

    fn open_gate_log(&mut self, gate: usize) {
        self.plane.open_gate_log(gate);
    }

    fn probe_now(&mut self) {
        self.set.probe_now();
    }

    fn probe_at(&mut self, at_ns: u64) {
        self.set.probe_at(at_ns);
    }

    fn set_timing(&mut self, times: &LinkTimes) {
        Self::set_timing(self, times);
    }

    fn set_gates(&mut self, gates: &[Option<u8>]) -> bool {
        self.addresses.set_gates(gates, &mut self.plane)
    }
}
