//! The machine of the failover thread: from the ring's messages to actions and fencing.
//!
//! The supervisor hears that a resource needs the watchdog before it is asked for the start, and it confirms the view right
//! before each start, because this thread may have stalled.

mod actions;
mod addresses;
mod attribute_requests;
mod attributes;
mod checks;
mod claims;
mod device_order;
mod devices;
mod drain;
mod former_leases;
mod held_addresses;
mod inputs;
mod interface;
mod ledger;
mod notifications;
mod operations;
mod outages;
mod power_off;
mod power_on;
mod power_query;
mod presumption;
mod queries;
mod requests;
mod restart;
mod restarting_peers;
mod resumption;
mod retries;
mod roster;
mod route_metric;
mod startup;
mod survival;
mod takeover;
mod unfencing;
mod watchdog;

use core::net::IpAddr;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::state::StoreCondition;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Fence, Kind, Moment, Resource};
use ringbeat_policy::plan::Task;
use ringbeat_policy::signal::{DrillScripts, NodeSignal, SignalChange, SignalKind};
use ringbeat_policy::status::HardError;

use self::actions::Actions;
pub use self::actions::{DeathPolicy, RunningAction, brings_up, timeout_ms_of};
use self::addresses::{Addresses, HotStandby};
pub use self::addresses::{InheritedAddress, place_of};
use self::attribute_requests::AttributeRequests;
pub use self::attribute_requests::{AttributeChange, AttributeRefusal, AttributeRequest};
pub use self::attributes::AttributeScope;
use self::checks::Checks;
pub use self::checks::{Check, CheckResult};
use self::claims::ProviderClaims;
pub use self::claims::{ClaimEvent, ClaimResult, ClaimRun};
pub use self::device_order::{DeviceAction, DeviceJob, DeviceOrder, parameters_for, switch_of};
use self::devices::DeviceStep;
pub use self::devices::{DeviceReport, FenceDevices, FenceMethod};
use self::drain::Drain;
use self::former_leases::FormerLeases;
use self::held_addresses::AddressChecks;
pub use self::inputs::ControllerInput;
pub use self::interface::{Config, Output, Roster};
pub use self::ledger::{ActionResult, Ledger, PendingCleanup, Proposal};
use self::notifications::NodeFacts;
pub use self::notifications::Notifications;
use self::outages::Outages;
use self::power_query::PowerQueries;
use self::presumption::Presumption;
pub use self::requests::{NodeRequest, RequestError};
pub use self::restart::SavedController;
use self::restarting_peers::RestartingPeers;
pub use self::resumption::UnmanagedAddress;
use self::resumption::{Removals, Resumptions};
use self::retries::Retries;
pub use self::roster::NodeNames;
use self::route_metric::RoutedMoves;
use self::startup::StartupWaits;
pub use self::survival::RecoveryError;
use self::survival::Survival;
use self::unfencing::Unfencing;
use self::watchdog::WatchdogNeed;
use super::admin::{AdminMachine, ResourceReloads, withheld};
use super::messages::{
    AddressAction, AddressError, AddressOrder, AddressState, ToReplication, ToSupervisor, ViewStatus,
};
use super::restart::{LoadedConfiguration, RunningState};
use crate::failover::{self, Act, Beginning, Ended, Failover, Input, Key, Told, Version};
use crate::mutation::Mutation;

