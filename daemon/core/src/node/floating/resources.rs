//! Address resources: carries out the orders that the supervisor has admitted, and answers them.
//!
//! Through a graceful restart the kernel keeps gate table and lease, so an address may stay. This node must not then report it as
//! stopped: the controller says which ones it knows, and all others are removed before there is a view.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use ringbeat_common::limits::{DESIRED_MAX, SERVICE_GATE};
use ringbeat_common::maps::Desired as GateEntry;
use ringbeat_policy::desired::MigrationPhase;

use super::interface::{AddressEvent, Attach, Host, Output};
use super::lifecycle::{Lifecycle, Outcome};
use super::record::{FloatingIp, Kind, Phase};
use super::standby::StandbySet;
use super::{THREAD_EXITED, scope};
use crate::node::messages::{AddressAction, AddressError, AddressOrder, AddressState, ToController};
use crate::node::supervisor;

/// What becomes of an order that has not failed.
enum Progress {
    Done(AddressState),
    /// It is answered at the end of the address's phase.
    Waiting,
    /// Its interface has no gates yet.
    Deferred,
}

#[derive(Debug, Default)]
pub(super) struct Resources {
    pub(super) standby: StandbySet,
    /// The addresses of the cluster configuration; none until that is known.
    configured: Option<BTreeSet<IpAddr>>,
    has_thread_exited: bool,
}

impl Resources {
    /// Goes on with the `kept` addresses of the previous daemon, and removes its others. Closed gates stay closed.
    pub(super) fn take_over(
        entries: Vec<(IpAddr, GateEntry)>,
        kept: &BTreeSet<IpAddr>,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) {
        for (address, entry) in entries {
            let (net, is_held) = (IpNet::new(address, entry.prefix_len()), entry.gate() == SERVICE_GATE);
            let net = net.ok().filter(|_| is_held).unwrap_or_else(|| address.into());
            // The node configuration may have it by now.
            if !is_held && host.reserved_as(net).is_some() {
                host.forget(address);
                continue;
            }
            let kind = if entry.is_fenced() { Kind::Fenced } else { Kind::Leased };
            let interface =
                is_held.then(|| host.interface_name(entry.ifindex())).flatten().unwrap_or_default();
            let new = FloatingIp::new(net, kind, interface, entry.ifindex());
            let record = table.records.entry(address).or_insert(new);
            if !is_held {
                point_released(address, table, host);
            } else if kept.contains(&address) && record.kind.is_resource() {
                // The gates are pinned. From here on they are maintained again.
                let _ = host.gate(&record.interface, Attach::Later);
                // The previous daemon may have been just about to add or announce it.
                table.add(address, true);
            } else {
                table.remove(address, host);
            }
        }
    }

    pub(super) fn order(&mut self, order: AddressOrder, table: &mut Lifecycle, host: &mut impl Host) {
        let (id, done) = (order.id, Ok(Progress::Done(AddressState::Gone)));
        let progress = match &order.action {
            AddressAction::Hold { address, interface, is_leased } => {
                self.standby.remove(address.addr());
                let kind = if *is_leased { Kind::Leased } else { Kind::Fenced };
                hold(id, FloatingIp::new(*address, kind, interface.clone(), 0), table, host)
            }
            AddressAction::Release { address } => self.release(id, address.addr(), table, host),
            AddressAction::Look { address, interface } => probe(id, *address, interface, table, host),
            AddressAction::Standby { addresses } => {
                self.standby.set_hot(addresses.clone());
                self.update_standby(table, host);
                done
            }
            AddressAction::Know { addresses } => {
                let is_gone =
                    |address: &IpAddr, it: &mut FloatingIp| is_released(it) && !addresses.contains(address);
                table.records.extract_if(.., is_gone).for_each(|(address, _)| host.forget(address));
                self.configured = Some(addresses.clone());
                done
            }
            // The supervisor opens the gate itself.
            AddressAction::Open => return,
        };
        table.outputs.push_back(match progress {
            Ok(Progress::Waiting) => return,
            Ok(Progress::Deferred) => Output::Supervisor(supervisor::Input::Deferred(order)),
            Ok(Progress::Done(state)) => Output::Controller(ToController::Address { id, result: Ok(state) }),
            Err(error) => Output::Controller(ToController::Address { id, result: Err(error) }),
        });
    }

