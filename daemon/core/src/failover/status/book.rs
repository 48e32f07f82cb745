//! What all members of a view know: each node, what runs there, and what is known of those that are not in the view.
//!
//! It changes by messages of the ring alone, so it is the same at all members, witnesses apart, at the same place of their order.
//! When a view begins each member reports what it runs and what it remembers of absent nodes; once all have, that is merged:
//!
//! * Of a member counts what it says itself.
//! * Of an absent node counts what was known in the last view that it was in. Members of one view may have seen its end
//!   differently: it may run whatever any of them says.
//! * Who starts anew has forgotten. He may have been with an absent node in a view that nobody here remembers, so from
//!   his first view on there is a *doubt* about every absent node. It ends when the node comes back, is fenced, or when
//!   those who remember are so many that the others cannot have had a quorum. What is in doubt is never taken for
//!   clean. A witness also forgets what is too much for it: see the file `bound`. The file `absent` says what a
//!   restart keeps.
//!
//! Why that is enough: whatever needs fencing and a node was ordered to start was ordered in a view with quorum, and
//! the order has reached all members of it before the node began. Any later view with quorum has one of those members:
//! it remembers, or it has forgotten, and is in doubt. DEVIATION from the configured quorum: only a majority of votes
//! counts here. Rules that let fewer be a quorum do so once the lives of the others are over, and whose life is over
//! has forgotten.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Losses, Moment, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::signal::SignalKind;
use ringbeat_policy::status::Lock;

use self::absent::Recalled;
use self::bound::Forgotten;
use self::short_reports::ShortReports;
use super::calls::Calls;
use crate::failover::catalogue::is_past;
use crate::failover::message::{
    Fact, Key, Order, Record, Records, Standing, Terms, Traits, Update, Version, is_told,
};
use crate::failover::news::News;
use crate::mutation::Mutation;

mod absent;
mod bound;
mod primaries;
mod short_reports;
pub(super) mod stale;
pub(super) mod status;
mod strays;

/// The resources whose records a status shows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scope<'a> {
    All,
    Only(&'a BTreeSet<String>),
}

/// One node and what is on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) standing: Standing,
    pub(crate) records: Records,
}

impl Node {
    /// As long as it is not in the view, nothing runs there.
    pub(crate) fn is_clean(&self) -> bool {
        let standing = &self.standing;
        let released = standing.traits.is_released
            && !self.records.values().any(|record| record.is_active() || record.may_arrive);
        standing.is_fenced || released
    }

    /// Whether this absent node may be in a `migrate_to` of the resource.
    pub(crate) fn may_send(&self, key: &Key) -> bool {
        let has_ended: bool = self.standing.is_fenced || self.standing.traits.is_released;
        let was_stopped: bool = self.records.get(key).is_some_and(|record| {
            !record.is_active() && record.in_flight.is_none() && record.definition.is_known()
        });
        self.is_doubtful() || !has_ended && !was_stopped
    }

    /// Somebody may have forgotten something newer.
    pub(super) fn is_doubtful(&self) -> bool {
        self.standing.doubt > self.standing.seen && !self.has_ended()
    }

    /// It has reported in this view.
    const fn attend(&mut self, view: View) {
        let standing: &mut Standing = &mut self.standing;
        (standing.seen, standing.doubt, standing.rejoined) = (view, View::NONE, View::NONE);
        standing.is_fenced = false;
    }

    /// What two members know of an absent node.
    fn join(&mut self, other: Self) {
        let doubt = self.standing.doubt.max(other.standing.doubt);
        let rejoined = self.standing.rejoined.max(other.standing.rejoined);
        let (ours, theirs) = (self.standing.seen, other.standing.seen);
        if theirs > ours || theirs == ours && (self.is_blank() || other.is_clean() && !self.is_clean()) {
            *self = other;
        } else if theirs == ours && !self.is_clean() && !other.is_blank() {
            if self.standing.traits.searched != other.standing.traits.searched {
                self.standing.traits.searched = 0;
            }
            if self.records.digest() != other.records.digest() {
                for (key, record) in &other.records {
                    let known = self.records.entry(key.clone()).or_insert_with(|| record.clone());
                    known.may_arrive |= record.may_arrive;
                    if record.is_active() && !known.is_active() {
                        *known = record.clone();
                    }
                }
            }
        }
        (self.standing.doubt, self.standing.rejoined) = (doubt, rejoined);
    }
}

