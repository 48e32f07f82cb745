//! The kernel plane of one machine, made of the very functions that the kernel programs run.
//!
//! The order of the steps is that of `ebpf/src/heartbeat.rs` and `egress.rs`, whole at once. The lease's adversary stops them in between.

use std::sync::Arc;

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::probing::ProbePolicy;
use ringbeat_common::compose::{Address, Granting, compose, may_grant};
use ringbeat_common::drops::Drop;
use ringbeat_common::event::Event;
use ringbeat_common::frame::{Frame, Kind};
use ringbeat_common::lease::{self, Counted, Installation, Serving, Words};
use ringbeat_common::limits::{TICK_LATE_NS, TICK_MAX_NS, TICK_MIN_NS, cell};
use ringbeat_common::maps::{Counters, Latch, Node, latch};
use ringbeat_common::pacing::BeatAlignment;
use ringbeat_common::slot::{Local, Slot, Snapshot};
use ringbeat_common::tick::{grid_ns, lease_check_ns};
use ringbeat_common::userspace;
use ringbeat_common::view::View;
use ringbeat_common::watch::{Credit, Survey, Watch, oldest_asked_ns, state};
use ringbeat_core::node::supervisor::{self, Handover};

use crate::splitmix::SplitMix;
use crate::table::{ALL, Call, Functions, Gave, Progress, Table};

/// Shorter than the daemon's, so that most faults meet divided links.
const HOLD_NS: u64 = 50_000_000;

/// A clause of the kernel's rules that the world leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    Nothing,
    /// Own stalls widen no deadline.
    Credit,
    /// Late ticks do, and the silence of all does not.
    Silence,
    /// Who hears nobody doubts itself for ever.
    Patience,
    /// However old a returned stamp is, it proves life.
    Freshness,
    /// Any sequence number will do.
    Sequence,
    /// An address keeps its gate when the list changes.
    AddressTable,
}

/// A peer on a link.
#[derive(Clone, Copy, Default)]
struct Cell {
    slot: Slot,
    watch: Watch,
    counters: Counters,
}

pub(crate) struct Kernel {
    pub(crate) table: Box<Table>,
    pub(crate) functions: Functions,
    /// The clock, as the supervisor reads it.
    pub(crate) now_ns: u64,
    pub(crate) node: Node,
    pub(crate) latch: Latch,
    pub(crate) credit: Credit,
    pub(crate) next_ns: u64,
    pub(crate) events: Vec<Event>,
    pub(crate) links: Vec<LinkTimes>,
    /// The addresses in force, by position.
    pub(crate) list: Vec<u8>,
    /// Each address that has a gate, with that gate.
    pub(crate) gates: Vec<(u8, u8)>,
    cells: Vec<Vec<Cell>>,
    grid_ns: u64,
    pub(crate) broken: Broken,
    /// The peers that get probes.
    aimed: u64,
    policy: ProbePolicy,
    /// By link.
    alignments: Vec<BeatAlignment>,
    leader_ns: u64,
    random: SplitMix,
}

impl Kernel {
    /// A plane opened for a new daemon.
    pub(crate) fn new(
        slot: u8,
        incarnation: u64,
        slots: usize,
        links: &[LinkTimes],
        now_ns: u64,
        broken: Broken,
    ) -> Self {
        let node = Node {
            incarnation,
            slot: u64::from(slot),
            deadline_max_ns: links.iter().map(LinkTimes::watched_ns).max().unwrap_or(0),
            grid_ns: links.iter().map(|link| grid_ns(link.interval_ns, link.deadline_ns)).min().unwrap_or(0),
            ..Node::default()
        };
        let cells = links.iter().map(|link| {
            let watch = Watch {
                deadline_ns: link.watched_ns() as u32,
                interval_ns: link.interval_ns as u32,
                ..Watch::default()
            };
            vec![Cell { watch, ..Cell::default() }; slots]
        });
        Self {
            table: Box::default(),
            functions: Functions::whole(),
            now_ns,
            aimed: 0,
            alignments: vec![BeatAlignment::default(); links.len()],
            leader_ns: 0,
            policy: ProbePolicy::new(slot, links, HOLD_NS),
            random: SplitMix::new(incarnation ^ now_ns),
            node,
            latch: Latch { state: latch::ALIVE, registered_ns: now_ns, beat_ns: now_ns, ..Latch::default() },
            credit: Credit::default(),
            next_ns: now_ns + TICK_MIN_NS,
            events: Vec::new(),
            links: links.to_vec(),
            list: Vec::new(),
            gates: Vec::new(),
            cells: cells.collect(),
            grid_ns: now_ns + TICK_MIN_NS,
            broken,
        }
    }