/// The machine of the failover thread.
pub struct Controller {
    config: Config,
    mutation: Mutation,
    nodes: NodeNames,
    admin: AdminMachine,
    reloads: ResourceReloads,
    store: StoreCondition,
    machine: Failover,
    actions: Actions,
    addresses: Addresses,
    hot_standby: HotStandby,
    resumptions: Resumptions,
    removals: Removals,
    address_checks: AddressChecks,
    restarting_peers: RestartingPeers,
    outages: Outages,
    retries: Retries,
    notifications: Notifications,
    checks: Checks,
    ledger: Ledger,
    attribute_requests: AttributeRequests,
    former_leases: FormerLeases,
    drain: Drain,
    /// The last [`Output::Save`].
    saved: RunningState,
    devices: FenceDevices,
    power_queries: PowerQueries,
    unfencing: Unfencing,
    survival: Survival,
    presumption: Presumption,
    startup: StartupWaits,
    claims: ProviderClaims,
    routed_moves: RoutedMoves,
    /// The last regular configuration of the ring, and whether it has ended.
    view: View,
    is_apart: bool,
    /// When it began, in ns.
    view_ns: u64,
    version: Option<Version>,
    desired: Option<Arc<Desired>>,
    /// Resources that the previous daemon left, until there is a cluster configuration.
    left: Vec<(Key, Option<Arc<Resource>>)>,
    watchdog: WatchdogNeed,
    /// During a shutdown: the last [`ToSupervisor::Busy`].
    busy_until_ns: Option<u64>,
    now_ns: u64,
    /// The wall clock less `now_ns`.
    wall_ahead_ns: u64,
    /// For the ring, in order. An action that cannot begin adds its result in between.
    messages: Vec<(Bytes, bool)>,
    outputs: VecDeque<Output>,
}

impl Controller {
    /// A controller that knows no view yet.
    pub fn new(config: Config, mutation: Mutation) -> Self {
        let Config { own, actions_max, witness_entries_max: entries_max, .. } = config;
        let names = config.roster.names();
        let Roster { peers, is_pair, is_two_node } = config.roster.clone();
        Self {
            machine: Failover::mutated(
                failover::Config { own, peers, actions_max, entries_max, is_pair, is_two_node },
                mutation,
            ),
            actions: Actions::default(),
            addresses: Addresses::default(),
            hot_standby: HotStandby::default(),
            resumptions: Resumptions::default(),
            removals: Removals::default(),
            address_checks: AddressChecks::default(),
            restarting_peers: RestartingPeers::default(),
            outages: Outages::default(),
            retries: Retries::default(),
            notifications: Notifications::new(mutation),
            checks: Checks::default(),
            ledger: Ledger::default(),
            attribute_requests: AttributeRequests::default(),
            former_leases: FormerLeases::default(),
            drain: Drain::default(),
            saved: RunningState::default(),
            devices: FenceDevices::new(names.clone()),
            power_queries: PowerQueries::default(),
            unfencing: Unfencing::default(),
            survival: Survival::default(),
            presumption: Presumption::default(),
            startup: StartupWaits::default(),
            claims: ProviderClaims::new(mutation),
            routed_moves: RoutedMoves::default(),
            view: View::NONE,
            is_apart: true,
            view_ns: 0,
            version: None,
            desired: None,
            left: Vec::new(),
            watchdog: WatchdogNeed::default(),
            busy_until_ns: None,
            now_ns: 0,
            wall_ahead_ns: 0,
            messages: Vec::new(),
            outputs: VecDeque::new(),
            nodes: NodeNames { own, names },
            admin: AdminMachine::new(mutation),
            reloads: ResourceReloads::default(),
            store: StoreCondition::default(),
            config,
            mutation,
        }
    }

    fn apply(&mut self, version: Version, desired: &Arc<Desired>) {
        if self.devices.provisional.is_some()
            && self.desired.as_ref().is_some_and(|before| !before.wants_the_same(desired))
        {
            self.devices.provisional = None;
        }
        self.devices.configure(desired);
        self.prepare(desired);
        self.desired = Some(Arc::clone(desired));
        self.give(Input::Desired { version, value: Arc::clone(desired) });
        let standby = self.hot_standby.configure(&self.machine, self.view);
        self.order_addresses(standby);
        self.adopt_left();
        self.presumption.configure(&desired.cluster, self.latest_roster().is_two_node);
        if !self.is_witness() {
            let own = self.nodes.own_name();
            let checks = Checks::of(desired, &own, self.presumption.gateways.is_some());
            let steps = self.checks.configure(checks, self.machine.member().attributes());
            self.follow_checks(steps);
            self.claims.configure(desired, &own);
            self.notifications.configure(desired, own);
        }
        self.save_addresses();
    }

