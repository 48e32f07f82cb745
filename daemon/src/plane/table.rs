//! The maps and the programs once more, in user space: the same rules of `ringbeat-common` over a table in memory.
//!
//! Pure: frames and times in, frames and events out. The socket plane drives it; tests hold it against the kernel's
//! programs. What it cannot give is an obituary: when the process dies, so does the table.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringbeat_common::compose::{Address, Granting, compose, may_grant};
use ringbeat_common::drops::{DROPS_MAX, Drop};
use ringbeat_common::event::Event;
use ringbeat_common::frame::{Frame, Kind, VERSION};
use ringbeat_common::histogram::Histogram;
use ringbeat_common::lease::{self, Counted, Serving, Whole};
use ringbeat_common::limits::{
    LINKS_MAX, NODES_MAX, SLOTS_MAX, TICK_LATE_NS, TICK_MAX_NS, TICK_MIN_NS, cell,
};
use ringbeat_common::maps::{Counters, Latch, Node, Tick, Trips, latch};
use ringbeat_common::slot::{Local, Slot, Snapshot};
use ringbeat_common::test_session::{self, cell_row};
use ringbeat_common::tick::lease_check_ns;
use ringbeat_common::userspace;
use ringbeat_common::watch::{Survey, Watch, oldest_asked_ns, state};

use super::cell_reader::CellSample;
use super::lease::{LeaseCells, LeaseMemory};
use super::test_table::TestTable;
use super::{FrameKeys, Identity, PlaneLink};

/// Events kept for the main loop; more are dropped and found again by its look over the cells.
pub const EVENTS_MAX: usize = 2048;

/// What became of a frame.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Send this back.
    Answer(Frame),
    /// Taken in.
    Taken,
    /// For the handshake.
    Handshake,
    /// Not for this node, or not good.
    Dropped,
}

/// All that the maps hold.
pub struct Table {
    /// This node.
    pub node: Node,
    /// The daemon's life.
    pub latch: Latch,
    /// The timer's book.
    pub tick: Tick,
    /// Changes of cells.
    pub events: VecDeque<Event>,
    /// The lease; that of the kernel's gates, where there are any.
    pub lease: Arc<LeaseMemory>,
    /// Test sessions.
    pub tests: Arc<TestTable>,
    keys: FrameKeys,
    links: Vec<PlaneLink>,
    slots: Vec<Slot>,
    watches: Vec<Watch>,
    counters: Vec<Counters>,
    trips: Vec<Trips>,
    drops: [[u64; DROPS_MAX]; LINKS_MAX],
}

impl Table {
    /// A closed table.
    pub fn new(identity: Identity, links: &[PlaneLink]) -> Self {
        let empty =
            Trips { round_trip: Histogram::EMPTY, jitter: Histogram::EMPTY, silence: Histogram::EMPTY };
        let node = Node {
            slot: u64::from(identity.slot),
            cluster_id: identity.keys.seals().cluster_id,
            ..Node::default()
        };
        let mut table = Self {
            node,
            latch: Latch { state: latch::ALIVE, ..Latch::default() },
            tick: Tick::default(),
            events: VecDeque::new(),
            lease: Arc::new(LeaseMemory::Heap(super::lease::empty())),
            tests: Arc::new(TestTable::on_heap()),
            keys: identity.keys,
            links: Vec::new(),
            slots: vec![Slot::default(); SLOTS_MAX],
            watches: vec![Watch::default(); SLOTS_MAX],
            counters: vec![Counters::default(); SLOTS_MAX],
            trips: vec![empty; SLOTS_MAX],
            drops: [[0; DROPS_MAX]; LINKS_MAX],
        };
        table.reconfigure(links, identity.config_version);
        table
    }

    /// The keys from now on.
    pub const fn rekey(&mut self, keys: FrameKeys) {
        self.keys = keys;
        self.node.cluster_id = keys.seals().cluster_id;
    }

    /// Takes a frame that came on `link`.
    pub fn receive(&mut self, link: u8, frame: &mut Frame, now_ns: u64) -> Outcome {
        if u64::from(frame.target()) != self.node.slot || frame.magic() != ringbeat_common::frame::MAGIC {
            return Outcome::Dropped;
        }
        match self.check(link, frame, now_ns) {
            Ok(outcome) => outcome,
            Err(reason) => {
                self.drops[usize::from(link) % LINKS_MAX][reason as usize] += 1;
                Outcome::Dropped
            }
        }
    }

