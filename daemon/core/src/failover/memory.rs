//! What is to outlast all nodes: failures, fencings, and what runs without the lease that is to keep it single by now.
//!
//! All this is true at once, by the messages of the ring; nobody waits for a disk. Beside it the coordinator has it written down
//! with the desired state, whenever what stands there is not what is true. So a write that was lost, or that somebody else has
//! overtaken, is made up for by itself, and so is a coordinator that died. A node reads it when it starts anew.
//!
//! Of a member counts what it says. Of an absent node counts what those remember who were with it, and if nobody was, what is
//! written down. Failures that follow one another are written together: the first after [`GATHER_NS`], the next after
//! [`PAUSE_NS`], and so on. Deliberately not here: the disk, and what failures lead to.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_common::view::View;

use super::absence::Absences;
use super::by_hand::Cleanup;
use super::catalogue::{Catalogue, is_past};
use super::member::Member;
use super::record::{Key, Record};
use super::{CLEANUPS_MAX, Output, Timer};
use crate::policy::desired::{FENCINGS_MAX, Failures, Fence, Fencing, Memory, Moment};
use crate::policy::plan::named;
use crate::policy::status::{Instance, NodeState, Status};

/// What happens within so long after something worth remembering is written down with it, in ns.
const GATHER_NS: u64 = 100_000_000;
/// Between two writes, in ns: at first, and at the most. It doubles as long as there is always something new.
const PAUSE_NS: (u64, u64) = (1_000_000_000, 64_000_000_000);

/// What resources have failed, by their names with the copy.
pub(super) type ByResource = BTreeMap<String, Failures>;

/// What is not written down yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    /// Something may have to be written.
    pub(super) is_new: bool,
    /// Somebody waits for that.
    is_urgent: bool,
    /// It was gathered for long enough.
    pub(super) is_due: bool,
    /// Before this time nothing more is written, in ns, and how long after the last time that is.
    not_before_ns: u64,
    pause_ns: u64,
    /// Failures on absent nodes of which the book says nothing any more, or something else than what is written down.
    absent: BTreeMap<u8, ByResource>,
    fencings: Vec<Fencing>,
    /// What was to be forgotten while there was no quorum.
    pub(super) held_up: Vec<Cleanup>,
    /// Fencings that were told in this view.
    told: u32,
    /// Why each node is being fenced.
    why: BTreeMap<u8, String>,
}

impl Past {
    /// A view begins. Whoever had no quorum has missed what others have written down since.
    pub(super) fn begin(&mut self, view: View, quorate: bool) {
        (self.is_new, self.told) = (true, 0);
        self.absent.retain(|slot, _| quorate && !view.has(*slot));
    }

    /// For who never coordinates, and so writes nothing down.
    pub(super) fn forget_failures(&mut self) {
        self.absent.clear();
    }

    pub(super) fn reason_for(&self, slot: u8) -> &str {
        self.why.get(&slot).map_or("", String::as_str)
    }

    pub(super) fn fencing_wanted(&mut self, slot: u8, why: &str) {
        self.why.insert(slot, why.to_string());
    }

    /// All fencings that are known, the oldest first.
    pub(super) fn all_fencings(&self, member: &Member) -> Vec<Fencing> {
        let written = member.catalogue.iter().flat_map(|catalogue| &catalogue.desired.notes.memory.fencings);
        let mut all: Vec<Fencing> = written.cloned().collect();
        for fencing in &self.fencings {
            if !all.iter().any(|known| known.id == fencing.id) {
                all.push(fencing.clone());
            }
        }
        all.drain(..all.len().saturating_sub(FENCINGS_MAX));
        all
    }

