//! One history: rings, a network that does what networks do, and an adversary who picks views.
//!
//! The adversary keeps to the rule of views and to nothing else: a node announces rising views only, and installs the one
//! that it announced last, once all its members have announced it. Who is in a view need not make sense.

use crate::queue::EventQueue;

use bytes::Bytes;
use ringbeat_common::view::View;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::srp::{Input, Output, Params, Ring};

use crate::invariants::progress::{Progress, Standing};
use crate::invariants::{Body, Log, Told};
use crate::splitmix::SplitMix;

pub(crate) const US: u64 = 1000;
pub(crate) const MS: u64 = 1_000_000;
/// Bytes of a packet's payload, at first.
const PAYLOAD: usize = 1300;
/// What paths may come to carry later, and what a message has before its payload.
const PAYLOADS: (u64, u64) = (400, 9000);
const HEADS: usize = 48;
/// A node that does not know a view cannot miss it for longer, once the network is calm.
const AGAIN_NS: u64 = 60 * MS;
/// A history has no more: tokens that multiply would never end.
const FRAMES_MAX: u64 = 1_000_000;
/// A message of a test, at the most.
const BODY_MAX: u64 = 6000;

/// What a history is like.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) nodes: u8,
    /// For how long there is trouble.
    pub(crate) trouble_ns: u64,
    /// How long it may take afterwards until all are together.
    pub(crate) calm_ns: u64,
    pub(crate) loss_permille: u64,
    pub(crate) twice_permille: u64,
    pub(crate) late_permille: u64,
    /// Between two deeds of the adversary, about.
    pub(crate) deed_ns: u64,
    /// The longest between two steps of a view.
    pub(crate) step_ns: u64,
    pub(crate) safe_permille: u64,
    /// Of a thousand messages of others, those that the last node answers, at once.
    pub(crate) answers_permille: u64,
    /// Of a thousand messages of the first node, those behind which it says the next thing as soon as it is told them.
    pub(crate) follows_permille: u64,
    /// Of a thousand deeds: views, crashes, pauses, cuts, paths; the others are messages.
    pub(crate) views: u64,
    pub(crate) crashes: u64,
    pub(crate) pauses: u64,
    pub(crate) cuts: u64,
    /// Paths that carry shorter or longer frames from then on.
    pub(crate) paths: u64,
    /// Of a thousand times that a node has installed a view, those in which the others never come to it.
    pub(crate) snatches: u64,
}

impl Plan {
    pub(crate) fn new(dice: &mut SplitMix, nodes: Option<u8>) -> Self {
        let often =
            |dice: &mut SplitMix, most: u64| if dice.permille(400) { 0 } else { dice.within(0, most) };
        let some = if dice.permille(50) { 9 } else { dice.within(2, 6) as u8 };
        let plan = Self {
            nodes: nodes.unwrap_or(some).clamp(2, 64),
            trouble_ns: dice.within(20, 120) * MS,
            calm_ns: 4000 * MS,
            loss_permille: often(dice, 120),
            twice_permille: often(dice, 60),
            late_permille: often(dice, 60),
            deed_ns: dice.within(20, 400) * US,
            step_ns: dice.within(50, 4000) * US,
            safe_permille: dice.within(0, 600),
            answers_permille: 0,
            follows_permille: 0,
            views: dice.within(4, 40),
            crashes: often(dice, 4),
            pauses: often(dice, 8),
            cuts: often(dice, 12),
            paths: often(dice, 12),
            snatches: often(dice, 200),
        };
        let some = |of: u64| if plan.deed_ns.is_multiple_of(of) { 950 } else { 0 };
        Self { answers_permille: some(2), follows_permille: some(3), ..plan }
    }
}

/// A view that somebody has thought of.
struct Proposal {
    view: View,
    /// Who has announced it, and in which life.
    announced: Vec<Option<u32>>,
    all: bool,
}