    fn check(&mut self, link: u8, frame: &mut Frame, now_ns: u64) -> Result<Outcome, Drop> {
        if frame.link() != link {
            return Err(Drop::WrongLink);
        }
        if frame.min_version() > VERSION {
            return Err(Drop::Version);
        }
        let kind = Kind::from_u8(frame.kind()).ok_or(Drop::Malformed)?;
        if usize::from(frame.sender()) >= NODES_MAX {
            return Err(Drop::Malformed);
        }
        let key = self.keys.of(frame.cluster_id()).ok_or(Drop::Foreign)?;
        if frame.key_id() != 0 {
            return Err(Drop::UnknownKey);
        }
        if frame.computed_tag(key) != frame.tag() {
            return Err(Drop::Forged);
        }
        if kind == Kind::TestProbe || kind == Kind::TestAnswer {
            return Ok(self.take_test(kind, frame, now_ns));
        }
        if kind != Kind::Probe && kind != Kind::Answer {
            return Ok(Outcome::Handshake);
        }
        if u64::from(frame.sender()) == self.node.slot {
            return Err(Drop::SelfSent);
        }
        if self.node.incarnation == 0 {
            return Err(Drop::Closed);
        }
        let index = cell(link, frame.sender());
        let freshness_ns = self.links.iter().find(|l| l.id == link).map_or(0, |l| l.deadline_ns);
        let serving = lease::serving(&LeaseCells(&self.lease));
        let local = Local {
            incarnation: self.node.incarnation,
            view: [serving.view.epoch, serving.view.members, serving.view.rest],
            freshness_ns,
            now_ns,
        };
        if self.slots[index].accept(frame, &local)? {
            self.of_lease(frame, &serving, now_ns);
            self.seen(frame, index, now_ns);
            if kind == Kind::Probe {
                test_session::overheard(&&*self.tests, index, now_ns);
            }
        } else {
            self.counters[index].unproven += 1;
        }
        if kind == Kind::Answer {
            self.counters[index].answers += 1;
            self.measure(frame, index, now_ns);
            return Ok(Outcome::Taken);
        }
        self.counters[index].probes_answered += 1;
        let to = Address { target: frame.sender(), link, sequence: frame.sequence() };
        let peer = Snapshot { incarnation: frame.incarnation(), stamp: frame.stamp(), received: now_ns };
        let granting = self.granting(&serving, to.target, now_ns, now_ns);
        compose(frame, Kind::Answer, &self.node, &self.latch, to, peer, granting, now_ns);
        frame.seal(self.keys.seals().key);
        Ok(Outcome::Answer(*frame))
    }

    fn take_test(&mut self, kind: Kind, frame: &mut Frame, now_ns: u64) -> Outcome {
        let watched = self.watches[cell(frame.link(), frame.sender())].state;
        let accepted = self.slots[cell(frame.link(), frame.sender())].incarnation;
        // Only the kernel's state words name their incarnation.
        if !test_session::is_current(frame, &self.node, watched | accepted << 32) {
            return Outcome::Taken;
        }
        if kind == Kind::TestAnswer {
            test_session::answered(&&*self.tests, frame, now_ns)
                .into_iter()
                .for_each(|event| self.tell(event));
        } else if test_session::echo(&&*self.tests, frame, &self.node) {
            frame.seal(self.keys.seals().key);
            return Outcome::Answer(*frame);
        }
        Outcome::Taken
    }

    /// The timer's pass over the test cells; gives the time of the next one.
    pub fn expire_tests(&mut self, now_ns: u64) -> u64 {
        let Some((session, cells)) = test_session::running(&&*self.tests, now_ns) else { return u64::MAX };
        let tests = Arc::clone(&self.tests);
        let check = |index| {
            test_session::expire(&tests.at(cell_row(index)), session, index, now_ns, |it| self.tell(it))
        };
        (0..cells).map(check).min().unwrap_or(u64::MAX)
    }

    fn granting(&self, serving: &Serving, target: u8, received_ns: u64, now_ns: u64) -> Granting {
        let grant = may_grant(&self.node, &self.latch, now_ns)
            && lease::grant::<Whole, _>(&LeaseCells(&self.lease), serving, target, received_ns, now_ns);
        Granting { view: serving.view, grant }
    }

    fn of_lease(&mut self, frame: &Frame, serving: &Serving, now_ns: u64) {
        let words = LeaseCells(&self.lease);
        if lease::take_frame(&words, serving, frame, now_ns) == Counted::Gained {
            self.tell(userspace::lease_gained(&words, serving.generation, now_ns));
        }
    }

