//! Takes addresses through their phases, whatever names their holder.
//!
//! Each change of phase updates the gate table first. So an address has its gate before it is on an interface, its gate is
//! shut before it is removed, and its packets are forwarded only once it is known to be on no interface.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringbeat_policy::desired::{MigrationPhase, is_link_local};

use super::announcements::{Claims, Schedule, Turn};
use super::interface::{
    Addition, AddressEvent, Command, Host, Output, Placement, Presence, Removal, Report, Ticket, VirtualMac,
};
use super::record::{FloatingIp, Kind, Phase};
use super::routes::{AddressOptions, Routes};
use super::verification::Verification;
use super::{MS, SECOND, scope};
use crate::mutation::Mutation;
use crate::node::messages::ToController;

/// The pause before a command that has failed is repeated.
const RETRY_NS: u64 = 100 * MS;
/// The same for an address that another program keeps removing.
const RESTORE_PAUSE_NS: u64 = 500 * MS;
/// A failure that lasts is reported again, because another node may have become able to hold the address.
const FAILURE_REPEAT_NS: u64 = SECOND;
/// Standby addresses that the address thread may have queued. The announcements of a takeover wait behind these.
const STAGING_MAX: usize = 4;

/// An event that the owner of an address has to act on.
pub(super) struct Outcome {
    pub(super) address: IpAddr,
    pub(super) event: AddressEvent,
    pub(super) stamp_ns: u64,
}

/// All floating IPs of this node.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    pub(super) records: BTreeMap<IpAddr, FloatingIp>,
    pub(super) outputs: VecDeque<Output>,
    pub(super) now_ns: u64,
    pub(super) mutation: Mutation,
    last_serial: u64,
    /// Standby addresses that are still to be added, and the serials of those that the address thread has.
    unstaged: VecDeque<Ticket>,
    staging: BTreeSet<u64>,
    /// These wait while a [`Command::Remove`] is under way, because each such command lists all addresses twice.
    removals: Vec<Removal>,
    removing: usize,
    routes: Routes,
    /// The `[[address]]` entries with `reset_connections`.
    resetting_entries: BTreeSet<IpAddr>,
    /// Those and the resources with it, as the address thread knows them.
    resetting: BTreeSet<IpAddr>,
    verification: Verification,
    /// Whether the table of virtual MAC addresses is out of date; none until the cluster configuration is known.
    are_macs_outdated: Option<bool>,
    /// Nothing is due before; 0 after a change.
    next_ns: u64,
}

impl Lifecycle {
    pub(super) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    /// Enters an address as being added, with its entry in the gate table. Nothing changes if that fails.
    pub(super) fn enter(&mut self, mut record: FloatingIp, host: &mut impl Host) -> Result<(), String> {
        let address = record.address.addr();
        record.phase = Phase::Adding;
        if self.mutation != Mutation::AddedWithoutGate {
            host.point(address, record.gate_entry())?;
        }
        self.records.insert(address, record);
        self.change(address, Phase::Adding);
        Ok(())
    }

    /// Begins a phase. Results of earlier commands no longer count.
    fn change(&mut self, address: IpAddr, phase: Phase) -> Option<&mut FloatingIp> {
        let record = self.records.get_mut(&address)?;
        self.last_serial += 1;
        if self.routes.options.macs.contains_key(&address) {
            self.are_macs_outdated = Some(true);
        }
        self.next_ns = 0;
        record.phase = phase;
        record.since_ns = self.now_ns;
        record.serial = self.last_serial;
        record.retry_ns = None;
        record.failure = None;
        Some(record)
    }

    /// Brings the gate table in line with a record.
    pub(super) fn point(&self, address: IpAddr, host: &mut impl Host) -> Result<(), String> {
        self.records.get(&address).map_or(Ok(()), |record| host.point(address, record.gate_entry()))
    }

    /// Adds an address to its interface, if it has one.
    pub(super) fn add(&mut self, address: IpAddr, is_announced: bool) {
        let announcements = is_announced.then_some(Schedule::new(self.now_ns));
        if let Some(record) = self.change(address, Phase::Adding) {
            record.announcements = announcements;
            self.send_addition(address);
        }
    }

    /// The same for one whose interface was replaced. A former interface that was only renamed still has it.
    pub(super) fn relocate(&mut self, address: IpAddr) {
        self.removals.extend(self.records.get(&address).map(FloatingIp::removal));
        self.add(address, true);
    }

