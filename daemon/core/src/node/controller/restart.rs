//! What a controller takes from the previous daemon before its first view, what it leaves for the next, and when it can end without harm.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_cluster::state::Place;
use ringbeat_policy::desired::Desired;
use ringbeat_policy::signal::FaultyPort;
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind, SignalLifetime};
use serde::{Deserialize, Serialize};

use super::claims::SavedBudget;
use super::devices::SavedDevices;
use super::{Controller, InheritedAddress, Output, StartupWaits, place_of};
use crate::failover::{Authority, Input, Key, Version};
use crate::mutation::{ClusterMutation, Mutation};
use crate::node::floating::AddressOptions;
use crate::node::restart::{CheckState, Inheritance, LeftResource, RestartState, RunningState};

/// What a graceful restart keeps of the controller's own parts. Releases before 0.5.0 neither write nor read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedController {
    devices: SavedDevices,
    /// By the program of `claim`.
    providers: BTreeMap<String, SavedBudget>,
    /// The resources whose notify scripts have failed, which fails a drill.
    failed_scripts: BTreeSet<String>,
}

impl Controller {
    /// Takes what a new daemon finds. Returns the inherited addresses that go on; all others must be removed.
    pub fn restore(&mut self, found: Inheritance, now_ns: u64) -> BTreeSet<IpAddr> {
        let Inheritance { absent, stored, resources, addresses, history, saved } = found;
        self.now_ns = now_ns;
        if self.mutation != Mutation::AbsenceForgotten {
            self.machine.recall_absent(absent);
        }
        let desired = stored.as_ref().map(|it| &*it.desired);
        let has_resources = saved.failover.is_some() || !resources.is_empty() || !addresses.is_empty();
        self.admin.restore(&saved.running, desired);
        self.saved.operations = Some(self.admin.save());
        if !has_resources && saved.running == RunningState::default() {
            self.give(Input::Booted);
        }
        if let Some(failures) = desired.and_then(|it| it.notes.memory.failures.get(&self.nodes.own_name())) {
            self.give(Input::Recalled { failures: failures.clone() });
        }
        // The node may have been cut off while it was down, and must not attract a floating IP before it knows.
        // Without a stored configuration, it does not even know whether there is one.
        let is_unchecked = saved.failover.is_none()
            && desired.is_none_or(|it| !AddressOptions::of(it).watches_nothing())
            && !self.is_witness()
            && self.mutation != Mutation::PortUnchecked;
        match stored {
            // Else it would be given something to do before it hears that again.
            Some(stored) if stored.is_partial => self.configure_partly(stored, false),
            Some(stored) => self.recall_configuration(stored.version, stored.desired),
            None => {}
        }
        for LeftResource { key, is_gated, definition, is_unfinished } in resources {
            self.left.push((key.clone(), definition.clone()));
            self.give(Input::Left { key, is_gated, definition, is_unfinished });
        }
        let kept = addresses.iter().filter_map(|it| self.inherit(it, &history, now_ns)).collect();
        self.restore_saved(saved, now_ns);
        if is_unchecked {
            self.publish_faulty_ports(vec![FaultyPort::UNCHECKED]);
        }
        kept
    }

    /// Takes the newest configuration on this node's disk, which need not be committed.
    fn recall_configuration(&mut self, version: Version, desired: Arc<Desired>) {
        self.startup.awaits_peer = desired.cluster.is_availability_first(self.latest_roster().is_two_node);
        if self.mutation != Mutation::StoredIgnored || self.startup.awaits_peer {
            self.startup.stored = Some((version, desired));
            self.change_authority(|it| it.stored = Some(version));
        }
    }

    pub(super) fn change_authority(&mut self, change: impl FnOnce(&mut Authority)) {
        let mut authority = self.machine.member().authority();
        change(&mut authority);
        self.give(Input::Authority(authority));
    }

