//! The door between the thread of failover and the main loop, for what only the main loop can do: the gate of the
//! desired state's resources, and their addresses.
//!
//! ```text
//! ServiceDoor::order(ServiceOrder) -> main loop -> thread of addresses, thread of gates -> main loop -> ServiceSaid
//! ```
//! What keeps an address from being on two nodes: it is pointed at the gate that all of them share before it is on any
//! interface, at the one that never opens before it is taken off, and stays there while it is one of the desired state's:
//! sockets that are bound to it may outlive it. A daemon that finds such a table takes them all off before any gate goes;
//! but after a planned hand-over it goes on with what failover still knows (`former`).
//!
//! An address that fencing keeps single is in the same table, and needs no lease: its gate is open as long as the daemon
//! lives.
//!
//! Deliberately not there: who runs what; and a bar as for addresses of the configuration file: whoever orders knows
//! what has failed.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};

use ipnet::IpNet;
use ringbeat_common::limits::{ADDRESSES_MAX, DESIRED_MAX, SERVICE_GATE, SHUT_GATE};
use ringbeat_common::maps::Desired;
use ringbeat_common::view::View;
use ringbeat_config::{NodeAddress, unusable};
use rustix::event::{EventfdFlags, eventfd};
use tokio::sync::mpsc;

pub use self::door::{
    Found, Inherited, ServiceDone, ServiceDoor, ServiceError, ServiceFace, ServiceNews, ServiceOrder,
    ServiceSaid, What,
};
use self::door::{ORDERS_MAX, Teller};
pub use self::former::inherited;
use self::shut::Shut;
use ringbeat_control::Event;

use super::Runtime;
use super::ability::{OVER, UNGATED};
use crate::address::wire::mac_text;
use crate::address::{Actions, Done};
use crate::carrier;
use crate::plane::features::Feature;
use crate::sys::clock::boot_ns;
use crate::sys::socket::{interface_index, interface_name};

mod door;
mod former;
mod shut;

/// How long `status` shows an address conflict, in ns. One that lasts is reported again each minute.
const CONFLICT_SHOWN_NS: u64 = 90_000_000_000;

/// The main loop's side of the door, with the book of what is held.
pub struct ServiceDesk {
    orders: mpsc::Receiver<ServiceOrder>,
    /// Addresses to be held as soon as their interface has its gates.
    parked: Vec<ServiceOrder>,
    teller: Teller,
    held: BTreeMap<IpAddr, Held>,
    /// In the kernel's table beside those that are held.
    shut: Shut,
    /// The number of the next address in the thread of addresses; those of the configuration file are below
    /// [`ADDRESSES_MAX`].
    next_index: usize,
    /// The members of the installed view, as of the last round.
    members: u64,
}

/// An address that this node holds, or has not got rid of yet.
struct Held {
    address: IpNet,
    interface: String,
    ifindex: u32,
    index: usize,
    stage: Stage,
    /// Its resource names no interface, so the interface may get another name.
    follows_renames: bool,
    /// Its gate needs the lease.
    is_leased: bool,
    /// Orders that wait for what becomes of it.
    waiting: Vec<u64>,
    /// Why it was told as lost, if that is still so.
    lost: Option<String>,
    /// The MAC address of another host that uses it, and when that was reported last.
    conflict: Option<(String, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// On its way to its interface.
    Coming,
    /// There.
    Here,
    /// On its way off.
    Going,
}

impl ServiceDesk {
    /// Both sides of a door; `wake` is the main loop's.
    pub fn open(wake: Arc<OwnedFd>) -> io::Result<(ServiceFace, Self)> {
        let theirs = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        let (orders, taken) = mpsc::channel(ORDERS_MAX);
        let (say, said) = channel();
        let teller = Teller { say, wake: Arc::clone(&theirs) };
        let door = ServiceDoor { orders, wake, teller: teller.clone() };
        let (parked, held, shut, next_index) = (Vec::new(), BTreeMap::new(), Shut::default(), ADDRESSES_MAX);
        Ok((
            ServiceFace { door, said, wake: theirs, inherited: Vec::new() },
            Self { orders: taken, parked, teller, held, shut, next_index, members: 0 },
        ))
    }

