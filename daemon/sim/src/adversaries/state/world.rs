//! One history: replicas, their disks, and an adversary who picks views, steps and faults.
//!
//! The adversary keeps to what views and rings promise, and to nothing else. A life announces rising views; a ring
//! begins once the present lives of all its members have announced it last; `rings.rs` says what is delivered. Who is
//! in a view need not make sense.

mod faults;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::mutation::Mutation;
use ringbeat_cluster::state::{
    Change, Config, Input, Origin, Outcome, Output, Place, Record, Replica, Short, Standing,
};
use ringbeat_common::view::View;

use self::faults::Fence;
use crate::adversaries::state::log::{Answer, Commit, Log};
use crate::adversaries::state::plan::Plan;
use crate::adversaries::state::rings::{End, NODES, Posted, Ring};
use crate::exemptions::Exemption;
use crate::splitmix::SplitMix;

/// Steps in which all must be quiet, once nothing goes wrong.
const CALM_STEPS: u32 = 200_000;
/// Views that are on their way.
const WISHES_MAX: usize = 4;

/// What outlives a node.
#[derive(Debug, Default)]
struct Disk {
    /// Another one stands in its place after a loss.
    number: u32,
    record: Record,
    writing: Option<Record>,
    /// Epochs are reserved above this.
    announced: View,
}

struct Node {
    life: u64,
    /// None while it is down.
    replica: Option<Replica>,
    disk: Disk,
    electorate: Electorate,
    announced: View,
    /// The ring of the regular configuration that it was told last.
    ring: Option<usize>,
    /// The one that has formed since, and how that one ends.
    next: Option<(usize, End)>,
    is_frozen: bool,
    /// Messages that wait for the token.
    queue: VecDeque<(Bytes, bool)>,
}

/// A view that somebody has thought of.
struct Wish {
    view: View,
    announced: u64,
}

/// What a series has met.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) rings: u64,
    pub(crate) committed: u64,
    pub(crate) stale: u64,
    pub(crate) crashes: u64,
    pub(crate) empty: u64,
    pub(crate) electorates: u64,
    pub(crate) fenced: u64,
    pub(crate) alone: u64,
    pub(crate) refused: u64,
    pub(crate) strangers: u64,
}

impl Tally {
    const fn all(&mut self) -> [&mut u64; 10] {
        let Self { rings, committed, stale, crashes, empty, electorates, fenced, alone, refused, strangers } =
            self;
        [rings, committed, stale, crashes, empty, electorates, fenced, alone, refused, strangers]
    }

    pub(crate) fn add(&mut self, mut other: Self) {
        self.all().into_iter().zip(other.all()).for_each(|(sum, more)| *sum += *more);
    }

    /// Whether it has met everything.
    pub(crate) fn has_all(&mut self) -> bool {
        self.all().into_iter().all(|met| *met > 0)
    }
}

/// The history.
pub(crate) struct World {
    plan: Plan,
    mutation: Mutation,
    dice: SplitMix,
    nodes: Vec<Node>,
    rings: Vec<Ring>,
    wishes: Vec<Wish>,
    fences: Vec<Fence>,
    electorate: Electorate,
    /// The last one in which stores had a vote, and how far they had come.
    founded: (Place, Electorate),
    /// The one before the present one.
    former: Electorate,
    lives: u64,
    number: u64,
    is_calm: bool,
    pub(crate) log: Log,
    pub(crate) tally: Tally,
    pub(crate) trace: Option<Vec<String>>,
}

impl World {
    pub(crate) fn new(plan: Plan, mutation: Mutation, dice: SplitMix, is_loud: bool) -> Self {
        let electorate = Electorate::new(plan.votes.iter().copied());
        let mut world = Self {
            trace: is_loud.then(|| vec![format!("{plan:?}")]),
            plan,
            mutation,
            dice,
            nodes: Vec::new(),
            rings: Vec::new(),
            wishes: Vec::new(),
            fences: Vec::new(),
            electorate: electorate.clone(),
            founded: (Place::NONE, Electorate::default()),
            former: Electorate::default(),
            lives: 0,
            number: 0,
            is_calm: false,
            log: Log::default(),
            tally: Tally::default(),
        };
        for _ in 0..NODES {
            world.nodes.push(Node {
                life: 0,
                replica: None,
                disk: Disk::default(),
                electorate: electorate.clone(),
                announced: View::NONE,
                ring: None,
                next: None,
                is_frozen: true,
                queue: VecDeque::new(),
            });
        }
        if let Some(slot) = world.plan.stranger {
            world.estrange(slot);
        }
        world
    }

