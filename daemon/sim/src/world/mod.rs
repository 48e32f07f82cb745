//! One history: nodes with their clocks, kernels and disks, a network, programs and resources, and faults that heal.
//!
//! Each daemon is the shipped machines, from the detector to the controller, by its node's own clock.

mod addresses;
pub(crate) mod administrator;
mod agents;
pub(crate) mod clients;
pub(crate) mod controller;
pub(crate) mod database;
mod deeds;
mod digest;
mod facts;
mod faults;
pub(crate) mod fence_devices;
mod former_engine;
mod group_log;
mod groups;
mod hands;
mod host;
mod jobs;
mod machine;
pub(crate) mod node;
pub(crate) mod plan;
mod programs;
pub(crate) mod promises;
pub(crate) mod provider;
mod reload;
pub(crate) mod resources;
mod service;
pub(crate) mod statements;
mod store;
pub(crate) mod story;
pub(crate) mod strain;
mod takeover_command;
mod threads;
pub(crate) mod wanted;
mod wires;

use bytes::Bytes;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::srp;
use ringbeat_common::frame::Frame;
use ringbeat_common::view::View;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::messages::ToSupervisor;
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::Input;

use self::facts::Facts;
use self::group_log::GroupLog;
use self::node::Node;
use self::plan::{Fault, MS, Plan, US};
use self::resources::{Happening, Upper};
use self::service::Service;
use self::statements::Statements;
use self::story::Story;
use self::threads::Thread;
use self::wires::Wires;
use crate::adversaries::state;
use crate::exemptions::Exemption;
use crate::invariants::progress::{Progress, Standing};
use crate::invariants::{self, Broken, History, Log};
use crate::queue::EventQueue;
use crate::splitmix::SplitMix;
use crate::table::Functions;

/// The true time at which histories begin.
pub(crate) const BEGIN_NS: u64 = 1000 * MS;
/// Where some nodes never reach one another again, no view is announced for so long after that: longer than anybody waits
/// before it thinks again, for a peer that says nothing or for a view that does not come.
pub(crate) const QUIET_NS: u64 = 2500 * MS;
/// Every address that is held is announced within this time.
const REFRESHED_NS: u64 = 5500 * MS;
/// Between two looks at whether it is so.
const LOOK_NS: u64 = 5 * MS;

/// A fault shows within this time, and the cluster's response has ended within the other.
const RESPONSE_NS: (u64, u64) = (300 * MS, 120_000 * MS);

/// The parts of a history before an administrator repairs what is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Faults begin and end, and agents fail.
    Stormy,
    /// The faults that are in force stay, until the cluster has done what is due.
    Lasting,
    /// They have ended.
    Mended,
}

/// What happens at a time.
#[derive(Debug)]
pub(crate) enum Event {
    /// The probes of a node on a link.
    Beat {
        slot: u8,
        link: u8,
        boot: u32,
    },
    /// The timer of a kernel.
    Tick {
        slot: u8,
        boot: u32,
    },
    /// A heartbeat or a handshake frame.
    Frame {
        to: u8,
        frame: Box<Frame>,
    },
    /// `lives` are the incarnations of sender and receiver that its envelope names.
    Message {
        from: u8,
        to: u8,
        lives: (u64, u64),
        bytes: Vec<u8>,
    },
    Ring {
        from: u8,
        session: u32,
        to: u8,
        bytes: Bytes,
    },
    RingAnswer {
        slot: u8,
        session: u32,
        peer: u8,
    },
    Wake {
        slot: u8,
        session: u32,
        thread: Thread,
    },
    Reserved {
        slot: u8,
        life: u32,
        session: u32,
        ceiling: u64,
    },
    /// The record of electorates is on disk: parted with one, or done with the change.
    Recorded {
        slot: u8,
        session: u32,
        is_done: bool,
    },
    /// The store has written.
    Stored {
        slot: u8,
        session: u32,
    },
    Begin {
        fault: usize,
    },
    End {
        fault: usize,
    },
    Reload {
        slot: u8,
        attempt: reload::ReloadAttempt,
    },
    Above(Happening),
    /// A program does something.
    Talk,
    Reply {
        slot: u8,
    },
    Look,
    /// A round of the judge of statements.
    Statements,
}

