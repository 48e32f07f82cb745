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
//! | `stale` | which records are probed again? |
//! | `calls` | which orders had a node not heard of when it spoke? |
//! | `transition` | what is next? |
//! | `load` | how much may be under way at once? |
//! | `beginning` | does the view of an order still stand? |
//! | `migration` | what do both ends of a live migration have to know? |
//! | `gate` | may what runs here be reached? |
//! | `takeover` | who takes an address over without waiting for a plan? |
//! | `absence` | how long has each node been unreachable? |
//! | `authority` | when is quorum not enough to place a resource? |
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
mod authority;
mod beginning;
mod book;
mod by_hand;
mod calls;
mod catalogue;
mod codec;
mod delivery;
mod desire;
mod executor;
mod failback;
mod gate;
pub mod inspection;
mod interface;
mod load;
mod member;
mod memory;
mod meta;
mod migration;
mod own;
mod protection;
mod queries;
mod record;
mod restart;
mod scores;
mod stale;
mod start_note;
mod takeover;
#[cfg(test)]
mod tests;
mod told;
mod transition;
mod ungated;
mod watchdog;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_common::view::View;

pub use self::authority::Authority;
pub use self::beginning::{Beginning, has_lease};
use self::book::News;
use self::catalogue::Catalogue;
pub use self::catalogue::{Version, known_as, on_death};
pub use self::interface::{Act, Config, Input, Output, Peer};
pub use self::member::Member;
use self::memory::StatusSource;
pub(crate) use self::own::ATTRIBUTE_BYTES_MAX;
pub use self::record::{Ended, Key};
pub use self::restart::{SavedState, StoredAbsence, StoredReport};
pub use self::stale::Refresh;
pub use self::start_note::StartNote;
pub use self::takeover::PreparedStart;
pub use self::told::Told;
use self::transition::Desk;
pub use self::watchdog::{WATCHDOG_FEEDS, is_watchdog_extended, watchdog_timeout_s, watchdog_wait_ms};
use self::wire::Message;
pub use self::wire::is_of_failover;
use crate::mutation::Mutation;
use crate::policy::Status;
use crate::policy::desired::Fencing;
use crate::policy::plan::Plan;

/// Facts in one message; a report of a node with many resources is several.
const FACTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    /// Plans that lead to nothing but new plans are made more and more slowly.
    Again,
    /// Something depends on the time: a ban ends, a failure is forgotten.
    Recheck,
    /// Fencings that were given up are tried once more.
    FenceRetry,
    /// A lost node has been ended by its watchdog.
    Watchdog,
    /// A grace period, a takeover delay or a failback delay is over.
    Grace,
    /// What is to be remembered is written down.
    Remember,
    /// The next step of the standby plan is due.
    Standby,
}

/// One node's part in failover. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Failover {
    member: Member,
    /// See [`Input::Undecided`].
    is_undecided: bool,
    desk: Desk,
    by_hand: by_hand::Wishes,
    /// Why nodes could not be fenced in this view.
    faults: BTreeMap<u8, String>,
    journal: told::Journal,
    gate: gate::ServiceGate,
    watch: watchdog::Watch,
    absences: absence::Absences,
    absent: restart::AbsenceReport,
    past: memory::Past,
    takeovers: takeover::Takeovers,
}

impl Failover {
    /// A machine in no view, on a node that remembers nothing.
    pub fn new(config: Config) -> Self {
        Self::mutated(config, Mutation::None)
    }