/// What one member has said since the view began.
#[derive(Clone, Debug, Default)]
struct Report {
    /// See [`Fact::Sender`].
    merged_view: Option<View>,
    nodes: BTreeMap<u8, Node>,
    losses: BTreeMap<u8, Losses>,
    fencing: BTreeSet<u8>,
    /// The absent nodes that it has fenced since.
    fenced: Vec<(u8, Node)>,
}

/// The book.
#[derive(Clone, Debug)]
pub(crate) struct Book {
    pub(super) view: View,
    /// Every configured node.
    pub(crate) nodes: BTreeMap<u8, Node>,
    votes: BTreeMap<u8, u32>,
    /// Resources that wait for a node, and the view in which that was decided.
    pub(crate) locks: (View, Vec<Lock>),
    /// How often nodes were lost, where that counts.
    pub(crate) losses: BTreeMap<u8, Losses>,
    /// Who is being fenced, and by whom.
    pub(crate) fencing: BTreeMap<u8, u8>,
    /// How often fencing has failed in this view.
    pub(crate) fence_failures: BTreeMap<u8, u32>,
    /// Which desired state each member knew when the view began.
    pub(crate) versions: BTreeMap<u8, Version>,
    /// What members have said can change of what runs there, without a restart.
    pub(crate) terms: BTreeMap<(u8, Key), Terms>,
    pub(crate) calls: Calls,
    /// The promotions that were dispatched in this view, each with its node.
    promotions: BTreeSet<(u8, Key)>,
    /// Attributes that one member has set for another, until that one has reported the value itself. By slot and name.
    pub(crate) unechoed: BTreeMap<(u8, String), Option<String>>,
    /// Whose reports have not come to their end; a bit for each.
    expected: u64,
    reports: BTreeMap<u8, Report>,
    short: ShortReports,
    /// The newest locks in them: when they were decided, and who has told.
    reported_locks: ((View, u8), Vec<Lock>),
    forgotten: Forgotten,
    recalled: Recalled,
    /// The last view with a majority whose reports were merged.
    pub(super) majority_view: View,
    pub(super) mutation: Mutation,
}

impl Book {
    /// Of nodes with these votes.
    pub(super) fn new(votes: BTreeMap<u8, u32>, mutation: Mutation) -> Self {
        Self {
            view: View::NONE,
            nodes: votes.keys().map(|slot| (*slot, Node::default())).collect(),
            votes,
            locks: (View::NONE, Vec::new()),
            losses: BTreeMap::new(),
            fencing: BTreeMap::new(),
            fence_failures: BTreeMap::new(),
            versions: BTreeMap::new(),
            terms: BTreeMap::new(),
            calls: Calls::default(),
            promotions: BTreeSet::new(),
            unechoed: BTreeMap::new(),
            expected: u64::MAX,
            reports: BTreeMap::new(),
            short: ShortReports::default(),
            reported_locks: Default::default(),
            forgotten: Forgotten::default(),
            recalled: Recalled::default(),
            majority_view: View::NONE,
            mutation,
        }
    }

    /// Others are configured from here on.
    pub(super) fn enrol(&mut self, votes: BTreeMap<u8, u32>) {
        self.nodes.retain(|slot, _| votes.contains_key(slot));
        self.losses.retain(|slot, _| votes.contains_key(slot));
        self.terms.retain(|(slot, _), _| votes.contains_key(slot));
        for slot in votes.keys() {
            let standing = Standing { is_fenced: true, ..Standing::default() };
            self.nodes.entry(*slot).or_insert_with(|| Node { standing, ..Node::default() });
        }
        self.votes = votes;
    }

