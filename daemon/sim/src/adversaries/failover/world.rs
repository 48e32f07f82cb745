//! A simulated cluster: machines, their daemons with the machine under test, agents, fencing, and an adversary who
//! chooses the views.

mod faults;
mod kernel;
mod refusals;

use core::net::IpAddr;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_core::failover::{Act, Config, Ended, Failover, Input, Key, Output, Peer, Version};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::policy::desired::{Desired, Fence, Memory, Moment, Role};
use ringbeat_core::policy::plan::Task;

pub(crate) use self::faults::kinds;
use crate::adversaries::failover::agents::Agents;
use crate::adversaries::failover::invariants::{self, Broken, same_status::Statuses};
use crate::adversaries::failover::plan::{MS, Plan};
use crate::adversaries::failover::ring::{Placed, Ring};
use crate::queue::EventQueue;
use crate::splitmix::SplitMix;

/// The longest that it may take until all runs again, in ns.
const PROGRESS_NS: u64 = 120_000 * MS;
/// Actions that it may take, for each resource on each node.
const ACTIONS_EACH: u64 = 12;
/// Events of a history at the most.
const EVENTS_MAX: u64 = 2_000_000;

/// What is being delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) ring: usize,
    pub(crate) meant_for: usize,
    /// The configuration is transitional.
    pub(crate) is_over: bool,
}

#[derive(Clone, Debug)]
enum Event {
    Fault(usize),
    /// The view follows from who reaches whom.
    Regroup,
    /// The next message of a node gets its place.
    Place(u8),
    Hear(usize, u8, usize),
    Deliver(usize, u8),
    /// A node goes on to the next view.
    Turn(u8, u64),
    Desired(u8, u64),
    Wake(u8, u64),
    /// An action ends: the node, its boot, the daemon's life, and whether all went well.
    End(u8, u64, u64, Box<Act>, bool),
    Look(u8, u64, u64),
    Fenced(u8, u64, u8, bool),
    Start(u8, u64),
    Thaw,
    /// This partition is over, unless there is another one by then.
    Mend(u64),
    /// A node is reached again after a blackout.
    Rejoin(u8),
    Heal,
    Calm,
    /// For a daemon that stood still.
    Input(u8, u64, Box<Input>),
    /// The gate of services opens, if its daemon's life and its ring are still these.
    Opens(u8, u64, usize),
    /// A watchdog looks whether it was fed, in this boot of its machine.
    Watchdog(u8, u64),
}

#[derive(Clone, Copy, Debug)]
struct Next {
    ring: usize,
    together: u64,
    /// The node was in front: nobody in the new view had been in a later view with quorum.
    is_in_front: bool,
}

#[derive(Default)]
struct Node {
    machine: Option<Failover>,
    /// Rises with the machine's starts, and with the daemon's.
    boot: u64,
    life: u64,
    ring: Option<usize>,
    next: Option<Next>,
    queue: VecDeque<Placed>,
    agents: Agents,
    frozen_until_ns: u64,
    version: u64,
    /// Its build cannot read that version.
    is_blind: bool,
    /// This life of the daemon was in a view of all nodes.
    has_seen_all: bool,
    kernel: kernel::Kernel,
}

/// Counts for the series.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) events: u64,
    pub(crate) views: u64,
    pub(crate) acts: u64,
    pub(crate) refused: u64,
    pub(crate) fenced: u64,
    pub(crate) compared: u64,
    pub(crate) shut: u64,
    pub(crate) watched: u64,
    pub(crate) settled_ns: u64,
    pub(crate) acts_calm: u64,
}