    /// A call into the lease's rule.
    pub(crate) fn call(&self, call: Call) -> Gave {
        Progress::new(call).advance(&self.table, &self.functions, ALL).unwrap_or(Gave::Nothing)
    }

    pub(crate) fn is_gone(&self, now_ns: u64) -> bool {
        Latch::is_gone(self.latch.state, self.latch.handover_until_ns, now_ns)
    }

    /// The incarnation of a peer whose frames are taken in.
    pub(crate) fn accepted(&self, slot: u8) -> u64 {
        self.cells[0][usize::from(slot)].slot.incarnation
    }

    /// Whether packets of a gate pass.
    pub(crate) fn is_open(&self, gate: u8, now_ns: u64) -> bool {
        lease::is_open(self, usize::from(gate), now_ns) && !self.is_gone(now_ns)
    }

    /// The next daemon registers in a graceful restart, and reads the maps.
    pub(crate) fn adopt(&mut self, now_ns: u64) -> Handover {
        (self.latch.state, self.latch.handover_until_ns, self.latch.beat_ns) = (latch::ALIVE, 0, now_ns);
        self.events.clear();
        self.policy = ProbePolicy::new(self.node.slot as u8, &self.links, HOLD_NS);
        let peers = (0..).zip(&self.cells[0]).map(|(slot, it)| (slot, it.slot.incarnation));
        let cells = (0..)
            .zip(&self.cells)
            .flat_map(|(link, cells)| (0..).zip(cells).map(move |(slot, it)| (cell(link, slot), it)));
        let cells = cells.filter(|(_, it)| it.watch.state & state::WATCHED != 0).map(
            |(index, Cell { slot, watch, .. })| Event {
                stamp_ns: now_ns,
                cell: index as u32,
                to: watch.state,
                heard_ns: watch.heard_ns,
                unanswered_ns: watch.unanswered_ns,
                incarnation: slot.incarnation,
                daemon_age_us: slot.daemon_age_us,
                flags: slot.flags as u32,
                ..Event::default()
            },
        );
        Handover {
            peers: peers.filter(|(_, incarnation)| *incarnation != 0).collect(),
            cells: cells.collect(),
            standing: None,
        }
    }

    fn granting(&self, serving: &Serving, slot: u8, received_ns: u64, now_ns: u64) -> Granting {
        let grant = || self.call(Call::Grant { serving: *serving, slot, received_ns, now_ns });
        let grant = may_grant(&self.node, &self.latch, now_ns) && matches!(grant(), Gave::Granted(true));
        Granting { view: serving.view, grant }
    }

    fn count(&mut self, frame: &Frame, serving: Serving, now_ns: u64) {
        if matches!(self.call(Call::for_frame(frame, serving, now_ns)), Gave::Counted(Counted::Gained)) {
            self.events.push(userspace::lease_gained(self, serving.generation, now_ns));
        }
    }

    /// From this beat of a link to its next.
    pub(crate) fn beat_interval_ns(&mut self, link: usize, now_ns: u64) -> u64 {
        let interval_ns = self.links[link].interval_ns;
        interval_ns - self.alignments[link].shift_ns(now_ns, self.leader_ns, interval_ns)
    }