/// What was counted on the way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// When a view was announced last.
    pub(crate) announced_ns: u64,
    pub(crate) lost: u64,
    pub(crate) view_messages: u64,
    pub(crate) ring_frames: u64,
    /// Addresses that another node served than before.
    pub(crate) moved: u64,
    pub(crate) met: [u64; Fault::KINDS],
    /// From the last fault until all was well.
    pub(crate) stable_ns: u64,
}

/// The history.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) mutation: Mutation,
    pub(crate) functions: Functions,
    pub(crate) dice: SplitMix,
    pub(crate) now_ns: u64,
    events: EventQueue<Event>,
    pub(crate) sessions: u32,
    pub(crate) nodes: Vec<Node>,
    /// Faults in force.
    pub(crate) in_force: Vec<usize>,
    pub(crate) wires: Wires,
    /// Daemons and machines that stand still.
    pub(crate) paused: u64,
    pub(crate) frozen: u64,
    /// The events that wait for them, each with its time.
    parked: Vec<(u64, Event)>,
    pub(crate) phase: Phase,
    /// So many faults are of the plan. The later ones are consequences.
    planned_faults: usize,
    pub(crate) facts: Facts,
    pub(crate) calm: Option<Progress>,
    pub(crate) service: Service,
    pub(crate) logs: Vec<Log>,
    pub(crate) group_logs: Vec<GroupLog>,
    pub(crate) counts: Counts,
    pub(crate) wrong: Vec<Broken>,
    pub(crate) trace: Vec<String>,
    digest: Option<digest::HistoryDigest>,
    /// Resources, and what people do to them.
    pub(crate) upper: Upper,
    pub(crate) statements: Statements,
}

impl World {
    pub(crate) fn new(
        plan: Plan,
        story: Story,
        mutation: Mutation,
        functions: Functions,
        dice: SplitMix,
    ) -> Self {
        let mut world = Self {
            mutation,
            functions: functions.with_pauses(mutation != Mutation::PauseUnnoticed),
            dice,
            now_ns: BEGIN_NS,
            events: EventQueue::new(),
            sessions: 0,
            nodes: Vec::new(),
            in_force: Vec::new(),
            wires: Wires::new(&plan, &[]),
            paused: 0,
            frozen: 0,
            parked: Vec::new(),
            phase: Phase::Stormy,
            planned_faults: plan.faults.len(),
            facts: Facts::new(&plan),
            calm: None,
            service: Service::new(&plan),
            logs: Vec::new(),
            group_logs: Vec::new(),
            counts: Counts::default(),
            wrong: Vec::new(),
            trace: Vec::new(),
            digest: digest::HistoryDigest::if_wanted(),
            statements: Statements::default(),
            upper: Upper::new(story, &plan),
            plan,
        };
        for slot in 0..world.plan.nodes {
            world.first(slot);
        }
        for (fault, (at_ns, _, _)) in world.plan.faults.clone().into_iter().enumerate() {
            world.after(at_ns, Event::Begin { fault });
        }
        world.after(MS, Event::Above(Happening::First));
        world.after(MS, Event::Talk);
        if world.upper.database.is_some() {
            world.after(MS, Event::Above(Happening::Database));
        }
        world.after(LOOK_NS, Event::Look);
        world
    }