/// The world.
pub(crate) struct World {
    pub(crate) plan: Plan,
    dice: SplitMix,
    mutation: Mutation,
    /// The driver does not look whether a view still stands.
    is_blind: bool,
    now_ns: u64,
    events: EventQueue<Event>,
    number: u64,
    nodes: Vec<Node>,
    rings: Vec<Ring>,
    epoch: u64,
    parted: u64,
    /// Nodes that reach no other one.
    isolated: u64,
    version: u64,
    /// What is written down beside the desired state, and how often that has changed.
    memory: Memory,
    noted: u64,
    is_calm: bool,
    /// By node and life of its daemon: resources whose last start was refused.
    refused_starts: BTreeSet<(u8, u64, Key)>,
    statuses: Statuses,
    pub(crate) wrong: Vec<Broken>,
    pub(crate) counts: Counts,
    pub(crate) trace: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(
        plan: Plan,
        dice: SplitMix,
        mutation: Mutation,
        is_blind: bool,
        is_traced: bool,
    ) -> Self {
        Self {
            nodes: (0..plan.nodes).map(|_| Node::default()).collect(),
            plan,
            dice,
            mutation,
            is_blind,
            now_ns: 0,
            events: EventQueue::new(),
            number: 0,
            rings: Vec::new(),
            epoch: 0,
            parted: 0,
            isolated: 0,
            version: 0,
            memory: Memory::default(),
            noted: 0,
            is_calm: false,
            refused_starts: BTreeSet::new(),
            statuses: Statuses::default(),
            wrong: Vec::new(),
            counts: Counts::default(),
            trace: is_traced.then(Vec::new),
        }
    }

    /// The desired state that was committed last.
    pub(crate) fn desired(&self) -> &Arc<Desired> {
        &self.plan.desired[self.version as usize]
    }

    /// Nodes that can run something, by the state that was committed last.
    pub(crate) fn able(&self) -> usize {
        let outdated = if self.version == 0 { 0 } else { self.plan.outdated };
        let is_able = |slot: &u8| Some(*slot) != self.plan.witness && outdated >> slot & 1 == 0;
        (0..self.plan.nodes).filter(is_able).count()
    }

    /// The ring that a node is in.
    pub(crate) fn ring_of(&self, slot: u8) -> Option<&Ring> {
        self.nodes[usize::from(slot)].ring.map(|ring| &self.rings[ring])
    }

    /// The nodes that have more than an action wants one to have: a promoted copy, or one at all.
    pub(crate) fn rivals(&self, act: &Act) -> Vec<u8> {
        if act.task == Task::Promote {
            self.promoted(&act.key).collect()
        } else {
            self.runners(&act.key).collect()
        }
    }

