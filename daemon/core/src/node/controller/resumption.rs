//! Addresses in maintenance. Unlike other resources, they do not outlast a stop or crash of the daemon.
//!
//! No plan starts an unmanaged resource, so an address would stay off every node. The next daemon reports it as running,
//! which keeps other nodes from starting it, and adds it once its gate is open.
//!
//! If only its node is in maintenance, another node may take it over meanwhile. Where no lease allows that, it is removed before the node leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_policy::desired::{Fence, Kind, Resource};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::plan::Task;
use serde::{Deserialize, Serialize};

use super::{Controller, place_of};
use crate::failover::{Ended, Input, Key};
use crate::mutation::{Mutation, PolicyMutation};
use crate::node::messages::{AddressAction, AddressError, AddressOrder, AddressState};

const RETRY_NS: u64 = 100_000_000;

/// An address that a hold protects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnmanagedAddress {
    resource: Resource,
    is_leased: bool,
}

/// The addresses that are not back yet, by the ids of their orders.
#[derive(Debug, Default)]
pub(super) struct Resumptions {
    pending: BTreeMap<u64, Resumption>,
    /// Those that this daemon has removed only because it leaves.
    removed: Vec<UnmanagedAddress>,
    /// A held address has started or stopped since they were saved.
    pub(super) is_unsaved: bool,
}

/// Once this node is released: the addresses that the others must first know to be gone, by the ids of their orders.
#[derive(Debug, Default)]
pub(super) struct Removals(Option<BTreeMap<u64, Key>>);

#[derive(Debug)]
struct Resumption {
    key: Key,
    resource: Arc<Resource>,
    is_leased: bool,
    is_ordered: bool,
    due_ns: u64,
    /// The probes and monitors that wait for it.
    looks: Vec<u64>,
}

impl Resumption {
    /// Whether the configuration still has this address. Otherwise another machine may have been given it.
    fn matches(&self, definition: Option<(Arc<Resource>, Fence)>) -> bool {
        definition.is_some_and(|(resource, fence)| {
            resource.kind == Some(Kind::Address)
                && (fence == Fence::Lease) == self.is_leased
                && place_of(&resource).ok() == place_of(&self.resource).ok()
        })
    }
}

impl Resumptions {
    /// Whether an action has to wait until its address is back. A stop calls that off.
    pub(super) fn defers(&mut self, id: u64, key: &Key, task: Task) -> bool {
        if task == Task::Stop {
            self.pending.retain(|_, it| it.key != *key);
        }
        self.pending.values_mut().find(|it| it.key == *key).map(|it| it.looks.push(id)).is_some()
    }
}

/// Whether it is held on all nodes, so that no other takes it over.
fn is_unmanaged(resource: &Resource) -> bool {
    ResourceHold::of(&resource.meta, false).is_some()
}

impl Controller {
    fn held_addresses(&self) -> impl Iterator<Item = (&Key, Arc<Resource>, bool)> {
        let held = self
            .machine
            .member()
            .running()
            .filter_map(|key| Some((key, self.machine.member().definition(&key.resource)?)));
        held.filter(|(_, (it, _))| it.kind == Some(Kind::Address))
            .map(|(key, (it, fence))| (key, it, fence == Fence::Lease))
    }

    /// The addresses that this node holds or is about to add again, and that a hold protects.
    pub(super) fn unmanaged_addresses(&self) -> Vec<UnmanagedAddress> {
        let pending =
            self.resumptions.pending.values().map(|it| (&it.key, Arc::clone(&it.resource), it.is_leased));
        let held = self.held_addresses().filter(|(key, resource, _)| {
            // The configuration may have given the resource another address, which this node has never held.
            let is_held = resource.address().is_some_and(|it| self.machine.member().may_hold(key, it));
            let is_maintained: bool = self.machine.member().is_maintained()
                && self.mutation != Mutation::Policy(PolicyMutation::AddressNotRestored);
            is_held
                && ResourceHold::of(&resource.meta, is_maintained).is_some()
                && self.resumptions.pending.values().all(|it| it.key != **key)
        });
        held.chain(pending)
            .map(|(_, it, is_leased)| UnmanagedAddress { resource: Resource::clone(&it), is_leased })
            .chain(self.resumptions.removed.iter().cloned())
            .collect()
    }

    /// Takes one of the previous daemon's [`Self::unmanaged_addresses`], before the first view.
    pub(super) fn resume(&mut self, UnmanagedAddress { resource, is_leased }: UnmanagedAddress, now_ns: u64) {
        let (key, resource) = (Key { resource: resource.name.clone(), copy: None }, Arc::new(resource));
        if self.machine.member().may_run(&key) || self.is_witness() {
            return;
        }
        let definition = Some(Arc::clone(&resource));
        self.actions.fenced.extend((!is_leased).then(|| key.clone()));
        self.handle(
            Input::Left { key: key.clone(), is_gated: is_leased, definition, is_unfinished: false },
            now_ns,
        );
        let id = self.machine.reserve_id();
        self.resumptions.pending.insert(
            id,
            Resumption { key, resource, is_leased, is_ordered: false, due_ns: 0, looks: Vec::new() },
        );
    }