    /// A node was fenced, or could not be. All members hear it at the same place of their order.
    pub(super) fn note_fencing(
        &mut self,
        member: &Member,
        (by, slot): (u8, u8),
        is_dead: bool,
        how: &str,
        now_ns: u64,
    ) {
        let name =
            |slot: u8| member.config.peers.get(&slot).map(|peer| peer.name.clone()).unwrap_or_default();
        let (moment, at_ns) = member.calendar;
        let fencing = Fencing {
            id: format!("{}.{}", member.view.epoch, self.told),
            node: name(slot),
            by: name(by),
            time_ms: 1000 * moment.0 + now_ns.saturating_sub(at_ns) / 1_000_000,
            is_dead,
            why: self.why.get(&slot).cloned().unwrap_or_default(),
            how: how.to_string(),
        };
        if is_dead {
            // The book forgets what ran there, and its failures with it.
            let failures = self.failures_on(member, slot);
            // This node's stored copy may be out of date, and must not hide the committed one.
            if failures != member.written_on(slot).cloned().unwrap_or_default() {
                self.absent.insert(slot, failures);
            }
        }
        self.told += 1;
        self.is_new = true;
        self.fencings.push(fencing);
        let surplus = self.fencings.len().saturating_sub(FENCINGS_MAX);
        self.fencings.drain(..surplus);
    }

    /// Failures are forgotten, on nodes that are not here too.
    pub(super) fn note_cleanup(&mut self, member: &Member, resource: Option<&str>, slot: Option<u8>) {
        // Whoever is not here has it from the disks, and without quorum nothing is written there: it is said again when there is one.
        if !member.quorate && self.held_up.len() < CLEANUPS_MAX {
            self.held_up.push((resource.map(str::to_string), slot));
        }
        let absent = member.config.peers.keys().filter(|peer| !member.view.has(**peer));
        for peer in absent.copied().filter(|peer| slot.is_none_or(|slot| slot == *peer)).collect::<Vec<u8>>()
        {
            let mut failures = self.failures_on(member, peer);
            failures.retain(|name, _| resource.is_some_and(|resource| Key::of(name).resource != resource));
            self.absent.insert(peer, failures);
        }
        (self.is_new, self.is_urgent) = (true, true);
    }

    /// An absent node cannot forget the failures of a resource that `next` removes or changes, so the coordinator cleans them up.
    pub(super) fn removed_on_absent(&self, member: &Member, next: &Catalogue) -> BTreeSet<Cleanup> {
        let Some(last) =
            member.catalogue.as_ref().filter(|_| member.coordinator() == Some(member.config.own))
        else {
            return BTreeSet::new();
        };
        let mut cleanups = BTreeSet::new();
        for slot in member.config.peers.keys().filter(|slot| !member.view.has(**slot)) {
            let removed = self.failures_on(member, *slot).into_iter().filter_map(|(name, failures)| {
                let name = Key::of(&name).resource;
                // An agent's ban has no time, and outlasts new parameters.
                let is_changed = failures.last.is_some() && last.digest(&name) != next.digest(&name);
                (last.resource(&name).is_some() && (is_changed || next.resource(&name).is_none()))
                    .then_some(name)
            });
            cleanups.extend(removed.map(|name| (Some(name), Some(*slot))));
        }
        cleanups
    }

    /// What is written down is known to all.
    pub(super) fn note_written(&mut self, member: &mut Member) {
        let Some(catalogue) = member.catalogue.clone() else { return };
        let memory = &catalogue.desired.notes.memory;
        self.fencings.retain(|fencing| !memory.fencings.iter().any(|known| known.id == fencing.id));
        let none = ByResource::new();
        let written = |slot: &u8| {
            let name = member.config.peers.get(slot).map(|peer| &peer.name);
            name.and_then(|name| memory.failures.get(name)).unwrap_or(&none)
        };
        self.absent.retain(|slot, failures| *written(slot) != *failures);
        for (slot, peer) in &member.config.peers {
            if let Some(losses) = memory.losses.get(&peer.name) {
                member.book.hear_losses(*slot, *losses);
            }
        }
        self.is_new = true;
    }

