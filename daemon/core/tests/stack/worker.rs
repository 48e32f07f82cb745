//! The thread of failover, as `daemon/src/failover/worker.rs` has it: news, what agents report, what is due, and what the
//! machine makes of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::lease::{GENERATION, Words as _};
use ringbeat_common::view::View;
use ringbeat_core::failover::{Act, Config, Ended, Failover, Input, Key, Output, Peer, Version, known_as};
use ringbeat_core::fencing::{Answer, Fencer, Step};
use ringbeat_core::policy::desired::{Fence, Kind, Moment, Resource};
use ringbeat_core::policy::plan::Task;
use ringbeat_core::quorum::Voters;
use ringbeat_core::state::{self, Entry};

use crate::agents::Process;
use crate::desk::{Asked, Said};
use crate::machine::Gate;
use crate::plan::{Fault, MS};
use crate::upper::Thread;
use crate::world::World;

/// What the calendar shows at the beginning.
const NOW: Moment = Moment(1_797_499_800);
/// A daemon that has ended itself is started again after so long, at the most.
const RESTART_MS: u64 = 600;

/// What comes in from the other threads.
#[derive(Clone, Debug)]
pub(crate) enum News {
    Regular {
        view: View,
        quorate: bool,
        is_silent: bool,
    },
    Quorum {
        quorate: bool,
    },
    Transitional,
    Deliver {
        from: u8,
        bytes: Bytes,
    },
    Committed(Arc<Entry>),
    MayBegin {
        id: u64,
        may: bool,
    },
    Watchdog {
        is_armed: bool,
    },
    Leaving,
    /// Somebody wants something.
    Asked(Input),
    /// Somebody says that a node is off.
    Vouched {
        slot: u8,
    },
}

/// What came of an order: of an agent's, or of one that the main loop had.
#[derive(Clone, Debug)]
pub(crate) enum Report {
    Ended {
        id: u64,
        ended: Ended,
    },
    /// What was left running was looked at.
    Looked {
        key: Key,
        ended: Ended,
    },
    /// The gate of services is open, in this view.
    Open {
        view: View,
    },
    Switched {
        order: u64,
        answer: Answer,
    },
}

pub(crate) struct Worker {
    pub(crate) machine: Failover,
    pub(crate) acts: BTreeMap<u64, Act>,
    pub(crate) news: VecDeque<News>,
    pub(crate) reports: VecDeque<Report>,
    fencer: Fencer,
    /// What runs here, or may, and is kept single by fencing alone.
    dangerous: BTreeSet<Key>,
    /// Whether something here needs fencing, as the main loop was last told.
    told_need: Option<(bool, u64)>,
    /// All was looked for that may have run here before this daemon.
    is_searched: bool,
    watchdog_ms: u64,
    /// The ring's, as the last regular configuration had it.
    view: View,
    /// What was found running at the start, until there is a desired state.
    left: Vec<Key>,
    messages: Vec<(Bytes, bool)>,
}

impl Worker {
    fn needs_fencing(&self) -> bool {
        !self.is_searched || !self.dangerous.is_empty() || self.machine.needs_fencing()
    }
}