    fn release(
        &mut self,
        id: u64,
        address: IpAddr,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) -> Result<Progress, AddressError> {
        self.standby.remove(address);
        // If an interface has it all the same, it is the host's own, and a closed gate would cut the host off.
        if active(address, table).is_none() {
            return Ok(Progress::Done(AddressState::Gone));
        }
        if self.has_thread_exited {
            return Err(AddressError::Failed(THREAD_EXITED.to_owned()));
        }
        remove(address, AddressError::Superseded, table, host);
        Ok(wait(id, address, table))
    }

    /// Leaves the held addresses to another engine: they stay on their interfaces, without a gate.
    pub(super) fn cede(table: &mut Lifecycle, host: &mut impl Host) {
        for address in select(table, |it| it.kind.is_resource() && it.is_held()) {
            settle(address, &Ok(AddressState::Stale), table);
            table.records.remove(&address);
            host.forget(address);
        }
    }

    /// Adds the addresses whose starts wait only for the lease.
    pub(super) fn stage(
        &mut self,
        addresses: Vec<(IpNet, String)>,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) {
        self.standby.set_staged(addresses);
        self.update_standby(table, host);
    }

    /// Adds and removes standby addresses. One that cannot be added is left to its start, which reports why.
    pub(super) fn update_standby(&mut self, table: &mut Lifecycle, host: &mut impl Host) {
        let mut wanted = self.standby.all(host);
        wanted.retain(|address, _| !table.shares_gate(*address) && table.migration().is_none());
        let is_placed =
            |it: &FloatingIp| wanted.get(&it.address.addr()).is_some_and(|(at, on)| it.is_at(*at, on));
        for address in select(table, |it| it.kind == Kind::Standby && it.is_wanted() && !is_placed(it)) {
            table.remove(address, host);
        }
        let mut gates = GateCache::default();
        for (address, named) in wanted.into_values() {
            if active(address.addr(), table).is_some() || host.check_free_on(address.addr(), &named).is_err()
            {
                continue;
            }
            let Ok(interface) = check_place(address, &named, table, host) else { continue };
            let Ok(Some(ifindex)) = gates.get(&interface, host) else { continue };
            let mut record = FloatingIp::new(address, Kind::Standby, interface, ifindex);
            record.follows_renames = named.is_empty();
            if host.missing_gate().is_none() && enter(record, table, host).is_ok() {
                table.stage(address.addr());
            }
        }
    }

    /// Checks that the interfaces are up and still have their gates: classic tc filters can be deleted.
    pub(super) fn check(&mut self, table: &mut Lifecycle, host: &mut impl Host) {
        let mut gates = GateCache::default();
        for address in select(table, |it| it.kind.is_resource() && it.is_wanted()) {
            let Some(record) = table.records.get_mut(&address) else { continue };
            if let Some(name) = record.follows_renames.then(|| host.interface_name(record.ifindex)).flatten()
            {
                record.interface = name;
            }
            match (record.kind, record.phase, gates.get(&record.interface, host)) {
                // Unlike a held address, it does not stay where any gate is missing.
                (Kind::Standby, _, gate) if gate.is_err() || host.missing_gate().is_some() => {
                    table.remove(address, host)
                }
                (
                    _,
                    Phase::Present,
                    Err(error @ (AddressError::Down { .. } | AddressError::Interface { .. })),
                ) => {
                    lose(address, error.to_string(), table);
                }
                (Kind::Standby, _, Ok(Some(ifindex))) if ifindex != record.ifindex => {
                    table.remove(address, host)
                }
                // No plan restarts an address that is unmanaged or blocked, so it follows its interface by itself.
                (_, _, Ok(Some(ifindex))) if ifindex != record.ifindex && host.missing_gate().is_none() => {
                    let before = std::mem::replace(&mut record.ifindex, ifindex);
                    if host.point(address, record.gate_entry()).is_ok() {
                        table.relocate(address);
                    } else {
                        record.ifindex = before;
                    }
                }
                (_, Phase::Present, _) => record.error = None,
                _ => {}
            }
        }
        // The host may have added one of them itself, or removed it again.
        select(table, is_released).into_iter().for_each(|address| point_released(address, table, host));
        self.update_standby(table, host);
    }