    /// The next order. One that is just being handed over is for the next round, which its sender wakes: to wait for
    /// that thread, of normal scheduling, could take for ever.
    fn next(&mut self) -> Option<ServiceOrder> {
        match self.orders.poll_recv(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(order) => order,
            Poll::Pending => None,
        }
    }

    fn by_index(&mut self, index: usize) -> Option<&mut Held> {
        self.held.values_mut().find(|held| held.index == index)
    }

    /// Enters an address under a new number, so that nothing which is still to be told of it before is taken for the
    /// new one's.
    fn enter(
        &mut self,
        address: IpNet,
        interface: &str,
        ifindex: u32,
        stage: Stage,
    ) -> (usize, Option<Held>) {
        let index = self.next_index;
        self.next_index += 1;
        let interface = interface.to_owned();
        let (waiting, lost) = (Vec::new(), None);
        let new = Held {
            address,
            interface,
            ifindex,
            index,
            stage,
            follows_renames: false,
            is_leased: true,
            waiting,
            lost,
            conflict: None,
        };
        (index, self.held.insert(address.addr(), new))
    }

    /// Answers all who wait for an address.
    fn settle(&self, waiting: Vec<u64>, result: &Result<Found, ServiceError>) {
        for id in waiting {
            self.teller.answer(id, result.clone());
        }
    }
}

/// What becomes of an order: an answer, or none yet.
type Answer = Option<Result<Found, ServiceError>>;

impl Runtime {
    /// Orders that came through the door, and those that waited for gates.
    pub(super) fn take_services(&mut self) {
        self.announce_after_join();
        let parked = std::mem::take(&mut self.started.desk.parked);
        for order in parked {
            self.take_service_order(order);
        }
        while let Some(order) = self.started.desk.next() {
            self.take_service_order(order);
        }
    }

    /// A node that joins may have held the same addresses, and neighbours may still send to it.
    fn announce_after_join(&mut self) {
        let members = self.views.membership.installed().view.members;
        let before = std::mem::replace(&mut self.started.desk.members, members);
        if let Some(actions) = self.started.actions.as_ref().filter(|_| before != 0 && members & !before != 0)
        {
            actions.announce_all();
        }
    }

    /// The conflicts of `address` resources that this node holds.
    pub fn address_warnings(&self) -> impl Iterator<Item = String> {
        self.started.desk.held.iter().filter_map(|(address, held)| {
            let (mac, _) =
                held.conflict.as_ref().filter(|(_, at_ns)| boot_ns() < at_ns + CONFLICT_SHOWN_NS)?;
            Some(format!("address conflict: the host with MAC address {mac} uses {address} too"))
        })
    }

    fn take_service_order(&mut self, order: ServiceOrder) {
        let id = order.id;
        let answer = match &order.what {
            What::Open => Some(Ok(self.open_and_announce(order.view))),
            What::Hold { address, interface, is_leased } => match self.interface_for(*address, interface) {
                Ok(interface) => self.hold_service(&order, *address, &interface, *is_leased),
                Err(error) => Some(Err(error)),
            },
            What::Release { address } => self.release_service(id, *address),
            What::Look { address, interface } => match self.interface_for(*address, interface) {
                Ok(interface) => self.look_at_held(id, *address, &interface),
                Err(_) => Some(Ok(Found::Gone)),
            },
            What::Configure(options) => {
                if let Some(actions) = &self.started.actions {
                    actions.configure(options.clone());
                }
                Some(Ok(Found::Gone))
            }
            What::Know { addresses } => {
                for address in self.started.desk.shut.configure(addresses.clone()) {
                    self.started.plane.forget(address);
                }
                Some(Ok(Found::Gone))
            }
        };
        if let Some(result) = answer {
            self.started.desk.teller.answer(id, result);
        }
    }