    /// Queues a standby address for its interface.
    pub(super) fn stage(&mut self, address: IpAddr) {
        self.unstaged.extend(self.records.get(&address).map(FloatingIp::ticket));
        self.send_staged();
    }

    fn send_staged(&mut self) {
        while self.staging.len() < STAGING_MAX
            && let Some(ticket) = self.unstaged.pop_front()
        {
            if self.current(ticket).is_some() {
                self.send_addition(ticket.address);
            }
        }
    }

    /// Goes on with a standby address whose gate entry has been changed. One that is on its interface is announced at once.
    pub(super) fn activate(&mut self, address: IpAddr) {
        let Some(record) = self.records.get(&address) else { return };
        if self.staging.contains(&record.serial) {
            return;
        }
        let now_ns = self.now_ns;
        self.announce(|_| true, address..=address);
        // The netlink calls follow at the end of the round, behind the announcements of all addresses.
        if let Some(record) = self.change(address, Phase::Adding) {
            record.retry_ns = Some(now_ns);
        }
    }

    fn send_addition(&mut self, address: IpAddr) {
        // It may have an earlier removal waiting.
        self.send_removals();
        let Some(record) = self.records.get_mut(&address).filter(|it| it.ifindex != 0) else { return };
        let is_standby = record.kind == Kind::Standby;
        self.staging.extend(is_standby.then_some(record.serial));
        let first = record.announcements.as_mut().filter(|it| it.is_unsent());
        let is_announced = first.and_then(|it| it.take(Turn::default(), self.now_ns)).is_some();
        self.outputs.push_back(Output::Command(Command::Add(Addition {
            ticket: record.ticket(),
            placement: placement(record, &self.routes.options),
            is_repeated: record.added.is_some_and(|(_, ifindex)| ifindex == record.ifindex),
            is_announced,
            is_watched: !is_standby,
            routes: if is_standby { Vec::new() } else { self.routes.add(address) },
        })));
    }

    /// Shuts the gate of an address, and removes it.
    pub(super) fn remove(&mut self, address: IpAddr, host: &mut impl Host) {
        let Some(record) = self.change(address, Phase::Removing) else { return };
        let (was_announced, is_resource) = (record.announcements.take().is_some(), record.kind.is_resource());
        let removal = record.removal();
        record.claims = Claims::default();
        if let Some(Err(_)) = record.routing.take() {
            let address = record.address;
            self.outputs.push_back(Output::Controller(ToController::RoutingError { address, error: None }));
        }
        self.removals.push(removal);
        if was_announced && self.resetting.contains(&scope::plain(address)) {
            self.outputs.push_back(Output::Command(Command::EndResets(scope::plain(address))));
        }
        if let Err(why) = self.point(address, host)
            && is_resource
        {
            tracing::warn!(%address, why, "cannot close the gate of a floating IP before removing it");
        }
    }

    fn send_removals(&mut self) {
        if !self.removals.is_empty() {
            self.delete_unwanted_routes();
            self.removing += 1;
            self.outputs.push_back(Output::Command(Command::Remove(std::mem::take(&mut self.removals))));
        }
    }

    fn delete_unwanted_routes(&mut self) {
        let held = self.records.values().filter(|it| it.is_held()).map(|it| it.address.addr());
        let unwanted = self.routes.take_unwanted(held).into_iter();
        self.outputs.extend(unwanted.map(|route| Output::Command(Command::DeleteRoute(route))));
    }

    /// Begins a new series of announcements for the held addresses in `range` that `is_chosen` selects.
    pub(super) fn announce(
        &mut self,
        is_chosen: impl Fn(&FloatingIp) -> bool,
        range: impl core::ops::RangeBounds<IpAddr>,
    ) {
        self.next_ns = 0;
        for (_, record) in self.records.range_mut(range).filter(|(_, it)| it.is_held() && is_chosen(it)) {
            record.announcements = Some(Schedule::new(self.now_ns));
            self.outputs.extend(announcement(record, &self.routes.options, Turn::default(), self.now_ns));
        }
    }

    pub(super) const fn migration(&self) -> Option<MigrationPhase> {
        self.routes.options.migration
    }

    pub(super) fn configure(&mut self, options: AddressOptions) {
        self.routes.configure(options);
        self.update_resetting();
        self.are_macs_outdated = Some(true);
        self.delete_unwanted_routes();
    }