struct Node {
    life: u32,
    ring: Ring,
    announced: View,
    installed: View,
    paused_until: u64,
    /// What its links carry in one frame, without all heads.
    payload: usize,
    log: usize,
    is_alive: bool,
}

#[derive(Debug, PartialEq)]
enum Event {
    Frame { from: u8, life: u32, to: u8, bytes: Vec<u8> },
    Deed,
    Announce { proposal: usize, slot: u8 },
    Install { proposal: usize, slot: u8 },
    Restart { slot: u8 },
    Answer { slot: u8 },
    Payload { slot: u8 },
    Look,
}

/// What fills a message, so that damage shows.
const fn filler(body: &Body, at: usize) -> u8 {
    (body.counter as usize * 31 + body.slot as usize * 7 + at) as u8
}

/// The history.
pub(crate) struct World {
    plan: Plan,
    mutation: Mutation,
    dice: SplitMix,
    now_ns: u64,
    events: EventQueue<Event>,
    nodes: Vec<Node>,
    proposals: Vec<Proposal>,
    /// For each sender, who does not hear it.
    deaf: Vec<u64>,
    epoch: u64,
    /// Since nothing goes wrong any more.
    calm: Option<Progress>,
    /// When the last view of all was proposed in the calm.
    asked_ns: u64,
    pub(crate) logs: Vec<Log>,
    pub(crate) lost: u64,
    pub(crate) frames: u64,
    /// From the last fault until all were together.
    pub(crate) took_ns: u64,
    pub(crate) trace: Option<Vec<String>>,
    pub(crate) wrong: Option<String>,
}

impl World {
    pub(crate) fn new(plan: Plan, mutation: Mutation, dice: SplitMix) -> Self {
        let mut world = Self {
            mutation,
            dice,
            now_ns: MS,
            events: EventQueue::new(),
            nodes: Vec::new(),
            proposals: Vec::new(),
            deaf: vec![0; usize::from(plan.nodes)],
            epoch: 0,
            calm: None,
            asked_ns: 0,
            logs: Vec::new(),
            lost: 0,
            frames: 0,
            took_ns: 0,
            trace: None,
            wrong: None,
            plan,
        };
        for slot in 0..world.plan.nodes {
            let node = world.born(slot, 1);
            world.nodes.push(node);
        }
        world
    }

    fn born(&mut self, slot: u8, life: u32) -> Node {
        self.logs.push(Log::new(slot, life));
        Node {
            life,
            ring: Ring::mutated(slot, Params::usual(5 * MS, 100 * MS, PAYLOAD), self.mutation),
            announced: View::NONE,
            installed: View::NONE,
            paused_until: 0,
            payload: PAYLOAD,
            log: self.logs.len() - 1,
            is_alive: true,
        }
    }

    /// Runs it; what is wrong at its end, if the nodes do not come together.
    pub(crate) fn run(&mut self) -> Option<String> {
        let trouble_ns = self.now_ns + self.plan.trouble_ns;
        self.propose(self.everyone());
        self.plan_event(self.plan.deed_ns, Event::Deed);
        loop {
            if self.frames > FRAMES_MAX {
                return Some(format!("{} frames, and no end", self.frames));
            }
            let event_ns = self.events.next_ns();
            let timer = self.next_timer();
            let next_ns = timer.map_or(event_ns, |(at, _)| at.min(event_ns)).max(self.now_ns);
            if self.calm.is_none() && next_ns >= trouble_ns {
                self.now_ns = trouble_ns;
                self.calm_down();
                continue;
            }
            self.now_ns = next_ns;
            match timer {
                Some((at, slot)) if at <= event_ns => self.give(slot, Input::Timeout),
                _ => {
                    let Some((_, event)) = self.events.pop() else { return self.apart() };
                    let looks = event == Event::Look;
                    self.happen(event);
                    let Some(mut calm) = self.calm.filter(|_| looks) else { continue };
                    match calm.look(self.now_ns, self.apart()) {
                        Standing::OnTheWay => self.calm = Some(calm),
                        Standing::Settled { took_ns } => {
                            self.took_ns = took_ns;
                            return None;
                        }
                        Standing::Broken(how) => return Some(how),
                    }
                }
            }
        }
    }