    /// The interface that an order names. If it names none: the one that the address is on, or else the one in its network.
    fn interface_for(&mut self, address: IpNet, named: &str) -> Result<String, ServiceError> {
        if let Some(held) = self.started.desk.held.get_mut(&address.addr()).filter(|_| named.is_empty())
            && held.stage != Stage::Going
        {
            held.follows_renames = true;
            return Ok(held.interface.clone());
        }
        let found = self.started.network.interfaces.choose(Some(named), address.addr());
        found.map_err(|_| ServiceError::Down {
            interface: address.to_string(),
            why: "no interface is in its network",
        })
    }

    fn open_and_announce(&mut self, view: View) -> Found {
        if !self.started.plane.lease().serves() {
            // What is logged from here on is the new tenure.
            self.started.plane.open_gate_log(SERVICE_GATE);
        }
        if !self.open_services(view) {
            return Found::Stale;
        }
        self.announce_services();
        Found::Open(view)
    }

    /// Tells the neighbours of all that is held: the gate has opened, and what was announced before it did not leave.
    pub(super) fn announce_services(&self) {
        let Some(actions) = &self.started.actions else { return };
        for held in self.started.desk.held.values().filter(|held| held.stage != Stage::Going) {
            actions.announce(held.index);
        }
    }

    fn hold_service(
        &mut self,
        order: &ServiceOrder,
        address: IpNet,
        interface: &str,
        is_leased: bool,
    ) -> Answer {
        if order.view != self.views.membership.installed().view {
            return Some(Ok(Found::Stale));
        }
        if let Err(error) = self.suits(address) {
            return Some(Err(error));
        }
        if let Err(why) = carrier::check_prefix(address, interface) {
            return Some(Err(ServiceError::Interface { interface: interface.to_owned(), why }));
        }
        if !self.started.desk.held.contains_key(&address.addr())
            && let Err(why) = self.started.network.interfaces.check_free(address.addr())
        {
            return Some(Err(ServiceError::Conflict(why)));
        }
        if is_leased && !self.started.plane.lease().admits(&order.view) {
            // Behind the gate it would live on a lease of the view before, and so may its former holder.
            self.started.desk.parked.push(order.clone());
            return None;
        }
        let desk = &mut self.started.desk;
        let is_full = desk.held.len() >= DESIRED_MAX;
        match desk.held.get_mut(&address.addr()) {
            None if is_full => return Some(Err(ServiceError::Full)),
            None | Some(Held { stage: Stage::Going, .. }) => {}
            Some(held)
                if (held.address, held.is_leased) != (address, is_leased) || held.interface != interface =>
            {
                let (address, interface) = (held.address, held.interface.clone());
                return Some(Err(ServiceError::Elsewhere { address, interface }));
            }
            Some(held) if held.stage == Stage::Here => return Some(Ok(Found::Here)),
            Some(held) => {
                held.waiting.push(order.id);
                return None;
            }
        }
        let ifindex = match self.gated_interface(interface, false) {
            Ok(Some(ifindex)) => ifindex,
            Ok(None) => {
                self.started.desk.parked.push(order.clone());
                return None;
            }
            Err(error) => return Some(Err(error)),
        };
        if is_leased && !self.started.desk.held.values().any(|held| held.is_leased) {
            // The gate may have stayed open while others held what is held now: that was another tenure.
            self.started.plane.open_gate_log(SERVICE_GATE);
        }
        self.make_room(address.addr());
        // Before it is on the interface.
        let leased = Desired::new(SERVICE_GATE, address.prefix_len(), ifindex);
        let desired = if is_leased { leased } else { leased.fenced() };
        if let Err(why) = self.started.plane.point(address.addr(), desired) {
            return Some(Err(ServiceError::Ungated(why)));
        }
        let Some(actions) = &self.started.actions else {
            return Some(Err(ServiceError::Ungated(OVER.to_owned())));
        };
        let (index, former) = self.started.desk.enter(address, interface, ifindex, Stage::Coming);
        if let Some(former) = former {
            actions.forget(former.index);
            self.started.desk.settle(former.waiting, &Err(ServiceError::Superseded));
        }
        if let Some(held) = self.started.desk.held.get_mut(&address.addr()) {
            held.waiting.push(order.id);
            held.is_leased = is_leased;
            held.follows_renames =
                matches!(&order.what, What::Hold { interface, .. } if interface.is_empty());
        }
        actions.take(index, address, interface);
        actions.hold_announced(index, ifindex);
        None
    }

