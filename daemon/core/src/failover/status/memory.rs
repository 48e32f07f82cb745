//! What is to outlast all nodes: failures, fencings, and what runs without the lease that is to keep it single by now.
//!
//! All this is true at once, by the messages of the ring; nobody waits for a disk. Beside it the coordinator has it written down
//! with the desired state, whenever what stands there is not what is true. So a write that was lost, or that somebody else has
//! overtaken, is made up for by itself, and so is a coordinator that died. A node reads it when it starts anew.
//!
//! Of a member counts what it says. Of an absent node counts what those remember who were with it, and if nobody was, what is
//! written down. Deliberately not here: the disk, and what failures lead to.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_common::view::View;
use ringbeat_policy::desired::{FENCINGS_MAX, Fence, Fencing, Memory, Moment};

use super::book::{Book, Node};
use crate::failover::catalogue::{Catalogue, is_past};
use crate::failover::context::NodeContext;
use crate::failover::message::{ByResource, CLEANUPS_MAX, Cleanup, Key, Order, Record};
use crate::mutation::Mutation;

/// What is not written down yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Past {
    /// Failures on absent nodes of which the book says nothing any more, or something else than what is written down.
    absent: BTreeMap<u8, ByResource>,
    fencings: Vec<Fencing>,
    /// What was to be forgotten while there was no quorum.
    pub(super) held_up: Vec<Cleanup>,
    /// Fencings that were told in this view.
    told: u32,
    /// Why each node is being fenced.
    why: BTreeMap<u8, String>,
    /// The nodes whose latest fencing is to leave them off.
    kept_off: BTreeSet<u8>,
}

impl Past {
    /// A view begins. Whoever had no quorum has missed what others have written down since.
    pub(super) fn begin(&mut self, view: View, quorate: bool) {
        self.told = 0;
        self.absent.retain(|slot, _| quorate && !view.has(*slot));
    }

    /// For who never coordinates, and so writes nothing down.
    pub(super) fn forget_failures(&mut self) {
        self.absent.clear();
    }

    /// Whether a lasting failure of an absent node is known here, and may be missing in the store.
    pub(super) fn has_unstored_failure(&self) -> bool {
        self.absent.values().flat_map(ByResource::values).any(|failures| failures.lasting.is_some())
    }

    pub(super) fn reason_for(&self, slot: u8) -> &str {
        self.why.get(&slot).map_or("", String::as_str)
    }

    pub(super) fn fencing_wanted(&mut self, order: &Order) {
        self.why.insert(order.target, order.reason.clone());
        self.kept_off.remove(&order.target);
        self.kept_off.extend(order.stays_off.then_some(order.target));
    }

    /// All fencings that are known, the oldest first.
    pub(super) fn all_fencings(&self, context: &NodeContext) -> Vec<Fencing> {
        let written = context.catalogue.iter().flat_map(|catalogue| &catalogue.desired.notes.memory.fencings);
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
        context: &NodeContext,
        book: &Book,
        (by, slot): (u8, u8),
        is_dead: bool,
        how: &str,
        now_ns: u64,
    ) {
        let name =
            |slot: u8| context.config.peers.get(&slot).map(|peer| peer.name.clone()).unwrap_or_default();
        let (moment, at_ns) = context.calendar;
        let fencing = Fencing {
            id: format!("{}.{}", context.view.epoch, self.told),
            node: name(slot),
            by: name(by),
            time_ms: 1000 * moment.0 + now_ns.saturating_sub(at_ns) / 1_000_000,
            is_dead,
            why: self.why.get(&slot).cloned().unwrap_or_default(),
            how: how.to_string(),
            resources: book.nodes.get(&slot).filter(|_| is_dead).map(active_resources).unwrap_or_default(),
            stays_off: is_dead && self.kept_off.remove(&slot),
        };
        if is_dead {
            // The book forgets what ran there, and its failures with it.
            let failures = self.failures_on(context, book, slot);
            // This node's stored copy may be out of date, and must not hide the committed one.
            if failures != context.written_on(slot).cloned().unwrap_or_default() {
                self.absent.insert(slot, failures);
            }
        }
        self.told += 1;
        self.fencings.push(fencing);
        let surplus = self.fencings.len().saturating_sub(FENCINGS_MAX);
        self.fencings.drain(..surplus);
    }

    /// Failures are forgotten, on nodes that are not here too.
    pub(super) fn note_cleanup(
        &mut self,
        context: &NodeContext,
        book: &Book,
        resource: Option<&str>,
        slot: Option<u8>,
    ) {
        // Whoever is not here has it from the disks, and without quorum nothing is written there: it is said again when there is one.
        if !context.quorate && self.held_up.len() < CLEANUPS_MAX {
            self.held_up.push((resource.map(str::to_string), slot));
        }
        let absent = context.config.peers.keys().filter(|peer| !context.view.has(**peer));
        for peer in absent.copied().filter(|peer| slot.is_none_or(|slot| slot == *peer)).collect::<Vec<u8>>()
        {
            let mut failures = self.failures_on(context, book, peer);
            failures.retain(|name, _| resource.is_some_and(|resource| Key::of(name).resource != resource));
            self.absent.insert(peer, failures);
        }
    }