    /// The first timer of a node that runs.
    fn next_timer(&self) -> Option<(u64, u8)> {
        let timers = self.nodes.iter().enumerate().filter(|(_, node)| node.is_alive);
        timers
            .filter_map(|(slot, node)| Some((node.ring.next_timeout()?.max(node.paused_until), slot as u8)))
            .min()
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Frame { from, life, to, bytes } => self.arrive(from, life, to, bytes),
            Event::Deed => self.deed(),
            Event::Announce { proposal, slot } => self.announce(proposal, slot),
            Event::Install { proposal, slot } => self.install(proposal, slot),
            Event::Restart { slot } => self.restart(slot),
            Event::Answer { slot } => self.submit(slot),
            Event::Payload { slot } => {
                let node = &self.nodes[usize::from(slot)];
                if node.is_alive {
                    self.give(slot, Input::Payload { bytes: node.payload });
                }
            }
            Event::Look => self.look(),
        }
    }

    fn arrive(&mut self, from: u8, life: u32, to: u8, bytes: Vec<u8>) {
        let node = &self.nodes[usize::from(to)];
        if !node.is_alive {
            return;
        }
        if node.paused_until > self.now_ns {
            let wait_ns = node.paused_until - self.now_ns;
            self.plan_event(wait_ns, Event::Frame { from, life, to, bytes });
            return;
        }
        // A frame of a life that is over is not opened once the next one is there.
        if self.nodes[usize::from(from)].life == life {
            self.give(to, Input::Frame { from, bytes: bytes.into() });
        }
    }

    fn deed(&mut self) {
        if self.calm.is_some() {
            return;
        }
        let slot = self.dice.index(self.nodes.len()) as u8;
        let Plan { views, crashes, pauses, cuts, paths, .. } = self.plan;
        let deed = self.dice.within(0, 1000);
        if deed < views {
            let members = self.some();
            self.propose(members);
        } else if deed < views + crashes {
            self.crash(slot);
        } else if deed < views + crashes + pauses {
            self.nodes[usize::from(slot)].paused_until = self.now_ns + self.dice.within(1, 150) * MS;
            self.note(|| format!("{slot} stands still"));
        } else if deed < views + crashes + pauses + cuts {
            self.cut(slot);
        } else if deed < views + crashes + pauses + cuts + paths {
            self.lay(slot);
        } else {
            self.submit(slot);
        }
        let wait_ns = self.dice.within(1, 2 * self.plan.deed_ns);
        self.plan_event(wait_ns, Event::Deed);
    }

    fn crash(&mut self, slot: u8) {
        let node = &mut self.nodes[usize::from(slot)];
        if !node.is_alive {
            return;
        }
        node.is_alive = false;
        self.logs[node.log].has_died = true;
        self.note(|| format!("{slot} crashes"));
        let wait_ns = self.dice.within(1, 40 * MS);
        self.plan_event(wait_ns, Event::Restart { slot });
    }

    fn restart(&mut self, slot: u8) {
        let (life, announced) =
            (self.nodes[usize::from(slot)].life + 1, self.nodes[usize::from(slot)].announced);
        // What was announced stands on disk.
        self.nodes[usize::from(slot)] = Node { announced, ..self.born(slot, life) };
        self.note(|| format!("{slot} is back, life {life}"));
    }

    fn cut(&mut self, slot: u8) {
        match self.dice.within(0, 4) {
            0 => self.deaf.fill(0),
            1 => self.deaf[usize::from(slot)] = self.dice.next(),
            2 => self.deaf[usize::from(slot)] |= 1 << self.dice.index(self.nodes.len()),
            _ => {
                let side = self.dice.next();
                for (slot, deaf) in self.deaf.iter_mut().enumerate() {
                    *deaf = if side >> slot & 1 == 0 { side } else { !side };
                }
            }
        }
        let deaf = self.deaf.clone();
        self.note(|| format!("unheard: {deaf:x?}"));
    }

    /// The node's paths carry other frames, and it learns of that a moment later.
    fn lay(&mut self, slot: u8) {
        let bytes = self.dice.within(PAYLOADS.0, PAYLOADS.1) as usize;
        let node = &mut self.nodes[usize::from(slot)];
        node.payload = bytes;
        self.note(|| format!("{slot} may send {bytes} bytes"));
        let wait_ns = self.dice.within(1, 2 * MS);
        self.plan_event(wait_ns, Event::Payload { slot });
    }

    fn submit(&mut self, slot: u8) {
        let length =
            if self.dice.permille(800) { self.dice.within(0, 300) } else { self.dice.within(0, BODY_MAX) };
        let safe = self.dice.permille(self.plan.safe_permille);
        let now_ns = self.now_ns;
        let node = &mut self.nodes[usize::from(slot)];
        if !node.is_alive || node.paused_until > now_ns {
            return;
        }
        let log = &mut self.logs[node.log];
        let body = Body { slot, life: node.life, first: false, counter: log.submits.len() as u32, safe };
        let filler: Vec<u8> = (0..length as usize).map(|at| filler(&body, at)).collect();
        if node.ring.submit(body.to_bytes(&filler), safe, now_ns).is_ok() {
            log.submits.push(log.told.len());
        }
        self.drain(slot);
    }

    fn everyone(&self) -> u64 {
        self.nodes
            .iter()
            .enumerate()
            .filter(|(_, node)| node.is_alive)
            .fold(0, |set, (slot, _)| set | 1 << slot)
    }

    /// All, those who hear one of them, or any.
    fn some(&mut self) -> u64 {
        let everyone = self.everyone();
        let one = self.dice.index(self.nodes.len());
        match self.dice.within(0, 3) {
            0 => everyone,
            1 => everyone & !self.deaf[one] | 1 << one,
            _ => self.dice.next() & everyone,
        }
    }

    /// Members hear of a view, sooner or later, most of them.
    fn propose(&mut self, members: u64) {
        if members == 0 {
            return;
        }
        // Now and then two nodes have the same number in mind.
        if self.dice.permille(900) || self.epoch == 0 {
            self.epoch += 1;
        }
        let candidates: Vec<u8> = (0..64).filter(|slot| members >> slot & 1 == 1).collect();
        let proposer = candidates[self.dice.index(candidates.len())];
        let view = View::new(self.epoch, proposer, members, 5000, 1);
        if self
            .proposals
            .iter()
            .any(|proposal| proposal.view.epoch == view.epoch && proposal.view.proposer() == proposer)
        {
            return;
        }
        self.note(|| format!("proposed: {view:?}"));
        self.proposals.push(Proposal { view, announced: vec![None; self.nodes.len()], all: false });
        let proposal = self.proposals.len() - 1;
        for slot in candidates {
            if self.calm.is_some() || self.dice.permille(970) {
                let wait_ns = self.dice.within(1, self.plan.step_ns);
                self.plan_event(wait_ns, Event::Announce { proposal, slot });
            }
        }
    }

    fn announce(&mut self, proposal: usize, slot: u8) {
        let view = self.proposals[proposal].view;
        let node = &mut self.nodes[usize::from(slot)];
        if !node.is_alive || node.announced >= view {
            return;
        }
        node.announced = view;
        self.proposals[proposal].announced[usize::from(slot)] = Some(node.life);
        self.give(slot, Input::Freeze);
        let lives = |slot: usize| Some(self.nodes[slot].life);
        let of = &self.proposals[proposal];
        let all =
            (0..self.nodes.len()).all(|slot| !view.has(slot as u8) || of.announced[slot] == lives(slot));
        if all && !of.all {
            self.proposals[proposal].all = true;
            for slot in (0..self.plan.nodes).filter(|slot| view.has(*slot)) {
                if self.calm.is_some() || self.dice.permille(970) {
                    let wait_ns = self.dice.within(1, self.plan.step_ns);
                    self.plan_event(wait_ns, Event::Install { proposal, slot });
                }
            }
        }
    }

    fn install(&mut self, proposal: usize, slot: u8) {
        let of = &self.proposals[proposal];
        let node = &mut self.nodes[usize::from(slot)];
        let is_the_same = of.announced[usize::from(slot)] == Some(node.life);
        if node.is_alive && is_the_same && node.announced == of.view && node.installed < of.view {
            let view = of.view;
            node.installed = view;
            self.logs[node.log].installed.push(view);
            self.note(|| format!("{slot} installs {}.{}", view.epoch, view.proposer()));
            self.give(slot, Input::Form { view });
        }
    }

    /// Nothing goes wrong from here on, and everybody is there.
    fn calm_down(&mut self) {
        self.calm = Some(Progress::new(self.now_ns, self.plan.calm_ns));
        self.deaf.fill(0);
        (self.plan.loss_permille, self.plan.late_permille, self.plan.twice_permille) = (0, 0, 0);
        for slot in 0..self.plan.nodes {
            let node = &mut self.nodes[usize::from(slot)];
            node.paused_until = 0;
            if !node.is_alive {
                self.restart(slot);
            }
        }
        self.events.retain(|event| !matches!(event, Event::Restart { .. }));
        self.note(|| "calm".to_owned());
        self.look();
    }

    /// Somebody looks whether all are together, and proposes it if not.
    fn look(&mut self) {
        if self.apart().is_some() && self.now_ns >= self.asked_ns + AGAIN_NS && self.is_turning().is_none() {
            self.asked_ns = self.now_ns;
            self.epoch += 1;
            self.propose(self.everyone());
        }
        self.plan_event(10 * MS, Event::Look);
    }

    /// The ring of all that is there and only has to finish.
    fn is_turning(&self) -> Option<View> {
        let view = self.nodes[0].ring.view();
        let all = |node: &Node| node.ring.is_operational() && node.ring.view() == view;
        (view.members == self.everyone() && self.nodes.iter().all(all)).then_some(view)
    }

    /// Why the nodes are not together.
    fn apart(&self) -> Option<String> {
        if self.is_turning().is_none() {
            let views = self.nodes.iter().map(|node| (node.ring.is_operational(), node.ring.view().epoch));
            return Some(format!("the nodes do not come together: {:?}", views.collect::<Vec<_>>()));
        }
        let waits = self.nodes.iter().any(|node| {
            let log = &self.logs[node.log];
            node.ring.backlog() > 0 || log.own() < log.sent()
        });
        waits.then(|| "messages are not delivered".to_owned())
    }

    fn give(&mut self, slot: u8, input: Input) {
        let now_ns = self.now_ns;
        self.nodes[usize::from(slot)].ring.handle(input, now_ns);
        self.drain(slot);
    }

    fn drain(&mut self, slot: u8) {
        while let Some(output) = self.nodes[usize::from(slot)].ring.poll_output() {
            let log = self.nodes[usize::from(slot)].log;
            match output {
                Output::Send { to, bytes } => self.send(slot, to, &bytes),
                Output::Deliver { from, bytes } => {
                    let body = Body::from_bytes(bytes).filter(|(body, rest)| {
                        rest.iter().enumerate().all(|(at, byte)| *byte == filler(body, at))
                    });
                    let body = body.map(|(body, _)| body);
                    self.note(|| format!("{slot} delivers {body:?} of {from}"));
                    self.logs[log].told.push(Told::Message { from, body });
                    self.answer(slot, from);
                    if from == slot
                        && body.is_some_and(|body| body.counter as usize + 1 == self.logs[log].submits.len())
                    {
                        self.follow(slot);
                    }
                }
                Output::Transitional { members } => {
                    self.note(|| format!("{slot} is transitional with {members:b}"));
                    self.logs[log].told.push(Told::Transitional(members));
                }
                Output::Regular { view } => {
                    self.note(|| {
                        format!("{slot} is in {}.{} {:b}", view.epoch, view.proposer(), view.members)
                    });
                    self.logs[log].told.push(Told::Regular(view));
                    self.snatch(slot, view);
                }
                Output::Flush => {}
                Output::Lost { view } => {
                    self.lost += 1;
                    self.note(|| format!("{slot} has lost {}.{}", view.epoch, view.proposer()));
                    if self.calm.is_none() {
                        self.propose(view.members & self.everyone());
                    }
                }
            }
        }
    }

    /// The last node has a program that answers the others.
    fn answer(&mut self, slot: u8, from: u8) {
        let is_asked = slot + 1 == self.plan.nodes && from != slot && self.calm.is_none();
        if is_asked && self.plan.answers_permille > 0 && self.dice.permille(self.plan.answers_permille) {
            let wait_ns = self.dice.within(5, 90) * US;
            self.plan_event(wait_ns, Event::Answer { slot });
        }
    }

    /// The first node has a program that waits for its own.
    fn follow(&mut self, slot: u8) {
        let follows = slot == 0 && self.plan.follows_permille > 0 && self.calm.is_none();
        if follows && self.dice.permille(self.plan.follows_permille) {
            let wait_ns = self.dice.within(5, 90) * US;
            self.plan_event(wait_ns, Event::Answer { slot });
        }
    }

    /// The first one has just come into a view: another one, which is about to, finds itself alone.
    fn snatch(&mut self, first: u8, view: View) {
        if self.calm.is_some() || !self.dice.permille(self.plan.snatches) {
            return;
        }
        let late = |slot: &u8| {
            let node = &self.nodes[usize::from(*slot)];
            view.has(*slot) && *slot != first && node.is_alive && node.ring.view() < view
        };
        let Some(slot) = (0..self.plan.nodes).find(late) else { return };
        self.epoch += 1;
        let alone = View::new(self.epoch, slot, 1 << slot, 5000, 1);
        self.note(|| format!("{slot} is snatched away"));
        self.proposals.push(Proposal { view: alone, announced: vec![None; self.nodes.len()], all: false });
        let node = &mut self.nodes[usize::from(slot)];
        (node.announced, node.installed) = (alone, alone);
        self.logs[node.log].installed.push(alone);
        self.give(slot, Input::Freeze);
        self.give(slot, Input::Form { view: alone });
    }

    fn send(&mut self, from: u8, to: u64, bytes: &Bytes) {
        if bytes.len() > PAYLOADS.1 as usize + HEADS {
            self.wrong = Some(format!("{} bytes were never allowed", bytes.len()));
        }
        let life = self.nodes[usize::from(from)].life;
        // What is longer than a frame goes in parts, and a lost one loses it all.
        let parts = bytes.len().div_ceil(self.nodes[usize::from(from)].payload + HEADS);
        for to in (0..self.plan.nodes).filter(|slot| to >> slot & 1 == 1) {
            self.frames += 1;
            let loss = self.plan.loss_permille;
            if self.deaf[usize::from(from)] >> to & 1 == 1 || (0..parts).any(|_| self.dice.permille(loss)) {
                continue;
            }
            let times = 1 + u64::from(self.dice.permille(self.plan.twice_permille));
            for _ in 0..times {
                let late = self.dice.permille(self.plan.late_permille);
                let wait_ns =
                    if late { self.dice.within(0, 8 * MS) } else { self.dice.within(20 * US, 60 * US) };
                self.plan_event(wait_ns, Event::Frame { from, life, to, bytes: bytes.to_vec() });
            }
        }
    }

    fn plan_event(&mut self, wait_ns: u64, event: Event) {
        self.events.push(self.now_ns + wait_ns, event);
    }

    fn note(&mut self, text: impl FnOnce() -> String) {
        let now_ns = self.now_ns;
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{:>10.3} ms  {}", now_ns as f64 / 1e6, text()));
        }
    }
}
