//! Address resources: carries out the orders that the supervisor has admitted.
//!
//! An address is pointed at the gate of resources before it is on any interface, and at the gate that never opens before it is
//! removed. It stays there while it is configured, because sockets that are bound to it may outlive it. An address that fencing
//! protects is in the same table, and its gate is open as long as the daemon lives.
//!
//! Through a graceful restart the kernel keeps table and lease, so an address may stay. This node must not then report it as
//! stopped: the controller says before the plane opens which ones it knows, and all others are removed before there is a view.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::{ADDRESSES_MAX, DESIRED_MAX, SERVICE_GATE, SHUT_GATE};
use ringbeat_common::maps::Desired;
use ringbeat_config::{NodeAddress, unusable};
use ringbeat_control::Event;
use ringbeat_core::failover::has_lease;
use ringbeat_core::node::controller::InheritedAddress;
use ringbeat_core::node::messages::{AddressAction, AddressError, AddressOrder, AddressState, ToController};

use super::shut::Shut;
use super::standby::StandbySet;
use super::{AddressHolder, Context, OVER};
use crate::address::Done;
use crate::address::wire::mac_text;
use crate::carrier;
use crate::plane::KernelPlane;
use crate::sys::clock::boot_ns;
use crate::sys::socket::interface_name;

/// How long `status` shows an address conflict, in ns. One that lasts is reported again each minute.
const CONFLICT_SHOWN_NS: u64 = 90_000_000_000;

/// The addresses that a graceful restart has left, unless they have lost their interface.
pub fn inherited(plane: &KernelPlane) -> Vec<InheritedAddress> {
    let held = plane.adopted().map(|_| plane.gates.desired().held()).unwrap_or_default();
    let inherited = held.into_iter().filter_map(|(address, desired)| {
        Some(InheritedAddress {
            address: IpNet::new(address, desired.prefix_len()).ok()?,
            interface: interface_name(desired.ifindex())?,
            is_leased: !desired.is_fenced(),
        })
    });
    inherited.collect()
}

/// An address that this node holds, or has not removed yet.
struct Held {
    address: IpNet,
    interface: String,
    ifindex: u32,
    /// Its number in the address thread.
    index: usize,
    stage: Stage,
    /// Its resource names no interface, so the interface may get another name.
    follows_renames: bool,
    /// Its gate needs the lease.
    is_leased: bool,
    /// It was added for a takeover, behind the gate that never opens, and has not been started.
    is_standby: bool,
    /// Orders that wait for the end of the stage.
    waiting: Vec<u64>,
    /// Why it was reported as lost, if that is still so.
    lost: Option<String>,
    /// The MAC address of another host that uses it, and when that was last reported.
    conflict: Option<(String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Adding,
    Present,
    Removing,
}

/// What becomes of an order that has not failed.
enum Progress {
    Done(AddressState),
    /// The address thread has it.
    Waiting,
    /// Its interface has no gates yet.
    Deferred,
}

impl Held {
    /// Whether it is where an order wants it.
    fn is_at(&self, address: IpNet, named: &str) -> bool {
        self.address == address && (named.is_empty() || self.interface == named)
    }

    fn settle(&mut self, result: &Result<AddressState, AddressError>, cx: &Context<'_>) {
        self.waiting
            .drain(..)
            .for_each(|id| cx.failover.send(ToController::Address { id, result: result.clone() }));
    }

    /// Closes its gate, and has it removed. Orders that wait for it to be added fail with `error`.
    fn remove(&mut self, error: AddressError, cx: &mut Context<'_>) {
        let (address, desired) =
            (self.address.addr(), Desired::new(SHUT_GATE, self.address.prefix_len(), self.ifindex));
        if cx.plane.gates().is_some()
            && let Err(why) = cx.plane.point(address, desired)
        {
            tracing::warn!(%address, why, "cannot close the gate of a floating IP before removing it");
        }
        cx.holder.actions().inspect(|actions| actions.release(self.index));
        if std::mem::replace(&mut self.stage, Stage::Removing) != Stage::Removing {
            self.settle(&Err(error), cx);
        }
    }