    fn say(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.trace.is_some() {
            let line = text(self);
            self.trace.iter_mut().for_each(|trace| trace.push(line.clone()));
        }
    }

    fn voters(&self) -> Vec<u8> {
        self.electorate.votes().iter().map(|(slot, _)| *slot).collect()
    }

    fn is_up(&self, slot: u8) -> bool {
        self.nodes[usize::from(slot)].replica.is_some()
    }

    /// Runs it.
    pub(crate) fn run(&mut self) {
        self.voters().into_iter().for_each(|slot| self.start(slot));
        self.wish(true);
        for _ in 0..self.plan.steps {
            self.step();
        }
        self.calm_down();
    }

    fn step(&mut self) {
        let chance = self.dice.within(0, 1000);
        let mut least = 0;
        let mut is = |permille: u64| {
            least += permille;
            (least - permille..least).contains(&chance)
        };
        if is(self.plan.views) {
            let is_whole = self.dice.permille(self.plan.whole);
            self.wish(is_whole);
        } else if is(self.plan.crashes) {
            let slot = self.dice.index(NODES) as u8;
            self.crash(slot);
        } else if is(self.plan.restarts) {
            let slot = self.dice.index(NODES) as u8;
            if !self.is_up(slot)
                && self.nodes[usize::from(slot)].electorate.votes().iter().any(|(of, _)| *of == slot)
            {
                self.start(slot);
            }
        } else if is(self.plan.changes) {
            let slot = self.dice.index(NODES) as u8;
            self.propose(slot);
        } else if self.dice.within(0, 10_000) < self.plan.electorates {
            self.change_electorate();
        } else if self.dice.within(0, 10_000) < self.plan.fences {
            self.fence();
        } else {
            self.announce();
            let slot = self.dice.index(NODES) as u8;
            for _ in 0..self.dice.within(1, 12) {
                self.work(slot);
            }
        }
    }

    /// A node comes up with what its disk has.
    fn start(&mut self, slot: u8) {
        self.lives += 1;
        let (life, piece, mutation) = (self.lives, self.plan.piece, self.mutation);
        let node = &mut self.nodes[usize::from(slot)];
        let mut config = Config { piece, ..Config::new(slot, life, node.electorate.clone()) };
        if life % 4 == 0 {
            // Like a witness with long changes.
            config.history_bytes = 0;
        }
        node.life = life;
        node.replica = Some(Replica::mutated(config, node.disk.record.clone(), mutation));
        node.announced = node.disk.announced;
        (node.ring, node.next, node.is_frozen) = (None, None, true);
        node.queue.clear();
        self.say(|world| format!("{slot} starts life {life} with {:?}", world.disk(slot)));
    }

    fn disk(&self, slot: u8) -> String {
        let Record { place, electorate, has_vote, is_sole, history, .. } =
            &self.nodes[usize::from(slot)].disk.record;
        let (votes, version) = (electorate.votes(), history.version());
        format!(
            "{} {} in {votes:?}, vote {has_vote}, sole {is_sole}, has {}",
            name(&place.view),
            place.index,
            id(version)
        )
    }

    /// Some nodes are to be in a view.
    fn wish(&mut self, is_whole: bool) {
        let up: Vec<u8> = (0..NODES as u8).filter(|slot| self.is_up(*slot)).collect();
        if up.is_empty() {
            return;
        }
        let first = up[self.dice.index(up.len())];
        let electorate = &self.nodes[usize::from(first)].electorate;
        let fits = |slot: &u8| self.nodes[usize::from(*slot)].electorate == *electorate;
        let others: Vec<u8> = up.iter().copied().filter(fits).collect();
        let some = self.dice.within(100, 900);
        let mut members = 1u64 << first;
        for slot in others {
            if is_whole || self.dice.permille(some) {
                members |= 1 << slot;
            }
        }
        let announced = bits(members).map(|slot| self.nodes[usize::from(slot)].announced.epoch).max();
        let epoch = announced.unwrap_or(0) + self.dice.within(1, 4);
        let view = View::new(epoch, first, members, 5, 1);
        if self.wishes.len() >= WISHES_MAX {
            self.wishes.remove(0);
        }
        self.wishes.push(Wish { view, announced: 0 });
    }