    /// Only a committed one decides about what the previous daemon left.
    fn configure_partly(&mut self, loaded: LoadedConfiguration, is_committed: bool) {
        let LoadedConfiguration { version, desired: partial, fallback: last, .. } = loaded;
        let (partial, last) = (partial.in_force(), last.map(|(version, it)| (version, it.in_force())));
        self.admin.set_unreadable();
        if is_committed {
            self.commit(version, &partial);
            self.prepare(&partial);
        } else {
            self.update_watchdog(Some(partial.cluster.stonith_watchdog_timeout_ms));
        }
        if let Some((_, desired)) = &last {
            self.devices.configure(desired);
        }
        let known = self.desired.take().or_else(|| last.as_ref().map(|(_, desired)| Arc::clone(desired)));
        self.desired =
            known.map(|known| Arc::new(Desired { notes: partial.notes.clone(), ..Desired::clone(&known) }));
        self.give(Input::Unread { version, value: partial, last });
        if is_committed {
            self.adopt_left();
            self.save_addresses();
        }
    }

    fn retry(&mut self, id: u64) {
        if let Some(running) = self.actions.running.get(&id) {
            self.begin(running.act.clone());
        }
    }

    /// To be called before [`ControllerInput::Tick`]. `is_up` tells whether the interface for an address works; its name may be empty.
    pub fn check_interfaces(&mut self, mut is_up: impl FnMut(IpAddr, &str) -> bool, now_ns: u64) {
        self.notifications.check_interfaces(&self.machine, &mut is_up);
        for Key { resource, .. } in self.outages.due(&self.machine, is_up, now_ns) {
            tracing::info!(resource, "its interface is up: it may be started here again");
            self.outputs.extend(self.presumption.listen());
            self.handle(Input::Cleanup { resource: Some(resource), slot: Some(self.config.own) }, now_ns);
        }
    }

    /// To be called before [`ControllerInput::Tick`] too. `received` counts the packets that the interface for an address has
    /// received, if that is a copper port with heartbeats. It is asked only right after the loss of the only peer.
    pub fn check_cables(&mut self, received: impl FnMut(IpAddr, &str) -> Option<u64>, now_ns: u64) {
        self.notifications.check_cables(&self.machine, received, now_ns);
    }

    fn tick(&mut self, now_ns: u64) {
        self.run_operations();
        self.run_attribute_requests();
        self.run_ledger();
        self.watch_former_leases();
        let steps = self.checks.poll(now_ns);
        self.follow_checks(steps);
        self.run_retries();
        if self.machine.next_timeout().is_some_and(|at_ns| at_ns <= now_ns) {
            self.give(Input::Timeout);
        }
        for act in self.actions.late(now_ns) {
            self.order_addresses(addresses::withdraw(&act));
            let reason = "this node had no valid lease before the action timed out".to_owned();
            self.end(act.id, Ended::Cancelled, reason, None);
        }
        self.run_power_queries();
        self.run_devices();
        self.run_unfencing();
        // The first registration may just have stopped holding a fencing back.
        self.run_devices();
        self.update_survival();
        self.run_resumptions();
        self.check_held_addresses();
        self.report_restarting_peers();
        self.run_claims();
        if self.routed_moves.renew_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            self.give(Input::Renew);
        }
        self.run_notifications();
        self.save_attributes();
        self.run_drain();
        if let Some(reported_ns) = &mut self.busy_until_ns {
            let until_ns = self.actions.busy_until_ns();
            if std::mem::replace(reported_ns, until_ns) != until_ns {
                self.outputs.push_back(Output::Supervisor(ToSupervisor::Busy(until_ns)));
            }
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.drain.next(&mut self.outputs, self.now_ns)
    }