    /// Reports once that it is of no use to clients.
    fn lose(&mut self, why: String, cx: &mut Context<'_>) {
        if self.lost.replace(why.clone()).as_ref() != Some(&why) {
            cx.tell(Event::AddressFailed { reason: why.clone() }, &self.address, boot_ns());
            cx.failover.send(ToController::AddressLost { address: self.address, why });
        }
    }
}

/// The addresses that are held.
#[derive(Default)]
pub(in crate::runtime) struct ResourceAddresses {
    held: BTreeMap<IpAddr, Held>,
    /// In the kernel's table beside those.
    shut: Shut,
    standby: StandbySet,
    /// Standby addresses that were started in this round, by their numbers in the address thread.
    activated: Vec<usize>,
    /// How many were ever entered.
    count: usize,
}

impl ResourceAddresses {
    /// Enters an address under a new number, so that late news of its last tenure is not taken for this one's.
    fn enter(&mut self, address: IpNet, interface: &str, desired: Desired, cx: &Context<'_>) -> &mut Held {
        if let Some(mut former) = self.held.remove(&address.addr()) {
            cx.holder.actions().inspect(|actions| actions.forget(former.index));
            former.settle(&Err(AddressError::Superseded), cx);
        }
        let index = ADDRESSES_MAX + self.count;
        self.count += 1;
        cx.holder.actions().inspect(|actions| actions.take(index, address, interface));
        self.held.entry(address.addr()).or_insert(Held {
            address,
            interface: interface.to_owned(),
            ifindex: desired.ifindex(),
            index,
            stage: Stage::Adding,
            follows_renames: false,
            is_leased: !desired.is_fenced(),
            is_standby: false,
            waiting: Vec::new(),
            lost: None,
            conflict: None,
        })
    }

    /// Goes on with the `kept` addresses of the previous daemon, and removes its others. Closed gates stay closed.
    pub(in crate::runtime) fn take_over(&mut self, kept: &BTreeSet<IpAddr>, cx: &mut Context<'_>) {
        let Some(gates) = cx.plane.gates() else { return };
        let (all, held) = (gates.desired().all(), gates.desired().held());
        for address in all.into_iter().filter(|address| held.iter().all(|(held, _)| held != address)) {
            // The node configuration may have it by now.
            if configured_as(address, cx).is_some() {
                cx.plane.forget(address);
            } else {
                self.set_released(address, cx);
            }
        }
        for (address, desired) in held {
            let Ok(net) = IpNet::new(address, desired.prefix_len()) else { continue };
            let interface = interface_name(desired.ifindex()).unwrap_or_default();
            let held = self.enter(net, &interface, desired, cx);
            if kept.contains(&address) {
                // The gates are pinned. From here on they are maintained again.
                let _ = cx.holder.gate(&interface, false, true, cx.plane);
                // The previous daemon may have been just about to add or announce it.
                cx.holder.actions().inspect(|actions| actions.hold_announced(held.index, held.ifindex));
            } else {
                held.remove(AddressError::Superseded, cx);
            }
        }
    }

    /// An address is on no interface any more.
    fn set_released(&mut self, address: IpAddr, cx: &mut Context<'_>) {
        if !self.shut.release(address) {
            cx.plane.forget(address);
        } else if let Err(why) = cx.plane.point(address, Desired::RELEASED) {
            tracing::warn!(%address, why, "cannot update the gate table; packets of this floating IP are not forwarded");
        }
    }