    /// For the simulation: with a clause left out.
    #[doc(hidden)]
    pub fn mutated(config: Config, mutation: Mutation) -> Self {
        Self {
            member: Member::new(config, mutation),
            is_undecided: false,
            desk: Desk::default(),
            by_hand: by_hand::Wishes::default(),
            faults: BTreeMap::new(),
            journal: told::Journal::default(),
            gate: gate::ServiceGate::default(),
            watch: watchdog::Watch::default(),
            absences: absence::Absences::default(),
            absent: restart::AbsenceReport::default(),
            past: memory::Past::default(),
            takeovers: takeover::Takeovers::default(),
        }
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        let Some(input) = self.takeovers.postpone(input) else { return };
        let now = self.member.moment(now_ns);
        match input {
            Input::Withdrawn { view } if view == self.member.view => self.member.submit(&Message::Withdrawn),
            Input::Withdrawn { .. } => {}
            Input::TakenOver(starts) => self.takeovers.taken_over(&mut self.member, starts),
            Input::Speak { protocol } => self.speak(protocol),
            Input::Nodes { peers, is_pair } => self.enrol(peers, is_pair),
            Input::Regular { view, quorate } => self.begin(view, quorate, now_ns),
            Input::Survivor(has_survivor) => self.member.has_survivor = has_survivor,
            Input::Authority(authority) => {
                let before = std::mem::replace(&mut self.member.authority, authority);
                // A crashed daemon may have left resources for which `no_quorum_policy = "suicide"` is due.
                self.member.own.traits.had_quorum |= authority.was_active
                    && !before.was_active
                    && self.member.own.records.values().any(|it| it.is_active() && it.is_unleased);
                let is_unfenced =
                    self.member.catalogue.as_ref().is_some_and(|it| !it.desired.cluster.stonith_enabled);
                self.desk.is_stale |= before.is_presumed != authority.is_presumed
                    || is_unfenced && (before.heard ^ authority.heard) & !self.member.view.members != 0;
            }
            Input::Undecided => self.is_undecided = true,
            Input::Quorum { quorate } => {
                self.is_undecided = false;
                self.desk.is_stale |= quorate != self.member.quorate;
                self.member.quorate = quorate;
                self.member.own.set_quorate(quorate);
                self.watch.begin(self.member.view, quorate, &self.member.config.peers, now_ns);
            }
            Input::Transitional => {
                self.member.is_over = true;
                self.member.own.void();
            }
            Input::Deliver { from, bytes } => self.deliver(from, bytes, now_ns),
            Input::Desired { version, value } => self.desire(version, value),
            Input::Unread { version, value, last } => self.misread((version, value), last),
            Input::Booted => self.member.own.has_booted = true,
            Input::Recalled { failures } => drop(self.member.own.recall(&failures, false)),
            Input::Outcome { id, ended, reason } => {
                let is_mistaken =
                    ended == Ended::Unable && self.member.mutation == Mutation::RefusedStartStopped;
                let ended = if is_mistaken { Ended::Failed } else { ended };
                let (reason, known) = (short(reason), self.member.known());
                let ended = self.member.own.note_failed_role(id, ended, known.as_deref());
                let looked = self.member.own.looked(
                    id,
                    (ended, &reason),
                    known.as_deref(),
                    now,
                    &mut self.member.outputs,
                );
                let news = looked.or_else(|| {
                    self.member.own.outcome(
                        id,
                        (ended, reason),
                        known.as_deref(),
                        now,
                        &mut self.member.outputs,
                    )
                });
                self.member.go_on(news);
            }
            Input::HardFailure { id, ended, reason, error } => {
                let mut news = self.member.own.outcome(
                    id,
                    (ended, short(reason)),
                    self.member.known().as_deref(),
                    now,
                    &mut self.member.outputs,
                );
                news.iter_mut().for_each(|update| self.member.own.add_hard_error(update, error, now));
                self.member.go_on(news);
            }
            Input::Changed { key, ended, reason } => {
                // A death, or a service that hangs, counts as if the monitor had found it that says what follows.
                let catalogue = self.member.known();
                let known = catalogue.as_ref().and_then(|catalogue| catalogue.resource(&key.resource));
                let watch = known
                    .filter(|_| matches!(ended, Ended::Stopped | Ended::Failed))
                    .and_then(|resource| on_death(resource));
                let interval_ms = watch.map_or(0, |watch| watch.interval_ms);
                let news =
                    self.member.own.seen(&key, interval_ms, ended, short(reason), catalogue.as_deref(), now);
                self.member.tell_news(news);
            }
            Input::Left { key, is_gated, definition, is_unfinished } => {
                self.member.own.find_left(key, is_gated, definition, is_unfinished)
            }
            Input::Abandoned(key) => {
                let news = self.member.own.abandon(key);
                self.member.tell_news(news);
            }
            Input::Reloadable { agent, parameters } => {
                for key in self.member.own.set_reloadable(agent, parameters) {
                    self.member.tell_terms(&key);
                }
            }
            Input::Attribute { name, value } => self.member.set_attribute(&name, value),
            Input::AttributeOf { slot, name, value } if slot == self.member.config.own => {
                self.member.set_attribute(&name, value);
            }
            Input::AttributeOf { slot, name, value } => {
                self.member.submit(&Message::Attribute { slot, name: name.clone(), value: value.clone() });
                self.member.own.wishes.insert((slot, name), value);
            }
            Input::Fenced { slot, began, is_dead, reason } => {
                self.member.tell_fenced(slot, began, is_dead, reason)
            }
            Input::Delayed { slot, begins: Some(view) } => drop(self.member.own.fencing.insert(slot, view)),
            Input::Delayed { slot, begins: None } => drop(self.member.own.fencing.remove(&slot)),
            Input::Fence { slot, reason } => {
                self.by_hand.wish_fencing(&mut self.member, slot, reason, now_ns)
            }
            Input::Cleanup { resource, slot } => self.by_hand.wish_cleanup((resource, slot)),
            Input::Refresh(refresh) => self.by_hand.wish_refresh(refresh),
            Input::RetryFencing => self.retry_fencing(),
            Input::Renew => self.member.submit(&Message::Renew),
            Input::Silent { is_silent } => {
                if std::mem::replace(&mut self.member.own.traits.is_silent, is_silent) != is_silent {
                    self.member.submit(&Message::Traits(self.member.own.traits.clone()));
                }
            }
            Input::Watchdog { is_armed } => {
                self.member.own.is_disarming = !is_armed;
                let is_news = std::mem::replace(&mut self.member.own.traits.is_armed, is_armed) != is_armed;
                if is_news || !is_armed {
                    self.member.say(&Message::Traits(self.member.own.traits.clone()), !is_armed);
                }
                if !is_armed {
                    self.member.tell_fenced(
                        self.member.config.own,
                        None,
                        false,
                        "its watchdog is no longer armed".to_string(),
                    );
                }
            }
            Input::Leaving => {
                self.member.own.mark_leaving().into_iter().for_each(|it| self.member.tell_news(Some(it)));
                self.member.own.traits.is_leaving = true;
                self.member.submit(&Message::Traits(self.member.own.traits.clone()));
                let is_witness =
                    self.member.config.peers.get(&self.member.config.own).is_some_and(|own| own.is_witness);
                if is_witness || self.member.config.is_witness() || !self.has_resources_to_stop() {
                    // Nobody has anything to plan for it.
                    self.member.own.is_exiting = true;
                    self.member.outputs.push_back(Output::Released);
                }
            }
            Input::Calendar { now } => {
                self.member.calendar = (now, now_ns);
                // The time until the next ban ends was reckoned by the clock before.
                self.desk.hear(News::Preference);
            }
            Input::Timeout => {
                while let Some(timer) = self.member.timers.pop(now_ns) {
                    self.past.is_due |= timer == Timer::Remember;
                    if timer == Timer::Standby {
                        self.takeovers.set_due();
                    }
                    if timer == Timer::Grace {
                        self.desk.end_wait(&mut self.member);
                    }
                    if matches!(timer, Timer::Recheck | Timer::FenceRetry) {
                        self.desk.is_stale = true;
                        self.desk.once_more = self.member.book.fence_failures.clone();
                    }
                }
            }
        }
        self.absences.track_absences(&self.member, now_ns);
        self.member.own.is_frozen = self.member.is_frozen() || self.member.is_unconfirmed();
        self.keep_little();
        self.gate.open(&mut self.member);
        if self.member.book.is_whole() && !self.member.is_over {
            self.by_hand.send_cleanups(&mut self.member);
        }
        self.coordinate(now_ns);
        for input in self.takeovers.take_postponed() {
            self.handle(input, now_ns);
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.member.outputs.pop_front()
    }

    /// When [`Input::Timeout`] is wanted, in ns; none: not before something else comes.
    pub fn next_timeout(&self) -> Option<u64> {
        self.member.timers.next()
    }

    /// What all members of the view know; none as long as not all have reported, without a desired state, or on a witness that has forgotten.
    pub fn status(&self, now_ns: u64) -> Option<Status> {
        StatusSource { past: &self.past, absences: &self.absences }.status(
            &self.member,
            &*self.member.known()?,
            now_ns,
        )
    }

    /// This node, and what it knows of the view.
    pub const fn member(&self) -> &Member {
        &self.member
    }

    /// Each floating IP whose takeover is prepared, with the slot of its successor.
    pub fn successors(&self) -> impl Iterator<Item = (&str, u8)> {
        self.takeovers.current_successors(&self.member)
    }

    /// All fencings that are known, the oldest first.
    pub fn fencings(&self) -> Vec<Fencing> {
        self.past.all_fencings(&self.member)
    }

    /// Nodes that could not be fenced in this view, and why.
    pub fn unfenced(&self) -> impl Iterator<Item = (u8, &str)> {
        self.faults.iter().map(|(slot, why)| (*slot, why.as_str()))
    }

    /// The plan that is carried out, at the coordinator.
    pub fn plan(&self) -> Option<&Plan> {
        self.desk.plan()
    }

    /// Whether a refresh that was asked for here has yet to reach the members.
    pub(crate) fn is_sending_refresh(&self) -> bool {
        self.by_hand.has_refresh()
    }

    fn retry_fencing(&mut self) {
        self.member.book.fence_failures.clear();
        self.member.timers.cancel(Timer::FenceRetry);
        self.desk.once_more.clear();
        self.desk.progress();
        self.member.timers.cancel(Timer::Again);
        self.desk.is_stale = true;
    }

    /// Whether a shutdown has to wait for a plan. A daemon without a committed configuration has only what it has found running.
    fn has_resources_to_stop(&self) -> bool {
        let member = &self.member;
        !member.is_unconfirmed()
            || member.partial.is_some()
            || member.authority.stored.is_some() && member.running().next().is_some()
    }

    /// A witness keeps nothing that grows with resources times nodes.
    fn keep_little(&mut self) {
        if let Some(entries_max) = self.member.config.entries_max {
            self.member.book.bound(entries_max);
            self.past.forget_failures();
            self.journal = told::Journal::default();
        }
    }

    fn begin(&mut self, view: View, quorate: bool, now_ns: u64) {
        self.member.count_losses(view, quorate, now_ns);
        self.is_undecided = false;
        let company = self.member.view.members;
        let has_coordinated = self.member.coordinator() == Some(self.member.config.own);
        (self.member.view, self.member.quorate, self.member.is_over, self.gate.is_open) =
            (view, quorate, false, false);
        self.watch.begin(view, quorate, &self.member.config.peers, now_ns);
        self.member.own.set_quorate(quorate);
        self.past.begin(view, quorate);
        if quorate {
            std::mem::take(&mut self.past.held_up).into_iter().for_each(|it| self.by_hand.wish_cleanup(it));
        }
        self.member.book.begin(view);
        self.desk.begin(has_coordinated);
        self.faults.clear();
        self.member.timers = crate::timers::Timers::new();
        let version = self.member.reported_version();
        // Older members would ignore it, and then know less than the others.
        let is_understood = self.member.protocol() >= crate::protocol::OPERATIONS;
        let seen = if is_understood { self.member.book.majority_view } else { View::NONE };
        let mut facts = self.member.own.facts(version, company, seen);
        for fact in facts.iter_mut().filter(|_| self.member.mutation == Mutation::FlightForgotten) {
            if let wire::Fact::Record(_, _, record) = fact {
                record.in_flight = None;
            }
        }
        facts.extend(self.member.book.memories());
        self.absences.track_absences(&self.member, now_ns);
        facts.extend(self.absences.absence_facts(&self.member, now_ns));
        self.watch.add_watchdog_facts(&self.member, &mut facts);
        for key in self.member.own.records.keys().cloned().collect::<Vec<Key>>() {
            self.member.tell_terms(&key);
        }
        let mut parts = facts.chunks(FACTS_MAX).peekable();
        while let Some(part) = parts.next() {
            let is_last = parts.peek().is_none();
            self.member.submit(&Message::Report { is_last, facts: part.to_vec() });
        }
        let taken = self.takeovers.begin();
        if !taken.is_empty() && self.member.protocol >= wire::STANDBY_PLANS {
            self.member.submit(&Message::TakenOver(taken));
        }
        if !quorate || self.member.protocol < wire::STANDBY_PLANS {
            self.takeovers.drop_standby(&mut self.member);
        }
        if self.member.own.is_disarming {
            self.member.submit_safe(&Message::Traits(self.member.own.traits.clone()));
        }
        for message in self.member.own.fenced.clone().values() {
            self.member.submit(message);
        }
        self.by_hand.wish_again(&mut self.member, now_ns);
        // What lasts until a node starts anew is gone with it.
        self.member.own.wishes.retain(|(slot, _), _| view.has(*slot));
        for ((slot, name), value) in self.member.own.wishes.clone() {
            self.member.submit(&Message::Attribute { slot, name, value });
        }
    }

    fn enrol(&mut self, peers: BTreeMap<u8, Peer>, is_pair: bool) {
        self.member.book.enrol(peers.iter().map(|(slot, peer)| (*slot, peer.votes)).collect());
        (self.member.config.peers, self.member.config.is_pair) = (peers, is_pair);
        self.catalogue_anew();
    }

    fn speak(&mut self, protocol: u8) {
        self.member.own.is_migration_untold = protocol < wire::MIGRATIONS;
        if std::mem::replace(&mut self.member.protocol, protocol) != protocol {
            self.catalogue_anew();
        }
    }

    /// The same desired state means something else now.
    fn catalogue_anew(&mut self) {
        for known in [&mut self.member.catalogue, &mut self.member.partial].into_iter().flatten() {
            *known = Arc::new(Catalogue::new(
                known.version,
                Arc::clone(&known.desired),
                self.member.config.is_pair,
                self.member.protocol,
            ));
        }
        self.desk.hear(News::Fact);
    }

    /// The id and the meta attributes for an action on a running instance that is no step of a plan.
    pub(crate) fn reserve_action(&mut self, key: &Key) -> (u64, BTreeMap<String, String>) {
        self.member.own.reserve_action(key)
    }

    /// The fencings that are pending on other nodes, each with its target, executor and reason.
    pub fn others_fencings(&self) -> impl Iterator<Item = (u8, u8, &str)> {
        self.pending_fencings().filter(|(slot, by, _)| *by != self.member.config.own || slot == by)
    }

    /// Who is being fenced, by which member, and why, if this node has heard that.
    pub fn pending_fencings(&self) -> impl Iterator<Item = (u8, u8, &str)> {
        self.member.book.fencing.iter().map(|(slot, by)| (*slot, *by, self.past.reason_for(*slot)))
    }

    /// Plans and orders, if that is this node's part.
    fn coordinate(&mut self, now_ns: u64) {
        let may = (self.member.book.is_whole() || self.member.mutation == Mutation::PlannedEarly)
            && !self.member.config.is_witness();
        let leads = may
            && !self.member.is_over
            && !self.is_undecided
            && self.member.coordinator() == Some(self.member.config.own);
        // Whoever cannot read the last state plans again only once all know that, and nobody else can.
        let is_known = self.member.cannot_read(self.member.config.own)
            == (self.member.own.traits.unread != Version::default());
        let Some(catalogue) = self.member.catalogue.clone().filter(|_| leads && is_known) else { return };
        // What another one could not read is on its way to this one, too.
        let unread = self.member.book.nodes.iter().filter(|(slot, _)| self.member.view.has(**slot));
        let unread = unread.map(|(_, node)| node.standing.traits.unread).max().unwrap_or_default();
        if self.member.own.traits.unread == Version::default() && unread > catalogue.version {
            return;
        }
        if catalogue.version != Version::UNCONFIRMED {
            self.watch.watch(&mut self.member, &catalogue, now_ns);
            self.past.remember(&mut self.member, &catalogue, now_ns);
        }
        let source = StatusSource { past: &self.past, absences: &self.absences };
        self.desk.advance(&mut self.member, source, &mut self.takeovers, &catalogue, now_ns);
    }

    /// How long this node may feed its watchdog after its lease has run out, in ms. 0 beside an older build, which would not wait for it.
    pub fn watchdog_extension_ms(&self) -> u64 {
        let known = self
            .member
            .catalogue
            .as_ref()
            .filter(|_| !self.absences.has_old_member && self.member.partial.is_none());
        known.map_or(0, |known| watchdog::extension_ms(&known.desired.cluster))
    }
}

/// Clean-ups that wait at once.
const CLEANUPS_MAX: usize = 64;
/// Bytes of a reason that go to all nodes; the first ones.
const REASON_MAX: usize = 400;

fn short(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_MAX));
    reason
}