    /// When the next round is due. There is also one at least every second.
    pub fn next_timeout(&self) -> Option<u64> {
        let fencing = self
            .devices
            .fencer
            .next_timeout()
            .into_iter()
            .chain(self.devices.next_power_on())
            .min()
            .filter(|_| !self.unfencing.delays_fencing());
        let parts = [
            self.admin.next_timeout(self.now_ns),
            self.outages.next_timeout(),
            self.notifications.next_timeout(self.now_ns),
            self.checks.next_timeout(),
            self.presumption.next_timeout(),
            self.startup.next_timeout(),
            self.devices.power_off.next_timeout(),
            self.claims.next_timeout(),
            self.routed_moves.renew_at_ns,
            self.address_checks.next_ns,
            self.restarting_peers.joined_by_ns,
            self.ledger.next_timeout(self.now_ns),
            self.attribute_requests.next_timeout(),
            self.drain.next_timeout(self.now_ns),
            fencing,
        ];
        parts.into_iter().flatten().chain(self.machine.next_timeout()).min()
    }

    fn enter(&mut self, view: View, status: ViewStatus, protocol: u8) {
        (self.view, self.is_apart, self.view_ns) = (view, false, self.now_ns);
        self.routed_moves = RoutedMoves::default();
        self.switch_roster(view);
        if view.members != 1 << self.config.own {
            self.restore_devices();
            self.end_migration_override();
        }
        self.survival.enter(view);
        self.notifications.enter(status);
        self.notifications.cable.enter(
            view.members.count_ones() == 1,
            self.presumption.may_presume,
            self.now_ns,
        );
        self.devices.power_off.timeout_ns = status.timeout_ns;
        // A recovery changes the view at once, and the fencing is then dispatched again.
        bits(self.survival.vouched).for_each(|slot| self.devices.fencer.vouch(slot, view));
        self.give(Input::Survivor(status.has_survivor));
        self.give(Input::TieBreak(status.breaks_tie));
        self.give(Input::SurvivorLost(status.has_lost_survivor));
        self.give(Input::Silent { is_silent: status.is_silent });
        self.give(Input::Speak { protocol });
        self.report_restarting_peers();
        for (slot, begins) in self.devices.enter(view, self.now_ns) {
            self.give(Input::Delayed { slot, begins });
        }
        self.give(Input::Regular { view, quorate: status.quorate == Some(true) });
        if status.quorate.is_none() {
            self.give(Input::Undecided);
        }
    }

    fn give(&mut self, input: Input) {
        self.machine.handle(input, self.now_ns);
        self.watchdog.note_probes(&self.machine);
        self.update_watchdog(None);
        while let Some(output) = self.machine.poll_output() {
            self.carry_out(output);
        }
        if !self.messages.is_empty() {
            self.outputs
                .push_back(Output::Replication(ToReplication::Submit(std::mem::take(&mut self.messages))));
        }
    }