    /// A view begins. What is known stays as it is until all members have reported.
    pub(super) fn begin(&mut self, view: View, is_short: bool, entries_max: Option<usize>) {
        if !self.view.is_some() && self.mutation != Mutation::DoubtForgotten {
            self.doubt_absent(view);
        }
        for (_, node) in self.nodes.iter_mut().filter(|(slot, _)| view.has(**slot)) {
            node.standing.rejoined = view;
        }
        self.view = view;
        self.expected = view.members;
        self.reports.clear();
        self.reported_locks = Default::default();
        self.forgotten.reports = false;
        self.versions.clear();
        self.short = if is_short {
            let kept = self.nodes.iter().filter(|_| !self.forgotten.pages);
            ShortReports::keeping(
                kept.map(|(slot, node)| (*slot, node.records.clone())).collect(),
                entries_max,
            )
        } else {
            ShortReports::default()
        };
        for slot in self.nodes.keys().filter(|slot| !is_short || !view.has(**slot)) {
            let first = |slot: u8| (slot, Key::of(""));
            self.terms.extract_if(first(*slot)..first(*slot + 1), |_, _| true).for_each(drop);
        }
        self.calls = Calls::default();
        self.promotions.clear();
        self.unechoed.clear();
    }

    /// All members have reported.
    pub(crate) fn is_whole(&self) -> bool {
        self.expected == 0
    }

    pub(super) fn check_invariants(&self, view: View) {
        assert_eq!(self.view, view, "the status is that of the present view");
        assert!(!view.is_some() || self.expected & !view.members == 0, "only members are awaited");
        assert!(self.versions.keys().all(|slot| view.has(*slot)), "only members can be elected");
        if self.is_whole() {
            assert!(self.reports.is_empty(), "complete reports are merged");
        } else {
            assert!(self.versions.is_empty(), "no report is merged before all are complete");
        }
    }

    /// To be called after each input.
    pub(super) fn settle(&mut self) {
        for node in self.nodes.values_mut() {
            node.records.settle();
        }
    }

    /// A node's records when the view began, if this member's report refers to them.
    pub(super) fn kept_page(&self, slot: u8) -> Option<&Records> {
        self.short.kept(slot)
    }

    pub(super) const fn awaits_pages(&self) -> bool {
        self.short.awaits_pages()
    }

    pub(super) fn pages_owed_by(&self, own: u8) -> Option<Vec<Fact>> {
        self.short.owed_by(own)
    }

    /// What this node remembers, for the others. `shortened` has its own bit if it reports only changes to its page.
    pub(super) fn memories(&self, mut shortened: u64) -> Vec<Fact> {
        let mut facts = vec![Fact::Locks(self.locks.0, self.locks.1.clone())];
        facts.extend(self.losses.iter().map(|(slot, losses)| Fact::Losses(*slot, *losses)));
        for (slot, node) in self.nodes.iter().filter(|(slot, _)| !self.view.has(**slot)) {
            facts.push(Fact::Node(*slot, Box::new(self.recollection(node))));
            if self.short.kept(*slot).is_some() && !node.records.is_empty() {
                shortened |= 1 << slot;
            } else {
                facts.extend(
                    node.records.iter().map(|(key, it)| Fact::Record(*slot, key.clone(), it.clone())),
                );
            }
        }
        facts.extend(self.short.announcement(shortened).map(Fact::Pages));
        facts
    }

    /// A part of a member's report, or of the pages behind it; whether it was the last of all.
    pub(super) fn report(&mut self, from: u8, is_last: bool, facts: Vec<Fact>) -> bool {
        if self.expected >> from & 1 == 0 {
            return false;
        }
        if self.short.awaits_pages() {
            self.short.receive(from, facts);
        } else {
            self.note_facts(from, facts);
        }
        if is_last {
            self.expected &= !(1 << from);
        }
        if self.is_whole() && !self.short.awaits_pages() {
            self.expected = self.short.find_debtors(self.view.members, self.mutation);
        }
        if self.is_whole() {
            self.merge();
        }
        self.is_whole()
    }

