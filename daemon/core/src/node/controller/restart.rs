//! What a controller takes from the previous daemon before its first view, what it leaves for the next, and when it can end without harm.

use core::net::IpAddr;
use std::sync::Arc;

use super::{Controller, InheritedAddress, Output, place_of};
use crate::failover::{Input, Key, StoredAbsence, Version};
use crate::mutation::Mutation;
use crate::node::restart::{CheckState, RestartState, RunningState};
use crate::policy::desired::{Desired, Notes, Resource};

impl Controller {
    /// Takes what the state directory says of absent nodes.
    pub fn recall_absent(&mut self, stored: StoredAbsence) {
        if self.mutation != Mutation::AbsenceForgotten {
            self.machine.recall_absent(stored);
        }
    }

    /// Takes this node's fail counts from the newest notes on its disk, which need not be committed.
    pub fn recall_failures(&mut self, notes: &Notes, now_ns: u64) {
        if let Some(failures) = notes.memory.failures.get(&self.name(self.own())).cloned() {
            self.handle(Input::Recalled { failures }, now_ns);
        }
    }

    /// Takes the newest configuration on this node's disk. With availability first, a node that stays alone runs it.
    pub fn recall_configuration(&mut self, version: Version, desired: Arc<Desired>) {
        let applies = desired.cluster.is_availability_first(self.latest_roster().is_two_node)
            && self.mutation != Mutation::LoneBootWaits;
        self.presumption.stored = applies.then_some((version, desired));
    }

    /// Reports a resource that the previous daemon left running. This must precede the first view: a node that hears that nothing
    /// runs here may start it elsewhere.
    pub fn found(
        &mut self,
        key: Key,
        is_gated: bool,
        definition: Option<Arc<Resource>>,
        is_unfinished: bool,
        now_ns: u64,
    ) {
        self.left.push((key.clone(), definition.clone()));
        self.handle(Input::Left { key, is_gated, definition, is_unfinished }, now_ns);
    }

    /// The same for an address. `history` has the configurations on disk, newest first. Returns the name under which the address
    /// goes on; none if it must be removed.
    pub fn inherit(
        &mut self,
        inherited: &InheritedAddress,
        history: &[Desired],
        now_ns: u64,
    ) -> Option<IpAddr> {
        let Some(resource) = inherited.resource(history) else {
            tracing::info!(address = %inherited.address, "a floating IP kept over the restart matches no known resource, and is not adopted");
            return None;
        };
        let (address, _) = place_of(&resource).ok()?;
        let (key, is_gated) = (Key { resource: resource.name.clone(), copy: None }, inherited.is_leased);
        self.actions.fenced.extend((!is_gated).then(|| key.clone()));
        self.addresses.0.insert(address, key.clone());
        self.handle(
            Input::Left { key, is_gated, definition: Some(Arc::new(resource)), is_unfinished: false },
            now_ns,
        );
        Some(address.addr())
    }

    pub(super) fn adopt_left(&mut self) {
        for (key, former) in std::mem::take(&mut self.left) {
            let definition = match (self.machine.member().definition(&key.resource), former) {
                (Some((resource, fence)), former) => Some((former.unwrap_or(resource), fence)),
                // An orphan like any other: the policy decides whether it is stopped.
                (None, Some(_)) => continue,
                (None, None) => None,
            };
            self.outputs.push_back(Output::Adopt { key, definition });
        }
        self.update_watchdog(None);
    }

    /// Takes what the previous daemon has saved. It comes last, because it adds to the resources that were found.
    pub fn restore(
        &mut self,
        RestartState { mut running, mut checks, failover, may_presume }: RestartState,
        now_ns: u64,
    ) {
        self.presumption.restore(may_presume);
        match self.mutation {
            Mutation::ScoresForgotten => running.attributes.clear(),
            Mutation::ChecksForgotten => checks = CheckState::default(),
            Mutation::UnmanagedForgotten => running.addresses.clear(),
            _ => {}
        }
        failover.iter().for_each(|saved| self.machine.restore(saved));
        // The attributes of agents describe running resources.
        let has_resources = failover.is_some() || self.machine.member().running().next().is_some();
        for (name, value) in
            checks.attributes.into_iter().chain(running.attributes.into_iter().filter(|_| has_resources))
        {
            self.handle(Input::Attribute { name, value: Some(value) }, now_ns);
        }
        checks.notified.into_iter().for_each(|(resource, state)| self.notifications.restore(resource, state));
        running.addresses.into_iter().for_each(|address| self.resume(address, now_ns));
        self.save_addresses();
    }

    /// The state for the next daemon, if this one takes no more input.
    pub fn save(&self) -> RestartState {
        let (checked, attributes) =
            self.machine.member().attributes().clone().into_iter().partition(|it| self.checks.sets(&it.0));
        let notified = self.notifications.saved().map(|(name, state)| (name.to_owned(), state)).collect();
        RestartState {
            running: RunningState { attributes, addresses: self.saved.addresses.clone() },
            checks: CheckState { attributes: checked, notified },
            failover: Some(self.machine.save()),
            may_presume: self.presumption.may_presume,
        }
    }

    pub(super) fn save_addresses(&mut self) {
        let addresses = self.unmanaged_addresses();
        if addresses != self.saved.addresses {
            self.saved.addresses = addresses;
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    pub(super) fn save_attributes(&mut self) {
        let attributes =
            self.machine.member().attributes().iter().filter(|(name, _)| !self.checks.sets(name));
        if !attributes.clone().eq(&self.saved.attributes) {
            self.saved.attributes = attributes.map(|(name, value)| (name.clone(), value.clone())).collect();
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    /// A graceful restart is asked for. It would interrupt running actions, fencings and scripts.
    pub fn drain(&mut self) {
        self.drain.is_waiting = true;
        self.outputs.push_back(Output::Draining(Some(self.actions.busy_until_ns())));
    }

    pub(super) fn run_drain(&mut self) {
        if self.drain.is_waiting
            && self.actions.busy_until_ns() == 0
            && !self.devices.is_asking()
            && self.notifications.is_idle()
            && self.ledger.is_idle()
        {
            self.drain.end(self.now_ns);
            self.outputs.push_back(Output::Draining(None));
        }
    }
}