    /// Carries out an order. Returns it if it has to be admitted again later.
    pub(in crate::runtime) fn order(
        &mut self,
        order: AddressOrder,
        cx: &mut Context<'_>,
    ) -> Option<AddressOrder> {
        let id = order.id;
        let progress = match &order.action {
            AddressAction::Hold { address, interface, is_leased } => {
                self.standby.remove(address.addr());
                self.hold(id, *address, interface, *is_leased, cx)
            }
            AddressAction::Release { address } => {
                self.standby.remove(address.addr());
                self.release(id, address.addr(), cx)
            }
            AddressAction::Standby { addresses } => {
                self.standby.set_hot(addresses);
                self.update_standby(cx);
                Ok(Progress::Done(AddressState::Gone))
            }
            AddressAction::Look { address, interface } => self.look(id, *address, interface, cx),
            AddressAction::Know { addresses } => {
                self.shut
                    .configure(addresses.clone())
                    .into_iter()
                    .for_each(|address| cx.plane.forget(address));
                Ok(Progress::Done(AddressState::Gone))
            }
            // The supervisor opens the gate itself.
            AddressAction::Open => Ok(Progress::Waiting),
        };
        let result = match progress {
            Ok(Progress::Deferred) => return Some(order),
            Ok(Progress::Waiting) => return None,
            Ok(Progress::Done(state)) => Ok(state),
            Err(error) => Err(error),
        };
        cx.failover.send(ToController::Address { id, result });
        None
    }

    /// Adds the addresses whose starts wait only for the lease.
    pub(in crate::runtime) fn stage(&mut self, addresses: Vec<(IpNet, String)>, cx: &mut Context<'_>) {
        self.standby.set_staged(addresses);
        self.update_standby(cx);
    }

    /// Adds and removes standby addresses. One that cannot be added is left to its start, which reports why.
    fn update_standby(&mut self, cx: &mut Context<'_>) {
        let wanted = self.standby.all(&cx.holder.interfaces);
        for held in self.held.values_mut().filter(|held| held.is_standby && held.stage != Stage::Removing) {
            if !wanted.get(&held.address.addr()).is_some_and(|(address, named)| held.is_at(*address, named)) {
                held.remove(AddressError::Superseded, cx);
            }
        }
        // Many addresses share an interface, and each check of it is a system call.
        let mut gated: BTreeMap<String, Option<u32>> = BTreeMap::new();
        for (address, named) in wanted.into_values() {
            if self.held.contains_key(&address.addr()) || self.held.len() >= DESIRED_MAX {
                continue;
            }
            let Ok(interface) = self.check_place(address, &named, cx) else { continue };
            let gate = |interface: &String| cx.holder.gate(interface, false, false, cx.plane).ok().flatten();
            let ifindex = *gated.entry(interface.clone()).or_insert_with_key(gate);
            let is_free = cx.holder.interfaces.check_free(address.addr()).is_ok();
            let Some(ifindex) = ifindex.filter(|_| is_free) else { continue };
            let desired = Desired::new(SHUT_GATE, address.prefix_len(), ifindex);
            self.make_room(address.addr(), cx);
            if cx.plane.point(address.addr(), desired).is_ok() {
                let held = self.enter(address, &interface, desired, cx);
                (held.is_standby, held.is_leased, held.follows_renames) = (true, false, named.is_empty());
                cx.holder.actions().inspect(|actions| actions.stage(held.index, ifindex));
            }
        }
    }

    /// Starts a standby address: one change of the kernel's table. Returns whether it was one.
    fn activate(
        &mut self,
        id: u64,
        address: IpNet,
        named: &str,
        is_leased: bool,
        cx: &mut Context<'_>,
    ) -> bool {
        let is_first = self.activated.is_empty() && !self.held.values().any(|held| held.is_leased);
        let is_waiting = |held: &&mut Held| held.is_standby && held.stage != Stage::Removing;
        let Some(held) = self.held.get_mut(&address.addr()).filter(is_waiting) else { return false };
        if is_first {
            cx.plane.open_gate_log(SERVICE_GATE);
        }
        let desired = Desired::new(SERVICE_GATE, address.prefix_len(), held.ifindex);
        let is_gated = cx.holder.others.as_ref().is_some_and(|others| others.last_fault().is_none());
        if !is_leased
            || !is_gated
            || !held.is_at(address, named)
            || cx.plane.point(address.addr(), desired).is_err()
        {
            held.remove(AddressError::Superseded, cx);
            return false;
        }
        (held.is_standby, held.is_leased, held.waiting) = (false, true, vec![id]);
        self.activated.push(held.index);
        true
    }