    /// For a forecast: each member reports what is known of it already.
    pub(super) fn assume_reports(&mut self) {
        (self.expected, self.short) = (0, ShortReports::default());
        for (_, node) in self.nodes.iter_mut().filter(|(slot, _)| self.view.has(**slot)) {
            node.attend(self.view);
        }
    }

    fn note_facts(&mut self, from: u8, facts: Vec<Fact>) {
        let report = self.reports.entry(from).or_default();
        for fact in facts {
            match fact {
                Fact::Sender { slot, standing, merged_view } => {
                    report.merged_view = Some(merged_view);
                    report.nodes.entry(slot).or_default().standing = *standing;
                }
                Fact::Node(slot, standing) => report.nodes.entry(slot).or_default().standing = *standing,
                Fact::Record(slot, key, record) => {
                    report.nodes.entry(slot).or_default().records.insert(key, record);
                }
                Fact::Locks(view, _) if (view, from) < self.reported_locks.0 => {}
                Fact::Locks(view, locks) => self.reported_locks = ((view, from), locks),
                Fact::Losses(slot, losses) => drop(report.losses.insert(slot, losses)),
                Fact::Fencing(slot) => {
                    report.fencing.insert(slot);
                }
                Fact::Pages(pages) => self.short.announce(from, pages),
                // Clocks differ between members, and the book does not.
                Fact::Absence(..) | Fact::Watchdog(..) => {}
            }
        }
    }

    /// The reports as they would be if none were short.
    fn take_full_reports(&mut self) -> BTreeMap<u8, Report> {
        let mut reports: BTreeMap<u8, Report> = std::mem::take(&mut self.reports);
        // The merge replaces these. A page that is still shared would be copied for its first change.
        for (_, node) in self.nodes.iter_mut().filter(|(slot, _)| self.view.has(**slot)) {
            node.records = Records::default();
        }
        self.forgotten.reports |= self.short.is_too_much();
        for (member, slot, mut page) in std::mem::take(&mut self.short).into_pages() {
            let node: &mut Node = reports.entry(member).or_default().nodes.entry(slot).or_default();
            for (key, record) in &node.records {
                page.insert(key.clone(), record.clone());
            }
            node.records = page;
        }
        for report in reports.values_mut() {
            for (slot, dead) in std::mem::take(&mut report.fenced) {
                report.nodes.entry(slot).or_default().join(dead);
            }
        }
        reports
    }

    fn merge(&mut self) {
        let mut reports = self.take_full_reports();
        absent::drop_known_view(&mut reports);
        if self.has_majority() && self.mutation != Mutation::KnownViewDoubted {
            self.majority_view = self.view;
        }
        for (slot, node) in &mut self.nodes {
            if self.view.has(*slot) {
                let own = reports.get_mut(slot).and_then(|report| report.nodes.remove(slot));
                *node = own.unwrap_or_default();
                self.versions.insert(*slot, node.standing.version);
                node.attend(self.view);
                continue;
            }
            let is_certain = is_certain(&reports, &self.votes, *slot);
            let mut told = reports.values_mut().map(|report| report.nodes.remove(slot).unwrap_or_default());
            let mut all = told.next().unwrap_or_default();
            told.for_each(|other| all.join(other));
            if is_certain {
                all.standing.doubt = View::NONE;
            }
            if self.mutation != Mutation::OwnMemoryKept {
                *node = all;
            }
        }
        self.miss_promotions();
        let ((decided, _), locks) = std::mem::take(&mut self.reported_locks);
        self.locks = (decided, locks);
        self.forgotten.pages = std::mem::take(&mut self.forgotten.reports);
        for (slot, losses) in reports.values().flat_map(|report| &report.losses) {
            self.hear_losses(*slot, *losses);
        }
        self.fencing = reports
            .iter()
            .flat_map(|(by, report)| report.fencing.iter().map(move |slot| (*slot, *by)))
            .collect();
        self.fence_failures.clear();
    }

