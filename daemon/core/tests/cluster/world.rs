//! One history: nodes with their clocks, a network, programs that talk, and faults that heal.
//!
//! What the detector would say is computed from who lives and who reaches whom; heartbeats go from kernel to kernel all the
//! same, for they grant the lease. Everything else is the real machines, each by its node's own clock.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use bytes::Bytes;
use ringbeat_common::frame::Frame;
use ringbeat_core::membership::{self, choice::bits};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::srp;

use crate::above::Above as _;
use crate::invariants::progress::{Progress, Standing};
use crate::invariants::{Broken, Log};
use crate::kernel::Rule;
use crate::node::Node;
use crate::plan::{Fault, MS, Plan, US};
use crate::service::Service;
use crate::splitmix::SplitMix;
use crate::table::Functions;
use crate::upper::{Happening, Upper};
use crate::wires::Wires;

/// The true time at which histories begin.
pub(crate) const BEGIN_NS: u64 = 1000 * MS;
/// Where some nodes never reach one another again, no view is announced for so long after that: longer than anybody waits
/// before it thinks again, for a peer that says nothing or for a view that does not come.
pub(crate) const QUIET_NS: u64 = 2500 * MS;
/// Between two looks at whether it is so.
const LOOK_NS: u64 = 5 * MS;

/// What happens at a time.
#[derive(Debug)]
pub(crate) enum Event {
    /// The probes of a node on a link.
    Beat {
        slot: u8,
        link: u8,
        boot: u32,
    },
    Heartbeat {
        to: u8,
        frame: Box<Frame>,
    },
    Views {
        from: u8,
        life: u32,
        to: u8,
        bytes: Vec<u8>,
    },
    Ring {
        from: u8,
        session: u32,
        to: u8,
        bytes: Bytes,
    },
    /// Another thread of a daemon has news for its membership.
    Main {
        slot: u8,
        session: u32,
        input: membership::Input,
    },
    /// The detector of a node has news.
    Row {
        slot: u8,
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
    /// The own votes of a node may be enough from now on.
    Alone {
        slot: u8,
    },
    Begin {
        fault: usize,
    },
    End {
        fault: usize,
    },
    Above(Happening),
    Look,
}

/// The earliest is the greatest.
struct Planned {
    at_ns: u64,
    number: u64,
    event: Event,
}

impl Ord for Planned {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at_ns, other.number).cmp(&(self.at_ns, self.number))
    }
}

impl PartialOrd for Planned {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Planned {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Planned {}

/// What was counted on the way.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) views: u64,
    /// When one was announced last.
    pub(crate) announced_ns: u64,
    pub(crate) lost: u64,
    pub(crate) view_messages: u64,
    pub(crate) ring_frames: u64,
    pub(crate) heartbeats: u64,
    /// Addresses that another node served than before.
    pub(crate) moved: u64,
    pub(crate) met: [u64; Fault::KINDS],
    /// From the last fault until all was well.
    pub(crate) stable_ns: u64,
    /// The longest that an address was not served though a quorum was well.
    pub(crate) unserved_ns: u64,
}

/// The history.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) mutation: Mutation,
    pub(crate) rule: Rule,
    pub(crate) dice: SplitMix,
    pub(crate) now_ns: u64,
    number: u64,
    events: BinaryHeap<Planned>,
    pub(crate) sessions: u32,
    pub(crate) nodes: Vec<Node>,
    /// When the machines of each node want to be called, in true time.
    wake_ns: Vec<u64>,
    /// Faults in force.
    pub(crate) in_force: Vec<usize>,
    pub(crate) wires: Wires,
    /// Daemons and machines that stand still.
    pub(crate) paused: u64,
    pub(crate) frozen: u64,
    pub(crate) calm: Option<Progress>,
    pub(crate) service: Service,
    pub(crate) logs: Vec<Log>,
    pub(crate) counts: Counts,
    pub(crate) wrong: Vec<Broken>,
    pub(crate) trace: Vec<String>,
    /// What stands on the rings.
    pub(crate) upper: Upper,
}