    /// One node announces one of the views. The last one brings it about, if it is the last for all of them.
    fn announce(&mut self) {
        if self.wishes.is_empty() {
            return;
        }
        let at = self.dice.index(self.wishes.len());
        let Wish { view, announced } = self.wishes[at];
        let missing: Vec<u8> = bits(view.members & !announced).collect();
        let Some(slot) = missing.get(self.dice.index(missing.len().max(1))).copied() else { return };
        let node = &mut self.nodes[usize::from(slot)];
        if node.replica.is_none() || node.announced >= view {
            return;
        }
        (node.announced, node.disk.announced) = (view, view);
        (node.is_frozen, node.next) = (true, None);
        self.wishes[at].announced |= 1 << slot;
        let is_last = |slot: u8| self.nodes[usize::from(slot)].announced == view;
        if self.wishes[at].announced == view.members && bits(view.members).all(is_last) {
            self.wishes.remove(at);
            // The electorate may have changed since the wish. A real node joins no view of another configuration.
            let electorate = |slot: u8| &self.nodes[usize::from(slot)].electorate;
            if bits(view.members).all(|other| electorate(other) == electorate(slot)) {
                self.form(view);
            }
        }
    }

    /// A ring forms; its members come into it one after the other, or not at all.
    fn form(&mut self, view: View) {
        self.tally.rings += 1;
        self.say(|_| format!("{} forms", name(&view)));
        let next = self.rings.len();
        self.rings.push(Ring::new(view));
        let mut groups: BTreeMap<Option<usize>, Vec<u8>> = BTreeMap::new();
        for slot in bits(view.members) {
            groups.entry(self.nodes[usize::from(slot)].ring).or_default().push(slot);
        }
        for (ring, together) in groups {
            let end = match ring {
                Some(ring) => self.rings[ring].end(&together, &mut self.dice),
                None => End::default(),
            };
            for slot in together {
                self.nodes[usize::from(slot)].next = Some((next, end.clone()));
            }
        }
    }

    /// What is left of the old ring, and the new configuration. A node may die at any point of it.
    fn enter(&mut self, slot: u8) {
        let node = &mut self.nodes[usize::from(slot)];
        let Some((next, end)) = node.next.take() else { return };
        let mut inputs = Vec::new();
        if let Some(ring) = node.ring {
            let from = self.rings[ring].delivered[usize::from(slot)];
            let deliver = |posted: &Posted| Input::Deliver { from: posted.from, bytes: posted.bytes.clone() };
            inputs.extend(self.rings[ring].order[from..end.regular.max(from)].iter().map(deliver));
            inputs.push(Input::Transitional);
            inputs.extend(self.rings[ring].order[end.regular.max(from)..end.all].iter().map(deliver));
            inputs.extend(end.behind.iter().map(|at| deliver(&self.rings[ring].order[*at])));
            self.rings[ring].delivered[usize::from(slot)] = end.all;
        }
        inputs.push(Input::Regular { view: self.rings[next].view });
        (node.ring, node.is_frozen) = (Some(next), false);
        self.say(|world| format!("{slot} comes into {}", name(&world.rings[next].view)));
        let dies = !self.is_calm && self.dice.permille(self.plan.crashes);
        let until = if dies { self.dice.index(inputs.len()) } else { inputs.len() };
        inputs.truncate(until);
        inputs.into_iter().for_each(|input| self.give(slot, input));
        if dies {
            self.crash(slot);
        }
    }