    fn release_service(&mut self, id: u64, address: IpNet) -> Answer {
        let desk = &mut self.started.desk;
        let is_other = |order: &mut ServiceOrder| match &order.what {
            What::Hold { address: parked, .. } => parked.addr() != address.addr(),
            _ => true,
        };
        for order in desk.parked.extract_if(.., |order| !is_other(order)) {
            desk.teller.answer(order.id, Err(ServiceError::Superseded));
        }
        // If an interface has it all the same, it is the host's own, and a closed gate would cut the host off.
        if !desk.held.contains_key(&address.addr()) {
            return Some(Ok(Found::Gone));
        }
        if self.started.actions.as_ref().is_none_or(Actions::is_over) {
            return Some(Err(ServiceError::Failed(OVER.to_owned())));
        }
        self.shut_off(address.addr(), &Err(ServiceError::Superseded));
        let held = self.started.desk.held.get_mut(&address.addr())?;
        held.waiting.push(id);
        None
    }

    /// Has a place in the kernel's table for an address that is held, or taken off.
    fn make_room(&mut self, address: IpAddr) {
        let desk = &mut self.started.desk;
        desk.shut.hold(address);
        let others = desk.held.keys().filter(|held| **held != address).count();
        if others + desk.shut.len() >= DESIRED_MAX
            && let Some(oldest) = desk.shut.give_up()
        {
            self.started.plane.forget(oldest);
        }
    }

    /// Shuts an address off and has it taken off. Who waits for it to come is answered so.
    fn shut_off(&mut self, address: IpAddr, result: &Result<Found, ServiceError>) {
        let Some(held) = self.started.desk.held.get_mut(&address) else { return };
        let desired = Desired::new(SHUT_GATE, held.address.prefix_len(), held.ifindex);
        if self.started.plane.gates().is_some()
            && let Err(why) = self.started.plane.point(address, desired)
        {
            tracing::warn!(%address, why, "cannot close the gate of a floating IP before removing it");
        }
        // Who waits for it to go already, goes on waiting.
        let is_new = std::mem::replace(&mut held.stage, Stage::Going) != Stage::Going;
        let waiting = if is_new { std::mem::take(&mut held.waiting) } else { Vec::new() };
        if let Some(actions) = &self.started.actions {
            actions.release(held.index);
        }
        self.started.desk.settle(waiting, result);
    }

    fn look_at_held(&mut self, id: u64, address: IpNet, interface: &str) -> Answer {
        let found = self.started.desk.held.get_mut(&address.addr());
        let Some(held) = found.filter(|held| held.interface == interface) else {
            // So that the gates stand when it is to be held; what keeps them away is told then.
            let _ = self.gated_interface(interface, false);
            return Some(Ok(Found::Gone));
        };
        if held.stage != Stage::Here {
            if let Some(why) = held.lost.clone().filter(|_| held.stage == Stage::Coming) {
                return Some(Err(ServiceError::Failed(why)));
            }
            held.waiting.push(id);
            return None;
        }
        let ifindex = held.ifindex;
        match self.gated_interface(interface, true) {
            Ok(Some(there)) if there != ifindex => {
                let why = "the interface was replaced by another of the same name".to_owned();
                Some(Err(ServiceError::Interface { interface: interface.to_owned(), why }))
            }
            // Gates that are being renewed stand.
            Ok(_) => Some(Ok(Found::Here)),
            Err(error) => Some(Err(error)),
        }
    }

    /// What keeps an address from being one of the desired state's.
    fn suits(&self, address: IpNet) -> Result<(), ServiceError> {
        let why = self.configured_as(address.addr()).or_else(|| unusable(address));
        why.map_or(Ok(()), |why| Err(ServiceError::Unsuited { address, why }))
    }