    pub(super) fn take_outcome(
        &mut self,
        Outcome { address, event, stamp_ns }: Outcome,
        table: &mut Lifecycle,
        host: &mut impl Host,
    ) {
        let Some(record) = table.records.get_mut(&address) else { return };
        let is_standby = record.kind == Kind::Standby;
        match event.clone() {
            AddressEvent::Added { .. } => {
                record.error = None;
                settle(address, &Ok(AddressState::Here), table);
            }
            AddressEvent::Removed => {
                settle(address, &Ok(AddressState::Gone), table);
                if !is_standby {
                    table.emit(address, event, stamp_ns);
                }
                if self.configured.as_ref().is_none_or(|all| all.contains(&address)) {
                    return point_released(address, table, host);
                }
                table.records.remove(&address);
                return host.forget(address);
            }
            AddressEvent::Failed(why) if is_standby => {
                tracing::warn!(%address, why, "cannot keep a floating IP on standby; a failover will add it");
                self.standby.remove(address);
                return table.remove(address, host);
            }
            AddressEvent::Failed(why) if record.waiting.is_empty() => return lose(address, why, table),
            // The controller looks for another node, so the address must not appear here any more.
            AddressEvent::Failed(why) => remove(address, AddressError::Failed(why), table, host),
            // Behind the closed gate it is as good as removed, and the removal is retried.
            AddressEvent::Stuck(why) => {
                let is_shut =
                    table.point(address, host).is_ok() && !table.siblings(address).any(FloatingIp::is_held);
                settle(
                    address,
                    &is_shut.then_some(AddressState::Gone).ok_or(AddressError::Failed(why)),
                    table,
                );
            }
            AddressEvent::Conflict(_) => {}
        }
        table.emit(address, event, stamp_ns);
    }

    pub(super) fn thread_exited(&mut self, table: &mut Lifecycle) {
        self.has_thread_exited = true;
        for address in select(table, |it| it.kind.is_resource() && it.phase != Phase::Released) {
            settle(address, &Err(AddressError::Failed(THREAD_EXITED.to_owned())), table);
            if table.records[&address].kind != Kind::Standby {
                lose(address, THREAD_EXITED.to_owned(), table);
            }
        }
    }
}

/// Many addresses share an interface, and each check of it is a system call.
#[derive(Default)]
struct GateCache(BTreeMap<String, Result<Option<u32>, AddressError>>);

impl GateCache {
    fn get(&mut self, interface: &str, host: &mut impl Host) -> Result<Option<u32>, AddressError> {
        self.0.entry(interface.to_owned()).or_insert_with(|| host.gate(interface, Attach::Later)).clone()
    }
}

fn is_released(record: &FloatingIp) -> bool {
    record.kind.is_resource() && record.phase == Phase::Released
}

/// The record of a resource that this node holds, or is adding or removing.
fn active(address: IpAddr, table: &mut Lifecycle) -> Option<&mut FloatingIp> {
    table.records.get_mut(&address).filter(|it| it.kind.is_resource() && it.phase != Phase::Released)
}

fn select(table: &Lifecycle, is_chosen: impl Fn(&FloatingIp) -> bool) -> Vec<IpAddr> {
    table.records.iter().filter(|(_, record)| is_chosen(record)).map(|(address, _)| *address).collect()
}