    pub(super) fn run_startup(&mut self) {
        // A node that served alone before a graceful restart does not wait again.
        let waits = !self.presumption.may_presume
            && self.mutation != Mutation::Cluster(ClusterMutation::PresumedAtOnce);
        let others =
            if self.mutation == Mutation::HeardIgnored { 0 } else { self.machine.member().authority().heard };
        let is_alone = self.view.members | others == 1 << self.config.own
            && !self.is_leaving()
            && self.machine.member().is_even_pair()
            && self.mutation != Mutation::LoneBootWaits;
        if !self.view.is_some() {
            return;
        }
        if self.startup.ends_peer_wait(is_alone, waits, self.now_ns) {
            tracing::warn!(
                "availability_first: the peer is not heard, so this node runs the configuration on its own disk"
            );
            self.change_authority(|it| it.is_presumed = true);
        }
        let member = self.machine.member();
        let is_needed = self.startup.stored.is_some() && member.needs_configuration();
        if let Some((version, desired)) =
            self.startup.take_stored(is_needed, waits && !member.authority().is_presumed, self.now_ns)
        {
            self.version = Some(version);
            self.outputs.push_back(Output::Unconfirmed(Arc::clone(&desired)));
            let planned = self.admin.configure(&desired, false);
            self.apply(Version::UNCONFIRMED, &planned);
        }
    }

    pub(super) fn commit(&mut self, version: Version, desired: &Arc<Desired>) {
        self.startup = StartupWaits::default();
        self.review_attributes(&desired.notes);
        self.ledger.commit(version, desired);
        self.save_active(!self.is_leaving());
    }

    /// The next daemon must not fence itself again for the same reason.
    pub(super) fn fence_self(&mut self, reason: String) -> Output {
        self.save_active(false);
        Output::SelfFence(reason)
    }

    pub(super) fn save_active(&mut self, is_active: bool) {
        if std::mem::replace(&mut self.saved.is_active, is_active) != is_active {
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    /// Returns the address if it goes on.
    fn inherit(&mut self, inherited: &InheritedAddress, history: &[Desired], now_ns: u64) -> Option<IpAddr> {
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
                (None, None) if self.is_trial() => {
                    self.outputs.push_back(Output::Forget(key.clone()));
                    self.give(Input::Abandoned(key));
                    continue;
                }
                (None, None) => None,
            };
            self.outputs.push_back(Output::Adopt { key, definition });
        }
        self.update_watchdog(None);
    }

    /// Takes what the previous daemon has saved. It comes last, because it adds to the resources that were found.
    fn restore_saved(&mut self, saved: RestartState, now_ns: u64) {
        // The store takes the committed version, and the supervisor whether this node is a holder.
        let RestartState { mut running, mut checks, failover, controller, may_presume, .. } = saved;
        let SavedController { mut devices, mut providers, failed_scripts } = controller;
        self.presumption.restore(may_presume);
        if running.is_active {
            self.change_authority(|it| it.was_active = true);
            self.save_active(true);
        }
        match self.mutation {
            Mutation::ScoresForgotten => running.attributes.clear(),
            Mutation::ChecksForgotten => checks = CheckState::default(),
            Mutation::UnmanagedForgotten => running.addresses.clear(),
            Mutation::PowerOnForgotten => devices.power_ons.clear(),
            Mutation::DevicesForgotten => devices.provisional = None,
            Mutation::BudgetForgotten => providers.clear(),
            _ => {}
        }
        self.devices.restore(devices);
        self.claims.restore(providers);
        self.notifications.failed = failed_scripts;
        if let Some(saved) = &failover {
            self.machine.restore(saved);
        }
        // The attributes of agents describe running resources.
        let has_resources = failover.is_some() || self.machine.member().running().next().is_some();
        let mut attributes: Vec<(String, String)> = checks
            .attributes
            .into_iter()
            .chain(running.attributes.into_iter().filter(|_| has_resources))
            .collect();
        // Setting a score ends the signal about its origin, so the signals come last.
        attributes.sort_by_key(|(name, _)| SignalKind::of(name).is_some());
        for (name, value) in attributes {
            match NodeSignal::decode(&name, &value) {
                Some(_)
                    if SignalKind::of(&name).map(SignalKind::lifetime) == Some(SignalLifetime::Daemon) => {}
                Some(signal) => self.publish(SignalChange::Publish(signal)),
                None => self.give(Input::Attribute { name, value: Some(value) }),
            }
        }
        for (resource, state) in checks.notified {
            self.notifications.restore(resource, state);
        }
        for address in running.addresses {
            self.resume(address, now_ns);
        }
        self.save_addresses();
    }