    /// A copy that runs on, and was not with the promoted one, may follow another: all are to hear of the promotion anew.
    fn miss_promotions(&mut self) {
        let members = || self.nodes.iter().filter(|(slot, _)| self.view.has(**slot));
        let has_missed = |by: u8, key: &Key| {
            members().any(|(slot, node)| {
                let runs = node
                    .records
                    .of(&key.resource)
                    .any(|(_, record)| record.role.is_active() && record.role != Role::Promoted);
                let company = self.nodes.get(&by).map_or(0, |node| node.standing.company);
                runs && *slot != by && company >> slot & 1 == 0
            })
        };
        let mut anew = Vec::new();
        for (slot, node) in members() {
            let promoted = node.records.unusual().filter(|(_, record)| record.role == Role::Promoted);
            anew.extend(
                promoted.map(|(key, _)| (*slot, key.clone())).filter(|(by, key)| has_missed(*by, key)),
            );
        }
        for (slot, key) in anew {
            let record = self.nodes.get_mut(&slot).and_then(|node| node.records.get_mut(&key));
            record.into_iter().for_each(|record| record.untold = record.untold.or(Some(Action::Promote)));
        }
    }

    /// The page of a member: in its report as long as not all have reported.
    fn page(&mut self, slot: u8) -> Option<&mut Node> {
        if self.is_whole() {
            return self.nodes.get_mut(&slot);
        }
        self.reports.get_mut(&slot)?.nodes.get_mut(&slot)
    }

    /// News of a resource on a member, which had heard of so many orders. Whoever speaks has not been fenced.
    pub(super) fn update(&mut self, from: u8, heard: u64, update: Update) {
        let is_whole: bool = self.is_whole();
        let Some(node) = self.page(from) else { return };
        node.standing.is_fenced = false;
        let Update { key, mut record, ended, .. } = update;
        if !ended.is_some_and(|(task, _)| is_told(task)) {
            // Others may have been told since this was sent.
            // Until the book is whole nobody is, and a short report may have left the record out.
            record.untold =
                node.records.get(&key).map_or(record.untold.filter(|_| !is_whole), |known| known.untold);
        }
        if self.mutation != Mutation::OrdersOvertaken {
            self.calls.renew(from, heard, &key, &mut record);
        }
        if let Some(node) = self.page(from) {
            node.records.insert(key, record);
        }
    }

    /// All copies have been told what was done to some of them.
    pub(super) fn heard(&mut self, resource: &str, action: Action) {
        for node in self.nodes.values_mut() {
            node.records.mark_told(resource, action);
        }
    }

    /// News of a member itself. That a gate has opened, or a watchdog is armed, changes no plan.
    pub(super) fn set_traits(&mut self, from: u8, traits: Traits) -> News {
        self.unechoed
            .retain(|(slot, name), value| *slot != from || traits.attributes.get(name) != value.as_ref());
        let Some(node) = self.page(from) else { return News::Nothing };
        // It may not have heard yet that it may go.
        let is_released = traits.is_released || node.standing.traits.is_released;
        let before = std::mem::replace(&mut node.standing.traits, Traits { is_released, ..traits });
        let now = &node.standing.traits;
        let is_silent = before.is_silent || now.is_silent;
        let now = Traits { is_silent, is_armed: before.is_armed, ..now.clone() };
        // This signal changes in the middle of a move, and must not replace its plan. Whatever else its message brings would have
        // waited for a later one.
        let serving = |traits: &Traits| traits.attributes.get(SignalKind::Serving.prefix()).cloned();
        if serving(&before).is_some() && serving(&before) != serving(&now) {
            return News::Nothing;
        }
        if before == now {
            News::Nothing
        } else if before == (Traits { attributes: before.attributes.clone(), ..now }) {
            News::Preference
        } else {
            News::Fact
        }
    }