    fn seen(&mut self, frame: &Frame, index: usize, now_ns: u64) {
        let watch = &mut self.watches[index];
        if watch.heard_ns != 0 {
            self.trips[index].silence.record(now_ns.saturating_sub(watch.heard_ns));
        }
        if let Some(event) = userspace::hear(watch, index, frame, now_ns) {
            self.tell(event);
        }
    }

    fn measure(&mut self, frame: &Frame, index: usize, now_ns: u64) {
        let there = frame.stamp().wrapping_sub(frame.received());
        let transit = now_ns.wrapping_sub(frame.stamp());
        let before = std::mem::replace(&mut self.counters[index].transit_ns, transit);
        let trips = &mut self.trips[index];
        trips.round_trip.record(now_ns.wrapping_sub(frame.returned()).wrapping_sub(there));
        if before != 0 {
            trips.jitter.record(transit.cast_signed().wrapping_sub(before.cast_signed()).unsigned_abs());
        }
    }

    /// The probe to a peer, as it leaves now.
    pub fn probe(&mut self, link: u8, target: u8, now_ns: u64) -> Option<Frame> {
        let index = cell(link, target);
        let peer = self.slots[index].snapshot();
        if self.node.incarnation == 0 || peer.incarnation == 0 {
            return None;
        }
        if self.watches[index].unanswered_ns == 0 {
            self.watches[index].unanswered_ns = now_ns;
        }
        self.counters[index].probes_sent += 1;
        let to = Address { target, link, sequence: self.counters[index].probes_sent };
        let mut frame = Frame::default();
        let serving = lease::serving(&LeaseCells(&self.lease));
        let granting = self.granting(&serving, target, peer.received, now_ns);
        compose(&mut frame, Kind::Probe, &self.node, &self.latch, to, peer, granting, now_ns);
        frame.seal(self.keys.seals().key);
        Some(frame)
    }

    /// A probe that could not leave accuses nobody.
    pub fn unsent(&mut self, link: u8, target: u8, stamp_ns: u64) {
        let watch = &mut self.watches[cell(link, target)];
        if watch.unanswered_ns == stamp_ns {
            watch.unanswered_ns = 0;
        }
    }

    /// The timer, planned for `planned_ns`; gives the time of its next run.
    pub fn expire(&mut self, planned_ns: u64, now_ns: u64) -> u64 {
        let tick = &mut self.tick;
        if tick.credit.ns != 0 {
            tick.credit = tick.credit.since_heard(oldest_asked_ns(self.watches.iter()));
        }
        tick.credit = tick.credit.after_tick(planned_ns, now_ns, TICK_LATE_NS, self.node.deadline_max_ns);
        let late_ns = now_ns.saturating_sub(planned_ns);
        tick.runs += 1;
        tick.late_max_ns = tick.late_max_ns.max(late_ns);
        if late_ns > TICK_LATE_NS {
            tick.stalls += 1;
            tick.stalled_ns += late_ns;
        }
        let cells = self.watches.iter().enumerate().map(|(index, watch)| ((index % NODES_MAX) as u64, watch));
        let survey = Survey::of(cells, tick.credit.ns, now_ns + TICK_MAX_NS);
        tick.credit = tick.credit.after_silence(&survey, now_ns);
        let credit_ns = tick.credit.ns;
        if let Some(event) = userspace::lease_lapsed(&LeaseCells(&self.lease), now_ns) {
            self.tell(event);
        }
        let lease_ns = lease_check_ns(&LeaseCells(&self.lease), now_ns);
        let mut next_ns = lease_ns.min(now_ns + self.node.grid_ns.clamp(TICK_MIN_NS, TICK_MAX_NS));
        for index in 0..SLOTS_MAX {
            if let Some(event) =
                userspace::expire(&mut self.watches[index], index, credit_ns, now_ns, &mut next_ns)
            {
                self.tell(event);
            }
        }
        next_ns.max(now_ns + TICK_MIN_NS)
    }

    /// Accepts a peer's incarnation on all links.
    pub fn accept(&mut self, slot: u8, incarnation: u64) {
        for link in self.links.clone() {
            self.reset_cell(&link, slot, incarnation);
        }
    }

    /// See [`super::Plane::reset_cell`].
    pub fn reset_cell(&mut self, link: &PlaneLink, slot: u8, incarnation: u64) {
        let index = cell(link.id, slot);
        self.slots[index] = Slot::accepting(incarnation);
        let state = if incarnation == 0 { 0 } else { state::WATCHED };
        self.watches[index] = with_timing(Watch { state, ..Watch::default() }, link);
    }