impl World {
    pub(crate) fn worker(&self, slot: u8) -> Worker {
        let peer = |slot: u8| Peer {
            name: format!("n{slot}"),
            votes: self.plan.votes[usize::from(slot)].into(),
            is_witness: self.upper.story.witness == Some(slot),
        };
        let peers: BTreeMap<u8, Peer> = (0..self.plan.nodes).map(|slot| (slot, peer(slot))).collect();
        let names = peers.iter().map(|(slot, peer)| (*slot, peer.name.clone())).collect();
        let voters = Voters::new((0..self.plan.nodes).zip(self.plan.votes.iter().copied()));
        let is_pair = self.plan.rule().is_pair(&voters);
        let entries_max =
            (self.upper.story.witness == Some(slot)).then_some(self.upper.story.witness_entries_max);
        let config = Config { own: slot, peers, actions_max: 4, is_pair, entries_max };
        Worker {
            machine: Failover::mutated(config, self.mutation),
            acts: BTreeMap::new(),
            news: VecDeque::new(),
            reports: VecDeque::new(),
            fencer: Fencer::new(names, 1 << 62),
            dangerous: BTreeSet::new(),
            told_need: None,
            is_searched: false,
            watchdog_ms: 0,
            view: View::NONE,
            left: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// What a daemon before this one has left running is said before the first view. Its addresses go on with those that they were
    /// handed over to, if the disk says what they are; all others are taken off.
    pub(crate) fn finds_left(&mut self, slot: u8) {
        let now_ns = self.local_ns(slot);
        let inherited = self.inherit(slot);
        let machine = &mut self.upper.machines[usize::from(slot)];
        let is_gated = |key: &Key| machine.gate(key) == Gate::Leased;
        let left: Vec<(Key, bool)> = machine.left().map(|key| (key.clone(), is_gated(key))).collect();
        let starts = machine.starts.clone();
        for (key, held, _) in &inherited {
            machine.take_over(key, *held);
        }
        self.count_doubles();
        let worker = &mut self.part_of(slot).worker;
        worker.machine.handle(Input::Calendar { now: NOW }, now_ns);
        for (key, is_gated) in &left {
            let (definition, is_finished) = starts.get(key).cloned().unzip();
            worker.machine.handle(
                Input::Left {
                    key: key.clone(),
                    is_gated: *is_gated,
                    definition,
                    is_unfinished: is_finished == Some(false),
                },
                now_ns,
            );
        }
        worker.left = left.into_iter().map(|(key, _)| key).collect();
        for (key, (_, gate), definition) in inherited {
            let is_gated = gate == Gate::Leased;
            if !is_gated {
                worker.dangerous.insert(key.clone());
            }
            worker.machine.handle(
                Input::Left { key, is_gated, definition: Some(definition), is_unfinished: false },
                now_ns,
            );
        }
        if !worker.dangerous.is_empty() {
            // Here the watchdog stays in the hands of the main loop, which must not disarm it.
            self.tell_watchdog(slot);
        }
    }

    /// Takes the addresses off; gives those that were handed over, each by the name that the disk has for it.
    fn inherit(&mut self, slot: u8) -> Vec<(Key, (Process, Gate), Arc<Resource>)> {
        // A daemon that goes on for no other has shut the table.
        let goes_on = self.nodes[usize::from(slot)].kernel.table.load(GENERATION) != 0;
        let machine = &mut self.upper.machines[usize::from(slot)];
        let held = machine.take_addresses();
        let entries = machine.record.history.entries().iter().rev().filter(|_| goes_on);
        let wanted: Vec<_> =
            entries.filter_map(|entry| self.upper.story.value(&entry.change.value)).collect();
        let found = held.into_iter().filter_map(|(process, gate)| {
            let is_it = |it: &&Resource| it.address() == process.address;
            let definition =
                known_as(wanted.iter().map(|wanted| wanted.resources.iter().find(is_it).cloned()))?;
            let key = Key { resource: definition.name.clone(), copy: None };
            Some((key, (process, gate), Arc::new(definition)))
        });
        found.collect()
    }

    pub(crate) fn news(&mut self, slot: u8, news: News) {
        self.part_of(slot).worker.news.push_back(news);
        self.wake(slot, Thread::Failover);
    }

    pub(crate) fn report(&mut self, slot: u8, report: Report) {
        self.part_of(slot).worker.reports.push_back(report);
        self.wake(slot, Thread::Failover);
    }

    /// One round of the thread. It may be the daemon's last.
    pub(crate) fn works(&mut self, slot: u8) {
        let session = self.nodes[usize::from(slot)].session;
        while let Some(news) = self.part_of(slot).worker.news.pop_front() {
            self.take(slot, news);
            if !self.is_present(slot, session) {
                return;
            }
        }
        while let Some(report) = self.part_of(slot).worker.reports.pop_front() {
            self.take_report(slot, report);
            if !self.is_present(slot, session) {
                return;
            }
        }
        let now_ns = self.local_ns(slot);
        if self.part_of(slot).worker.machine.next_timeout().is_some_and(|at| at <= now_ns) {
            self.give(slot, Input::Timeout);
        }
        self.look_at_fences(slot);
        if !self.is_present(slot, session) {
            return;
        }
        let node = &self.nodes[usize::from(slot)];
        let worker = &node.part.worker;
        let next = [worker.machine.next_timeout(), worker.fencer.next_timeout()].into_iter().flatten().min();
        if let Some(at_ns) = next {
            let at_ns = node.clock.true_at(at_ns).max(self.now_ns + 1);
            self.wake_at(slot, Thread::Failover, at_ns);
        }
    }

    fn take(&mut self, slot: u8, news: News) {
        match news {
            News::Regular { view, quorate, is_silent } => {
                self.part_of(slot).worker.view = view;
                self.give(slot, Input::Silent { is_silent });
                let now_ns = self.local_ns(slot);
                for (target, begins) in self.part_of(slot).worker.fencer.enter(view, now_ns) {
                    self.give(slot, Input::Delayed { slot: target, begins });
                }
                self.give(slot, Input::Regular { view, quorate });
            }
            News::Quorum { quorate } => self.give(slot, Input::Quorum { quorate }),
            News::Transitional => self.give(slot, Input::Transitional),
            News::Deliver { from, bytes } => self.give(slot, Input::Deliver { from, bytes }),
            News::Committed(entry) => self.committed(slot, &entry),
            News::MayBegin { id, may: true } => self.order(slot, id),
            News::MayBegin { id, may: false } => {
                self.upper.met.refused += 1;
                self.ended(slot, id, Ended::Cancelled);
            }
            News::Watchdog { is_armed } => self.give(slot, Input::Watchdog { is_armed }),
            News::Leaving => self.give(slot, Input::Leaving),
            News::Asked(input) => self.give(slot, input),
            News::Vouched { slot: target } => {
                let worker = &mut self.part_of(slot).worker;
                if !worker.view.has(target) {
                    worker.fencer.vouch(target, worker.view);
                    self.give(slot, Input::Fence { slot: target, reason: "somebody's word".to_owned() });
                }
            }
        }
    }

    fn take_report(&mut self, slot: u8, report: Report) {
        match report {
            Report::Ended { id, ended } => self.ended(slot, id, ended),
            Report::Looked { key, ended } => {
                self.give(slot, Input::Changed { key, ended, reason: "it was left running".to_owned() });
            }
            // In another view it may be shut again.
            Report::Open { view } if view == self.part_of(slot).worker.view => {
                self.give(slot, Input::Silent { is_silent: false });
            }
            Report::Open { .. } => {}
            Report::Switched { order, answer } => {
                let now_ns = self.local_ns(slot);
                self.part_of(slot).worker.fencer.answered(order, answer, now_ns);
            }
        }
    }

    /// Hands the machine an input, and carries out what it says.
    pub(crate) fn give(&mut self, slot: u8, input: Input) {
        let (now_ns, session) = (self.local_ns(slot), self.nodes[usize::from(slot)].session);
        if !self.is_present(slot, session) {
            return;
        }
        self.part_of(slot).worker.machine.handle(input, now_ns);
        let worker = &mut self.part_of(slot).worker;
        worker.is_searched |= worker.machine.is_searched();
        if worker
            .told_need
            .is_some_and(|told| told != (worker.needs_fencing(), worker.machine.watchdog_extension_ms()))
        {
            self.tell_watchdog(slot);
        }
        while let Some(output) = self.part_of(slot).worker.machine.poll_output() {
            match output {
                Output::Submit { bytes, safe } => self.part_of(slot).worker.messages.push((bytes, safe)),
                Output::Act(act) => self.begin_act(slot, act),
                Output::Cancel { id } => {
                    self.part_of(slot).worker.acts.remove(&id);
                }
                Output::Fence { slot: target, reason, .. } if target == slot => {
                    self.note(|| format!("{slot} ends itself: {reason}"));
                    self.upper.met.ended_itself += 1;
                    let lasts_ns = self.dice.within(20, RESTART_MS) * MS;
                    return self.befall(lasts_ns, Fault::Kill(slot));
                }
                Output::Fence { slot: target, is_preferred, reason } => {
                    self.note(|| format!("{slot} is to fence {target}: {reason}"));
                    let worker = &mut self.part_of(slot).worker;
                    worker.fencer.fence(target, worker.view, is_preferred, now_ns);
                }
                Output::Open { view } => self.ask_main(slot, Said::Open { view }),
                Output::Renew { view } => self.ask_main(slot, Said::Renew { view }),
                Output::Starve { .. } => self.ask_main(slot, Said::Starve),
                Output::Unwatched => self.ask_main(slot, Said::Unwatched),
                Output::Released => self.ask_main(slot, Said::Released),
                // The desired states are written before the history begins; `tests/failover` writes down what is remembered.
                Output::Remember(_) => {}
                Output::Told(told) => self.note(|| format!("{slot} {told:?}")),
            }
            if !self.is_present(slot, session) {
                return;
            }
        }
        let part = self.part_of(slot);
        if !part.worker.messages.is_empty() {
            part.outbox.append(&mut part.worker.messages);
            self.wake(slot, Thread::Ring);
        }
    }

    /// The value is the number of a desired state: how it is read has its own tests.
    fn committed(&mut self, slot: u8, entry: &Entry) {
        let version = Version { view: entry.version.view, index: entry.version.index };
        let Some(value) = self.upper.story.value(&entry.change.value).cloned() else { return };
        // A witness reads none.
        let value = if self.upper.story.witness == Some(slot) { Arc::default() } else { value };
        let worker = &mut self.part_of(slot).worker;
        worker.fencer.configure(Arc::clone(&value));
        worker.watchdog_ms = value.cluster.stonith_watchdog_timeout_ms;
        self.tell_watchdog(slot);
        self.give(slot, Input::Desired { version, value: Arc::clone(&value) });
        self.take_left(slot);
    }

    /// What was left running is looked at, and what is not configured any more is ended.
    fn take_left(&mut self, slot: u8) {
        for key in std::mem::take(&mut self.part_of(slot).worker.left) {
            let worker = &mut self.part_of(slot).worker;
            let Some((resource, _)) = worker.machine.definition(&key.resource) else {
                if !self.upper.machines[usize::from(slot)].starts.contains_key(&key) {
                    self.look_at_left(slot, key, true);
                }
                continue;
            };
            if resource.kind == Some(Kind::Service) {
                self.look_at_left(slot, key, false);
            }
        }
        self.tell_watchdog(slot);
    }

    /// Something to do with a resource. What brings something up is asked for first.
    fn begin_act(&mut self, slot: u8, act: Act) {
        let (id, view, is_leased) = (act.id, act.view, act.fence == Fence::Lease);
        let is_looked_at = act.resource.kind == Some(Kind::Address) && is_leased;
        let brings = matches!(act.task, Task::Start | Task::MigrateTo | Task::MigrateFrom | Task::Promote)
            && !is_looked_at;
        let worker = &mut self.part_of(slot).worker;
        if brings && act.fence == Fence::Required && worker.dangerous.insert(act.key.clone()) {
            self.tell_watchdog(slot);
        }
        self.part_of(slot).worker.acts.insert(id, act);
        if brings {
            self.ask_main(slot, Said::MayBegin { id, view, is_leased });
        } else {
            self.order(slot, id);
        }
    }

    fn order(&mut self, slot: u8, id: u64) {
        let Some(act) = self.part_of(slot).worker.acts.get(&id).cloned() else { return };
        if act.resource.kind == Some(Kind::Address) {
            self.ask_main(slot, Said::Address(Asked { act: Box::new(act) }));
        } else {
            self.upper.machines[usize::from(slot)].note_start(&act, None);
            self.act(slot, act);
        }
    }

    /// An act has come to its end; a monitor with an interval has something to tell.
    pub(crate) fn ended(&mut self, slot: u8, id: u64, ended: Ended) {
        let worker = &mut self.part_of(slot).worker;
        let key = worker.acts.get(&id).map(|act| act.key.clone());
        let goes_on = |act: &Act| matches!(act.task, Task::Monitor(_)) && ended != Ended::Cancelled;
        if !worker.acts.get(&id).is_some_and(goes_on)
            && let Some(act) = worker.acts.remove(&id)
        {
            self.note(|| format!("{slot} has done {} {}: {ended:?}", act.task, act.key.resource));
            self.upper.machines[usize::from(slot)].note_start(&act, Some(ended));
            self.note_danger(slot, &act, ended);
        }
        self.give(slot, Input::Outcome { id, ended, reason: "as the dice would have it".to_owned() });
        if let Some(key) = key.filter(|key| !self.part_of(slot).worker.machine.may_run(key)) {
            self.upper.machines[usize::from(slot)].starts.remove(&key);
            if self.part_of(slot).worker.dangerous.remove(&key) {
                self.tell_watchdog(slot);
            }
        }
    }

    /// Keeps account of what only fencing keeps single: the watchdog is for that.
    fn note_danger(&mut self, slot: u8, act: &Act, ended: Ended) {
        let dangerous = &mut self.part_of(slot).worker.dangerous;
        let is_up = matches!(ended, Ended::Well | Ended::Promoted | Ended::Failed);
        let changed = match act.task {
            Task::Stop => matches!(ended, Ended::Well | Ended::Stopped) && dangerous.remove(&act.key),
            _ if act.fence != Fence::Required => false,
            Task::Start | Task::MigrateFrom if matches!(ended, Ended::Unable | Ended::Cancelled) => {
                dangerous.remove(&act.key)
            }
            Task::Probe if ended == Ended::Stopped => dangerous.remove(&act.key),
            Task::Probe if is_up => dangerous.insert(act.key.clone()),
            _ => false,
        };
        if changed {
            self.tell_watchdog(slot);
        }
    }

    fn tell_watchdog(&mut self, slot: u8) {
        let worker = &mut self.part_of(slot).worker;
        let needs_fencing = worker.needs_fencing();
        worker.told_need = Some((needs_fencing, worker.machine.watchdog_extension_ms()));
        let extension_ms = worker.machine.watchdog_extension_ms();
        let said = Said::Watchdog { wanted_ms: worker.watchdog_ms, extension_ms, needs_fencing };
        self.ask_main(slot, said);
    }

    fn look_at_fences(&mut self, slot: u8) {
        let (now_ns, session) = (self.local_ns(slot), self.nodes[usize::from(slot)].session);
        while self.is_present(slot, session)
            && let Some(step) = self.part_of(slot).worker.fencer.poll(now_ns)
        {
            match step {
                Step::Order { order, act, target, .. } => self.switch(slot, order, act, target),
                Step::CallOff { .. } => {}
                Step::Ended { slot: target, began, is_dead } => {
                    if is_dead {
                        self.upper.met.fenced += 1;
                        self.state(slot, state::Input::Fenced { slot: target, view: began });
                        self.wake(slot, Thread::Ring);
                    }
                    let reason = "the device".to_owned();
                    self.give(slot, Input::Fenced { slot: target, began: Some(began), is_dead, reason });
                }
            }
        }
    }
}