    /// Has the addresses announced that were activated, all in one order.
    pub(in crate::runtime) fn flush(&mut self, holder: &AddressHolder) {
        if let Some(actions) = holder.actions().filter(|_| !self.activated.is_empty()) {
            actions.activate(std::mem::take(&mut self.activated));
        }
    }

    /// The interface for an address, unless the address is no floating IP there.
    fn check_place(&mut self, address: IpNet, named: &str, cx: &Context<'_>) -> Result<String, AddressError> {
        let interface = self.interface_for(address, named, cx)?;
        if let Some(why) = configured_as(address.addr(), cx).or_else(|| unusable(address)) {
            return Err(AddressError::Unsuited { address, why });
        }
        carrier::check_prefix(address, &interface)
            .map_err(|why| AddressError::Interface { interface: interface.clone(), why })?;
        Ok(interface)
    }

    /// The interface that an order names. If it names none: the one that the address is on, or else the one in its network.
    fn interface_for(
        &mut self,
        address: IpNet,
        named: &str,
        cx: &Context<'_>,
    ) -> Result<String, AddressError> {
        if let Some(held) = self
            .held
            .get_mut(&address.addr())
            .filter(|held| named.is_empty() && held.stage != Stage::Removing)
        {
            held.follows_renames = true;
            return Ok(held.interface.clone());
        }
        let found = cx.holder.interfaces.choose(Some(named), address.addr());
        found.map_err(|_| AddressError::Down {
            interface: address.to_string(),
            why: "no interface is in its network",
        })
    }

    fn hold(
        &mut self,
        id: u64,
        address: IpNet,
        named: &str,
        is_leased: bool,
        cx: &mut Context<'_>,
    ) -> Result<Progress, AddressError> {
        if self.activate(id, address, named, is_leased, cx) {
            return Ok(Progress::Waiting);
        }
        let interface = self.check_place(address, named, cx)?;
        let is_full = self.held.len() >= DESIRED_MAX;
        match self.held.get_mut(&address.addr()) {
            None if is_full => return Err(AddressError::Full),
            None => cx.holder.interfaces.check_free(address.addr()).map_err(AddressError::Conflict)?,
            Some(Held { stage: Stage::Removing, .. }) => {}
            Some(held)
                if (held.address, held.is_leased, &held.interface) != (address, is_leased, &interface) =>
            {
                return Err(AddressError::Elsewhere {
                    address: held.address,
                    interface: held.interface.clone(),
                });
            }
            Some(Held { stage: Stage::Present, .. }) => return Ok(Progress::Done(AddressState::Here)),
            Some(held) => {
                held.waiting.push(id);
                return Ok(Progress::Waiting);
            }
        }
        let Some(ifindex) = cx.holder.gate(&interface, false, false, cx.plane)? else {
            return Ok(Progress::Deferred);
        };
        if is_leased && !self.held.values().any(|held| held.is_leased) {
            // The gate may have stayed open while other nodes held the addresses, which was another tenure.
            cx.plane.open_gate_log(SERVICE_GATE);
        }
        self.make_room(address.addr(), cx);
        let leased = Desired::new(SERVICE_GATE, address.prefix_len(), ifindex);
        let desired = if is_leased { leased } else { leased.fenced() };
        cx.plane.point(address.addr(), desired).map_err(AddressError::Ungated)?;
        let held = self.enter(address, &interface, desired, cx);
        (held.waiting, held.follows_renames) = (vec![id], named.is_empty());
        cx.holder.actions().inspect(|actions| actions.hold_announced(held.index, ifindex));
        Ok(Progress::Waiting)
    }

    /// Frees a place in the kernel's table, if it is full.
    fn make_room(&mut self, address: IpAddr, cx: &mut Context<'_>) {
        self.shut.hold(address);
        let others = self.held.keys().filter(|held| **held != address).count();
        if others + self.shut.len() + cx.config.services().len() >= DESIRED_MAX
            && let Some(oldest) = self.shut.give_up()
        {
            cx.plane.forget(oldest);
        }
    }