    fn carry_out(&mut self, output: failover::Output) {
        let output = match output {
            failover::Output::Submit { bytes, safe } => return self.messages.push((bytes, safe)),
            failover::Output::Act(act) => return self.begin(act),
            failover::Output::Cancel { id } => match self.actions.running.remove(&id) {
                Some(running) if running.act.resource.kind != Some(Kind::Address) => Output::Cancel(id),
                _ => return,
            },
            failover::Output::Fence { slot, reason, .. } if slot == self.config.own => {
                self.fence_self(reason)
            }
            failover::Output::Fence { slot, is_preferred, stays_off, reason } => {
                if stays_off {
                    self.devices.fencer.keep_off(slot);
                }
                let report = self.devices.report(slot, &reason, self.wall_ms());
                return self.devices.fence(slot, self.view, is_preferred, report, self.now_ns);
            }
            failover::Output::Starve { reason } if self.config.has_sysrq => self.fence_self(reason),
            failover::Output::Starve { reason } => {
                tracing::error!(
                    reason,
                    "self-fencing: the watchdog is no longer fed and will reset this node"
                );
                Output::Supervisor(ToSupervisor::Starve)
            }
            failover::Output::Open { view } => {
                return self.order_addresses([AddressOrder {
                    id: addresses::OPEN,
                    view,
                    action: AddressAction::Open,
                }]);
            }
            failover::Output::Prepare { view, starts } => {
                let standby = self.hot_standby.prepare(&starts, view);
                self.order_addresses(standby);
                Output::Supervisor(ToSupervisor::Prepare { view, starts })
            }
            failover::Output::Withdraw { view } => Output::Supervisor(ToSupervisor::Withdraw(view)),
            failover::Output::Remember(memory) => return self.ledger.remember(memory),
            failover::Output::Renew { view } => Output::Supervisor(ToSupervisor::Renew(view)),
            failover::Output::Unwatched => Output::Supervisor(ToSupervisor::Unwatched),
            failover::Output::Released => return self.release(),
            // The resources of other nodes would crowd out a witness's own events. In a trial, a stop only forgets its resource.
            failover::Output::Told(told)
                if (self.is_witness() || self.is_trial()) && !matches!(told, Told::Fenced { .. }) =>
            {
                return;
            }
            failover::Output::Told(told) => {
                self.routed_moves.note(&told, self.config.own, self.machine.member(), self.now_ns);
                Output::Told(told)
            }
        };
        self.outputs.push_back(output);
    }

    fn begin(&mut self, act: Act) {
        if matches!(act.task, Task::Stop | Task::Demote) {
            self.outputs.extend(self.reloads.of(&act.key).map(Output::CancelReload));
        }
        let skips_admission: bool =
            act.task == Task::Promote && self.mutation == Mutation::PromotedUnadmitted;
        let is_leased: bool = act.fence == Fence::Lease && !skips_admission;
        let (id, beginning) = (act.id, Beginning { view: act.view, is_leased });
        // The supervisor checks a leased address in the same step in which it adds it.
        let is_leased_address = act.resource.kind == Some(Kind::Address) && beginning.is_leased;
        let asks = brings_up(act.task) && !is_leased_address;
        let needs_fencing = asks && act.fence == Fence::Required;
        let is_held = needs_fencing && act.task != Task::MigrateTo && {
            self.update_unfencing();
            self.unfencing.holds(id, self.now_ns)
        };
        if needs_fencing && !is_held {
            self.actions.fenced.insert(act.key.clone());
            self.update_watchdog(None);
        }
        let waits = asks || is_leased_address && act.task == Task::Start;
        self.actions.running.insert(id, RunningAction { act, since_ns: self.now_ns, waits });
        if !asks {
            self.dispatch(id, None);
        } else if !is_held {
            self.outputs.push_back(Output::Supervisor(ToSupervisor::MayBegin { id, beginning }));
        }
    }

    fn dispatch(&mut self, id: u64, begin_by_ns: Option<u64>) {
        let Some(RunningAction { act, .. }) = self.actions.running.get(&id) else { return };
        if let Some(ended) = self.desired.as_deref().and_then(|it| withheld(act, it)) {
            return self.end(id, ended, "another engine has the resource".to_owned(), None);
        }
        if act.resource.kind != Some(Kind::Address) {
            let act: Act = act.clone();
            self.retract_absent_scores(&act);
            return self.outputs.push_back(Output::Run { act, begin_by_ns });
        }
        if self.resumptions.defers(id, &act.key, act.task) {
            return;
        }
        match self.addresses.order(act) {
            Ok(order) => self.order_addresses([order]),
            Err(why) => self.end(id, Ended::Unable, why, None),
        }
    }

    fn order_addresses(&mut self, orders: impl IntoIterator<Item = AddressOrder>) {
        self.outputs.extend(orders.into_iter().map(|order| Output::Supervisor(ToSupervisor::Address(order))));
    }