    /// See [`super::Plane::reconfigure`].
    pub fn reconfigure(&mut self, links: &[PlaneLink], config_version: u64) {
        self.links = links.to_vec();
        self.node.config_version = config_version;
        self.node.deadline_max_ns = links.iter().map(PlaneLink::watched_ns).max().unwrap_or(0);
        self.node.grid_ns = links.iter().map(PlaneLink::grid_ns).min().unwrap_or(0);
        for link in links {
            for watch in &mut self.watches[cell(link.id, 0)..][..NODES_MAX] {
                *watch = with_timing(*watch, link);
            }
        }
    }

    /// The slots with an accepted incarnation.
    pub fn accepted(&self, link: u8) -> impl Iterator<Item = u8> + use<'_> {
        (0..NODES_MAX as u8).filter(move |slot| self.slots[cell(link, *slot)].incarnation != 0)
    }

    /// What is known of a peer.
    pub fn slot(&self, link: u8, slot: u8) -> Slot {
        self.slots[cell(link, slot)]
    }

    /// A cell.
    pub fn cell(&self, link: u8, slot: u8) -> (Watch, Counters, Trips) {
        let index = cell(link, slot);
        (self.watches[index], self.counters[index], self.trips[index])
    }

    /// Updates the copies of the watched cells, and moves their longest silences there.
    pub fn copy_cells(&mut self, copies: &mut BTreeMap<usize, CellSample>, now_ns: u64) {
        for (index, watch) in self.watches.iter().enumerate().filter(|(_, watch)| watch.state != 0) {
            let unread_ns: u64 = copies.get(&index).map_or(0, |copy| copy.silence_max_ns);
            let sample = CellSample {
                time_ns: now_ns,
                counters: self.counters[index],
                round_trip: self.trips[index].round_trip,
                heard_ns: watch.heard_ns,
                unanswered_ns: watch.unanswered_ns,
                silence_max_ns: unread_ns.max(std::mem::take(&mut self.trips[index].silence.max_ns)),
            };
            copies.insert(index, sample);
        }
    }

    /// Frames dropped on a link.
    pub const fn drops(&self, link: u8) -> [u64; DROPS_MAX] {
        self.drops[link as usize % LINKS_MAX]
    }

    fn tell(&mut self, event: Event) {
        if self.events.len() < EVENTS_MAX {
            self.events.push_back(event);
        }
    }
}