    fn release(&mut self, id: u64, address: IpAddr, cx: &mut Context<'_>) -> Result<Progress, AddressError> {
        // If an interface has it all the same, it is the host's own, and a closed gate would cut the host off.
        let Some(held) = self.held.get_mut(&address) else { return Ok(Progress::Done(AddressState::Gone)) };
        cx.holder.actions().ok_or_else(|| AddressError::Failed(OVER.to_owned()))?;
        held.remove(AddressError::Superseded, cx);
        held.waiting.push(id);
        Ok(Progress::Waiting)
    }

    fn look(
        &mut self,
        id: u64,
        address: IpNet,
        named: &str,
        cx: &mut Context<'_>,
    ) -> Result<Progress, AddressError> {
        let Ok(interface) = self.interface_for(address, named, cx) else {
            return Ok(Progress::Done(AddressState::Gone));
        };
        let Some(held) =
            self.held.get_mut(&address.addr()).filter(|held| held.interface == interface && !held.is_standby)
        else {
            // So that the gates are there when it is to be held. An error is reported then.
            let _ = cx.holder.gate(&interface, false, false, cx.plane);
            return Ok(Progress::Done(AddressState::Gone));
        };
        match (held.stage, &held.lost) {
            // Gates that are being renewed are still attached.
            (Stage::Present, _)
                if cx
                    .holder
                    .gate(&interface, false, true, cx.plane)?
                    .is_some_and(|it| it != held.ifindex) =>
            {
                let why = "the interface was replaced by another of the same name".to_owned();
                Err(AddressError::Interface { interface, why })
            }
            (Stage::Present, _) => Ok(Progress::Done(AddressState::Here)),
            (Stage::Adding, Some(why)) => Err(AddressError::Failed(why.clone())),
            _ => {
                held.waiting.push(id);
                Ok(Progress::Waiting)
            }
        }
    }

    /// Announces all that are held. Announcements that were made while the gate was closed did not leave.
    pub(in crate::runtime) fn announce(&self, cx: &Context<'_>) {
        let Some(actions) = cx.holder.actions() else { return };
        self.held
            .values()
            .filter(|held| held.stage != Stage::Removing && !held.is_standby)
            .for_each(|held| actions.announce(held.index));
    }

    /// Checks that their interfaces are up, and still have their gates: classic tc filters can be deleted.
    pub(in crate::runtime) fn check(&mut self, cx: &mut Context<'_>) {
        let (mut faults, mut gated) = (BTreeMap::new(), BTreeMap::new());
        for held in self.held.values_mut() {
            if let Some(name) = held.follows_renames.then(|| interface_name(held.ifindex)).flatten() {
                held.interface = name;
            }
            // Unlike a held address, it does not stay where any gate is missing.
            if held.is_standby && held.stage == Stage::Adding {
                let is_gated = |interface: &String| cx.holder.gate(interface, false, false, cx.plane).is_ok();
                if !*gated.entry(held.interface.clone()).or_insert_with_key(is_gated) {
                    held.remove(AddressError::Superseded, cx);
                }
            }
            if held.stage != Stage::Present {
                continue;
            }
            let fault = |interface: &String| match cx.holder.gate(interface, false, true, cx.plane) {
                Err(error @ (AddressError::Down { .. } | AddressError::Interface { .. })) => {
                    Some(error.to_string())
                }
                _ => None,
            };
            match faults.entry(held.interface.clone()).or_insert_with_key(fault) {
                Some(fault) => held.lose(fault.clone(), cx),
                None => held.lost = None,
            }
        }
        self.update_standby(cx);
    }