    /// The egress program.
    pub(crate) fn probe(&mut self, link: usize, target: u8, now_ns: u64) -> Option<Frame> {
        let cell = &mut self.cells[link][usize::from(target)];
        let peer = cell.slot.snapshot();
        if self.node.incarnation == 0 || peer.incarnation == 0 || self.aimed >> target & 1 == 0 {
            return None;
        }
        if !self.policy.should_probe(link as u8, target, cell.counters, now_ns) {
            return None;
        }
        if cell.watch.unanswered_ns == 0 {
            cell.watch.unanswered_ns = now_ns;
        }
        cell.counters.probes_sent += 1;
        let to = Address { target, link: link as u8, sequence: cell.counters.probes_sent };
        let mut frame = Frame::new(Kind::Probe);
        let granting = self.granting(&lease::serving(self), target, peer.received, now_ns);
        compose(&mut frame, Kind::Probe, &self.node, &self.latch, to, peer, granting, now_ns);
        Some(frame)
    }

    /// The receiving program: whether the frame proved life, and the answer to a probe.
    pub(crate) fn receive(&mut self, frame: &Frame, now_ns: u64) -> Result<(bool, Option<Frame>), Drop> {
        let link = usize::from(frame.link());
        if frame.sender() == self.node.slot as u8 {
            return Err(Drop::SelfSent);
        }
        if self.node.incarnation == 0 {
            return Err(Drop::Closed);
        }
        let freshness_ns =
            if self.broken == Broken::Freshness { u64::MAX } else { self.links[link].deadline_ns };
        let serving = lease::serving(self);
        let view = [serving.view.epoch, serving.view.members, serving.view.rest];
        let local = Local { incarnation: self.node.incarnation, view, freshness_ns, now_ns };
        let slot = &mut self.cells[link][usize::from(frame.sender())].slot;
        if self.broken == Broken::Sequence {
            (slot.probe_sequence, slot.answer_sequence) = (0, 0);
        }
        let proves = slot.accept(frame, &local)?;
        if proves {
            let watch = &mut self.cells[link][usize::from(frame.sender())].watch;
            self.events.extend(userspace::hear(watch, cell(frame.link(), frame.sender()), frame, now_ns));
            self.count(frame, serving, now_ns);
        }
        let is_probe = frame.kind() == Kind::Probe as u8;
        if proves && is_probe && BeatAlignment::follows(self.node.slot as u8, self.node.heard, frame.sender())
        {
            self.leader_ns = now_ns;
        }
        let counters = &mut self.cells[link][usize::from(frame.sender())].counters;
        counters.probes_answered += u64::from(is_probe);
        counters.answers += u64::from(!is_probe);
        counters.unproven += u64::from(!proves);
        let answer = is_probe.then(|| {
            let to = Address { target: frame.sender(), link: frame.link(), sequence: frame.sequence() };
            let peer = Snapshot { incarnation: frame.incarnation(), stamp: frame.stamp(), received: now_ns };
            let mut answer = *frame;
            compose(
                &mut answer,
                Kind::Answer,
                &self.node,
                &self.latch,
                to,
                peer,
                self.granting(&serving, frame.sender(), now_ns, now_ns),
                now_ns,
            );
            answer
        });
        Ok((proves, answer))
    }