    fn address_result(&mut self, id: u64, result: Result<AddressState, AddressError>) {
        match id {
            // A gate that was opened in another view may be closed again.
            addresses::OPEN if result == Ok(AddressState::Open(self.view)) => {
                self.give(Input::Silent { is_silent: false })
            }
            addresses::OPEN | addresses::UNAWAITED => {}
            _ if self.take_result(id, &result) || self.end_address_check(id, &result) => {}
            _ => {
                let start = self.actions.running.get(&id).filter(|running| running.act.task == Task::Start);
                start.into_iter().for_each(|it| self.outages.note_start(&it.act, &result));
                let (ended, reason) = addresses::ended_by(result);
                self.end(id, ended, reason, None);
            }
        }
    }

    fn end(&mut self, id: u64, ended: Ended, reason: String, error: Option<HardError>) {
        self.apply_deferred_attributes(id, ended);
        let key = self.actions.running.get(&id).map(|running| running.act.key.clone());
        if let Some(act) = self.actions.end(id, ended) {
            if act.task == Task::Stop {
                self.unfencing.machine.reconsider();
            }
            self.resumptions.is_unsaved |= act.resource.kind == Some(Kind::Address)
                && self.machine.member().hold(&act.key.resource).is_some();
            self.outputs.push_back(Output::Ended { act, ended });
        }
        self.give(match error {
            Some(error) => Input::HardFailure { id, ended, reason, error },
            None => Input::Outcome { id, ended, reason },
        });
        // A refused action may have had no effect. The machine knows.
        if let Some(key) = key.filter(|key| !self.machine.member().may_run(key)) {
            self.actions.fenced.remove(&key);
            self.outputs.push_back(Output::Forget(key));
            self.update_watchdog(None);
        }
    }

    fn prepare(&mut self, desired: &Desired) {
        self.order_addresses(addresses::prepare(desired, self.view));
        if desired.migration.is_some() {
            self.publish_faulty_ports(Vec::new());
        }
        self.update_watchdog(Some(desired.cluster.stonith_watchdog_timeout_ms));
    }

    fn update_watchdog(&mut self, timeout_ms: Option<u64>) {
        let has_others = !self.left.is_empty() || !self.actions.fenced.is_empty();
        let demand = self.watchdog.update(timeout_ms, has_others, &self.machine);
        self.outputs.extend(demand.map(|demand| Output::Supervisor(ToSupervisor::Watchdog(demand))));
    }

    fn run_ledger(&mut self) {
        self.outputs.extend(self.ledger.propose(self.now_ns).map(Output::Propose));
        self.ledger
            .release(self.now_ns)
            .into_iter()
            .for_each(|it| self.end(it.id, it.ended, it.reason, it.error));
    }

    fn run_devices(&mut self) {
        self.devices.retries.cancel(|slot| self.machine.others_fencings().any(|it| it.0 == slot));
        while !self.unfencing.delays_fencing()
            && let Some(step) = self.devices.poll(self.machine.member().has_all_reports(), self.now_ns)
        {
            match step {
                DeviceStep::Run(order) => self.outputs.push_back(Output::Device(order)),
                DeviceStep::Cancel(id) => self.outputs.push_back(Output::CancelDevice(id)),
                DeviceStep::Ended { slot, began, is_dead, reason } => {
                    if is_dead {
                        self.unfencing.machine.fenced_peer();
                        self.survival.vouched &= !(1 << slot);
                        self.outputs
                            .push_back(Output::Replication(ToReplication::Fenced { slot, view: began }));
                    }
                    self.give(Input::Fenced { slot, began: Some(began), is_dead, reason });
                }
            }
        }
    }

    /// A service has exited. A restart in place raises no fail count, and must fail a drill all the same.
    pub fn note_exit(&mut self, resource: &str) {
        if let Some(drill) = self.admin.drill_under_test()
            && drill.homes.contains_key(resource)
            && self.mutation != Mutation::DrillIgnoresExits
        {
            self.admin.crashed_drill = Some(drill.id);
        }
    }