    /// What an address is in the configuration file, if it is there.
    fn configured_as(&self, address: IpAddr) -> Option<&'static str> {
        let config = &self.started.config;
        if config.services().iter().any(|service| service.address() == address) {
            Some("an [[address]] of the node configuration")
        } else if config.nodes().iter().any(|node| node.addresses().contains(&NodeAddress::Ip(address)))
            || self.links.iter().filter_map(|link| link.binding.path.as_ref()).any(|path| path.has(address))
        {
            Some("a node's heartbeat address")
        } else {
            None
        }
    }

    /// The number of an interface that works and has all gates; none as long as they are being put there. Whoever holds
    /// something there already keeps it when a gate is missing elsewhere.
    fn gated_interface(&mut self, interface: &str, is_held: bool) -> Result<Option<u32>, ServiceError> {
        let fail = |why: String| ServiceError::Interface { interface: interface.to_owned(), why };
        let started = &mut self.started;
        started.support.has(Feature::AddressGate).map_err(ServiceError::Ungated)?;
        let others = started.others.as_mut().ok_or_else(|| ServiceError::Ungated(UNGATED.to_owned()))?;
        if started.actions.as_ref().is_none_or(Actions::is_over) {
            return Err(ServiceError::Ungated(OVER.to_owned()));
        }
        if let Some(why) = carrier::fault(interface) {
            return Err(ServiceError::Down { interface: interface.to_owned(), why });
        }
        let ifindex = interface_index(interface).map_err(|error| fail(error.to_string()))?;
        // Where addresses of the configuration file are, the main loop keeps the gates itself.
        let own = started.config.services().iter().position(|service| service.interface() == Some(interface));
        let stands = match own.and_then(|gate| self.views.gates.get(gate)) {
            Some(state) if state.ifindex == ifindex => Some(started.plane.gate(interface)),
            Some(state) => {
                Some(Err(state.error.clone().unwrap_or_else(|| "the gate is not attached yet".to_owned())))
            }
            None => others.whole(interface, ifindex),
        };
        match (stands, others.fault()) {
            (None, _) => Ok(None),
            (Some(Err(why)), _) => Err(fail(why)),
            (Some(Ok(())), Some(why)) if !is_held => Err(ServiceError::Ungated(why.to_owned())),
            (Some(Ok(())), _) => Ok(Some(ifindex)),
        }
    }

    /// Whether the interfaces of what is held still reach somebody.
    pub(super) fn look_at_held_interfaces(&mut self) {
        for held in self.started.desk.held.values_mut().filter(|held| held.follows_renames) {
            held.interface = interface_name(held.ifindex).unwrap_or_else(|| held.interface.clone());
        }
        let here = self.started.desk.held.iter().filter(|(_, held)| held.stage == Stage::Here);
        let here: Vec<_> = here.map(|(address, held)| (*address, held.interface.clone())).collect();
        let mut faults = BTreeMap::new();
        for (address, interface) in here {
            // An interface can lose its gates where they are classic tc filters.
            let fault = || match self.gated_interface(&interface, true) {
                Err(error @ (ServiceError::Down { .. } | ServiceError::Interface { .. })) => {
                    Some(error.to_string())
                }
                _ => None,
            };
            match faults.entry(interface.clone()).or_insert_with(fault) {
                Some(fault) => self.lose(address, fault.clone()),
                None => {
                    if let Some(held) = self.started.desk.held.get_mut(&address) {
                        held.lost = None;
                    }
                }
            }
        }
    }

    /// Tells once that an address is of no use to anybody.
    fn lose(&mut self, address: IpAddr, why: String) {
        let Some(held) = self.started.desk.held.get_mut(&address) else { return };
        if held.lost.as_ref() == Some(&why) {
            return;
        }
        held.lost = Some(why.clone());
        let address = held.address;
        self.tell_address(Event::AddressFailed { reason: why.clone() }, Some(address.to_string()), boot_ns());
        self.started.desk.teller.tell(ServiceSaid::News(ServiceNews::Lost { address, why }));
    }

