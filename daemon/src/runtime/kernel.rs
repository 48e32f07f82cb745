//! The heartbeat plane as the supervisor sees it.

use std::sync::Arc;

use ringbeat_common::event::Event;
use ringbeat_common::lease::Words;
use ringbeat_common::limits::{SLOTS_MAX, cell};
use ringbeat_common::watch::state;
use ringbeat_core::node::supervisor::Kernel;

use crate::plane::probe::Book;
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
    /// The state words as the detector knows them.
    known: Vec<u64>,
}

impl KernelPort {
    /// The plane is still closed.
    pub fn new(plane: Plane, identity: Identity, links: Vec<PlaneLink>, book: Arc<Book>) -> Self {
        Self { plane, identity, links, book, known: vec![0; SLOTS_MAX] }
    }

    /// Changes a link's probe interval and its deadline (as `Link::kernel_deadline_ns`).
    pub(super) fn set_timing(&mut self, link: u8, interval_ns: u64, deadline_ns: u64) {
        for own in self.links.iter_mut().filter(|own| own.id == link) {
            (own.interval_ns, own.deadline_ns) = (interval_ns, deadline_ns);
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
    }

    fn say(&mut self, heard: u64, flags: u8) {
        self.plane.say(heard, flags);
    }

    fn hand_over(&mut self, until_ns: u64) {
        self.plane.hand_over(until_ns);
    }

    fn close(&mut self) {
        self.plane.close();
    }

    fn open_gate_log(&mut self, gate: usize) {
        self.plane.open_gate_log(gate);
    }
}
