//! The coordinator: it carries out what the [policy](crate::policy) plans, and survives its own death in the middle.
//!
//! The idea in a minute. Every node runs this machine. When a view begins each member reports over the
//! [ring](crate::srp) what it runs, what has failed, what is under way, and what it remembers of nodes that are not
//! there; so all members have the same book, of which a witness may forget much. Of those that know the newest desired
//! state, and are no witness, the lowest is the *coordinator*. Once all have reported it plans, and hands out the steps whose predecessors have
//! succeeded, so many at a time. Nodes do them and tell the ring what came of it. What does not go as planned makes a
//! new plan. If the coordinator dies, the view ends; in the next one the same begins anew, from what is true: a step
//! that is under way is waited for, and not begun again.
//!
//! # The rule
//!
//! * **Report.** Nothing is planned before all members have reported.
//! * **Order.** An order to start what needs fencing is a safe message, and a node begins it in the regular
//!   configuration of its own view alone. So before it begins, every other member of the view has heard of it or is
//!   dead, and whoever survives knows that it may be running. What the lease keeps single is silent as soon as there is
//!   a view without its node, and whoever stops something makes nobody start it: such orders begin as soon as they
//!   arrive.
//!   So does what only tells copies of a clone what was done, even when the view is over.
//! * **Quorum.** Without it a node starts nothing that it had not when it last had quorum, whatever is planned: those
//!   who have it now count on that.
//! * **Doubt.** Who starts anew has forgotten, and says so; the file `book` says why that is enough.
//! * **Fence.** What the kernel's lease does not keep single waits until a lost node is fenced. That is the policy's
//!   rule; here a node counts as fenced once whoever did it has said so over the ring.
//! * **Gate.** All that the lease keeps single shares one gate of its node. It opens once all members have reported and
//!   nothing that runs here runs elsewhere; see [`Output::Open`].
//! * **Old orders.** An order names its view. A machine that stood still and runs again may be in a view that the
//!   others have left: [`Act::view`] is for the driver, who looks at the kernel's lease table last of all.
//!
//! # How long it takes
//!
//! From the regular configuration to the first start of what the lease keeps single: one pass of the token in which all
//! report, and one message, the order. From the news that a service has died to its new start: two messages, the news
//! and the order; the stop in front of the start waits on the node itself, as do the members of a group for one
//! another.
//!
//! | file | question |
//! |---|---|
//! | `interface` | what goes in, what comes out? |
//! | `own`, `record` | what does this node do and run? |
//! | `book` | what do all members know, and how much of it does a witness keep? |
//! | `delivery` | what follows from each message? |
//! | `calls` | which orders had a node not heard of when it spoke? |
//! | `transition` | what is next? |
//! | `load` | how much may be under way at once? |
//! | `beginning` | does the view of an order still stand? |
//! | `migration` | what do both ends of a live migration have to know? |
//! | `gate` | may what runs here be reached? |
//! | `takeover` | who takes an address over without waiting for a plan? |
//! | `absence` | how long has each node been unreachable? |
//! | `ungated` | what may a sole survivor not take over? |
//! | `watchdog` | which lost nodes have ended themselves? |
//! | `memory` | what is to outlast all nodes? |
//! | `restart` | what does the next daemon on this node get? |
//! | `catalogue` | what does the desired state say of a resource? |
//! | `desire` | what does this node make of a new desired state, or of one that it cannot read, as a new witness cannot? |
//! | `meta` | what are agents told beside their parameters? |
//! | `inspection` | could each node carry out a state that somebody wants? |
//! | `told` | what is written into the journal? |
//! | `wire`, `codec` | how is it said? |
//!
//! Deliberately not here: agents and their time limits, fence devices, the disk. What a node runs is true on the node,
//! and nowhere written down; what has failed there is.

mod absence;
mod beginning;
mod book;
mod by_hand;
mod calls;
mod catalogue;
mod codec;
mod delivery;
mod desire;
mod gate;
pub mod inspection;
mod interface;
mod load;
mod memory;
mod meta;
mod migration;
mod own;
mod record;
mod restart;
mod scores;
mod start_note;
mod takeover;
#[cfg(test)]
mod tests;
mod told;
mod transition;
mod ungated;
mod watchdog;
mod wire;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringbeat_common::view::View;