    /// Runs it to its end: until all is well again, or something is wrong.
    pub(crate) fn run(&mut self) {
        for (at_ns, slot) in self.upper.story.holders.clone() {
            self.run_until(BEGIN_NS + at_ns);
            self.wrong.extend(promises::floating::not_held_by(self, slot));
        }
        self.run_until(BEGIN_NS + self.plan.trouble_ns);
        if self.upper.story.must_fence && self.upper.met.fenced == 0 {
            self.wrong.push(("fenced_in_time", "the lost node is still waited for".to_owned()));
        }
        if self.upper.story.has_resources() {
            self.phase = Phase::Lasting;
            self.note(|| "the faults last".to_owned());
            self.await_response();
            self.run_until(self.now_ns + self.verdict_in_ns());
            if self.wrong.is_empty() {
                self.end_faults();
                self.await_response();
            }
        }
        if !self.wrong.is_empty() {
            return;
        }
        self.calm_down();
        while self.wrong.is_empty() {
            self.run_until(self.now_ns + LOOK_NS);
            let (now_ns, apart) = (self.now_ns, self.apart());
            let Some(calm) = &mut self.calm else { break };
            match calm.look(now_ns, apart) {
                Standing::OnTheWay => {}
                Standing::Settled { .. } if self.plan.is_abandoned => {
                    self.plan.is_abandoned = false;
                    self.calm_down();
                }
                Standing::Settled { took_ns } => {
                    self.counts.stable_ns = if self.plan.lasting.is_some() { 0 } else { took_ns };
                    return self.settle_addresses();
                }
                Standing::Broken(how) => self.wrong.push(("progress", how)),
            }
        }
    }

    pub(crate) fn is_stormy(&self) -> bool {
        self.phase == Phase::Stormy
    }

    fn await_response(&mut self) {
        let end_ns = self.now_ns + RESPONSE_NS.1;
        self.run_until(self.facts.changed_ns + RESPONSE_NS.0);
        while self.wrong.is_empty()
            && let Some(pending) =
                promises::timely::pending(self).or_else(|| promises::clients::pending(self))
        {
            self.wrong.extend((self.now_ns >= end_ns).then_some(pending));
            self.run_until(self.now_ns + RESPONSE_NS.0);
        }
    }

    /// Lost announcements are made up for by the next refresh, and the last scripts may not have begun yet.
    fn settle_addresses(&mut self) {
        let end_ns = self.now_ns + REFRESHED_NS;
        while self.wrong.is_empty()
            && let Some(broken) =
                promises::floating::unsettled(self, u64::MAX).or_else(|| promises::notified::broken(self))
        {
            self.wrong.extend((self.now_ns >= end_ns).then_some(broken));
            self.run_until(self.now_ns + LOOK_NS);
        }
    }

    /// What is broken in a history that has been run.
    pub(crate) fn verdict(&mut self) -> Vec<Broken> {
        if let Some(digest) = &self.digest {
            digest.record().expect("RINGBEAT_DIGESTS is writable");
        }
        let mut broken = std::mem::take(&mut self.wrong);
        let has_ended = broken.iter().all(|(promise, _)| *promise == "progress");
        let of_views =
            invariants::broken(&History::new(&self.logs), has_ended).into_iter().chain(groups::broken(self));
        broken.extend(of_views.filter(|(promise, _)| {
            // Only a view id that is really used twice can confuse the other promises.
            let clashes =
                |new: &View, old: &View| new.epoch == old.epoch || *promise == "rising" && new < old;
            !Exemption::LostStore.excuses(self.has_reused_view(clashes))
        }));
        if broken.is_empty() {
            let on_disk = self.upper.machines.iter().map(|it| it.record.history.version()).max();
            self.upper.log.last = self.nodes[0].replica().committed().map(|entry| entry.version).or(on_disk);
        }
        if self.upper.story.has_resources() {
            broken.extend(state::invariants::broken(&self.upper.log));
        }
        broken
    }

    pub(crate) fn run_until(&mut self, end_ns: u64) {
        while self.wrong.is_empty()
            && self.events.next_ns() < end_ns
            && let Some((at_ns, event)) = self.events.pop()
        {
            self.now_ns = self.now_ns.max(at_ns);
            self.happen(event);
        }
        self.now_ns = self.now_ns.max(end_ns);
    }