    /// It has not failed on that node before, or not at a start, as far as that is remembered.
    pub(super) fn is_first_failure(&self, slot: u8, update: &Update) -> bool {
        let gravity = |record: &Record| record.failures().map(|failures| failures.start_failed);
        let before = self.nodes.get(&slot).and_then(|node| node.records.get(&update.key));
        gravity(&update.record) > before.and_then(gravity)
    }

    /// A member's agent wants more or less to be promoted, and nothing else is new.
    pub(super) fn is_score(&mut self, from: u8, update: &Update) -> bool {
        let known = self.page(from).and_then(|node| node.records.get(&update.key));
        update.ended.is_none() && known.is_some_and(|known| known.differs_by_score(&update.record))
    }

    /// Somebody has set an attribute of a member.
    pub(super) fn set_attribute(&mut self, slot: u8, name: &str, value: Option<&String>) -> News {
        let Some(node) = self.page(slot) else { return News::Nothing };
        let attributes = &mut node.standing.traits.attributes;
        let is_new = attributes.get(name) != value;
        match value {
            Some(value) => drop(attributes.insert(name.to_string(), value.clone())),
            None => drop(attributes.remove(name)),
        }
        if !is_new {
            return News::Nothing;
        }
        self.unechoed.insert((slot, name.to_owned()), value.cloned());
        News::Preference
    }

    /// Members on which something runs, or is being started.
    pub(crate) fn runners<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = (u8, &'a Record)> {
        let members = self.nodes.iter().filter(|(slot, _)| self.view.has(**slot));
        members
            .filter_map(|(slot, node)| Some((*slot, node.records.get(key)?)))
            .filter(|(_, it)| it.is_active())
    }

    /// Whether a member is known to run the resource, so that it is on its way to no other node.
    pub(crate) fn is_located(&self, key: &Key) -> bool {
        self.runners(key).any(|(_, record)| record.definition.is_known() && record.failed.is_none())
    }

    /// The records of the other members than this one.
    pub(crate) fn pages_beside(&self, own: u8) -> impl Iterator<Item = &Records> {
        let others = self.nodes.iter().filter(move |(slot, _)| **slot != own && self.view.has(**slot));
        others.map(|(_, node)| &node.records)
    }

    /// An order stands: it may be under way from now on.
    pub(super) fn order(&mut self, order: &Order) {
        self.calls.add(order);
        match (&order.key, order.task) {
            (None, Task::Fence) => {
                self.fencing.insert(order.target, order.slot);
            }
            (None, Task::Release) => {
                if let Some(node) = self.nodes.get_mut(&order.slot) {
                    node.standing.traits.is_released = true;
                }
            }
            (Some(key), task) => {
                if task == Task::Promote {
                    self.promotions.insert((order.slot, key.clone()));
                }
                if let Some(node) = self.nodes.get_mut(&order.slot) {
                    let record = node.records.entry(key.clone()).or_default();
                    record.claim(order);
                    record.begin(task);
                }
                if task == Task::MigrateTo
                    && let Some(node) = self.nodes.get_mut(&order.target)
                {
                    node.records.entry(key.clone()).or_default().expect();
                }
            }
            (None, _) => {}
        }
    }

    /// A node was fenced by another, or could not be; the fencing began in this view. Whether it counts: who has been
    /// in a later view came back, and it may be another life that runs now.
    ///
    /// `may_run_on`: the fencing may have cut off only its storage, so its daemon can join later views.
    pub(super) fn fenced(&mut self, by: u8, slot: u8, began: View, is_dead: bool, may_run_on: bool) -> bool {
        self.fencing.remove(&slot);
        let rejoined = if may_run_on { View { epoch: began.epoch + 1, ..View::NONE } } else { View::NONE };
        let standing = Standing { seen: began, rejoined, is_fenced: true, ..Standing::default() };
        let dead = Node { standing, ..Node::default() };
        let is_back = self.view.has(slot) && began < self.view;
        if let Some(report) = self.reports.get_mut(&by).filter(|_| self.expected != 0) {
            // He had said that he was at it.
            report.fencing.remove(&slot);
            if is_dead && !self.view.has(slot) {
                report.fenced.push((slot, dead.clone()));
            } else if is_dead && !is_back && slot == by {
                // Of a member, only its own report counts.
                report.nodes.entry(slot).or_default().join(dead.clone());
                self.short.drop_own_page(by);
            }
        }
        let Some(node) = self.nodes.get_mut(&slot) else { return false };
        if !is_dead {
            *self.fence_failures.entry(slot).or_default() += 1;
        } else if !is_back && node.standing.seen <= began {
            self.fence_failures.remove(&slot);
            let (doubt, rejoined) = (node.standing.doubt, node.standing.rejoined.max(rejoined));
            *node = dead;
            (node.standing.doubt, node.standing.rejoined) = (doubt, rejoined);
            return true;
        }
        false
    }