    /// A node does one of the things that it can do. Whether there was any.
    fn work(&mut self, slot: u8) -> bool {
        let at = usize::from(slot);
        if !self.is_up(slot) {
            return false;
        }
        let (is_slow, kind) = (!self.dice.permille(self.plan.disks[at]), self.dice.within(0, 5));
        if kind == 0 && self.nodes[at].disk.writing.is_some() && (!is_slow || self.is_calm) {
            if let Some(record) = self.nodes[at].disk.writing.take() {
                self.written(slot, record);
                self.give(slot, Input::Stored);
            }
            return true;
        }
        if self.nodes[at].next.is_some() {
            if kind == 1 {
                self.enter(slot);
            }
            return true;
        }
        let Some(ring) = self.nodes[at].ring.filter(|_| !self.nodes[at].is_frozen) else { return false };
        let ring = &mut self.rings[ring];
        match kind {
            1 => {
                let posted = self.nodes[at].queue.pop_front();
                ring.order.extend(posted.map(|(bytes, safe)| Posted { from: slot, bytes, safe }));
            }
            2 => ring.received[at] = (ring.received[at] + 1).min(ring.order.len()),
            _ => {
                if let Some(Posted { from, bytes, .. }) = ring.next(slot) {
                    self.give(slot, Input::Deliver { from, bytes });
                }
            }
        }
        true
    }

    fn written(&mut self, slot: u8, record: Record) {
        let disk = &mut self.nodes[usize::from(slot)].disk;
        self.log.written(slot, disk.number, &record);
        if record.has_vote && record.place > self.founded.0 {
            self.founded = (record.place, record.electorate.clone());
        }
        disk.record = record;
    }

    /// Hands a replica an input, and carries out what it says.
    fn give(&mut self, slot: u8, input: Input) {
        let node = &mut self.nodes[usize::from(slot)];
        let Some(replica) = &mut node.replica else { return };
        let before = replica.record().place;
        replica.handle(input.clone());
        let place = replica.record().place;
        if place != before {
            // Not only at the next write: a node with a short history may write a later change first.
            self.log.taken(slot, replica.record());
        }
        if let Input::Deliver { bytes, .. } = input
            && place.view == before.view
            && place.index > before.index
            && self.rings.iter().rfind(|ring| ring.view == place.view).is_some_and(|it| it.some_lack(&bytes))
        {
            self.log.early.get_or_insert((slot, place));
        }
        self.drain(slot);
    }

    fn drain(&mut self, slot: u8) {
        let at = usize::from(slot);
        while let Some(output) = self.nodes[at].replica.as_mut().and_then(Replica::poll_output) {
            let (life, electorate) = (self.nodes[at].life, self.nodes[at].electorate.clone());
            match output {
                Output::Submit { bytes, safe } => self.nodes[at].queue.push_back((bytes, safe)),
                Output::Store(record) => {
                    self.log.taken(slot, &record);
                    self.tally.alone += u64::from(record.is_sole);
                    self.say(|_| {
                        format!(
                            "{slot} takes {} {}: {}",
                            name(&record.place.view),
                            record.place.index,
                            id(record.history.version())
                        )
                    });
                    let before = self.nodes[at].disk.writing.replace(record);
                    assert!(before.is_none(), "one write at a time");
                }
                Output::Committed { version } => {
                    let is_durable = self.log.is_durable(&electorate, version);
                    self.log.commits.push(Commit { slot, life, version, is_durable });
                    self.say(|_| format!("{slot} is told that {} is committed", id(version)));
                }
                Output::Answer { number, outcome } => {
                    let version =
                        if let Outcome::Committed { version } = outcome { version } else { Place::NONE };
                    let is_durable = self.log.is_durable(&electorate, version);
                    self.tally.committed += u64::from(version != Place::NONE);
                    self.tally.stale += u64::from(version == Place::NONE);
                    let origin = Origin { slot, life, number };
                    self.log.answers.push(Answer { origin, outcome, is_durable });
                    self.say(|_| format!("{slot} is told of its proposal {number}: {outcome:?}"));
                }
            }
        }
    }

    fn propose(&mut self, slot: u8) {
        self.number += 1;
        let (number, is_stale) = (self.number, self.dice.permille(self.plan.stale));
        let length = self.dice.within(0, self.plan.value) as usize;
        let Some(replica) = &mut self.nodes[usize::from(slot)].replica else { return };
        let history = &replica.record().history;
        let from = match history.entries() {
            [.., before, _] if is_stale => before.version,
            _ => history.version(),
        };
        let value = vec![number as u8; length].into();
        let change =
            Change { from, author: number.to_string(), time_ms: number, reason: String::new(), value };
        let taken = replica.propose(&change);
        self.drain(slot);
        self.say(|_| format!("{slot} proposes {number} from {}: {taken:?}", id(from)));
    }