    fn run_notifications(&mut self) {
        let (now_ns, moment) = (self.now_ns, Moment(self.wall_ms() / 1000));
        self.notifications.update(&NodeFacts {
            machine: &self.machine,
            is_leaving: self.is_leaving(),
            now_ns,
            moment,
        });
        if !self.drain.is_holding(now_ns) {
            self.outputs
                .extend(self.notifications.start().map(|(state, script)| Output::Script { state, script }));
        }
        for change in self.notifications.late_runs(&self.machine, now_ns) {
            self.publish(change);
        }
        let scripts = self.admin.drill_under_test().and_then(|drill| {
            if self.admin.crashed_drill == Some(drill.id)
                || self.claims.is_refused(&drill.homes.keys().cloned().collect())
            {
                Some(DrillScripts::Failed)
            } else {
                self.notifications.drill_result(&drill.running)
            }
        });
        self.publish(SignalChange::to(
            scripts.map(NodeSignal::DrillScripts),
            &SignalKind::DrillScripts.name(),
        ));
        if self.notifications.take_release(now_ns) {
            self.save_addresses();
            self.outputs.push_back(Output::Released);
        }
    }

    fn update_unfencing(&mut self) {
        let own = self.nodes.names.get(&self.config.own);
        let desired =
            self.desired.as_ref().filter(|_| self.saved.is_active || self.ledger.version().is_some());
        self.unfencing.update(self.view, own.and(desired), own.map_or("", String::as_str));
    }

    fn run_unfencing(&mut self) {
        let now_ns = self.now_ns;
        self.update_unfencing();
        if std::mem::take(&mut self.unfencing.has_lost_access) {
            // They have lost writes, also where no other node has taken them over.
            for key in unfencing::protected(&self.machine).cloned().collect::<Vec<Key>>() {
                let reason = "this node was fenced from its storage".to_owned();
                self.give(Input::Changed { key, ended: Ended::Failed, reason });
            }
        }
        if self.unfencing.machine.is_untried() {
            self.unfencing.lacks_quorum =
                self.is_witness() || self.machine.status(now_ns).is_some_and(|it| !it.quorate);
        }
        self.unfencing.waiting.retain(|id| self.actions.running.contains_key(id));
        if self.unfencing.machine.is_due(!self.unfencing.waiting.is_empty(), now_ns)
            && !self.devices.is_asking()
            && !self.is_witness()
            && !self.is_apart
            && let Some(condition) =
                self.unfencing.condition(&self.machine, &self.actions, !self.left.is_empty(), now_ns)
            && let Some(own) = self.nodes.names.get(&self.config.own)
        {
            let orders = self.unfencing.poll(condition, (self.config.own, own), now_ns);
            self.outputs.extend(orders.into_iter().map(Output::Device));
        }
        let Some(verdict) = self.unfencing.verdict(&self.actions, now_ns) else { return };
        for id in std::mem::take(&mut self.unfencing.waiting) {
            match &verdict {
                Ok(()) => self.retry(id),
                Err(reason) => self.end(id, Ended::Unable, reason.clone(), None),
            }
        }
    }

    /// Tells the supervisor whether this node may presume its peer down, and records which absent nodes run nothing.
    fn update_survival(&mut self) {
        self.run_startup();
        if let Some(gateways) = &mut self.presumption.gateways {
            let name = SignalKind::Gateways.name();
            let signal: Option<NodeSignal> = gateways.poll(self.machine.member().signal(&name), self.now_ns);
            self.publish(SignalChange::to(signal, &name));
        }
        let changes = self.presumption.changes(self.machine.member(), self.startup.awaits_peer);
        self.outputs.extend(changes.into_iter().flatten().map(Output::Supervisor));
        self.outputs.extend(self.machine.changed_absence().map(Output::Absent));
    }

    const fn wall_ms(&self) -> u64 {
        (self.now_ns + self.wall_ahead_ns) / 1_000_000
    }
}