fn with_timing(watch: Watch, link: &PlaneLink) -> Watch {
    let narrow = |ns| u32::try_from(ns).unwrap_or(u32::MAX);
    Watch { deadline_ns: narrow(link.watched_ns()), interval_ns: narrow(link.interval_ns), ..watch }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: [u64; 2] = [3, 4];
    const MS: u64 = 1_000_000;

    fn table(slot: u8) -> Table {
        let link = PlaneLink { id: 0, port: 5405, interval_ns: MS, deadline_ns: 5 * MS, margin_ns: MS / 8 };
        let mut table =
            Table::new(Identity { slot, config_version: 1, keys: FrameKeys::one(9, KEY) }, &[link]);
        table.node.incarnation = u64::from(slot) + 100;
        table
    }

    fn pair() -> (Table, Table) {
        let (mut a, mut b) = (table(0), table(1));
        a.accept(1, 101);
        b.accept(0, 100);
        (a, b)
    }

    fn exchange(a: &mut Table, b: &mut Table, now_ns: u64) {
        let mut probe = a.probe(0, b.node.slot as u8, now_ns).expect("open");
        let Outcome::Answer(mut answer) = b.receive(0, &mut probe, now_ns + 10) else { panic!("answered") };
        assert_eq!(a.receive(0, &mut answer, now_ns + 20), Outcome::Taken);
    }

    #[test]
    fn two_tables_hear_one_another() {
        let (mut a, mut b) = pair();
        (a.latch.beat_ns, b.latch.beat_ns) = (100 * MS, 100 * MS);
        exchange(&mut a, &mut b, 100 * MS);
        exchange(&mut a, &mut b, 101 * MS);
        assert_eq!(a.events.len(), 1, "up is told once");
        assert_eq!(b.events.pop_front().map(|event| event.to), Some(state::WATCHED | state::HEARD));
        assert_eq!(a.cell(0, 1).2.round_trip.total(), 2);
        assert_eq!(a.cell(0, 1).2.round_trip.max_ns, 20);
    }

    /// Each step of a roll, made by one node before the other: all frames are taken. A frame of the old key is none any more
    /// once that is dropped, and proves nothing while it is not.
    #[test]
    fn a_key_is_rolled_in_steps() {
        let (old, new) = (FrameKeys::one(9, KEY).seals(), FrameKeys::one(10, [5, 6]).seals());
        let (mut a, mut b) = pair();
        let mut now_ns = 100 * MS;
        let mut recorded = None;
        for keys in [&[old][..], &[old, new], &[new, old], &[new]] {
            for first in [true, false] {
                let node = if first { &mut a } else { &mut b };
                node.rekey(FrameKeys::new(keys.iter().copied()));
                exchange(&mut a, &mut b, now_ns);
                exchange(&mut b, &mut a, now_ns);
                now_ns += MS;
            }
            let mut again = *recorded.get_or_insert_with(|| {
                let probe = a.probe(0, 1, now_ns).expect("open");
                let mut first = probe;
                assert!(matches!(b.receive(0, &mut first, now_ns), Outcome::Answer(_)));
                probe
            });
            let proofs = b.cell(0, 0).1.probes_answered;
            assert_eq!(b.receive(0, &mut again, now_ns), Outcome::Dropped, "a replayed frame");
            assert_eq!(b.cell(0, 0).1.probes_answered, proofs);
        }
        assert_eq!((b.drops(0)[Drop::Replayed as usize], b.drops(0)[Drop::Foreign as usize]), (3, 1));
        assert_eq!(a.drops(0), [0; DROPS_MAX]);
    }

    #[test]
    fn silence_is_told_at_the_deadline_and_once() {
        let (mut a, mut b) = pair();
        exchange(&mut a, &mut b, 100 * MS);
        a.events.clear();
        let _lost = a.probe(0, 1, 101 * MS);
        let deadline = 105 * MS + MS / 8 + 20;
        a.expire(deadline - 1, deadline - 1);
        assert!(a.events.is_empty());
        a.expire(deadline, deadline);
        a.expire(106 * MS, 106 * MS);
        let told: Vec<_> = a.events.iter().map(|event| (event.stamp_ns, event.by_timer, event.to)).collect();
        assert_eq!(told, [(deadline, 1, state::WATCHED)]);
    }

    #[test]
    fn an_unsent_probe_accuses_nobody() {
        let (mut a, mut b) = pair();
        exchange(&mut a, &mut b, 100 * MS);
        a.events.clear();
        let _ = a.probe(0, 1, 101 * MS);
        a.unsent(0, 1, 101 * MS);
        a.expire(200 * MS, 200 * MS);
        assert!(a.events.is_empty());
    }

    #[test]
    fn every_reason_is_counted() {
        let (mut a, mut b) = pair();
        let probe = b.probe(0, 0, 100 * MS).expect("open");
        let mut bad = |change: &dyn Fn(&mut Frame), reason: Drop| {
            let mut frame = probe;
            change(&mut frame);
            if reason != Drop::Forged {
                frame.seal(KEY);
            }
            let before = a.drops(0)[reason as usize];
            assert_eq!(a.receive(0, &mut frame, 101 * MS), Outcome::Dropped, "{}", reason.name());
            assert_eq!(a.drops(0)[reason as usize], before + 1, "{}", reason.name());
        };
        bad(&|f| f.set_min_version(VERSION + 1), Drop::Version);
        bad(&|f| f.set_kind(77), Drop::Malformed);
        bad(&|f| f.set_sender(64), Drop::Malformed);
        bad(&|f| f.set_cluster_id(1), Drop::Foreign);
        bad(&|f| f.set_link(1), Drop::WrongLink);
        bad(&|f| f.set_key_id(1), Drop::UnknownKey);
        bad(&|f| f.set_heard(7), Drop::Forged);
        bad(&|f| f.set_sender(0), Drop::SelfSent);
        bad(&|f| f.set_incarnation(7), Drop::Incarnation);
        bad(&|f| f.set_target_incarnation(7), Drop::TargetIncarnation);
        bad(&|f| f.set_sequence(0), Drop::Replayed);
        bad(&|f| f.set_returned(102 * MS), Drop::FutureStamp);
        a.node.incarnation = 0;
        let mut frame = probe;
        assert_eq!(a.receive(0, &mut frame, 101 * MS), Outcome::Dropped);
        assert_eq!(a.drops(0)[Drop::Closed as usize], 1);
    }
}