    fn failures_on(&self, member: &Member, slot: u8) -> ByResource {
        let node = member.book.nodes.get(&slot);
        // Whoever has only heard of it may have heard something old.
        let is_known = |node: &&super::book::Node| !node.standing.is_fenced && !node.is_hearsay();
        match (self.absent.get(&slot), node.filter(is_known)) {
            (Some(failures), _) if !member.view.has(slot) => failures.clone(),
            (_, Some(node)) => failures_of(&node.records),
            _ => member.written_on(slot).cloned().unwrap_or_default(),
        }
    }

    /// What should stand behind the desired state.
    fn memory(&self, member: &Member, catalogue: &Catalogue, now: Moment) -> Memory {
        let mut memory = Memory { fencings: self.all_fencings(member), ..Memory::default() };
        for (slot, peer) in member.config.peers.iter().filter(|(_, peer)| !peer.is_witness) {
            let mut failures = self.failures_on(member, *slot);
            failures.retain(|name, failures| {
                let resource = Key::of(name).resource;
                catalogue.resource(&resource).is_some() && !catalogue.is_over(&resource, failures.last, now)
            });
            memory.failures.insert(peer.name.clone(), failures);
            let cluster = &catalogue.desired.cluster;
            let losses = member.book.losses.get(slot).filter(|losses| {
                let is_over = is_past(losses.last, cluster.node_failure_timeout_ms, now);
                cluster.node_failure_threshold != 0 && losses.count != 0 && !is_over
            });
            memory.losses.extend(losses.map(|losses| (peer.name.clone(), *losses)));
            memory.unleased.insert(peer.name.clone(), unleased_on(member, *slot, &peer.name, catalogue));
        }
        memory.bound();
        memory
    }

    /// The coordinator's part: has written down what is true, if something else stands there.
    pub(super) fn remember(&mut self, member: &mut Member, catalogue: &Catalogue, now_ns: u64) {
        let is_due = std::mem::take(&mut self.is_due);
        if !self.is_new || !member.quorate || !self.is_urgent && member.timers.is_set(Timer::Remember) {
            return;
        }
        let memory = self.memory(member, catalogue, member.moment(now_ns));
        if memory == catalogue.desired.notes.memory {
            (self.is_new, self.is_urgent) = (false, false);
            return;
        }
        if !self.is_urgent && !is_due {
            let due_ns = self.not_before_ns.max(now_ns + GATHER_NS);
            return member.timers.set(Timer::Remember, due_ns);
        }
        self.is_urgent = false;
        // After a pause in which nothing came it is the first again.
        let is_storm = now_ns < self.not_before_ns.saturating_add(self.pause_ns);
        let pause_ns = if is_storm { 2 * self.pause_ns } else { 0 };
        self.pause_ns = pause_ns.clamp(PAUSE_NS.0, PAUSE_NS.1);
        self.not_before_ns = now_ns + self.pause_ns;
        // It may be lost on its way.
        member.timers.set(Timer::Remember, self.not_before_ns);
        member.outputs.push_back(Output::Remember(Box::new(memory)));
    }
}

fn failures_of(records: &BTreeMap<Key, Record>) -> ByResource {
    records.iter().filter_map(|(key, record)| record.failures().map(|it| (key.name(), it))).collect()
}

/// Failures alone: they say nothing of whether it runs there.
pub(super) fn remembered(node: &str, key: &Key, failures: Failures) -> Instance {
    Instance {
        resource: key.resource.clone(),
        node: node.to_string(),
        copy: key.copy,
        failed: failures.lasting,
        fail_count: failures.count,
        start_failed: failures.start_failed,
        hard_error: failures.hard_error,
        last_failure: failures.last,
        unsought: true,
        ..Instance::default()
    }
}