    /// The nodes that run something.
    pub(crate) fn runners<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = u8> + 'a {
        let runs = move |slot: &u8| self.nodes[usize::from(*slot)].agents.running.contains_key(key);
        (0..self.plan.nodes).filter(runs)
    }

    /// The nodes that hold an address, under whatever name.
    pub(crate) fn holders(&self, address: IpAddr) -> impl Iterator<Item = u8> + '_ {
        let holds = move |slot: &u8| {
            let mut running = self.nodes[usize::from(*slot)].agents.running.values();
            running.any(|process| process.address == Some(address))
        };
        (0..self.plan.nodes).filter(holds)
    }

    /// It was begun there, and has not come up.
    pub(crate) fn is_starting(&self, slot: u8, key: &Key) -> bool {
        self.nodes[usize::from(slot)].agents.running.get(key).is_some_and(|process| !process.is_up)
    }

    /// The nodes on which something is promoted.
    pub(crate) fn promoted<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = u8> + 'a {
        let is_promoted = move |slot: &u8| {
            let process = self.nodes[usize::from(*slot)].agents.running.get(key);
            process.is_some_and(|process| process.role == Role::Promoted)
        };
        (0..self.plan.nodes).filter(is_promoted)
    }

    /// A node whose copy has not heard of the last promotion of another one.
    pub(crate) fn unaware(&self, key: &Key) -> Option<u8> {
        let last_ns = self
            .promoted(key)
            .filter_map(|slot| self.nodes[usize::from(slot)].agents.promoted.get(key).copied());
        let last_ns = last_ns.max()?;
        self.runners(key).find(|slot| {
            let heard_ns = self.nodes[usize::from(*slot)].agents.heard.get(key);
            heard_ns.is_none_or(|heard_ns| *heard_ns < last_ns)
        })
    }

    /// Why the cluster has not come to rest.
    pub(crate) fn unrest(&self) -> Option<String> {
        let machines =
            (0u8..).zip(&self.nodes).filter_map(|(slot, node)| Some((slot, node.machine.as_ref()?)));
        let mut leading = machines.filter(|(slot, machine)| machine.coordinator() == Some(*slot));
        let Some((_, machine)) = leading.next() else { return Some("nobody coordinates".to_string()) };
        match machine.plan() {
            Some(plan) if plan.is_idle() => None,
            Some(plan) => Some(format!("this is still to be done:\n{plan}")),
            None => Some("there is no plan".to_string()),
        }
    }

    pub(crate) fn run(&mut self) {
        for slot in 0..self.plan.nodes {
            self.after(0, 50 * MS, Event::Start(slot, 0));
            self.at(0, Event::Watchdog(slot, 0));
        }
        for (number, (at_ns, _)) in self.plan.faults.clone().into_iter().enumerate() {
            self.at(at_ns, Event::Fault(number));
        }
        self.at(self.plan.calm_ns, Event::Heal);
        let calm_ns = self.plan.calm_ns + 3000 * MS;
        self.at(calm_ns, Event::Calm);
        let (mut acts, mut looked_ns) = (u64::MAX, 0);
        while let Some((at_ns, event)) = self.events.pop() {
            self.now_ns = at_ns;
            self.counts.events += 1;
            self.happen(event);
            if !self.wrong.is_empty() {
                return;
            }
            if at_ns <= calm_ns || at_ns < looked_ns + 10 * MS {
                continue;
            }
            looked_ns = at_ns;
            acts = acts.min(self.counts.acts);
            self.counts.acts_calm = self.counts.acts - acts;
            let most = ACTIONS_EACH * u64::from(self.plan.nodes) * self.desired().resources.len() as u64;
            let Some(missing) = invariants::progress::missing(self) else {
                self.counts.settled_ns = at_ns - calm_ns;
                return;
            };
            let is_late = at_ns > calm_ns + PROGRESS_NS || self.counts.events > EVENTS_MAX;
            if is_late || self.counts.acts_calm > most {
                self.wrong.push(("progress", format!("after {} actions {missing}", self.counts.acts_calm)));
                return;
            }
        }
    }

    fn at(&mut self, at_ns: u64, event: Event) {
        self.number += 1;
        self.events.push(at_ns, event);
    }

    fn after(&mut self, least_ns: u64, most_ns: u64, event: Event) {
        let at_ns = self.now_ns + self.dice.within(least_ns, most_ns);
        self.at(at_ns, event);
    }

    fn say(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>9.3} {}", self.now_ns as f64 / 1e6, text()));
        }
    }

    fn happen(&mut self, event: Event) {
        let sleeper = match &event {
            Event::Hear(_, slot, _)
            | Event::Deliver(_, slot)
            | Event::Turn(slot, _)
            | Event::Wake(slot, _) => Some(*slot),
            Event::Place(slot) | Event::Desired(slot, _) | Event::Look(slot, ..) => Some(*slot),
            _ => None,
        };
        if let Some(slot) = sleeper {
            let until_ns = self.nodes[usize::from(slot)].frozen_until_ns;
            if until_ns > self.now_ns {
                return self.at(until_ns, event);
            }
        }
        match event {
            Event::Fault(number) => self.fault(self.plan.faults[number].1),
            Event::Regroup | Event::Thaw => self.regroup(),
            Event::Mend(set) => {
                self.parted = if self.parted == set { 0 } else { self.parted };
                self.regroup();
            }
            Event::Rejoin(slot) => self.rejoin(slot),
            Event::Place(slot) => self.place(slot),
            Event::Hear(ring, slot, upto) => {
                let found = &mut self.rings[ring];
                if found.closed >> slot & 1 == 0 {
                    let heard = &mut found.heard[usize::from(slot)];
                    *heard = upto.max(*heard);
                    for listener in found.listeners() {
                        self.after(0, MS / 5, Event::Deliver(ring, listener));
                    }
                }
            }
            Event::Deliver(ring, slot) => self.deliver(ring, slot),
            Event::Turn(slot, life) => self.turn(slot, life),
            Event::Desired(slot, life) => {
                let mut value = Desired::clone(self.desired());
                value.notes.memory = self.memory.clone();
                if self.plan.witness == Some(slot) {
                    // It reads none.
                    value = Desired::default();
                }
                let (version, value) = (self.version << 32 | self.noted, Arc::new(value));
                let blind = if self.is_calm { 0 } else { self.plan.blind };
                let is_blind = (blind | self.plan.outdated) >> slot & 1 != 0 && self.version != 0;
                let first = Arc::clone(&self.plan.desired[0]);
                let node = &mut self.nodes[usize::from(slot)];
                if node.life == life {
                    (node.version, node.is_blind) = (version, is_blind);
                    // 0 is none.
                    let of = |index: u64| Version { view: View::NONE, index: index + 1 };
                    let (version, last) = (of(version), Some((of(0), first)));
                    let input = if is_blind {
                        Input::Unread { version, value, last }
                    } else {
                        Input::Desired { version, value }
                    };
                    self.feed(slot, input, None);
                }
            }
            Event::Wake(slot, life) => {
                let node = &self.nodes[usize::from(slot)];
                let due = node.machine.as_ref().and_then(Failover::next_timeout);
                if node.life == life && due.is_some_and(|due_ns| due_ns <= self.now_ns) {
                    self.feed(slot, Input::Timeout, None);
                }
            }
            Event::End(slot, boot, life, act, is_well) => self.end(slot, boot, life, &act, is_well),
            Event::Look(slot, life, id) => {
                let node = &self.nodes[usize::from(slot)];
                if let Some(key) = node.agents.monitors.get(&id).filter(|_| node.life == life) {
                    let ended = node.agents.look(key);
                    if self.plan.is_noisy && !self.is_calm {
                        let name = format!("master-{}", key.resource);
                        let value = Some((5 + self.now_ns / MS % 3 * u64::from(slot)).to_string());
                        self.at(
                            self.now_ns,
                            Event::Input(slot, life, Box::new(Input::Attribute { name, value })),
                        );
                    }
                    self.after(150 * MS, 250 * MS, Event::Look(slot, life, id));
                    self.feed(slot, Input::Outcome { id, ended, reason: "seen".to_string() }, None);
                }
            }
            Event::Fenced(by, life, slot, is_dead) => {
                if is_dead {
                    self.counts.fenced += 1;
                    self.crash(slot, "fenced");
                }
                if self.nodes[usize::from(by)].life == life {
                    let reason = "as the dice would have it".to_string();
                    self.feed(by, Input::Fenced { slot, began: None, is_dead, reason }, None);
                }
            }
            Event::Start(slot, life) => self.start(slot, life),
            Event::Opens(slot, life, ring) => self.opens(slot, life, ring),
            Event::Watchdog(slot, boot) => self.watchdog(slot, boot),
            Event::Heal => self.heal(),
            Event::Calm => {
                let is_up = |slot: &u8| self.nodes[usize::from(*slot)].machine.is_some();
                let slot = (0..self.plan.nodes).find(is_up).unwrap_or(0);
                self.feed(slot, Input::Cleanup { resource: None, slot: None }, None);
            }
            Event::Input(slot, life, input) => {
                if self.nodes[usize::from(slot)].life == life {
                    self.feed(slot, *input, None);
                }
            }
        }
    }

    fn start(&mut self, slot: u8, life: u64) {
        let witness = self.plan.witness;
        let peer = |slot| Peer { name: format!("n{slot}"), votes: 1, is_witness: witness == Some(slot) };
        let peers = (0..self.plan.nodes).map(|slot| (slot, peer(slot)));
        let entries_max = Some(self.plan.witness_entries_max).filter(|_| witness == Some(slot));
        let config = Config {
            own: slot,
            peers: peers.collect(),
            actions_max: 4,
            is_pair: self.plan.is_pair,
            entries_max,
        };
        let node = &mut self.nodes[usize::from(slot)];
        if node.life != life || node.machine.is_some() {
            return;
        }
        // What a daemon has started itself it ends before it takes part again.
        node.agents.running.retain(|_, process| !process.is_own);
        node.machine = Some(Failover::mutated(config, self.mutation));
        self.say(|| format!("{slot} starts, life {life}"));
        self.feed(slot, Input::Calendar { now: Moment(1_797_499_800) }, None);
        if let Some(failures) = self.memory.failures.get(&format!("n{slot}")).cloned() {
            self.feed(slot, Input::Recalled { failures }, None);
        }
        self.feed(slot, Input::Watchdog { is_armed: self.plan.armed >> slot & 1 != 0 }, None);
        self.after(0, 30 * MS, Event::Desired(slot, life));
        self.after(0, 10 * MS, Event::Regroup);
    }

    /// The adversary's views: those who reach one another.
    fn regroup(&mut self) {
        let now_ns = self.now_ns;
        let awake = |node: &Node| node.machine.is_some() && node.frozen_until_ns <= now_ns;
        let alive = (0..self.plan.nodes).filter(|slot| awake(&self.nodes[usize::from(*slot)]));
        let alive = alive.fold(0u64, |alive, slot| alive | 1 << slot);
        let (alone, rest) = (alive & self.isolated, alive & !self.isolated);
        let groups = (0..self.plan.nodes).map(|slot| alone & 1 << slot);
        for group in groups.chain([rest & self.parted, rest & !self.parted]).filter(|group| *group != 0) {
            let members: Vec<u8> = (0..self.plan.nodes).filter(|slot| group >> slot & 1 != 0).collect();
            let goal = |slot: u8| {
                let node = &self.nodes[usize::from(slot)];
                node.next.map(|next| next.ring).or(node.ring)
            };
            let first = goal(members[0]);
            if first.is_some_and(|ring| self.rings[ring].view.members == group)
                && members.iter().all(|slot| goal(*slot) == first)
            {
                continue;
            }
            self.epoch += 1;
            self.counts.views += 1;
            let goes_on = |slot: &u8| self.plan.is_pair && self.nodes[usize::from(*slot)].has_seen_all;
            let quorate = group.count_ones() * 2 > u32::from(self.plan.nodes) || members.iter().any(goes_on);
            let view = View::new(self.epoch, members[0], group, 5000, 1);
            self.rings.push(Ring::new(view, quorate));
            let ring = self.rings.len() - 1;
            self.say(|| format!("view {ring} of {group:b}, quorate {quorate}"));
            let front = members.iter().map(|slot| self.nodes[usize::from(*slot)].kernel.front).max();
            for slot in &members {
                let old = self.nodes[usize::from(*slot)].ring;
                let with = members.iter().filter(|other| self.nodes[usize::from(**other)].ring == old);
                let together = with.fold(0u64, |set, other| set | 1u64 << other);
                if let Some(old) = old {
                    self.rings[old].closed |= 1u64 << slot;
                    self.rings[old].left |= 1u64 << slot;
                }
                let is_in_front = Some(self.nodes[usize::from(*slot)].kernel.front) == front;
                self.nodes[usize::from(*slot)].next = Some(Next { ring, together, is_in_front });
                let life = self.nodes[usize::from(*slot)].life;
                self.after(0, 3 * MS, Event::Turn(*slot, life));
            }
        }
    }

    /// What is left of the old view, then the new one.
    fn turn(&mut self, slot: u8, life: u64) {
        let node = &mut self.nodes[usize::from(slot)];
        let Some(next) = node.next.filter(|_| node.life == life) else { return };
        if let Some(old) = node.ring {
            if self.dice.permille(500) {
                self.deliver(old, slot);
            }
            self.feed(slot, Input::Transitional, None);
            while let Some((at, placed)) = self.rings[old].next_of_rest(slot, next.together) {
                let delivery = Delivery { ring: old, meant_for: placed.meant_for, is_over: true };
                self.give(slot, at, placed, delivery);
            }
        }
        let node = &mut self.nodes[usize::from(slot)];
        if node.life != life {
            return;
        }
        (node.ring, node.next) = (Some(next.ring), None);
        let (view, quorate) = (self.rings[next.ring].view, self.rings[next.ring].quorate);
        node.has_seen_all |= view.members.count_ones() == u32::from(self.plan.nodes);
        self.say(|| format!("{slot} is in view {}", next.ring));
        self.install(slot, next.ring, next.is_in_front);
        self.feed(slot, Input::Regular { view, quorate }, None);
        for _ in 0..self.nodes[usize::from(slot)].queue.len() {
            self.after(0, MS, Event::Place(slot));
        }
    }

    fn place(&mut self, slot: u8) {
        let node = &mut self.nodes[usize::from(slot)];
        let Some(ring) = node.ring.filter(|ring| self.rings[*ring].closed >> slot & 1 == 0) else { return };
        let Some(placed) = node.queue.pop_front() else { return };
        self.rings[ring].log.push(placed);
        let upto = self.rings[ring].log.len();
        for listener in self.rings[ring].listeners() {
            let late_ns = if listener == slot { 1 } else { self.plan.late_ns };
            self.after(0, late_ns, Event::Hear(ring, listener, upto));
        }
    }

    fn deliver(&mut self, ring: usize, slot: u8) {
        while self.nodes[usize::from(slot)].ring == Some(ring) {
            let Some((at, placed)) = self.rings[ring].next(slot) else { return };
            let delivery = Delivery { ring, meant_for: placed.meant_for, is_over: false };
            self.give(slot, at, placed, delivery);
        }
    }

    fn give(&mut self, slot: u8, at: usize, placed: Placed, delivery: Delivery) {
        self.feed(slot, Input::Deliver { from: placed.from, bytes: placed.bytes }, Some(delivery));
        let node = &self.nodes[usize::from(slot)];
        let machine = node.machine.as_ref().filter(|_| !node.is_blind && self.plan.witness != Some(slot));
        if let Some(status) = machine.and_then(|machine| machine.status(self.now_ns)) {
            self.counts.compared += 1;
            self.wrong.extend(self.statuses.broken((delivery.ring, at, node.version), slot, status));
        }
    }

    fn feed(&mut self, slot: u8, input: Input, delivery: Option<Delivery>) {
        let node = &mut self.nodes[usize::from(slot)];
        let (life, until_ns) = (node.life, node.frozen_until_ns);
        if until_ns > self.now_ns {
            return self.at(until_ns, Event::Input(slot, life, Box::new(input)));
        }
        let Some(mut machine) = node.machine.take() else { return };
        machine.handle(input, self.now_ns);
        let outputs: Vec<Output> = std::iter::from_fn(|| machine.poll_output()).collect();
        if let Some(due_ns) = machine.next_timeout() {
            self.at(due_ns.max(self.now_ns + 1), Event::Wake(slot, life));
        }
        self.nodes[usize::from(slot)].machine = Some(machine);
        for output in outputs {
            if self.nodes[usize::from(slot)].life == life {
                self.carry_out(slot, output, delivery);
            }
        }
    }

    fn carry_out(&mut self, slot: u8, output: Output, delivery: Option<Delivery>) {
        let (boot, life) = (self.nodes[usize::from(slot)].boot, self.nodes[usize::from(slot)].life);
        match output {
            Output::Submit { bytes, safe } => {
                let node = &mut self.nodes[usize::from(slot)];
                let meant_for = node.ring.unwrap_or(usize::MAX);
                node.queue.push_back(Placed { from: slot, bytes, safe, meant_for });
                self.after(0, MS / 2, Event::Place(slot));
            }
            Output::Act(act) => self.act(slot, act, delivery),
            Output::Cancel { id } => {
                self.nodes[usize::from(slot)].agents.monitors.remove(&id);
            }
            Output::Fence { slot: target, reason, .. } => {
                self.say(|| format!("{slot} fences {target}: {reason}"));
                self.wrong.extend(invariants::undisturbed::broken_by_fencing(self, self.now_ns, target));
                let is_dead = self.is_calm || !self.dice.permille(self.plan.unfenced_permille);
                self.after(5 * MS, 300 * MS, Event::Fenced(slot, life, target, is_dead));
            }
            Output::Starve { .. } => self.nodes[usize::from(slot)].kernel.starves = true,
            Output::Open { view } => {
                let ring = self.nodes[usize::from(slot)].ring.filter(|ring| self.rings[*ring].view == view);
                self.after(0, MS / 5, Event::Opens(slot, life, ring.unwrap_or(usize::MAX)));
            }
            // Views change all the time here.
            Output::Withdraw { view } => self.feed(slot, Input::Withdrawn { view }, None),
            Output::Unwatched | Output::Renew { .. } | Output::Prepare { .. } => {}
            Output::Released => {
                self.say(|| format!("{slot} leaves, boot {boot}"));
                self.stop_daemon(slot);
            }
            Output::Remember(memory) => {
                self.say(|| format!("{slot} remembers {memory:?}"));
                (self.memory, self.noted) = (*memory, self.noted + 1);
                for (slot, life) in (0u8..).zip(self.nodes.iter().map(|node| node.life)).collect::<Vec<_>>() {
                    self.at(self.now_ns + 3 * MS, Event::Desired(slot, life));
                }
            }
            Output::Told(told) => self.say(|| format!("{slot} {told:?}")),
        }
    }

    /// The view of a ring still stands for a node: nobody has gone on without it. A daemon asks its kernel's lease
    /// table.
    fn stands(&self, slot: u8) -> bool {
        let Some(ring) = self.ring_of(slot) else { return false };
        !ring.quorate || ring.left == 0
    }

    fn act(&mut self, slot: u8, act: Act, delivery: Option<Delivery>) {
        self.wrong.extend(invariants::nothing_old::broken(slot, act.task, delivery));
        let (boot, life) = (self.nodes[usize::from(slot)].boot, self.nodes[usize::from(slot)].life);
        // The driver does not ask for what brings nothing up; most of that is harmless here, and this has to be told.
        let is_asked = !matches!(act.task, Task::NotifyAfter(_));
        if !self.is_blind && is_asked && !self.stands(slot) {
            self.counts.refused += 1;
            let reason = "the view is over".to_string();
            self.say(|| format!("{slot} does not {} {:?}", act.task, act.key));
            return self.feed(slot, Input::Outcome { id: act.id, ended: Ended::Cancelled, reason }, None);
        }
        if self.refuses(slot, &act) {
            return;
        }
        self.say(|| format!("{slot} begins to {} {:?}", act.task, act.key));
        self.counts.acts += u64::from(!matches!(act.task, Task::Monitor(_)));
        self.wrong.extend(invariants::undisturbed::broken(self, self.now_ns, slot, &act));
        self.wrong.extend(invariants::in_turn::broken(self, slot, &act));
        let is_cloned = self.desired().clones.iter().any(|clone| clone.of == act.key.resource);
        if act.task == Task::Start && !is_cloned || act.task == Task::Promote {
            self.wrong.extend(invariants::single_active::broken(self, slot, &act));
            if self.desired().fence(act.resource.kind, None, self.plan.is_pair) == Fence::Required {
                self.wrong.extend(invariants::fence_before_start::broken(self, slot, &act));
            }
        }
        self.nodes[usize::from(slot)].agents.begin(&act, self.now_ns);
        self.wrong.extend(invariants::single_served::broken(self));
        if matches!(act.task, Task::Monitor(_)) {
            return self.after(0, 50 * MS, Event::Look(slot, life, act.id));
        }
        let fails = !self.is_calm && self.dice.permille(self.plan.failing_permille);
        let hangs = !self.is_calm && self.dice.permille(self.plan.hanging_permille);
        let (least_ns, most_ns) = if hangs { (1000 * MS, 1100 * MS) } else { (MS / 10, 40 * MS) };
        self.after(least_ns, most_ns, Event::End(slot, boot, life, Box::new(act), !fails && !hangs));
    }

    fn end(&mut self, slot: u8, boot: u64, life: u64, act: &Act, is_well: bool) {
        let node = &mut self.nodes[usize::from(slot)];
        if node.boot != boot {
            return;
        }
        let ended = node.agents.end(act, is_well);
        if act.task == Task::Start && self.plan.crashing >> slot & 1 != 0 {
            node.agents.running.remove(&act.key);
        }
        if node.life == life {
            if (act.task, ended) == (Task::Promote, Ended::Well) {
                node.agents.promoted.insert(act.key.clone(), self.now_ns);
            }
            self.say(|| format!("{slot} has done {} {:?}: {ended:?}", act.task, act.key));
            self.feed(slot, Input::Outcome { id: act.id, ended, reason: "the dice".to_string() }, None);
            if matches!(act.task, Task::Start | Task::Probe) && matches!(ended, Ended::Well | Ended::Promoted)
            {
                // Agents say how much they want to be promoted.
                let (name, value) = (format!("master-{}", act.key.resource), Some("10".to_string()));
                self.feed(slot, Input::Attribute { name, value }, None);
            }
        }
    }
}
