//! A room with a few nodes: their rings and process groups, a wire on which each frame takes as long, and what a scenario
//! does to them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringbeat_cluster::cpg::{self, Groups, Member, Name, Piece};
use ringbeat_cluster::srp::{Input, Output, Params, Ring};
use ringbeat_common::view::View;

use super::frames::{self, kind, message, set};
use super::trace::{Told, Trace};

const MS: u64 = 1_000_000;
/// How long a frame takes.
const FRAME_NS: u64 = 50_000;
/// Bytes of a packet's payload.
const PAYLOAD: usize = 400;
/// Steps of one command: a scenario that does not come to rest has gone wrong.
const STEPS_MAX: usize = 20_000;

struct Node {
    ring: Ring,
    groups: Option<Groups>,
    state: &'static str,
    is_alive: bool,
    /// What came while it stands still.
    waits: Option<Vec<(u8, Bytes)>>,
}

struct OnItsWay {
    from: u8,
    to: u8,
    bytes: Bytes,
}

/// The room.
pub(crate) struct World {
    names: Vec<String>,
    params: Params,
    nodes: Vec<Node>,
    /// By the time of arrival, and in their order.
    wire: BTreeMap<(u64, u64), OnItsWay>,
    number: u64,
    now_ns: u64,
    epoch: u64,
    view: View,
    /// Frames that will be lost: kind, from, to.
    losses: Vec<(String, u8, u8)>,
    /// For each sender, who does not hear it.
    deaf: Vec<u64>,
    /// The token that each has sent last: another one like it is a repetition.
    sent: BTreeMap<u8, Bytes>,
    /// The last token has arrived.
    rests: bool,
    trace: Trace,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            names: Vec::new(),
            params: Params::usual(5 * MS, 100 * MS, PAYLOAD),
            nodes: Vec::new(),
            wire: BTreeMap::new(),
            number: 0,
            now_ns: MS,
            epoch: 0,
            view: View::NONE,
            losses: Vec::new(),
            deaf: Vec::new(),
            sent: BTreeMap::new(),
            rests: false,
            trace: Trace::default(),
        }
    }

    /// Does what a line says, and gives the trace of it.
    pub(crate) fn command(&mut self, line: &str) -> Vec<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (verb, rest) = words.split_first().expect("a command");
        match (*verb, rest) {
            ("set", [name, value]) => self.set(name, value.parse().expect("a number")),
            ("nodes", names) => names.iter().for_each(|name| self.born(name, false)),
            ("programs", names) => names.iter().for_each(|name| self.born(name, true)),
            ("ring", names) => {
                self.trace.off(true);
                self.view(names);
                self.run();
                self.trace.off(false);
            }
            ("view", names) => self.view(names),
            ("announce", names) => self.announce(names),
            ("install", names) => self.install(names),
            ("say" | "safe" | "fill" | "long", [name, messages @ ..]) => {
                for word in messages {
                    let text = match *verb {
                        "fill" => format!("{word:.<396}"),
                        "long" => format!("{word:.<1000}"),
                        _ => (*word).to_owned(),
                    };
                    self.submit(self.slot(name), Bytes::from(text), *verb == "safe");
                }
            }
            ("join" | "leave" | "end" | "tell", [name, group, text @ ..]) => {
                self.program(verb, self.slot(name), group, &text.join(" "));
            }
            ("lose", [kind, from, to]) => {
                self.losses.push(((*kind).to_owned(), self.slot(from), self.slot(to)));
            }
            ("cut", sides) => self.cut(sides),
            ("heal", []) => self.deaf.fill(0),
            ("pause", [name]) => self.node(name).waits = Some(Vec::new()),
            ("resume", [name]) => self.resume(name),
            ("crash", [name]) => self.node(name).is_alive = false,
            ("run", []) => self.run(),
            ("next", [count]) => (0..count.parse().expect("a number")).for_each(|_: u32| self.step()),
            ("wait", [ms]) => self.wait(ms.parse().expect("a time in ms")),
            _ => panic!("`{line}` is no command: see main.rs"),
        }
        let rests = self.wire.is_empty() && self.rests;
        self.trace.end(rests)
    }

    fn set(&mut self, name: &str, value: u32) {
        match name {
            "window_size" => self.params.window_size = value,
            "max_messages" => self.params.max_messages = value,
            "miss_count_const" => self.params.miss_count_const = value,
            _ => panic!("`{name}` cannot be set"),
        }
    }

    fn born(&mut self, name: &str, has_programs: bool) {
        let slot = match self.names.iter().position(|other| other == name) {
            Some(slot) => slot as u8,
            None => {
                self.names.push(name.to_owned());
                self.deaf.push(0);
                self.names.len() as u8 - 1
            }
        };
        let node = Node {
            ring: Ring::new(slot, self.params),
            groups: has_programs.then(|| Groups::new(slot)),
            state: "gather",
            is_alive: true,
            waits: None,
        };
        match self.nodes.get_mut(usize::from(slot)) {
            Some(old) => *old = node,
            None => self.nodes.push(node),
        }
    }

    fn slot(&self, name: &str) -> u8 {
        self.names.iter().position(|other| other == name).expect("a node of this name") as u8
    }

    fn node(&mut self, name: &str) -> &mut Node {
        let slot = self.slot(name);
        &mut self.nodes[usize::from(slot)]
    }

    fn view(&mut self, names: &[&str]) {
        self.announce(names);
        self.install(names);
    }

    /// Membership has chosen these: each announces the view.
    fn announce(&mut self, names: &[&str]) {
        let members = names.iter().fold(0, |set, name| set | 1u64 << self.slot(name));
        self.epoch += 1;
        self.view = View::new(self.epoch, members.trailing_zeros() as u8, members, 5000, 1);
        for name in names {
            self.give(self.slot(name), Input::Freeze);
        }
    }

    /// All have announced it: these know so.
    fn install(&mut self, names: &[&str]) {
        for name in names {
            self.give(self.slot(name), Input::Form { view: self.view });
        }
    }

    fn cut(&mut self, sides: &[&str]) {
        let sides: Vec<u64> = sides
            .split(|word| *word == "|")
            .map(|side| side.iter().fold(0, |set, name| set | 1u64 << self.slot(name)))
            .collect();
        for side in &sides {
            for (slot, deaf) in self.deaf.iter_mut().enumerate().filter(|(slot, _)| side >> slot & 1 == 1) {
                *deaf = !side & !(1 << slot);
            }
        }
    }

    fn submit(&mut self, slot: u8, bytes: Bytes, safe: bool) {
        let now_ns = self.now_ns;
        let node = &mut self.nodes[usize::from(slot)];
        node.ring.submit(bytes, safe, now_ns).expect("room for a message");
        self.drain(slot);
    }

    /// A program of a node does something with a group; its number is 1.
    fn program(&mut self, verb: &str, slot: u8, group: &str, text: &str) {
        let name = Name::new(Bytes::copy_from_slice(group.as_bytes())).expect("a name");
        let groups = self.nodes[usize::from(slot)].groups.as_mut().expect("a node with programs");
        let bytes = match verb {
            "join" => {
                let bytes = groups.join(&name, 1);
                groups.asked_in(name, 1);
                bytes
            }
            "tell" => groups.send(&name, 1, Piece::default(), text.as_bytes()),
            _ => groups.leave(&name, 1, verb == "end"),
        };
        self.submit(slot, bytes.expect("what may be asked"), false);
    }

    fn resume(&mut self, name: &str) {
        let slot = self.slot(name);
        for (from, bytes) in self.node(name).waits.take().into_iter().flatten() {
            self.give(slot, Input::Frame { from, bytes });
        }
    }

    /// Until nothing is on its way.
    fn run(&mut self) {
        self.steps(|world| world.wire.is_empty());
    }

    /// For so long, with the timers.
    fn wait(&mut self, ms: u64) {
        let end_ns = self.now_ns + ms * MS;
        self.steps(|world| world.next_ns().is_none_or(|next_ns| next_ns > end_ns));
        self.now_ns = end_ns;
    }

    fn steps(&mut self, is_over: impl Fn(&Self) -> bool) {
        for _ in 0..STEPS_MAX {
            if is_over(self) {
                return;
            }
            self.step();
        }
        panic!("it does not come to rest");
    }

    fn timer(&self) -> Option<(u64, u8)> {
        let runs = |node: &Node| node.is_alive && node.waits.is_none();
        let timers = self.nodes.iter().enumerate().filter(|(_, node)| runs(node));
        timers.filter_map(|(slot, node)| Some((node.ring.next_timeout()?, slot as u8))).min()
    }

    fn next_ns(&self) -> Option<u64> {
        let frame_ns = self.wire.keys().next().map(|(at_ns, _)| *at_ns);
        frame_ns.into_iter().chain(self.timer().map(|(at_ns, _)| at_ns)).min()
    }

    /// The next thing that happens: a frame arrives, or a timer runs out.
    fn step(&mut self) {
        let Some(next_ns) = self.next_ns() else { return };
        self.now_ns = self.now_ns.max(next_ns);
        if let Some(entry) = self.wire.first_entry()
            && entry.key().0 <= self.now_ns
        {
            let OnItsWay { from, to, bytes } = entry.remove();
            let node = &mut self.nodes[usize::from(to)];
            if !node.is_alive {
                return;
            }
            match &mut node.waits {
                Some(waits) => waits.push((from, bytes)),
                None => self.give(to, Input::Frame { from, bytes }),
            }
        } else if let Some((_, slot)) = self.timer() {
            self.give(slot, Input::Timeout);
        }
    }

    fn give(&mut self, slot: u8, input: Input) {
        let now_ns = self.now_ns;
        self.nodes[usize::from(slot)].ring.handle(input, now_ns);
        self.drain(slot);
    }

    fn drain(&mut self, slot: u8) {
        while let Some(output) = self.nodes[usize::from(slot)].ring.poll_output() {
            match output {
                Output::Send { to, bytes } => self.send(slot, to, &bytes),
                Output::Deliver { from, bytes } => match &mut self.nodes[usize::from(slot)].groups {
                    Some(groups) => groups.delivered(from, bytes),
                    None => {
                        let name = &self.names[usize::from(from)];
                        let verb = [format!("delivers {name}'s"), format!("deliver {name}'s")];
                        self.told(slot, Told { verb, what: message(&bytes) });
                    }
                },
                Output::Transitional { members } => {
                    if let Some(groups) = &mut self.nodes[usize::from(slot)].groups {
                        groups.transitional(members);
                    }
                    let text = format!("transitional configuration {}", set(&self.names, members));
                    self.say(slot, text);
                }
                Output::Regular { view } => {
                    if let Some(groups) = &mut self.nodes[usize::from(slot)].groups {
                        groups.regular(view.members);
                    }
                    let members = set(&self.names, view.members);
                    let text = format!("operational: regular configuration {members}, ring {}", view.epoch);
                    self.say(slot, text);
                }
                Output::Flush => {}
                Output::Lost { view } => {
                    let text = format!("the token of ring {} is lost", view.epoch);
                    self.say(slot, text);
                }
            }
            self.drain_groups(slot);
        }
        let node = &mut self.nodes[usize::from(slot)];
        let state = node.ring.state();
        if std::mem::replace(&mut node.state, state) != state && state != "operational" {
            self.say(slot, state.to_owned());
        }
    }

    fn drain_groups(&mut self, slot: u8) {
        let mut outputs = VecDeque::new();
        if let Some(groups) = &mut self.nodes[usize::from(slot)].groups {
            outputs.extend(std::iter::from_fn(|| groups.poll_output()));
        }
        let member = |names: &[String], member: &Member| names[usize::from(member.slot)].clone();
        for output in outputs {
            let text = match output {
                cpg::Output::Synced => continue,
                cpg::Output::First { bytes } => {
                    self.nodes[usize::from(slot)].ring.submit_first(bytes);
                    continue;
                }
                cpg::Output::Configuration { group, members, left, joined } => {
                    let all: Vec<String> = members.iter().map(|one| member(&self.names, one)).collect();
                    let change = |what: &str, changes: &[(Member, cpg::Reason)]| {
                        let each = changes.iter().map(|(one, why)| {
                            format!(", {} {what} ({})", member(&self.names, one), why.name())
                        });
                        each.collect::<String>()
                    };
                    let (left, joined) = (change("left", &left), change("joined", &joined));
                    format!("group {group}: {{{}}}{left}{joined}", all.join(","))
                }
                cpg::Output::Message { group, from, bytes, .. } => {
                    format!("group {group}: {}'s {}", member(&self.names, &from), message(&bytes))
                }
            };
            self.say(slot, text);
        }
    }

    fn say(&mut self, slot: u8, text: String) {
        self.told(slot, Told { verb: [text.clone(), text], what: String::new() });
    }

    fn told(&mut self, slot: u8, told: Told) {
        self.trace.told(self.now_ns, &self.names[usize::from(slot)], told);
    }

    fn send(&mut self, from: u8, to: u64, bytes: &Bytes) {
        let mut lost = 0;
        for to in (0..self.nodes.len() as u8).filter(|slot| to >> slot & 1 == 1) {
            let loss = self.losses.iter().position(|loss| *loss == (kind(bytes).to_owned(), from, to));
            if self.deaf[usize::from(from)] >> to & 1 == 1 || loss.is_some() {
                loss.map(|at| self.losses.remove(at));
                lost |= 1 << to;
                continue;
            }
            self.number += 1;
            let frame = OnItsWay { from, to, bytes: bytes.clone() };
            self.wire.insert((self.now_ns + FRAME_NS, self.number), frame);
        }
        let mut text = frames::text(&self.names, bytes);
        let name = self.names[usize::from(from)].clone();
        if to.count_ones() == 1 && kind(bytes) != "packet" {
            let target = self.names[to.trailing_zeros() as usize].clone();
            let is_again = self.sent.insert(from, bytes.clone()).as_ref() == Some(bytes);
            self.rests = lost == 0;
            if lost != 0 {
                text += ", lost";
            }
            if is_again {
                self.trace.again(self.now_ns, [&name, &target], &text);
            } else {
                self.trace.token(self.now_ns, [&name, &target], &text);
            }
        } else {
            if lost != 0 {
                text += &format!(", lost on the way to {}", set(&self.names, lost));
            }
            self.trace.line(self.now_ns, &name, &text);
        }
    }
}