    pub(super) fn take_done(&mut self, index: usize, done: Done, cx: &mut Context<'_>) {
        // Otherwise another order has taken its place.
        let Some(held) = self.held.values_mut().find(|held| held.index == index) else { return };
        let (address, lease) = (held.address, cx.plane.lease());
        match done {
            Done::Held { stamp_ns, was_taken_away, .. } if held.stage != Stage::Removing => {
                (held.stage, held.lost) = (Stage::Present, None);
                held.settle(&Ok(AddressState::Here), cx);
                cx.holder.actions().filter(|_| was_taken_away).inspect(|actions| actions.announce(index));
                cx.tell(Event::AddressAdded { was_removed: was_taken_away }, &address, stamp_ns);
            }
            Done::Released { stamp_ns, .. } if held.stage == Stage::Removing => {
                cx.holder.actions().inspect(|actions| actions.forget(index));
                held.settle(&Ok(AddressState::Gone), cx);
                self.set_released(address.addr(), cx);
                if self.held.remove(&address.addr()).is_some_and(|held| !held.is_standby) {
                    cx.tell(Event::AddressRemoved, &address, stamp_ns);
                }
            }
            Done::Failed { why, .. } if held.is_standby && held.stage != Stage::Removing => {
                tracing::warn!(%address, why, "cannot keep a floating IP on standby; a takeover will add it");
                held.remove(AddressError::Superseded, cx);
                self.standby.remove(address.addr());
            }
            // The controller looks for another node, so it must not appear here any more.
            Done::Failed { why, .. } if held.stage == Stage::Adding && !held.waiting.is_empty() => {
                cx.tell(Event::AddressFailed { reason: why.clone() }, &address, boot_ns());
                held.remove(AddressError::Failed(why), cx);
            }
            Done::Failed { why, .. } if held.stage != Stage::Removing => {
                held.stage = Stage::Adding;
                held.lose(why, cx);
            }
            Done::Stuck { why, .. } => {
                // Behind the gate that never opens it is as good as removed, and the removal is tried again.
                let is_shut = cx.plane.gates().is_some_and(|gates| gates.desired().is_shut(address.addr()));
                let result =
                    if is_shut { Ok(AddressState::Gone) } else { Err(AddressError::Failed(why.clone())) };
                held.settle(&result, cx);
                cx.tell(Event::AddressStuck { reason: why }, &address, boot_ns());
            }
            // Behind a closed gate, that is the node which has taken the address over.
            Done::Conflict { mac, .. }
                if !held.is_leased || lease.serves() && has_lease(&lease, boot_ns()) =>
            {
                let mac = mac_text(mac);
                tracing::warn!(target: "ringbeatd::address", %address, mac, "address conflict: another host uses a floating IP");
                held.conflict = Some((mac.clone(), boot_ns()));
                cx.tell(Event::AddressConflict { mac }, &address, boot_ns());
            }
            _ => {}
        }
    }

    /// The address thread has ended.
    pub(super) fn lose_all(&mut self, cx: &mut Context<'_>) {
        for held in self.held.values_mut() {
            held.settle(&Err(AddressError::Failed(OVER.to_owned())), cx);
            if !held.is_standby {
                held.lose(OVER.to_owned(), cx);
            }
        }
    }

    /// Whether this node holds the address, or is adding or removing it.
    pub(super) fn has(&self, address: IpAddr) -> bool {
        self.held.contains_key(&address)
    }

    /// The address conflicts.
    pub(in crate::runtime) fn warnings(&self) -> impl Iterator<Item = String> {
        self.held.iter().filter_map(|(address, held)| {
            let (mac, _) =
                held.conflict.as_ref().filter(|(_, at_ns)| boot_ns() < at_ns + CONFLICT_SHOWN_NS)?;
            Some(format!("address conflict: the host with MAC address {mac} uses {address} too"))
        })
    }
}

/// What an address is in the node configuration, if it is there.
fn configured_as(address: IpAddr, cx: &Context<'_>) -> Option<&'static str> {
    if cx.listed.has(address) || cx.config.services().iter().any(|service| service.address() == address) {
        return Some("an [[address]] of the node configuration");
    }
    let is_listed = cx.config.nodes().iter().any(|node| node.addresses().contains(&NodeAddress::Ip(address)));
    let mut paths = cx.links.all.iter().filter_map(|link| link.binding.path.as_ref());
    (is_listed || paths.any(|path| path.has(address))).then_some("a node's heartbeat address")
}