    /// The state for the next daemon, if this one takes no more input.
    ///
    /// The pattern names every field, so a new one does not compile until it is saved, awaited or rebuilt.
    pub fn save(&self) -> RestartState {
        let Self {
            machine,
            devices,
            claims,
            notifications,
            presumption,
            ledger,
            saved,
            // Part of `saved`, which follows each change.
            admin: _,
            resumptions: _,
            // Their results are attributes. The checks start again.
            checks: _,
            // `run_drain` waits for these. Monitors and held actions are dispatched again.
            actions: _,
            reloads: _,
            drain: _,
            attribute_requests: _,
            // Found on the node again: the resources that were left, and the access to storage.
            addresses: _,
            left: _,
            watchdog: _,
            unfencing: _,
            // Rebuilt from the saved fail counts. Their pauses begin anew.
            outages: _,
            retries: _,
            address_checks: _,
            // The supervisor reports them again.
            restarting_peers: _,
            // A restart ends with a new view, which renews the metrics of routes and the standby plan, and voids what devices have said.
            routed_moves: _,
            power_queries: _,
            hot_standby: _,
            former_leases: _,
            view: _,
            view_ns: _,
            is_apart: _,
            // A node that was confirmed off may return during the restart, so a pending confirmation has to be repeated.
            survival: _,
            // Only a shutdown has these.
            removals: _,
            busy_until_ns: _,
            // From the node configuration, the store and the clocks.
            config: _,
            mutation: _,
            nodes: _,
            store: _,
            version: _,
            desired: _,
            startup: _,
            now_ns: _,
            wall_ahead_ns: _,
            // Empty between two inputs.
            messages: _,
            outputs: _,
        } = self;
        let (attributes, checked) = machine
            .member()
            .attributes()
            .clone()
            .into_iter()
            .partition(|(name, _)| self.outlives_crash(name));
        let notified = notifications.saved().map(|(name, state)| (name.to_owned(), state)).collect();
        RestartState {
            running: RunningState { attributes, ..saved.clone() },
            checks: CheckState { attributes: checked, notified },
            failover: Some(machine.save()),
            controller: SavedController {
                devices: devices.save(),
                providers: claims.save(),
                failed_scripts: notifications.failed.clone(),
            },
            committed: ledger.version().map(|Version { view, index }| Place { view, index }),
            may_presume: presumption.may_presume,
            is_holder: machine.member().is_holder(),
        }
    }

    /// Whether an attribute or a signal describes the resources that a daemon leaves running.
    fn outlives_crash(&self, name: &str) -> bool {
        match SignalKind::of(name) {
            Some(kind) => kind.lifetime() == SignalLifetime::Resources,
            None => !self.checks.sets(name),
        }
    }

    pub(super) fn save_addresses(&mut self) {
        self.resumptions.is_unsaved = false;
        let addresses = self.unmanaged_addresses();
        if addresses != self.saved.addresses {
            self.saved.addresses = addresses;
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    pub(super) fn save_attributes(&mut self) {
        let attributes =
            self.machine.member().attributes().iter().filter(|(name, _)| self.outlives_crash(name));
        if !attributes.clone().eq(&self.saved.attributes) {
            self.saved.attributes = attributes.map(|(name, value)| (name.clone(), value.clone())).collect();
            self.outputs.push_back(Output::Save(self.saved.clone()));
        }
    }

    /// A graceful restart is asked for. It would interrupt running actions, fencings and scripts.
    pub(super) fn drain(&mut self) {
        self.drain.is_waiting = true;
        // The next daemon would not feed the watchdog for the rest of a silence.
        let until_ns: u64 = self.actions.busy_until_ns().max(self.admin.silent_until_ns().unwrap_or(0));
        self.outputs.push_back(Output::Draining(Some(until_ns)));
    }

    pub(super) fn run_drain(&mut self) {
        if self.drain.is_waiting
            && self.actions.busy_until_ns() == 0
            && self.devices.is_drained()
            && self.machine.is_drained()
            && self.notifications.is_idle()
            && self.reloads.is_idle()
            && self.ledger.is_idle()
            && self.admin.silent_until_ns().is_none()
        {
            self.drain.end(self.now_ns);
            self.outputs.push_back(Output::Draining(None));
        }
    }
}