pub use self::beginning::{Beginning, has_lease};
use self::book::{Book, News};
use self::catalogue::{Catalogue, Shelf};
pub use self::catalogue::{Version, known_as, on_death};
pub use self::interface::{Act, Config, Input, Output, Peer};
use self::own::Own;
pub use self::record::{Ended, Key};
use self::record::{action_of, higher};
pub use self::restart::{SavedState, StoredAbsence, StoredReport};
pub use self::start_note::StartNote;
pub use self::takeover::PreparedStart;
pub use self::told::Told;
use self::transition::Desk;
pub use self::watchdog::{WATCHDOG_FEEDS, is_watchdog_extended, watchdog_timeout_s};
pub use self::wire::is_of_failover;
use self::wire::{Message, Order, Update};
use crate::limits::RING_MESSAGE_MAX;
use crate::mutation::Mutation;
use crate::policy::Status;
use crate::policy::desired::{Fence, Moment, Resource};
use crate::policy::plan::{Plan, Task};
use crate::protocol::Versions;

/// Facts in one message; a report of a node with many resources is several.
const FACTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// Plans that lead to nothing but new plans are made more and more slowly.
    Again,
    /// Something depends on the time: a ban ends, a failure is forgotten.
    Recheck,
    /// A lost node has been ended by its watchdog.
    Watchdog,
    /// A grace period or a takeover delay is over.
    Grace,
    /// What is to be remembered is written down.
    Remember,
    /// The next step of the standby plan is due.
    Standby,
}

/// One node's part in failover. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Failover {
    config: Config,
    mutation: Mutation,
    /// What the calendar showed, and when.
    calendar: (Moment, u64),
    /// The version of messages that the ring speaks.
    protocol: u8,
    view: View,
    quorate: bool,
    /// See [`Input::Undecided`].
    is_undecided: bool,
    /// See [`Input::Survivor`].
    has_survivor: bool,
    /// The configuration is transitional: what comes is heard, and nothing is done.
    is_over: bool,
    book: Book,
    own: Own,
    desk: Desk,
    /// The last desired state that this build can read.
    catalogue: Option<Arc<Catalogue>>,
    /// What it can read of a later one.
    partial: Option<Arc<Catalogue>>,
    by_hand: by_hand::Wishes,
    /// Why nodes could not be fenced in this view.
    faults: BTreeMap<u8, String>,
    journal: told::Journal,
    /// The gate of services may open in this view; that was said.
    is_open: bool,
    watch: watchdog::Watch,
    absences: absence::Absences,
    absent: restart::AbsenceReport,
    past: memory::Past,
    takeovers: takeover::Takeovers,
    timers: crate::timers::Timers<Timer>,
    outputs: VecDeque<Output>,
}

impl Failover {
    /// A machine in no view, on a node that remembers nothing.
    pub fn new(config: Config) -> Self {
        Self::mutated(config, Mutation::None)
    }