    /// The machine has released this node.
    pub(super) fn release(&mut self) {
        let left =
            self.held_addresses().filter(|(_, resource, is_leased)| !is_leased && !is_unmanaged(resource));
        let left: Vec<_> =
            left.filter_map(|(key, it, _)| Some((key.clone(), place_of(&it).ok()?.0))).collect();
        let mut removed: Vec<UnmanagedAddress> = self.unmanaged_addresses();
        removed.retain(|held| {
            left.iter().any(|(key, _)| key.resource == held.resource.name)
                && !self.resumptions.removed.contains(held)
        });
        self.resumptions.removed.extend(removed);
        let mut removals = BTreeMap::new();
        for (key, address) in left {
            let id: u64 = self.machine.reserve_id();
            removals.insert(id, key);
            self.order_addresses([AddressOrder {
                id,
                view: self.view,
                action: AddressAction::Release { address },
            }]);
        }
        self.removals = Removals(Some(removals));
        self.end_removals();
    }

    fn end_removals(&mut self) {
        let is_done = |left: &mut BTreeMap<u64, Key>| {
            !left.values().any(|key| self.machine.member().is_reported_here(key))
        };
        if self.removals.0.take_if(is_done).is_some() {
            self.notifications.release(self.now_ns);
        }
    }

    /// Takes the result of an address order, if it was one of this module's.
    pub(super) fn take_result(&mut self, id: u64, result: &Result<AddressState, AddressError>) -> bool {
        let removed: Option<Key> = self.removals.0.as_ref().and_then(|left| left.get(&id)).cloned();
        let is_own: bool = removed.is_some() || self.resumptions.pending.contains_key(&id);
        if let Some(key) = removed {
            if *result == Ok(AddressState::Gone) {
                self.abandon(key);
            } else {
                self.removals.0.iter_mut().for_each(|left| drop(left.remove(&id)));
            }
        }
        self.end_resumption(id, result);
        is_own
    }

    fn abandon(&mut self, key: Key) {
        self.actions.fenced.remove(&key);
        self.give(Input::Abandoned(key));
        self.resumptions.is_unsaved = true;
    }

    /// To be called in each round.
    pub(super) fn run_resumptions(&mut self) {
        self.end_removals();
        if self.resumptions.is_unsaved && self.desired.is_some() {
            self.save_addresses();
        }
        let waiting = self
            .resumptions
            .pending
            .iter()
            .filter(|(_, it)| !it.is_ordered && it.due_ns <= self.now_ns && !self.is_apart);
        for id in waiting.map(|(id, _)| *id).collect::<Vec<u64>>() {
            let Some(it) = self.resumptions.pending.get_mut(&id) else { continue };
            let is_outdated =
                self.desired.is_some() && !it.matches(self.machine.member().definition(&it.key.resource));
            // Another node may have had it and stopped it meanwhile, on a later command.
            let is_disabled: bool = self.desired.as_ref().is_some_and(|desired| {
                desired.cluster.stop_all_resources || desired.is_disabled(&it.key.resource)
            }) && self
                .machine
                .member()
                .definition(&it.key.resource)
                .is_some_and(|(resource, _)| !is_unmanaged(&resource));
            match place_of(&it.resource) {
                Ok((address, interface))
                    if !is_outdated && !is_disabled && !self.machine.member().is_held_elsewhere(&it.key) =>
                {
                    if self.machine.member().may_resume() && self.desired.is_some() {
                        it.is_ordered = true;
                        self.addresses.0.insert(address, it.key.clone());
                        let action = AddressAction::Hold { address, interface, is_leased: it.is_leased };
                        self.order_addresses([AddressOrder { id, view: self.view, action }]);
                    }
                }
                _ => self.end_resumption(id, &Ok(AddressState::Gone)),
            }
        }
    }

    fn end_resumption(&mut self, id: u64, result: &Result<AddressState, AddressError>) {
        if *result == Ok(AddressState::Stale) {
            self.resumptions.pending.entry(id).and_modify(|it| it.is_ordered = false);
        } else if let Err(error) = result
            && let Some(pending) = self.resumptions.pending.get_mut(&id)
            && matches!(
                error,
                AddressError::Down { .. } | AddressError::Interface { .. } | AddressError::Failed(_)
            )
            && self
                .machine
                .member()
                .definition(&pending.key.resource)
                .is_some_and(|(resource, _)| is_unmanaged(&resource))
        {
            // No plan would start it once its interface works.
            pending.is_ordered = false;
            pending.due_ns = self.now_ns + RETRY_NS;
            let key: Key = pending.key.clone();
            self.give(Input::Changed { key, ended: Ended::Failed, reason: error.to_string() });
        } else if let Some(Resumption { key, looks, .. }) = self.resumptions.pending.remove(&id) {
            if *result != Ok(AddressState::Here) {
                self.abandon(key);
            }
            looks.into_iter().for_each(|id| self.dispatch(id, None));
        }
    }
}