    fn happen(&mut self, event: Event) {
        let (slot, session) = match event {
            Event::Above(happening) => return self.happens(happening),
            Event::Reload { slot, attempt } => return self.try_reload(slot, attempt),
            Event::Statements => return self.statement_round(),
            Event::Talk => return self.talk(),
            Event::Reply { slot } => return self.reply(slot),
            Event::Beat { slot, .. } | Event::Tick { slot, .. } | Event::Frame { to: slot, .. } => {
                return self.in_kernel(slot, event);
            }
            Event::Begin { fault } => return self.begin(fault),
            Event::End { fault } => return self.end(fault),
            Event::Look => {
                self.observe();
                self.look_at_service();
                self.wrong.extend(promises::tie::interrupted(self));
                promises::single_active::forget_ended(self);
                let moved = promises::clients::moved(self);
                self.wrong.extend(moved);
                if self.now_ns.is_multiple_of(40 * LOOK_NS) {
                    self.wrong.extend(
                        promises::timely::overdue(self)
                            .or_else(|| promises::clients::overdue(self))
                            .or_else(|| promises::operations::stuck(self))
                            .or_else(|| promises::independent::broken(self)),
                    );
                    self.follow_operations();
                }
                for slot in bits(self.slots(|slot| self.nodes[usize::from(slot)].resumed_ns.is_some())) {
                    let broken = promises::floating::broken(self, slot);
                    self.wrong.extend(broken);
                }
                return self.after(LOOK_NS, Event::Look);
            }
            Event::Message { to: slot, .. } | Event::Ring { to: slot, .. } | Event::Reserved { slot, .. } => {
                (slot, None)
            }
            Event::RingAnswer { slot, session, .. }
            | Event::Wake { slot, session, .. }
            | Event::Recorded { slot, session, .. }
            | Event::Stored { slot, session } => (slot, Some(session)),
        };
        let node = &self.nodes[usize::from(slot)];
        if !self.is_present(slot, session.unwrap_or(node.session)) {
            return;
        }
        if self.stands_still(slot) {
            return self.parked.push((self.now_ns, event));
        }
        let wait_ns = match event {
            Event::Reserved { .. } => self.disk_waits(slot, DurableFile::Views),
            Event::Recorded { .. } => self.disk_waits(slot, DurableFile::Electorate),
            Event::Stored { .. } => self.disk_waits(slot, DurableFile::Store),
            _ => None,
        };
        if let Some(wait_ns) = wait_ns {
            return self.after(wait_ns, event);
        }
        match event {
            Event::Message { from, lives, bytes, .. }
                if (node.daemon.supervisor.detector().incarnation(from), node.incarnation(slot))
                    == (Some(lives.0), lives.1) =>
            {
                self.tell_main(slot, Input::Messages(vec![(from, lives.0, bytes)]));
            }
            // A session of its own each time that a daemon starts.
            Event::Ring { from, session, bytes, .. } if self.is_accepted(slot, from, session) => {
                self.ring_round(slot, Some(srp::Input::Frame { from, bytes }));
            }
            Event::RingAnswer { peer, .. } => {
                self.tell_main(slot, Input::Message(ToSupervisor::RingAnswered(peer)))
            }
            Event::Wake { thread, .. } => self.wakes(slot, thread),
            Event::Reserved { life, session, ceiling, .. } if life == node.disk.life => {
                self.reserved(slot, session, ceiling)
            }
            Event::Recorded { is_done, .. } => self.recorded(slot, is_done),
            Event::Stored { .. } => self.stored(slot),
            _ => {}
        }
    }

    /// Whether a node's ring thread opens the frames of a peer's daemon.
    fn is_accepted(&self, slot: u8, from: u8, session: u32) -> bool {
        let (accepted, peer) =
            (&self.nodes[usize::from(slot)].daemon.accepted, &self.nodes[usize::from(from)]);
        peer.session == session && (from == slot || accepted.get(&from) == Some(&peer.incarnation(from)))
    }

    /// What needs no daemon.
    fn in_kernel(&mut self, slot: u8, event: Event) {
        let node = &self.nodes[usize::from(slot)];
        if !node.is_up
            || matches!(event, Event::Beat { boot, .. } | Event::Tick { boot, .. } if boot != node.boot)
        {
            return;
        }
        if self.frozen >> slot & 1 == 1 {
            return self.parked.push((self.now_ns, event));
        }
        match event {
            Event::Beat { link, boot, .. } => self.beat(slot, link, boot),
            Event::Tick { boot, .. } => self.tick(slot, boot),
            Event::Frame { frame, .. } => self.receive(slot, *frame),
            _ => {}
        }
        if !self.nodes[usize::from(slot)].kernel.events.is_empty() {
            self.wake(slot, Thread::Main);
        }
        self.look_at_gates(slot);
    }