/// Starts a resource. The interface of `new` is the one that its order names, if any.
fn hold(
    id: u64,
    mut new: FloatingIp,
    table: &mut Lifecycle,
    host: &mut impl Host,
) -> Result<Progress, AddressError> {
    let address = new.address.addr();
    if new.kind == Kind::Leased
        && !table.records.values().any(|it| it.kind == Kind::Leased && it.phase != Phase::Released)
    {
        // The gate may have stayed open while other nodes held the addresses.
        host.open_gate_log();
    }
    if table.migration() == Some(MigrationPhase::Trial) {
        return Ok(Progress::Done(AddressState::Stale));
    }
    if table.siblings(address).any(|it| !it.is_held()) {
        // This one would open its gate.
        return Ok(Progress::Deferred);
    }
    if activate(&new, table, host) {
        return Ok(wait(id, address, table));
    }
    new.follows_renames = new.interface.is_empty();
    new.interface = check_place(new.address, &new.interface, table, host)?;
    let is_shared = table.migration().is_some();
    match active(address, table) {
        None if is_shared && !host.adopt(address, &new.interface) => {
            return Err(AddressError::Conflict("the other engine does not have the address here".to_owned()));
        }
        None => host.check_free_on(address, &new.interface).map_err(AddressError::Conflict)?,
        Some(old) if old.phase == Phase::Removing => {}
        Some(old) if old.kind != new.kind || !old.is_at(new.address, &new.interface) => {
            return Err(AddressError::Elsewhere {
                address: scope::plain_net(old.address),
                interface: old.interface.clone(),
            });
        }
        Some(old) if is_there(old) => return Ok(Progress::Done(AddressState::Here)),
        Some(_) => return Ok(wait(id, address, table)),
    }
    let Some(ifindex) = host.gate(&new.interface, Attach::Later)? else { return Ok(Progress::Deferred) };
    if let Some(why) = host.missing_gate() {
        return Err(AddressError::Ungated(why));
    }
    new.ifindex = ifindex;
    enter(new, table, host)?;
    table.add(address, true);
    Ok(wait(id, address, table))
}

/// Starts a standby address by one change of the gate table. Returns whether it was one.
fn activate(new: &FloatingIp, table: &mut Lifecycle, host: &mut impl Host) -> bool {
    let address = new.address.addr();
    let Some(record) = active(address, table).filter(|it| it.kind == Kind::Standby && it.is_wanted()) else {
        return false;
    };
    if new.kind == Kind::Leased && host.missing_gate().is_none() && record.is_at(new.address, &new.interface)
    {
        record.kind = Kind::Leased;
        if host.point(address, record.gate_entry()).is_ok() {
            table.activate(address);
            return true;
        }
        record.kind = Kind::Standby;
    }
    table.remove(address, host);
    false
}

/// Replaces the record of an address. In a full table, the address that was released first gives up its place.
fn enter(record: FloatingIp, table: &mut Lifecycle, host: &mut impl Host) -> Result<(), AddressError> {
    let address = record.address.addr();
    if table.records.len() >= DESIRED_MAX && !table.records.contains_key(&address) {
        let released = table.records.values().filter(|it| is_released(it));
        let oldest = released.min_by_key(|it| it.serial).ok_or(AddressError::Full)?.address.addr();
        table.records.remove(&oldest);
        host.forget(oldest);
    }
    settle(address, &Err(AddressError::Superseded), table);
    table.enter(record, host).map_err(AddressError::Ungated)
}

fn is_there(record: &FloatingIp) -> bool {
    record.phase == Phase::Present || record.phase == Phase::Restoring && record.error.is_none()
}