impl World {
    pub(crate) fn new(
        plan: Plan,
        upper: Upper,
        mutation: Mutation,
        functions: Functions,
        dice: SplitMix,
    ) -> Self {
        let mut world = Self {
            mutation,
            rule: Rule::new(&plan, functions),
            dice,
            now_ns: BEGIN_NS,
            number: 0,
            events: BinaryHeap::new(),
            sessions: 0,
            nodes: Vec::new(),
            wake_ns: vec![0; usize::from(plan.nodes)],
            in_force: Vec::new(),
            wires: Wires::new(&plan, &[]),
            paused: 0,
            frozen: 0,
            calm: None,
            service: Service::new(&plan),
            logs: Vec::new(),
            counts: Counts::default(),
            wrong: Vec::new(),
            trace: Vec::new(),
            upper,
            plan,
        };
        for slot in 0..world.plan.nodes {
            let node = world.first(slot);
            world.nodes.push(node);
        }
        for slot in 0..world.plan.nodes {
            world.beat_soon(slot);
            world.serves_all(slot);
            world.look_soon(slot, 2 * MS);
        }
        for (fault, (at_ns, _, _)) in world.plan.faults.clone().into_iter().enumerate() {
            world.after(at_ns, Event::Begin { fault });
        }
        world.after(MS, Event::Above(Happening::FIRST));
        world.after(LOOK_NS, Event::Look);
        world
    }

    /// Runs it to its end: until all is well again, or something is wrong.
    pub(crate) fn run(&mut self) {
        self.run_until(BEGIN_NS + self.plan.trouble_ns);
        self.calm_down();
        while self.wrong.is_empty() {
            self.run_until(self.now_ns + LOOK_NS);
            let (now_ns, apart) = (self.now_ns, self.apart());
            let Some(calm) = &mut self.calm else { break };
            match calm.look(now_ns, apart) {
                Standing::OnTheWay => {}
                Standing::Settled { took_ns } => {
                    self.counts.stable_ns = if self.plan.lasting.is_some() { 0 } else { took_ns };
                    break;
                }
                Standing::Broken(how) => self.wrong.push(("progress", how)),
            }
        }
    }

    pub(crate) fn run_until(&mut self, end_ns: u64) {
        while self.wrong.is_empty() {
            let event_ns = self.events.peek().map_or(u64::MAX, |event| event.at_ns);
            let timer = self.wake_ns.iter().copied().zip(0u8..).min().unwrap_or((u64::MAX, 0));
            let next_ns = timer.0.min(event_ns).max(self.now_ns);
            if next_ns >= end_ns {
                break;
            }
            self.now_ns = next_ns;
            if timer.0 <= event_ns {
                self.timeout(timer.1);
            } else if let Some(planned) = self.events.pop() {
                self.happen(planned.event);
            }
        }
        self.now_ns = self.now_ns.max(end_ns);
    }

    /// When the machines of a node want to be called next.
    pub(crate) fn set_timer(&mut self, slot: u8) {
        let node = &self.nodes[usize::from(slot)];
        let runs = node.is_alive && !self.stands_still(slot);
        let next = [node.membership.next_timeout(), node.ring.next_timeout()].into_iter().flatten().min();
        self.wake_ns[usize::from(slot)] =
            next.filter(|_| runs).map_or(u64::MAX, |at_ns| node.clock.true_at(at_ns));
    }

    fn timeout(&mut self, slot: u8) {
        let now_ns = self.local_ns(slot);
        let node = &self.nodes[usize::from(slot)];
        let is_due = |at_ns: Option<u64>| at_ns.is_some_and(|at_ns| at_ns <= now_ns);
        let (views, ring) = (is_due(node.membership.next_timeout()), is_due(node.ring.next_timeout()));
        if views {
            self.views(slot, membership::Input::Timeout);
        }
        if ring {
            self.ring(slot, srp::Input::Timeout);
        }
        self.agree_anew(slot);
        self.set_timer(slot);
    }