    /// An absent node cannot forget the failures of a resource that `next` removes or changes, so the coordinator cleans them up.
    pub(super) fn removed_on_absent(
        &self,
        context: &NodeContext,
        book: &Book,
        next: &Catalogue,
    ) -> BTreeSet<Cleanup> {
        let Some(last) = &context.catalogue else {
            return BTreeSet::new();
        };
        let mut cleanups = BTreeSet::new();
        for slot in context.config.peers.keys().filter(|slot| !context.view.has(**slot)) {
            let removed =
                self.failures_on(context, book, *slot).into_iter().filter_map(|(name, failures)| {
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
    pub(super) fn note_written(&mut self, context: &NodeContext, book: &mut Book) {
        let Some(catalogue) = context.catalogue.clone() else { return };
        let memory = &catalogue.desired.notes.memory;
        self.fencings.retain(|fencing| !memory.fencings.iter().any(|known| known.id == fencing.id));
        let none = ByResource::new();
        let written = |slot: &u8| {
            let name = context.config.peers.get(slot).map(|peer| &peer.name);
            name.and_then(|name| memory.failures.get(name)).unwrap_or(&none)
        };
        self.absent.retain(|slot, failures| *written(slot) != *failures);
        for (slot, peer) in &context.config.peers {
            if let Some(losses) = memory.losses.get(&peer.name) {
                book.hear_losses(*slot, *losses);
            }
        }
    }

    pub(super) fn failures_on(&self, context: &NodeContext, book: &Book, slot: u8) -> ByResource {
        let node = book.nodes.get(&slot);
        // Whoever has only heard of it may have heard something old.
        let is_known = |node: &&Node| !node.standing.is_fenced && !node.is_hearsay();
        match (self.absent.get(&slot), node.filter(is_known)) {
            (Some(failures), _) if !context.view.has(slot) => failures.clone(),
            (_, Some(node)) => failures_of(&node.records),
            _ => context.written_on(slot).cloned().unwrap_or_default(),
        }
    }

    /// What should stand behind the desired state.
    pub(super) fn memory(
        &self,
        context: &NodeContext,
        book: &Book,
        catalogue: &Catalogue,
        now: Moment,
    ) -> Memory {
        let mut memory = Memory { fencings: self.all_fencings(context), ..Memory::default() };
        for (slot, peer) in context.config.peers.iter().filter(|(_, peer)| !peer.is_witness) {
            let mut failures = self.failures_on(context, book, *slot);
            failures.retain(|name, failures| {
                let resource = Key::of(name).resource;
                catalogue.resource(&resource).is_some() && !catalogue.is_over(&resource, failures.last, now)
            });
            memory.failures.insert(peer.name.clone(), failures);
            let cluster = &catalogue.desired.cluster;
            let losses = book.losses.get(slot).filter(|losses| {
                let is_over = is_past(losses.last, cluster.node_failure_timeout_ms, now);
                cluster.node_failure_threshold != 0 && losses.count != 0 && !is_over
            });
            memory.losses.extend(losses.map(|losses| (peer.name.clone(), *losses)));
            memory.unleased.insert(peer.name.clone(), unleased_on(book, *slot, &peer.name, catalogue));
        }
        memory.bound();
        memory
    }
}

/// The failed ones first.
fn active_resources(node: &Node) -> Vec<String> {
    let active = node.records.iter().filter(|(_, record)| record.is_active());
    let ranked: BTreeSet<(bool, &String)> =
        active.map(|(key, record)| (record.failure().is_none(), &key.resource)).collect();
    ranked.into_iter().map(|(_, name)| name.clone()).collect()
}

fn failures_of(records: &BTreeMap<Key, Record>) -> ByResource {
    records.iter().filter_map(|(key, record)| record.failures().map(|it| (key.name(), it))).collect()
}

/// What runs on a node without a lease, though a lease is to keep it single by now.
fn unleased_on(book: &Book, slot: u8, name: &str, catalogue: &Catalogue) -> BTreeSet<String> {
    let node = book.nodes.get(&slot);
    let is_lost: bool = !book.view.has(slot) && node.is_some_and(|node| !node.standing.traits.is_released);
    let awaits_fencing: bool = is_lost
        && catalogue.desired.cluster.stonith_enabled
        && !catalogue.is_pair
        && book.mutation != Mutation::UnleasedNotAhead;
    let is_one = |(key, record): &(&Key, &Record)| {
        // A change to the lease may be the last thing that these daemons commit, so for a lost node it is written ahead.
        let may_be_leased: bool = awaits_fencing
            && catalogue.fence(&key.resource) == Some(Fence::Required)
            && !catalogue.is_foreign(&key.resource);
        let is_leased = catalogue.fence(&key.resource) == Some(Fence::Lease);
        record.is_active() && record.is_unleased && (is_leased || may_be_leased)
    };
    let known = node.into_iter().flat_map(|node| &node.records).filter(is_one).map(|(key, _)| key.name());
    let written = catalogue.desired.notes.memory.unleased.get(name);
    let written = written.filter(|_| node.is_none_or(Node::is_hearsay));
    // No record will tell so of a blank page, should a lease be wanted for one of these before the node is fenced.
    let ahead = node.filter(|node| node.is_blank()).into_iter().flat_map(|_| catalogue.unleased());
    known.chain(written.into_iter().flatten().cloned()).chain(ahead.cloned()).collect()
}