    /// What has become of an address, if it is one of the desired state; else it is given back.
    pub(super) fn take_service_done(&mut self, done: Done) -> Option<Done> {
        let index = match &done {
            Done::Held { index, .. }
            | Done::Released { index, .. }
            | Done::Failed { index, .. }
            | Done::Stuck { index, .. }
            | Done::Conflict { index, .. } => *index,
            Done::Cleared(_) => return Some(done),
            Done::Over => {
                self.lose_all();
                return Some(done);
            }
        };
        if index < ADDRESSES_MAX {
            return Some(done);
        }
        let (lease, now_ns) = (self.started.plane.lease(), boot_ns());
        let is_serving = lease.serves()
            && (now_ns < lease.until_ns() || lease.alone_from_ns().is_some_and(|from_ns| from_ns <= now_ns));
        // One that was forgotten: another order took its place.
        let held = self.started.desk.by_index(index)?;
        let (address, stage) = (held.address, held.stage);
        let text = Some(address.to_string());
        match done {
            Done::Held { stamp_ns, was_taken_away, .. } if stage != Stage::Going => {
                (held.stage, held.lost) = (Stage::Here, None);
                let waiting = std::mem::take(&mut held.waiting);
                self.started.desk.settle(waiting, &Ok(Found::Here));
                if was_taken_away && let Some(actions) = &self.started.actions {
                    actions.announce(index);
                }
                self.tell_address(Event::AddressAdded { was_removed: was_taken_away }, text, stamp_ns);
            }
            Done::Released { stamp_ns, .. } if stage == Stage::Going => {
                let waiting = std::mem::take(&mut held.waiting);
                self.started.desk.held.remove(&address.addr());
                if !self.started.desk.shut.release(address.addr()) {
                    self.started.plane.forget(address.addr());
                }
                if let Some(actions) = &self.started.actions {
                    actions.forget(index);
                }
                self.started.desk.settle(waiting, &Ok(Found::Gone));
                self.tell_address(Event::AddressRemoved, text, stamp_ns);
            }
            // Whoever ordered it looks for another node: nothing may come of it here any more.
            Done::Failed { why, .. } if stage == Stage::Coming && !held.waiting.is_empty() => {
                self.tell_address(Event::AddressFailed { reason: why.clone() }, text, boot_ns());
                self.shut_off(address.addr(), &Err(ServiceError::Failed(why)));
            }
            Done::Failed { why, .. } if stage != Stage::Going => {
                held.stage = Stage::Coming;
                self.lose(address.addr(), why);
            }
            Done::Stuck { why, .. } => {
                let waiting = std::mem::take(&mut held.waiting);
                self.started.desk.settle(waiting, &Err(ServiceError::Failed(why.clone())));
                self.tell_address(Event::AddressStuck { reason: why }, text, boot_ns());
            }
            // Behind a closed gate: that is the node which has taken the address over.
            Done::Conflict { .. } if held.is_leased && !is_serving => {}
            Done::Conflict { mac, .. } => {
                let mac = mac_text(mac);
                held.conflict = Some((mac.clone(), boot_ns()));
                self.tell_address(Event::AddressConflict { mac: mac.clone() }, text, boot_ns());
                self.started.desk.teller.tell(ServiceSaid::News(ServiceNews::Conflict { address, mac }));
            }
            _ => {}
        }
        None
    }

    /// There is nobody left who could hold an address or take one off.
    fn lose_all(&mut self) {
        let all: Vec<IpAddr> = self.started.desk.held.keys().copied().collect();
        for address in all {
            let Some(held) = self.started.desk.held.get_mut(&address) else { continue };
            let waiting = std::mem::take(&mut held.waiting);
            self.started.desk.settle(waiting, &Err(ServiceError::Failed(OVER.to_owned())));
            self.lose(address, OVER.to_owned());
        }
    }

    /// An event of an address.
    pub(super) fn tell_address(&mut self, event: Event, address: Option<String>, stamp_ns: u64) {
        let mut event = self.own_record(event, stamp_ns);
        event.view = Some(self.view_report(&self.views.membership.installed().view).to_string());
        event.address = address;
        self.started.journal.tell(event);
    }
}