/// The parts that the planner's status is made of, beside the [`Member`].
#[derive(Clone, Copy)]
pub(super) struct StatusSource<'a> {
    pub(super) past: &'a Past,
    pub(super) absences: &'a Absences,
}

impl StatusSource<'_> {
    /// What the policy plans for: the book, and what was given up on nodes that have gone since.
    pub(super) fn status(self, member: &Member, catalogue: &Catalogue, now_ns: u64) -> Option<Status> {
        let mut status =
            member.book.status(catalogue, &member.config.peers, member.moment(now_ns), member.quorate)?;
        status.majority |= member.has_survivor;
        super::ungated::block_ungated(member, &mut status, &catalogue.desired.cluster);
        let is_online =
            |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Online);
        let (online, away): (Vec<_>, Vec<_>) =
            member.config.peers.iter().partition(|(_, peer)| is_online(&peer.name));
        for instance in status.instances.iter_mut().filter(|it| it.failed.is_some()) {
            if online
                .iter()
                .any(|(slot, peer)| peer.name == instance.node && is_forgiven(member, **slot, instance))
            {
                instance.failed = None;
            }
        }
        for (slot, peer) in away {
            for (name, failures) in
                self.past.failures_on(member, *slot).into_iter().filter(|(_, it)| it.lasting.is_some())
            {
                let key = Key::of(&name);
                let is_it = |it: &Instance| {
                    (&it.node, &it.resource, it.copy) == (&peer.name, &key.resource, key.copy)
                };
                let is_wanted = catalogue.resource(&key.resource).is_some() && !catalogue.is_stray(&key);
                if is_wanted && !status.instances.iter().any(is_it) {
                    status.instances.push(remembered(&peer.name, &key, failures));
                }
            }
        }
        super::scores::add_permanent_scores(&catalogue.desired, &mut status);
        self.absences.add_absences(member, &mut status, catalogue, now_ns);
        Some(status)
    }
}

/// A member knows of this failure by its own disk alone, which has missed a clean-up.
fn is_forgiven(member: &Member, slot: u8, instance: &Instance) -> bool {
    let key = Key { resource: instance.resource.clone(), copy: instance.copy };
    let record = member.book.nodes.get(&slot).and_then(|node| node.records.get(&key));
    let written = member.written_on(slot).and_then(|written| written.get(&key.name())?.lasting);
    record.is_some_and(|it| it.definition == 0 && !it.is_active()) && written.is_none()
}

/// What runs on a node without a lease, though a lease is to keep it single by now.
fn unleased_on(member: &Member, slot: u8, name: &str, catalogue: &Catalogue) -> BTreeSet<String> {
    let node = member.book.nodes.get(&slot);
    let is_one = |(key, record): &(&Key, &Record)| {
        let is_leased = catalogue.fence(&key.resource) == Some(Fence::Lease);
        record.is_active() && record.is_unleased && is_leased
    };
    let known = node.into_iter().flat_map(|node| &node.records).filter(is_one).map(|(key, _)| key.name());
    let written = catalogue.desired.notes.memory.unleased.get(name);
    let written = written.filter(|_| node.is_none_or(super::book::Node::is_hearsay));
    // No record will tell so of a blank page, should a lease be wanted for one of these before the node is fenced.
    let ahead = node.filter(|node| node.is_blank()).into_iter().flat_map(|_| catalogue.unleased());
    known.chain(written.into_iter().flatten().cloned()).chain(ahead.cloned()).collect()
}

impl Key {
    /// As in `web:1`, or `web` where copies have no numbers.
    pub fn name(&self) -> String {
        named(&self.resource, self.copy)
    }

    /// What has this name.
    pub fn of(name: &str) -> Self {
        let copy = name.rsplit_once(':').and_then(|(resource, copy)| Some((resource, copy.parse().ok()?)));
        let (resource, copy) = copy.map_or((name, None), |(resource, copy)| (resource, Some(copy)));
        Self { resource: resource.to_string(), copy }
    }
}