/// A probe or a monitor.
fn probe(
    id: u64,
    address: IpNet,
    named: &str,
    table: &mut Lifecycle,
    host: &mut impl Host,
) -> Result<Progress, AddressError> {
    let Ok(interface) = interface_for(address, named, table, host) else {
        return Ok(Progress::Done(AddressState::Gone));
    };
    // Also if it is not held, so that the gates are there when it is to be.
    let gate = host.gate(&interface, Attach::Later);
    match active(address.addr(), table).filter(|it| it.interface == interface && it.kind != Kind::Standby) {
        None => Ok(Progress::Done(AddressState::Gone)),
        // Gates that are being renewed are still attached.
        Some(record) if is_there(record) => match gate? {
            Some(ifindex) if ifindex != record.ifindex => Err(AddressError::replaced(&interface)),
            _ => Ok(Progress::Done(AddressState::Here)),
        },
        Some(FloatingIp { phase: Phase::Adding | Phase::Restoring, error: Some(why), .. }) => {
            Err(AddressError::Failed(why.clone()))
        }
        Some(_) => Ok(wait(id, address.addr(), table)),
    }
}

/// The interface for an address, unless the address cannot be a floating IP there.
fn check_place(
    address: IpNet,
    named: &str,
    table: &mut Lifecycle,
    host: &impl Host,
) -> Result<String, AddressError> {
    let interface = interface_for(address, named, table, host)?;
    let address = scope::plain_net(address);
    if let Some(why) = host.reserved_as(address) {
        return Err(AddressError::Unsuited { address, why });
    }
    match host.check_prefix(address, &interface) {
        Ok(()) => Ok(interface),
        Err(why) => Err(AddressError::Interface { interface, why }),
    }
}

/// The interface that an order names. If it names none: the one that the address is on, or else the one in its network.
fn interface_for(
    address: IpNet,
    named: &str,
    table: &mut Lifecycle,
    host: &impl Host,
) -> Result<String, AddressError> {
    if !named.is_empty() {
        return Ok(named.to_owned());
    }
    if let Some(record) = active(address.addr(), table).filter(|it| it.is_wanted()) {
        record.follows_renames = true;
        return Ok(record.interface.clone());
    }
    let address = scope::plain_net(address);
    let why = "no interface is in its network";
    host.interface_for(address.addr()).map_err(|_| AddressError::Down { interface: address.to_string(), why })
}

fn wait(id: u64, address: IpAddr, table: &mut Lifecycle) -> Progress {
    // A failure is reported to the orders that wait, and as a loss only if there is none.
    if id != AddressOrder::UNAWAITED {
        table.records.entry(address).and_modify(|record| record.waiting.push(id));
    }
    Progress::Waiting
}

/// Answers the orders that wait.
fn settle(address: IpAddr, result: &Result<AddressState, AddressError>, table: &mut Lifecycle) {
    let waiting = table.records.get_mut(&address).into_iter().flat_map(|record| record.waiting.drain(..));
    table
        .outputs
        .extend(waiting.map(|id| Output::Controller(ToController::Address { id, result: result.clone() })));
}

/// Orders that wait for the address to be added fail with `error`.
fn remove(address: IpAddr, error: AddressError, table: &mut Lifecycle, host: &mut impl Host) {
    let was_wanted = active(address, table).is_some_and(|it| it.is_wanted());
    table.remove(address, host);
    if was_wanted {
        settle(address, &Err(error), table);
    }
}

/// Reports once that clients cannot use an address.
fn lose(address: IpAddr, why: String, table: &mut Lifecycle) {
    let Some(record) = table.records.get_mut(&address) else { return };
    if record.error.replace(why.clone()).as_ref() != Some(&why) {
        let lost = ToController::AddressLost { address: record.address, why: why.clone() };
        table.emit(address, AddressEvent::Failed(why), table.now_ns);
        table.outputs.push_back(Output::Controller(lost));
    }
}

fn point_released(address: IpAddr, table: &Lifecycle, host: &mut impl Host) {
    // The host has added it itself: on `lo` for connections that the holder passes on to it, or to serve it by other means.
    let is_hosts =
        |it: &FloatingIp| host.is_on_loopback(address) || host.check_free_on(address, &it.interface).is_err();
    if table.records.get(&address).is_some_and(|it| is_released(it) && is_hosts(it)) {
        host.forget(address);
    } else if let Err(why) = table.point(address, host) {
        tracing::warn!(%address, why, "cannot update the gate table; packets of this floating IP are not forwarded");
    }
}