    pub(super) fn set_resetting_entries(&mut self, addresses: BTreeSet<IpAddr>) {
        self.resetting_entries = addresses;
        self.update_resetting();
    }

    fn update_resetting(&mut self) {
        let resetting: BTreeSet<IpAddr> = &self.routes.options.resetting | &self.resetting_entries;
        if resetting == self.resetting {
            return;
        }
        let added: BTreeSet<IpAddr> = &resetting - &self.resetting;
        self.resetting.clone_from(&resetting);
        self.outputs.push_back(Output::Command(Command::ResetConnections(resetting)));
        // After a graceful restart, the configuration may come later than the announcements that resets wait for.
        self.announce(
            |it| it.announcements.is_some() && added.contains(&scope::plain(it.address.addr())),
            ..,
        );
    }

    /// To be called after each input, so that an address has its virtual MAC address before it is added or announced.
    pub(super) fn update_macs(&mut self, host: &mut impl Host) {
        if self.are_macs_outdated.as_mut().is_some_and(std::mem::take) {
            let held = self.routes.options.macs.iter().filter_map(|(address, mac)| {
                let record = self.records.get(address).filter(|it| it.is_held())?;
                Some(VirtualMac { address: scope::plain(*address), ifindex: record.ifindex, mac: *mac })
            });
            host.set_macs(&held.collect::<Vec<VirtualMac>>());
        }
    }

    /// The other records that may have the same link-local address on an interface. They share one gate.
    pub(super) fn siblings(&self, address: IpAddr) -> impl Iterator<Item = &FloatingIp> {
        let plain = scope::plain(address);
        let all = is_link_local(plain).then_some(&self.records).into_iter().flatten();
        all.filter(move |(other, it)| {
            **other != address && scope::plain(**other) == plain && it.phase != Phase::Released
        })
        .map(|it| it.1)
    }

    /// Whether an address cannot count on a closed gate, because a sibling may open it.
    pub(super) fn shares_gate(&self, address: IpAddr) -> bool {
        self.routes.options.shared.contains(&scope::plain(address)) || self.siblings(address).next().is_some()
    }

    /// The commands for an exit, and the addresses that must be gone before their gates are.
    pub(super) fn clear(&mut self) -> Vec<Removal> {
        self.records.values_mut().for_each(|record| record.phase = Phase::Removing);
        self.delete_unwanted_routes();
        self.records.values().map(FloatingIp::removal).collect()
    }

    /// Sends the commands that are due.
    pub(super) fn tick(&mut self) {
        if self.next_ns <= self.now_ns {
            self.run_timers();
        }
        if self.removing == 0 {
            self.send_removals();
        }
        self.send_staged();
    }

    fn run_timers(&mut self) {
        let now_ns = self.now_ns;
        let count = self.records.values().filter(|it| it.is_wanted()).count() as u64;
        let (mut number, mut additions) = (0, Vec::new());
        for record in self.records.values_mut() {
            self.outputs.extend(announcement(record, &self.routes.options, Turn { number, count }, now_ns));
            number += u64::from(record.is_wanted());
            match record.retry_ns.take_if(|at_ns| *at_ns <= now_ns) {
                Some(_) if record.is_wanted() => {
                    additions.push((record.added.is_some(), record.address.addr()))
                }
                Some(_) => self.removals.push(record.removal()),
                None => {}
            }
        }
        // Those that are on no interface yet come first.
        additions.sort_unstable();
        additions.into_iter().for_each(|(_, address)| self.send_addition(address));
        let has_present = self.records.values().any(|it| it.phase == Phase::Present);
        if has_present && self.verification.begin(now_ns) {
            self.verify();
        }
        let due = self.records.values().filter_map(FloatingIp::due_ns);
        self.next_ns =
            due.chain(self.verification.due_ns().filter(|_| has_present)).min().unwrap_or(u64::MAX);
    }

    fn verify(&mut self) {
        let present = || self.records.values().filter(|it| it.phase == Phase::Present);
        let placements = present().map(|it| (it.ticket(), placement(it, &self.routes.options))).collect();
        self.outputs.push_back(Output::Command(Command::Verify(placements)));
        // The kernel deletes routes without notice when their interface goes down.
        // In a takeover, the other engine's would be reported as collisions.
        let is_shared = self.migration() == Some(MigrationPhase::Takeover);
        for address in present().filter(|it| it.is_held() && !is_shared).map(|it| it.address.addr()) {
            let routes = Some(self.routes.add(address)).filter(|routes| !routes.is_empty());
            self.outputs.extend(routes.map(|routes| Output::Command(Command::AddRoutes(address, routes))));
        }
    }