    /// The timer; leaves the time of its next run in `next_ns`.
    pub(crate) fn tick(&mut self, now_ns: u64) {
        if self.credit.ns != 0 {
            let watches = self.cells.iter().flatten().map(|cell| &cell.watch);
            self.credit = self.credit.since_heard(oldest_asked_ns(watches));
        }
        if self.broken != Broken::Credit {
            let deadline_max_ns = self.node.deadline_max_ns;
            self.credit = self.credit.after_tick(self.next_ns, now_ns, TICK_LATE_NS, deadline_max_ns);
        }
        let cells = self.cells.iter().flat_map(|cells| (0..).zip(cells.iter().map(|cell| &cell.watch)));
        let survey = Survey::of(cells, self.credit.ns, now_ns + TICK_MAX_NS);
        if !matches!(self.broken, Broken::Credit | Broken::Silence) {
            self.credit = self.credit.after_silence(&survey, now_ns);
        }
        let silence_ns = survey.silence_ns(now_ns);
        if self.broken == Broken::Patience && silence_ns > self.credit.ns {
            self.credit = Credit { ns: silence_ns, since_ns: now_ns };
        }
        let credit_ns = self.credit.ns;
        let mut earliest_ns = lease_check_ns(&*self.table, now_ns);
        for (link, cells) in self.cells.iter_mut().enumerate() {
            for (slot, Cell { watch, .. }) in cells.iter_mut().enumerate() {
                let index = cell(link as u8, slot as u8);
                self.events.extend(userspace::expire(watch, index, credit_ns, now_ns, &mut earliest_ns));
            }
        }
        self.events.extend(userspace::lease_lapsed(&*self.table, now_ns));
        let interval_ns = self.node.grid_ns.clamp(TICK_MIN_NS, TICK_MAX_NS);
        if self.grid_ns <= now_ns {
            self.grid_ns += ((now_ns - self.grid_ns) / interval_ns + 1) * interval_ns;
        }
        self.next_ns = earliest_ns.min(self.grid_ns).max(now_ns + TICK_MIN_NS);
    }
}

impl Words for Kernel {
    fn load(&self, at: usize) -> u64 {
        self.table.load(at)
    }

    fn store(&self, at: usize, value: u64) {
        self.table.store(at, value);
    }

    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        self.table.swap_if(at, old, new)
    }
}

impl supervisor::Kernel for Kernel {
    fn now_ns(&self) -> u64 {
        self.now_ns
    }

    fn nonces(&mut self, count: usize) -> Option<Vec<u64>> {
        Some((0..count).map(|_| self.random.next()).collect())
    }

    fn accept(&mut self, slot: u8, incarnation: u64) -> bool {
        for cells in &mut self.cells {
            let cell = &mut cells[usize::from(slot)];
            cell.slot = Slot::accepting(incarnation);
            (cell.watch.heard_ns, cell.watch.unanswered_ns, cell.watch.state) = (0, 0, state::WATCHED);
        }
        true
    }

    fn set_timing(&mut self, times: &LinkTimes) {
        self.links[usize::from(times.link)] = *times;
        self.policy = ProbePolicy::new(self.node.slot as u8, &self.links, HOLD_NS);
        for Cell { watch, .. } in &mut self.cells[usize::from(times.link)] {
            (watch.interval_ns, watch.deadline_ns) = (times.interval_ns as u32, times.watched_ns() as u32);
        }
        self.node.deadline_max_ns = self.links.iter().map(LinkTimes::watched_ns).max().unwrap_or(0);
        self.node.grid_ns =
            self.links.iter().map(|link| grid_ns(link.interval_ns, link.deadline_ns)).min().unwrap_or(0);
    }

    fn set_gates(&mut self, gates: &[Option<u8>]) -> bool {
        if self.broken != Broken::AddressTable {
            self.gates = self
                .list
                .iter()
                .zip(gates)
                .filter_map(|(address, gate)| Some((*address, (*gate)?)))
                .collect();
        }
        true
    }

    fn aim(&mut self, peers: u64) {
        self.aimed = peers;
    }

    fn say(&mut self, heard: u64, flags: u8) {
        (self.node.heard, self.node.flags) = (heard, flags.into());
    }

    fn hand_over(&mut self, until_ns: u64) {
        self.latch.handover_until_ns = until_ns;
    }

    fn close(&mut self) {
        self.node.incarnation = 0;
    }

    fn announce(&mut self, view: &View, owned: u64) -> u64 {
        if let Gave::NotBefore(ns) = self.call(Call::Announce { view: *view, owned }) { ns } else { 0 }
    }

    fn install(&mut self, installation: &Installation<'_>) {
        let Installation { view, not_before_ns, own, ballot, owned, keeps, now_ns } = *installation;
        self.call(Call::Install {
            view,
            not_before_ns,
            own,
            ballot: Arc::new(ballot.clone()),
            owned,
            keeps,
            now_ns,
        });
    }
}