    fn happen(&mut self, event: Event) {
        if let Event::Above(happening) = event {
            return self.happens(happening);
        }
        let slot = match &event {
            Event::Above(_) => return,
            Event::Beat { slot, .. } | Event::Alone { slot } => return self.in_kernel(*slot, event),
            Event::Heartbeat { to, .. } => return self.in_kernel(*to, event),
            Event::Begin { fault } => return self.begin(*fault),
            Event::End { fault } => return self.end(*fault),
            Event::Look => {
                self.look_at_service();
                return self.after(LOOK_NS, Event::Look);
            }
            Event::Row { slot } | Event::Reserved { slot, .. } | Event::Recorded { slot, .. } => *slot,
            Event::Main { slot, .. } => *slot,
            Event::Views { to, .. } | Event::Ring { to, .. } => *to,
        };
        if !self.nodes[usize::from(slot)].is_alive {
            return;
        }
        if self.stands_still(slot) {
            return self.after(MS, event);
        }
        match event {
            // The handshake has accepted that life and no other.
            Event::Views { from, life, bytes, .. } if self.nodes[usize::from(from)].life == life => {
                let incarnation = self.nodes[usize::from(from)].incarnation(from);
                self.views(slot, membership::Input::Message { from, incarnation, bytes });
            }
            // A session of its own each time that a daemon starts.
            Event::Ring { from, session, bytes, .. } if self.nodes[usize::from(from)].session == session => {
                self.ring(slot, srp::Input::Frame { from, bytes });
            }
            Event::Main { session, input, .. } if self.nodes[usize::from(slot)].session == session => {
                self.views(slot, input);
            }
            Event::Row { .. } => self.row(slot),
            Event::Reserved { life, session, ceiling, .. } => self.reserved(slot, life, session, ceiling),
            Event::Recorded { session, is_done, .. } => self.recorded(slot, session, is_done),
            _ => return,
        }
        self.set_timer(slot);
    }

    /// What needs no daemon.
    fn in_kernel(&mut self, slot: u8, event: Event) {
        if !self.nodes[usize::from(slot)].is_up {
            return;
        }
        if self.frozen >> slot & 1 == 1 {
            return self.after(MS, event);
        }
        match event {
            Event::Beat { link, boot, .. } => self.beat(slot, link, boot),
            Event::Heartbeat { frame, .. } => self.heartbeat(slot, frame),
            _ => {}
        }
        self.look_at_gates(slot);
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
        let all = (1u128 << self.plan.nodes) as u64;
        let all = all.wrapping_sub(1);
        let is_torn = self.plan.lasting.is_some();
        for (slot, node) in self.nodes.iter().enumerate() {
            let (view, installed) = (node.ring.view(), node.membership.installed().view);
            let is_shared = bits(view.members).all(|peer| self.nodes[usize::from(peer)].ring.view() == view);
            let turns = node.ring.is_operational() && is_shared && view == installed;
            if !turns || view.members != all && !is_torn {
                let (state, epoch) = (node.ring.state(), node.ring.view().epoch);
                return Some(format!("{slot} is {state} in {epoch}, has installed {installed:?}"));
            }
            if node.membership.underway().is_some() {
                return Some(format!("{slot} is not done with the change of votes"));
            }
            if node.ring.backlog() > 0 {
                return Some(format!("messages of {slot} have not come back"));
            }
        }
        if let Some(missing) = self.missing() {
            return Some(missing);
        }
        let is_quorate = |node: &Node| self.plan.has_quorum(node.ring.view().members);
        let served = if self.nodes.iter().any(is_quorate) { self.plan.resources } else { 0 };
        if let Some(resource) = (0..served).find(|resource| self.holder(*resource).is_none()) {
            return Some(format!("nobody serves address {resource}"));
        }
        let passed_ns = self.now_ns - self.counts.announced_ns;
        (is_torn && passed_ns < QUIET_NS).then(|| format!("a view was announced {} ms ago", passed_ns / MS))
    }

    pub(crate) fn after(&mut self, wait_ns: u64, event: Event) {
        self.number += 1;
        self.events.push(Planned { at_ns: self.now_ns + wait_ns, number: self.number, event });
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