    pub(super) const fn next_timeout(&self) -> u64 {
        self.next_ns
    }

    /// The record that a command was made for, unless it has changed since.
    fn current(&mut self, ticket: Ticket) -> Option<&mut FloatingIp> {
        self.records.get_mut(&ticket.address).filter(|record| record.serial == ticket.serial)
    }

    pub(super) fn take_report(&mut self, report: Report, host: &mut impl Host) -> Vec<Outcome> {
        let (now_ns, mut outcomes) = (self.now_ns, Vec::new());
        let mut note = |address: IpAddr, event: Option<AddressEvent>, stamp_ns: u64| {
            outcomes.extend(event.map(|event| Outcome { address, event, stamp_ns }));
        };
        self.next_ns = 0;
        match report {
            Report::Added { ticket, result, stamp_ns } => {
                self.verification.note_addition(now_ns);
                note(ticket.address, self.added(ticket, result), stamp_ns)
            }
            Report::Removed { results, stamp_ns } => {
                self.removing = self.removing.saturating_sub(1);
                for (ticket, result) in results {
                    note(ticket.address, self.removed(ticket, result), stamp_ns);
                }
            }
            Report::Verified(Ok(found)) => {
                self.verification.succeed();
                for (ticket, presence) in found {
                    note(ticket.address, self.verified(ticket, presence), now_ns);
                }
            }
            Report::Verified(Err(error)) => {
                let is_blind = self.verification.fail();
                for record in self.records.values_mut().filter(|it| is_blind && it.phase == Phase::Present) {
                    record.phase = Phase::Adding;
                    record.retry_ns = Some(now_ns + RETRY_NS);
                    let why = format!(
                        "cannot check whether {} is still configured: {error}",
                        scope::plain_net(record.address)
                    );
                    note(record.address.addr(), Some(AddressEvent::Failed(why)), now_ns);
                }
            }
            Report::Congested(address) => {
                let announcements = self.records.get_mut(&address).and_then(|it| it.announcements.as_mut());
                announcements.into_iter().for_each(|it| it.resend(now_ns));
            }
            Report::Routed(address, error) => self.routed(address, error),
            Report::RouteLeft(route) => drop(self.routes.present.insert(route)),
            Report::AddressesChanged => self.verification.hurry(),
            Report::LinkChanged(ifindex) => {
                self.announce(|it| it.phase == Phase::Present && it.ifindex == ifindex, ..)
            }
            Report::Claim { address, mac } => note(address, self.claimed(address, mac, host), now_ns),
            Report::Exited => {}
        }
        outcomes
    }

    fn routed(&mut self, address: IpAddr, error: Option<String>) {
        let Some(record) = self.records.get_mut(&address).filter(|it| it.is_held()) else { return };
        let result = error.clone().map_or(Ok(()), Err);
        if record.routing.replace(result.clone()) != Some(result) {
            let message = ToController::RoutingError { address: record.address, error: error.clone() };
            self.outputs.push_back(Output::Controller(message));
            error.into_iter().for_each(|why| self.emit(address, AddressEvent::Failed(why), self.now_ns));
        }
    }

    fn added(&mut self, ticket: Ticket, result: Result<(), String>) -> Option<AddressEvent> {
        let (now_ns, was_staged) = (self.now_ns, self.staging.remove(&ticket.serial));
        let record = self.current(ticket)?;
        if let Err(why) = result {
            let why = format!("{} on {}: {why}", scope::plain_net(record.address), record.interface);
            if record.announcements.is_some() || was_staged && record.is_held() {
                record.announcements = Some(Schedule::new(now_ns));
            }
            return retry(record, why, FAILURE_REPEAT_NS, now_ns).map(AddressEvent::Failed);
        }
        let was_removed = std::mem::replace(&mut record.phase, Phase::Present) == Phase::Restoring;
        record.since_ns = now_ns;
        record.added = Some((scope::plain_net(record.address), record.ifindex));
        record.failure = None;
        if was_staged && record.is_held() {
            self.activate(ticket.address);
        }
        (!was_staged).then_some(AddressEvent::Added { was_removed })
    }