    /// For the simulation: with a clause left out.
    #[doc(hidden)]
    pub fn mutated(config: Config, mutation: Mutation) -> Self {
        let mut machine = Self {
            book: Book::new(config.peers.iter().map(|(slot, peer)| (*slot, peer.votes)).collect(), mutation),
            own: Own::new(config.own, config.actions_max),
            config,
            mutation,
            calendar: (Moment(0), 0),
            protocol: Versions::OWN.newest,
            view: View::NONE,
            quorate: false,
            is_undecided: false,
            has_survivor: false,
            is_over: true,
            desk: Desk::default(),
            catalogue: None,
            partial: None,
            by_hand: by_hand::Wishes::default(),
            faults: BTreeMap::new(),
            journal: told::Journal::default(),
            is_open: false,
            watch: watchdog::Watch::default(),
            absences: absence::Absences::default(),
            absent: restart::AbsenceReport::default(),
            past: memory::Past::default(),
            takeovers: takeover::Takeovers::default(),
            timers: crate::timers::Timers::new(),
            outputs: VecDeque::new(),
        };
        machine.own.crash_loops.is_off = mutation == Mutation::CrashLoopIgnored;
        machine.stand_aside();
        machine
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        let Some(input) = self.takeovers.postpone(input) else { return };
        let now = self.moment(now_ns);
        match input {
            Input::Withdrawn { view } if view == self.view => self.submit(&Message::Withdrawn),
            Input::Withdrawn { .. } => {}
            Input::TakenOver(starts) => self.taken_over(starts),
            Input::Speak { protocol } => self.speak(protocol),
            Input::Nodes { peers, is_pair } => self.enrol(peers, is_pair),
            Input::Regular { view, quorate } => self.begin(view, quorate, now_ns),
            Input::Survivor(has_survivor) => self.has_survivor = has_survivor,
            Input::Undecided => self.is_undecided = true,
            Input::Quorum { quorate } => {
                self.is_undecided = false;
                self.desk.is_stale |= quorate != self.quorate;
                self.quorate = quorate;
                self.own.set_quorate(quorate);
                self.watch.begin(self.view, quorate, &self.config.peers, now_ns);
            }
            Input::Transitional => {
                self.is_over = true;
                self.own.void();
            }
            Input::Deliver { from, bytes } => self.deliver(from, bytes, now_ns),
            Input::Desired { version, value } => self.desire(version, value),
            Input::Unread { version, value, last } => self.misread((version, value), last),
            Input::Recalled { failures } => drop(self.own.recall(&failures, false)),
            Input::Outcome { id, ended, reason } => {
                let is_mistaken = ended == Ended::Unable && self.mutation == Mutation::RefusedStartStopped;
                let ended = if is_mistaken { Ended::Failed } else { ended };
                let (reason, known) = (short(reason), self.known());
                let ended = self.own.note_failed_role(id, ended, known.as_deref());
                let looked = self.own.looked(id, (ended, &reason), known.as_deref(), now, &mut self.outputs);
                let news = looked.or_else(|| self.own.outcome(id, ended, reason, known.as_deref(), now));
                self.go_on(news);
            }
            Input::HardFailure { id, ended, reason, error } => {
                let mut news = self.own.outcome(id, ended, short(reason), self.known().as_deref(), now);
                news.iter_mut().for_each(|update| self.own.add_hard_error(update, error, now));
                self.go_on(news);
            }
            Input::Changed { key, ended, reason } => {
                // A death, or a service that hangs, counts as if the monitor had found it that says what follows.
                let catalogue = self.known();
                let known = catalogue.as_ref().and_then(|catalogue| catalogue.resource(&key.resource));
                let watch = known
                    .filter(|_| matches!(ended, Ended::Stopped | Ended::Failed))
                    .and_then(|resource| on_death(resource));
                let interval_ms = watch.map_or(0, |watch| watch.interval_ms);
                let news = self.own.seen(&key, interval_ms, ended, short(reason), catalogue.as_deref(), now);
                self.tell_news(news);
            }
            Input::Left { key, is_gated, definition, is_unfinished } => {
                self.own.find_left(key, is_gated, definition, is_unfinished)
            }
            Input::Abandoned(key) => {
                let news = self.own.abandon(key);
                self.tell_news(news);
            }
            Input::Reloadable { agent, parameters } => {
                for key in self.own.set_reloadable(agent, parameters) {
                    self.tell_terms(&key);
                }
            }
            Input::Attribute { name, value } => self.set_attribute(&name, value),
            Input::AttributeOf { slot, name, value } if slot == self.config.own => {
                self.set_attribute(&name, value);
            }
            Input::AttributeOf { slot, name, value } => {
                self.submit(&Message::Attribute { slot, name: name.clone(), value: value.clone() });
                self.own.wishes.insert((slot, name), value);
            }
            Input::Fenced { slot, began, is_dead, reason } => self.tell_fenced(slot, began, is_dead, reason),
            Input::Delayed { slot, begins: Some(view) } => drop(self.own.fencing.insert(slot, view)),
            Input::Delayed { slot, begins: None } => drop(self.own.fencing.remove(&slot)),
            Input::Fence { slot, reason } => self.wish_fencing(slot, reason, now_ns),
            Input::Cleanup { resource, slot } => self.wish_cleanup((resource, slot)),
            Input::Renew => self.submit(&Message::Renew),
            Input::Silent { is_silent } => {
                if std::mem::replace(&mut self.own.traits.is_silent, is_silent) != is_silent {
                    self.submit(&Message::Traits(self.own.traits.clone()));
                }
            }
            Input::Watchdog { is_armed } => {
                self.own.is_disarming = !is_armed;
                let is_news = std::mem::replace(&mut self.own.traits.is_armed, is_armed) != is_armed;
                if is_news || !is_armed {
                    self.say(&Message::Traits(self.own.traits.clone()), !is_armed);
                }
                if !is_armed {
                    self.tell_fenced(
                        self.config.own,
                        None,
                        false,
                        "its watchdog is no longer armed".to_string(),
                    );
                }
            }
            Input::Leaving => {
                self.own.traits.is_leaving = true;
                self.submit(&Message::Traits(self.own.traits.clone()));
                let is_witness = self.config.peers.get(&self.config.own).is_some_and(|own| own.is_witness);
                if is_witness || self.config.is_witness() || self.known().is_none() {
                    // Nobody has anything to plan for it.
                    self.outputs.push_back(Output::Released);
                }
            }
            Input::Calendar { now } => {
                self.calendar = (now, now_ns);
                // The time until the next ban ends was reckoned by the clock before.
                self.desk.hear(News::Preference);
            }
            Input::Timeout => {
                while let Some(timer) = self.timers.pop(now_ns) {
                    self.past.is_due |= timer == Timer::Remember;
                    if timer == Timer::Standby {
                        self.takeovers.set_due();
                    }
                    if timer == Timer::Grace {
                        self.end_wait();
                    }
                    if timer == Timer::Recheck {
                        self.desk.is_stale = true;
                        self.desk.once_more = self.book.fence_failures.clone();
                    }
                }
            }
        }
        self.track_absences(now_ns);
        self.keep_little();
        self.open();
        if self.book.is_whole() && !self.is_over {
            self.send_cleanups();
        }
        self.coordinate(now_ns);
        for input in self.takeovers.take_postponed() {
            self.handle(input, now_ns);
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When [`Input::Timeout`] is wanted, in ns; none: not before something else comes.
    pub fn next_timeout(&self) -> Option<u64> {
        self.timers.next()
    }

    /// What all members of the view know; none as long as not all have reported, without a desired state, or on a witness that has forgotten.
    pub fn status(&self, now_ns: u64) -> Option<Status> {
        self.status_by(&*self.known()?, now_ns)
    }

    /// The attributes that this node has, and tells the others.
    pub fn attributes(&self) -> &BTreeMap<String, String> {
        &self.own.traits.attributes
    }

    /// A resource of the desired state with what its template says, and what keeps it single.
    pub fn definition(&self, name: &str) -> Option<(Arc<Resource>, Fence)> {
        let catalogue = self.known()?;
        Some((Arc::clone(catalogue.resource(name)?), catalogue.fence(name)?))
    }

    /// Something may run on this node.
    pub fn may_run(&self, key: &Key) -> bool {
        self.own.records.get(key).is_some_and(record::Record::is_active)
    }

    /// The resource has started on this node, and has not failed.
    pub fn is_started(&self, key: &Key) -> bool {
        self.own.records.get(key).is_some_and(|record| record.role.is_active() && record.failed.is_none())
    }

    /// What may run on this node.
    pub fn running(&self) -> impl Iterator<Item = &Key> {
        self.own.records.iter().filter(|(_, record)| record.is_active()).map(|(key, _)| key)
    }

    /// What is kept from this node because it did not start here, in this life or in one before.
    pub fn failed_starts(&self) -> impl Iterator<Item = &Key> {
        self.own.records.iter().filter(|(_, record)| record.start_failed).map(|(key, _)| key)
    }

    /// What has failed on this node and does not run here, though no start has failed.
    pub fn failed_runs(&self) -> impl Iterator<Item = &Key> {
        let has_failed = |it: &record::Record| it.fail_count > 0 && !it.start_failed && !it.is_active();
        self.own.records.iter().filter(move |(_, record)| has_failed(record)).map(|(key, _)| key)
    }

    /// All that this node does not know of by itself was looked for here since it started.
    pub fn is_searched(&self) -> bool {
        self.known().is_some_and(|catalogue| self.own.traits.searched == catalogue.foreign)
    }

    /// Nodes that could not be fenced in this view, and why.
    pub fn unfenced(&self) -> impl Iterator<Item = (u8, &str)> {
        self.faults.iter().map(|(slot, why)| (*slot, why.as_str()))
    }

    /// The plan that is carried out, at the coordinator.
    pub fn plan(&self) -> Option<&Plan> {
        self.desk.plan()
    }

    /// The slot of the coordinator; none: there is no view, or there are only witnesses in it.
    pub fn coordinator(&self) -> Option<u8> {
        let peers = self.config.peers.iter().filter(|(_, peer)| !peer.is_witness);
        let members = peers.map(|(slot, _)| *slot).filter(|slot| self.view.has(*slot));
        // Whoever was away would bring back what was wanted before, until it has heard of the rest. Who cannot read that plans only if
        // nobody can: then all go on by what was wanted before.
        let version = |slot: &u8| match self.book.nodes.get(slot).map(|node| &node.standing.traits) {
            Some(traits) if traits.unread != Version::default() => traits.instead,
            _ => self.book.versions.get(slot).copied().unwrap_or_default(),
        };
        members.min_by_key(|slot| (self.cannot_read(*slot), std::cmp::Reverse(version(slot)), *slot))
    }

    /// A witness keeps nothing that grows with resources times nodes.
    fn keep_little(&mut self) {
        if let Some(entries_max) = self.config.entries_max {
            self.book.bound(entries_max);
            self.past.forget_failures();
            self.journal = told::Journal::default();
        }
    }

    fn moment(&self, now_ns: u64) -> Moment {
        let (moment, at_ns) = self.calendar;
        Moment(moment.0 + now_ns.saturating_sub(at_ns) / 1_000_000_000)
    }

    fn begin(&mut self, view: View, quorate: bool, now_ns: u64) {
        self.count_losses(view, quorate, now_ns);
        self.is_undecided = false;
        let company = self.view.members;
        let has_coordinated = self.coordinator() == Some(self.config.own);
        (self.view, self.quorate, self.is_over, self.is_open) = (view, quorate, false, false);
        self.watch.begin(view, quorate, &self.config.peers, now_ns);
        self.own.set_quorate(quorate);
        self.past.begin(view, quorate);
        if quorate {
            std::mem::take(&mut self.past.held_up).into_iter().for_each(|it| self.wish_cleanup(it));
        }
        self.book.begin(view);
        self.desk.begin(has_coordinated);
        self.faults.clear();
        self.timers = crate::timers::Timers::new();
        let version = self.catalogue.as_ref().map(|catalogue| catalogue.version).unwrap_or_default();
        let mut facts = self.own.facts(version, company);
        for fact in facts.iter_mut().filter(|_| self.mutation == Mutation::FlightForgotten) {
            if let wire::Fact::Record(_, _, record) = fact {
                record.in_flight = None;
            }
        }
        facts.extend(self.book.memories());
        self.track_absences(now_ns);
        facts.extend(self.absence_facts(now_ns));
        self.add_watchdog_facts(&mut facts);
        for key in self.own.records.keys().cloned().collect::<Vec<Key>>() {
            self.tell_terms(&key);
        }
        let mut parts = facts.chunks(FACTS_MAX).peekable();
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            self.submit(&Message::Report { is_last, facts: part.to_vec() });
        }
        let taken = self.takeovers.begin();
        if !taken.is_empty() && self.protocol >= wire::STANDBY_PLANS {
            self.submit(&Message::TakenOver(taken));
        }
        if !quorate || self.protocol < wire::STANDBY_PLANS {
            self.drop_standby();
        }
        if self.own.is_disarming {
            self.submit_safe(&Message::Traits(self.own.traits.clone()));
        }
        for message in self.own.fenced.clone().values() {
            self.submit(message);
        }
        self.wish_again(now_ns);
        // What lasts until a node starts anew is gone with it.
        self.own.wishes.retain(|(slot, _), _| view.has(*slot));
        for ((slot, name), value) in self.own.wishes.clone() {
            self.submit(&Message::Attribute { slot, name, value });
        }
    }

    /// Who was in the view before and is not in this one, if both have quorum: a part without it has lost itself.
    fn count_losses(&mut self, view: View, quorate: bool, now_ns: u64) {
        let cluster = self.catalogue.as_ref().map(|catalogue| &catalogue.desired.cluster);
        if let Some(cluster) = cluster.filter(|it| it.node_failure_threshold != 0 && self.quorate && quorate)
        {
            let lost = self.view.members & !view.members;
            self.book.lose(lost, self.moment(now_ns), cluster.node_failure_timeout_ms);
        }
    }

    /// An attribute of this node.
    fn set_attribute(&mut self, name: &str, value: Option<String>) {
        // Agents say the same at every monitor.
        let is_new = self.own.traits.attributes.get(name) != value.as_ref();
        let news = self.own.attribute(name, value);
        if is_new {
            self.submit(&Message::Traits(self.own.traits.clone()));
        }
        self.tell_news(news);
    }

    fn enrol(&mut self, peers: BTreeMap<u8, Peer>, is_pair: bool) {
        self.book.enrol(peers.iter().map(|(slot, peer)| (*slot, peer.votes)).collect());
        (self.config.peers, self.config.is_pair) = (peers, is_pair);
        self.catalogue_anew();
    }

    fn speak(&mut self, protocol: u8) {
        self.own.is_migration_untold = protocol < wire::MIGRATIONS;
        if std::mem::replace(&mut self.protocol, protocol) != protocol {
            self.catalogue_anew();
        }
    }

    /// The same desired state means something else now.
    fn catalogue_anew(&mut self) {
        for known in [&mut self.catalogue, &mut self.partial].into_iter().flatten() {
            *known = Arc::new(Catalogue::new(
                known.version,
                Arc::clone(&known.desired),
                self.config.is_pair,
                self.protocol,
            ));
        }
        self.desk.hear(News::Fact);
    }

    /// Sends a message to all members. Without a regular configuration it would be lost, and the next report says it
    /// all.
    fn submit(&mut self, message: &Message) {
        self.say(message, false);
    }

    /// The same, delivered only once all members have it.
    fn submit_safe(&mut self, message: &Message) {
        self.say(message, true);
    }

    fn say(&mut self, message: &Message, safe: bool) {
        if !self.is_over {
            let bytes = message.to_bytes(self.protocol, self.view);
            self.outputs.push_back(Output::Submit { bytes, safe });
        }
    }

    /// Sends orders; `safe`: nobody begins before all members have them.
    fn order(&mut self, mut orders: Vec<Order>, safe: bool) {
        if !self.is_over {
            let safe = safe && self.mutation != Mutation::OrderedUnsafe;
            let bytes = Message::Orders(orders.clone()).to_bytes(self.protocol, self.view);
            if bytes.len() > RING_MESSAGE_MAX
                && let Some(at) = cut(&orders)
            {
                let rest = orders.split_off(at);
                self.order(orders, safe);
                return self.order(rest, safe);
            }
            self.outputs.push_back(Output::Submit { bytes, safe });
        }
    }

    /// After something has ended, or could not begin: what waited for it begins, and all is told.
    fn go_on(&mut self, news: Option<Update>) {
        let shelf = Shelf { whole: self.catalogue.as_deref(), partial: self.partial.as_deref() };
        let more =
            if self.is_over { Vec::new() } else { self.own.go_on(self.view, shelf, &mut self.outputs) };
        // Whoever hears that one thing has ended has to know what is under way instead.
        let news = news.map(|update| {
            let record = self.own.records.get(&update.key).cloned().unwrap_or_default();
            Update { record, ..update }
        });
        let about = news.as_ref().map(|update| update.key.clone());
        self.tell_news(news);
        for update in
            more.into_iter().filter(|update| Some(&update.key) != about.as_ref() || update.ended.is_some())
        {
            self.tell_news(Some(update));
        }
    }

    /// What has come of a fencing, if this node was at it.
    fn tell_fenced(&mut self, slot: u8, began: Option<View>, is_dead: bool, reason: String) {
        if is_dead && let Some(began) = began {
            self.own.fencing.insert(slot, began);
        }
        if let Some(began) = self.own.fencing.get(&slot).copied() {
            let message = Message::Fenced { slot, began, is_dead, reason: short(reason) };
            self.submit(&message);
            self.own.fenced.insert(slot, message);
        }
    }

    fn tell_terms(&mut self, key: &Key) {
        if let Some(terms) = self.own.terms(key) {
            self.submit(&terms);
        }
    }

    fn tell_news(&mut self, news: Option<Update>) {
        if let Some(mut news) = news {
            if matches!(news.ended, Some((_, true))) {
                // Before it is known to run so.
                self.tell_terms(&news.key);
            }
            for order in self.own.coming(&news.key) {
                news.record.in_flight = higher(news.record.in_flight, action_of(order.task));
                news.record.claim(order);
            }
            self.submit(&Message::Update(self.book.calls.count(self.config.own), Box::new(news)));
        }
    }
}

/// Where orders can be cut in two messages, near the middle: what waits on its node has to come with what it waits for.
fn cut(orders: &[Order]) -> Option<usize> {
    let is_apart = |at: &usize| {
        let (head, rest) = orders.split_at(*at);
        let leads = |(key, task): &(Key, Task)| {
            head.iter().any(|order| order.key.as_ref() == Some(key) && order.task == *task)
        };
        !rest.iter().any(|order| order.after.iter().any(leads))
    };
    let half = orders.len() / 2;
    (half.max(1)..orders.len()).chain((1..half).rev()).find(is_apart)
}

/// Clean-ups that wait at once.
const CLEANUPS_MAX: usize = 64;
/// Bytes of a reason that go to all nodes; the first ones.
const REASON_MAX: usize = 400;

fn short(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_MAX));
    reason
}