    /// Nothing goes wrong any more: all are up, in one view, and a change comes about.
    fn calm_down(&mut self) {
        self.is_calm = true;
        self.say(|_| "nothing goes wrong any more".to_owned());
        self.wishes.clear();
        let voters = self.voters();
        for slot in voters.iter().copied().filter(|slot| !self.is_up(*slot)).collect::<Vec<_>>() {
            self.start(slot);
        }
        let members = voters.iter().fold(0u64, |set, slot| set | 1 << slot);
        let epoch = self.nodes.iter().map(|node| node.announced.epoch).max().unwrap_or(0) + 1;
        let view = View::new(epoch, voters[0], members, 5, 1);
        self.wishes.push(Wish { view, announced: 0 });
        while !self.wishes.is_empty() {
            self.announce();
        }
        self.log.stuck = self.settle(&voters);
        if self.log.stuck.is_some() || self.log.last.is_none() {
            return;
        }
        let answers = self.log.answers.len();
        self.plan.stale = 0;
        self.propose(voters[0]);
        self.log.stuck = self.settle(&voters);
        if self.log.answers.len() == answers {
            self.log.stuck.get_or_insert_with(|| "there is no answer to the last change".to_owned());
        }
    }

    /// All do what there is to do; what is wrong afterwards.
    fn settle(&mut self, voters: &[u8]) -> Option<String> {
        for _ in 0..CALM_STEPS {
            if self.is_quiet(voters) {
                break;
            }
            let slot = voters[self.dice.index(voters.len())];
            self.work(slot);
        }
        let replicas = || voters.iter().filter_map(|slot| self.nodes[usize::from(*slot)].replica.as_ref());
        let votes = |has: &dyn Fn(&Record) -> bool| -> u32 {
            let all = self.electorate.votes().iter();
            all.filter(|(slot, _)| has(&self.nodes[usize::from(*slot)].disk.record))
                .map(|it| u32::from(it.1))
                .sum()
        };
        let has_majority =
            2 * votes(&|it| it.has_vote && it.electorate == self.electorate) > votes(&|_| true);
        // After some losses, or when the nodes changed faster than the state, somebody has to decide.
        let may_refuse = !has_majority && (self.tally.empty > 0 || self.tally.electorates > 1);
        let is_short = |short: Short| replicas().all(|replica| replica.standing() == Standing::Short(short));
        if Exemption::ForeignStore
            .excuses(self.plan.stranger.is_some() && !has_majority && is_short(Short::Strangers))
        {
            self.tally.strangers += 1;
            return None;
        }
        if Exemption::LostStore.excuses(may_refuse && is_short(Short::Lost)) {
            self.tally.refused += 1;
            return None;
        }
        if let Some(replica) = replicas().find(|replica| replica.standing() != Standing::Settled) {
            return Some(format!("all are together, and it stands at {:?}", replica.standing()));
        }
        let committed = |replica: &Replica| replica.committed().map_or(Place::NONE, |entry| entry.version);
        let last = committed(replicas().next()?);
        if let Some(replica) = replicas()
            .find(|replica| committed(replica) != last || replica.record().history.version() != last)
        {
            return Some(format!("one knows of {last:?}, another one of {:?}", committed(replica)));
        }
        self.log.last = Some(last);
        None
    }

    fn is_quiet(&self, voters: &[u8]) -> bool {
        voters.iter().all(|slot| {
            let node = &self.nodes[usize::from(*slot)];
            let has_all = node.ring.is_some_and(|ring| {
                self.rings[ring].delivered[usize::from(*slot)] == self.rings[ring].order.len()
            });
            has_all && node.next.is_none() && node.queue.is_empty() && node.disk.writing.is_none()
        })
    }
}

fn bits(set: u64) -> impl Iterator<Item = u8> {
    (0..64u8).filter(move |slot| set >> slot & 1 == 1)
}

fn name(view: &View) -> String {
    let members: Vec<_> = bits(view.members).map(|slot| slot.to_string()).collect();
    format!("view {} of {}", view.epoch, members.join(" "))
}

fn id(version: Place) -> String {
    format!("{}/{}.{}", version.view.epoch, version.view.proposer(), version.index)
}