    /// Whether a daemon still is the one that something is for.
    pub(crate) fn is_present(&self, slot: u8, session: u32) -> bool {
        let node = &self.nodes[usize::from(slot)];
        node.is_alive && node.session == session
    }

    pub(crate) const fn stands_still(&self, slot: u8) -> bool {
        (self.paused | self.frozen) >> slot & 1 == 1
    }

    /// What a node's clock reads now.
    pub(crate) fn local_ns(&self, slot: u8) -> u64 {
        self.nodes[usize::from(slot)].clock.at(self.now_ns)
    }

    /// How long a packet takes on a link; none if it is lost.
    pub(crate) fn travels(&mut self, link: u8, from: u8, to: u8) -> Option<u64> {
        if !self.wires.reaches(link, from, to) || self.dice.permille(self.plan.loss_permille) {
            return None;
        }
        let late = self.dice.permille(self.plan.late_permille);
        Some(if late { self.dice.within(0, 4 * MS) } else { self.dice.within(20 * US, 60 * US) })
    }

    /// Why all is not well.
    pub(crate) fn apart(&self) -> Option<String> {
        let all = (0..self.plan.nodes)
            .filter(|slot| self.plan.lists(*slot, true))
            .fold(0, |set, slot| set | 1 << slot);
        let is_torn = self.plan.lasting.is_some();
        for (slot, node) in self.nodes.iter().enumerate().filter(|(slot, _)| all >> slot & 1 == 1) {
            let (view, installed) = (node.ring().view(), node.membership().installed().view);
            let is_shared =
                bits(view.members).all(|peer| self.nodes[usize::from(peer)].ring().view() == view);
            let turns = node.ring().is_operational() && is_shared && view == installed;
            if !turns || view.members != all && !is_torn {
                let (state, epoch) = (node.ring().state(), node.ring().view().epoch);
                return Some(format!("{slot} is {state} in {epoch}, has installed {installed:?}"));
            }
            if !node.is_alive || node.is_stopping() {
                return Some(format!("{slot} is not back yet"));
            }
            let is_changing =
                node.membership().underway().is_some() || node.disk.is_next != self.plan.next.is_some();
            if is_changing && self.can_change_end() {
                return Some(format!("{slot} is not done with the change of votes"));
            }
            if node.ring().backlog() > 0 {
                return Some(format!("messages of {slot} have not come back"));
            }
        }
        if let Some(missing) = self
            .unanswered()
            .or_else(|| self.upper.story.has_resources().then(|| promises::progress::missing(self))?)
        {
            return Some(missing);
        }
        let is_quorate = |node: &Node| self.plan.has_quorum(node.ring().view().members);
        let mut served =
            if self.nodes.iter().any(is_quorate) { self.plan.addresses(true) } else { Vec::new() };
        served.retain(|address| self.can_change_end() || *address < self.plan.resources);
        if let Some(resource) = served.into_iter().find(|it| {
            promises::floating::holders(self, host::configured_address(*it).addr()).next().is_none()
        }) {
            return Some(format!("nobody serves address {resource}"));
        }
        let passed_ns = self.now_ns - self.counts.announced_ns;
        (is_torn && passed_ns < QUIET_NS).then(|| format!("a view was announced {} ms ago", passed_ns / MS))
    }

    pub(crate) fn after(&mut self, wait_ns: u64, event: Event) {
        self.events.push(self.now_ns + wait_ns, event);
    }

    pub(crate) fn note(&mut self, text: impl FnOnce() -> String) {
        const TRACE_MAX: usize = 5000;
        // The last ones say what went wrong.
        if self.trace.len() == 2 * TRACE_MAX {
            self.trace.drain(..TRACE_MAX);
        }
        let line = format!("{:>10.3} ms  {}", (self.now_ns - BEGIN_NS) as f64 / 1e6, text());
        self.trace.push(line);
    }
}