    /// What somebody knows of how often a node was lost.
    pub(super) fn hear_losses(&mut self, slot: u8, losses: Losses) {
        if self.votes.contains_key(&slot) {
            let known = self.losses.entry(slot).or_default();
            *known = losses.max(*known);
        }
    }

    /// Nodes of the view before are not in the new one, and had not said that they leave.
    pub(super) fn lose(&mut self, slots: u64, now: Moment, timeout_ms: u64) {
        for (slot, node) in self.nodes.iter().filter(|(slot, _)| slots >> **slot & 1 != 0) {
            if !node.standing.traits.is_leaving && !node.standing.traits.is_released {
                let known = self.losses.entry(*slot).or_default();
                let count = if is_past(known.last, timeout_ms, now) { 0 } else { known.count };
                *known = Losses { serial: known.serial + 1, count: count.saturating_add(1), last: Some(now) };
            }
        }
    }

    /// Everything was looked for there.
    pub(super) fn searched(&mut self, slots: u64, foreign: u64) {
        for (slot, node) in &mut self.nodes {
            if slots >> slot & 1 != 0 {
                node.standing.traits.searched = foreign;
            }
        }
    }

    /// One resource, or all, need not wait for this node any more.
    pub(super) fn unlock(&mut self, resource: Option<&str>, node: &str) {
        self.locks.0 = self.view;
        self.locks.1.retain(|lock| lock.node != node || resource.is_some_and(|name| name != lock.resource));
    }

    /// Failures are forgotten.
    pub(super) fn clean(&mut self, resource: Option<&str>, slot: Option<u8>) {
        self.fence_failures.clear();
        for (of, node) in self.nodes.iter_mut().filter(|(of, _)| slot.is_none_or(|slot| slot == **of)) {
            clean(&mut node.records, resource, self.view.has(*of));
        }
        let losses = self
            .losses
            .iter_mut()
            .filter(|(of, it)| resource.is_none() && slot.is_none_or(|slot| slot == **of) && it.count != 0);
        losses.for_each(|(_, it)| *it = Losses { serial: it.serial + 1, ..Losses::default() });
    }
}

/// Whether those who remember an absent node are so many that it was in no view with quorum without any of them.
fn is_certain(reports: &BTreeMap<u8, Report>, votes: &BTreeMap<u8, u32>, slot: u8) -> bool {
    let standings = reports.iter().filter_map(|(by, report)| Some((by, &report.nodes.get(&slot)?.standing)));
    let seen = standings.clone().map(|(_, standing)| standing.seen).max().unwrap_or_default();
    let remember = standings.filter(|(_, standing)| standing.doubt <= seen);
    let sure: u64 = remember.filter_map(|(by, _)| votes.get(by)).map(|votes| u64::from(*votes)).sum();
    let all: u64 = votes.values().map(|votes| u64::from(*votes)).sum();
    2 * (all - sure) <= all
}

/// Forgets failures on one node. Whether something that was broken is well by now is for that node to say.
fn clean(records: &mut Records, resource: Option<&str>, is_member: bool) {
    for (_, record) in records.select_mut(|key, _| resource.is_none_or(|name| name == key.resource)) {
        let failed = record.failed.filter(|_| is_member && record.is_broken());
        record.clean();
        record.failed = record.failed.or(failed);
    }
}