    fn removed(&mut self, ticket: Ticket, result: Result<(), String>) -> Option<AddressEvent> {
        let now_ns = self.now_ns;
        let record = self.current(ticket)?;
        if let Err(why) = result {
            return retry(record, why, u64::MAX, now_ns).map(AddressEvent::Stuck);
        }
        record.added = None;
        self.change(ticket.address, Phase::Released);
        Some(AddressEvent::Removed)
    }

    fn verified(&mut self, ticket: Ticket, presence: Presence) -> Option<AddressEvent> {
        let (now_ns, migration) = (self.now_ns, self.migration());
        let record = self.current(ticket).filter(|it| it.phase == Phase::Present)?;
        record.unmarked = if presence == Presence::Unmarked { record.unmarked.saturating_add(1) } else { 0 };
        // The next daemon would take it for the host's own. A kernel that does not take the mark is asked only a few times.
        if (1..=4).contains(&record.unmarked) {
            let placement =
                Placement { address: scope::plain_net(record.address), ifindex: record.ifindex, label: None };
            self.outputs.push_back(Output::Command(Command::Mark(placement)));
            return None;
        }
        if presence != Presence::Missing {
            return None;
        }
        if migration == Some(MigrationPhase::Takeover) && record.kind.is_resource() {
            return Some(AddressEvent::Failed("the other engine has moved the address".to_owned()));
        }
        let is_endless = record.removals.add(now_ns);
        record.phase = Phase::Restoring;
        record.retry_ns = Some(now_ns + if is_endless { RESTORE_PAUSE_NS } else { 0 });
        record.announcements = record.is_held().then_some(Schedule::new(now_ns));
        is_endless.then(|| {
            AddressEvent::Failed(format!(
                "{} on {}: another program keeps removing the address; check the network manager",
                scope::plain_net(record.address),
                record.interface
            ))
        })
    }

    fn claimed(&mut self, address: IpAddr, mac: [u8; 6], host: &impl Host) -> Option<AddressEvent> {
        let record =
            self.records.get_mut(&address).filter(|it| it.phase == Phase::Present && it.is_held())?;
        record.announcements.iter_mut().for_each(|it| it.postpone_refresh(self.now_ns));
        // Behind a closed gate, the claim is that of the node which has taken the address over.
        let counts = (record.kind != Kind::Leased || host.is_serving())
            && !self.routes.options.unprobed.contains(&address);
        (counts && record.claims.add(mac, record.since_ns, self.now_ns))
            .then_some(AddressEvent::Conflict(mac))
    }

    pub(super) fn emit(&mut self, address: IpAddr, event: AddressEvent, stamp_ns: u64) {
        let record = self.records.get(&address);
        self.outputs.extend(record.map(|it| Output::Event {
            address: scope::plain_net(it.address),
            event,
            stamp_ns,
        }));
    }
}

fn placement(record: &FloatingIp, options: &AddressOptions) -> Placement {
    let label = options.labels.get(&record.address.addr()).cloned();
    Placement { address: scope::plain_net(record.address), ifindex: record.ifindex, label }
}

fn announcement(
    record: &mut FloatingIp,
    options: &AddressOptions,
    turn: Turn,
    now_ns: u64,
) -> Option<Output> {
    // The gate of an `[[address]]` often opens before its addition is reported. The command then queues behind that addition.
    let is_queued = (record.kind, record.phase, record.retry_ns) == (Kind::Configured, Phase::Adding, None)
        && record.ifindex != 0
        && record.failure.is_none();
    let schedule = record.announcements.as_mut().filter(|_| record.phase == Phase::Present || is_queued)?;
    let has_probe = schedule.take(turn, now_ns)? && !options.unprobed.contains(&record.address.addr());
    Some(Output::Command(Command::Announce {
        address: record.address.addr(),
        ifindex: record.ifindex,
        has_probe,
    }))
}

/// Has a command repeated. Returns the failure if it is new, or was last reported `repeat_ns` ago.
fn retry(record: &mut FloatingIp, why: String, repeat_ns: u64, now_ns: u64) -> Option<String> {
    record.retry_ns = Some(now_ns + RETRY_NS);
    if record.failure.as_ref().is_some_and(|(known, at_ns)| *known == why && now_ns - at_ns < repeat_ns) {
        return None;
    }
    record.failure = Some((why.clone(), now_ns));
    Some(why)
}
