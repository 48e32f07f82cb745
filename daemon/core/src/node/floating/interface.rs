//! The inputs and outputs of the floating IP machine, and the host that it works on.

use core::net::IpAddr;
use std::collections::BTreeSet;

use ipnet::IpNet;
use ringbeat_common::maps::Desired as GateEntry;
use thiserror::Error;

use super::routes::{AddressOptions, RoutingEntry};
use crate::node::messages::{AddressError, AddressOrder, ToController};
use crate::node::supervisor::{self, GateChange};

/// The kernel's gate table, and the facts about interfaces.
///
/// These are calls and not outputs, because the next step depends on their results, and only [`Attach::Now`] takes long. So each has taken
/// effect before any [`Command`] that follows from it.
pub trait Host {
    /// Sets the entry of an address in the gate table.
    ///
    /// # Errors
    /// There is no table, or it is full.
    fn point(&mut self, address: IpAddr, entry: GateEntry) -> Result<(), String>;
    /// Deletes the entry of an address that is on no interface, or is not Ringbeat's.
    fn forget(&mut self, address: IpAddr);
    /// Begins a new log of the packets that pass the gate of resources.
    fn open_gate_log(&mut self);
    /// Whether the gate of resources passes packets now.
    fn is_serving(&self) -> bool;
    /// The index of an interface that is up and has its gates; none while they are being attached.
    ///
    /// # Errors
    /// It is down or missing, or cannot have gates.
    fn gate(&mut self, interface: &str, attach: Attach) -> Result<Option<u32>, AddressError>;
    /// No `[[address]]` names this interface any more, but its gates are still to be maintained.
    fn keep_gated(&mut self, interface: &str);
    /// Why some interface lacks its gate, if one does.
    fn missing_gate(&self) -> Option<String>;
    /// The interface in the network of an address.
    ///
    /// # Errors
    /// There is none.
    fn interface_for(&self, address: IpAddr) -> Result<String, String>;
    /// The name that an interface has now.
    fn interface_name(&self, ifindex: u32) -> Option<String>;
    /// The host's own addresses, each with the name of its interface.
    fn own_networks(&self) -> Vec<(IpNet, String)>;
    /// Refuses one of the host's own addresses.
    ///
    /// # Errors
    /// An interface has it, and Ringbeat has not added it.
    fn check_free(&self, address: IpAddr) -> Result<(), String>;
    /// The same for a resource on the interface with this name, which may be empty. The host may have the address on `lo`, and
    /// a link-local one on another link.
    ///
    /// # Errors
    /// It has it elsewhere.
    fn check_free_on(&self, address: IpAddr, interface: &str) -> Result<(), String>;
    /// Takes an address that another engine has added for one of Ringbeat's. Returns whether the host has it.
    fn adopt(&mut self, address: IpAddr, interface: &str) -> bool;
    /// Whether the host has the address on `lo`, as a server behind a load balancer with direct routing does.
    fn is_on_loopback(&self, address: IpAddr) -> bool;
    /// Replaces the table of virtual MAC addresses.
    fn set_macs(&mut self, macs: &[VirtualMac]);
    /// Refuses a prefix for which the kernel would answer past the gate.
    ///
    /// # Errors
    /// It is a subnet on the loopback interface.
    fn check_prefix(&self, address: IpNet, interface: &str) -> Result<(), String>;

    /// Refuses an address whose family is switched off on the interface.
    ///
    /// # Errors
    /// Why it is off.
    fn check_family(&self, address: IpAddr, interface: &str) -> Result<(), String>;
    /// Whether the address is behind the gate of an `[[address]]`, or is about to be.
    fn is_listed(&self, address: IpAddr) -> bool;
    /// What else the address is, if it cannot be that of a resource.
    fn reserved_as(&self, address: IpNet) -> Option<&'static str>;

    /// An interface on which neighbours can be probed; none if it has no carrier, or uses no ARP.
    fn client_interface(&mut self, name: &str) -> Option<ClientInterface>;
    /// Sends an ARP request or a neighbour solicitation. `source` is the host's own address, if it has one of that IP version.
    fn probe(&mut self, ifindex: u32, source: Option<IpAddr>, target: IpAddr);
    /// The targets that have answered since the last call, each with its interface.
    fn take_answers(&mut self) -> Vec<(u32, IpAddr)>;
}

/// An interface for floating IPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientInterface {
    /// Its index.
    pub ifindex: u32,
    /// The host's own addresses on it.
    pub addresses: Vec<IpNet>,
    /// The default gateways behind it.
    pub routers: Vec<IpAddr>,
    /// The heartbeat link on it.
    pub link: Option<ClientLink>,
}

/// A heartbeat link on a client network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientLink {
    /// The link.
    pub id: u8,
    /// The other nodes' slots and addresses.
    pub peers: Vec<(u8, IpAddr)>,
}

/// The MAC address under which neighbours know a floating IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VirtualMac {
    /// The plain address.
    pub address: IpAddr,
    /// Its interface.
    pub ifindex: u32,
    /// The MAC address.
    pub mac: [u8; 6],
}

/// How missing gates are attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attach {
    /// Before the call returns.
    Now,
    /// By another thread.
    Later,
}

/// An `[[address]]` of the node configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredAddress {
    /// The address.
    pub address: IpNet,
    /// Its interface; none: the one in its network.
    pub interface: Option<String>,
}

/// What the main loop feeds to the machine.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Input {
    /// These `[[address]]` entries are in force. The supervisor has closed the gates of the others.
    List(Vec<ConfiguredAddress>),
    /// Those of the entries that have `reset_connections`.
    ResettingEntries(BTreeSet<IpAddr>),
    /// The gate table as the previous daemon left it. Of the addresses that it held, only the `kept` ones stay.
    TakeOver { table: Vec<(IpAddr, GateEntry)>, kept: BTreeSet<IpAddr> },
    /// See [`supervisor::Output::Gate`].
    Gate { gate: usize, change: GateChange },
    /// See [`supervisor::Output::Address`].
    Order(AddressOrder),
    /// See [`supervisor::Output::Stage`].
    Stage(Vec<(IpNet, String)>),
    /// See [`supervisor::Output::AnnounceResources`].
    AnnounceResources,
    /// A view is installed; the members of the previous one and of this one.
    Members { before: u64, after: u64 },
    /// The cluster configuration has changed.
    Options(AddressOptions),
    /// See [`supervisor::Output::Connectivity`].
    Connectivity { from: u8, bytes: Vec<u8> },
    /// An interface may have changed.
    CheckInterfaces,
    /// A message of the address thread.
    Report(Report),
    /// Ends a round.
    Tick,
}

/// What the main loop is to do.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Output {
    /// A command for the address thread, which carries them out in order.
    Command(Command),
    /// The supervisor's next input.
    Supervisor(supervisor::Input),
    /// A message for the controller.
    Controller(ToController),
    /// See [`supervisor::Output::Send`].
    Send { to: u64, bytes: Vec<u8>, is_routine: bool },
    /// A node is cut off from the client network on this interface, or reaches it again.
    Connectivity { slot: u8, interface: String, is_cut_off: bool },
    /// An event.
    Event { address: IpNet, event: AddressEvent, stamp_ns: u64 },
}

/// What has happened to a floating IP.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum AddressEvent {
    /// It is on its interface. If it `was_removed`, another program had taken it off.
    Added { was_removed: bool },
    /// It is on no interface.
    Removed,
    /// It cannot be added, or is of no use to clients.
    Failed(String),
    /// It cannot be removed.
    Stuck(String),
    /// The host with this MAC address uses it too.
    Conflict([u8; 6]),
}

/// An address on an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The [plain](super::scope::plain) address.
    pub address: IpNet,
    /// The interface.
    pub ifindex: u32,
    /// Its label, as in `ip address`.
    pub label: Option<String>,
}

/// Names the state that a command was made for. A result for an earlier state is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The address.
    pub address: IpAddr,
    pub(super) serial: u64,
}

/// Adds an address. The interface has its gates, and the address has its entry in the gate table.
#[derive(Clone, Debug)]
pub struct Addition {
    /// For [`Report::Added`].
    pub ticket: Ticket,
    /// The address and its interface.
    pub placement: Placement,
    /// This daemon has added it there before, so it is not the host's own, whatever mark it has.
    pub is_repeated: bool,
    /// It is announced as soon as it is there.
    pub is_announced: bool,
    /// Other hosts that claim it are reported from then on.
    pub is_watched: bool,
    /// These are added last, each with its text.
    pub routes: Vec<(RoutingEntry, String)>,
}

/// Removes an address from all interfaces, except where it is the host's own.
#[derive(Clone, Copy, Debug)]
pub struct Removal {
    /// For [`Report::Removed`].
    pub ticket: Ticket,
    /// Where this daemon has added it. It is removed from there even if `ip address replace` has wiped its mark.
    pub added: Option<(IpNet, u32)>,
}

/// Netlink calls and packets.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Command {
    /// Answered by [`Report::Added`].
    Add(Addition),
    /// Answered by [`Report::Removed`].
    Remove(Vec<Removal>),
    /// Sends gratuitous ARP or a neighbour advertisement, and with `has_probe` asks for other users of the address.
    Announce { address: IpAddr, ifindex: u32, has_probe: bool },
    /// Compares the interfaces with these addresses, and moves them behind the host's own. Answered by [`Report::Verified`].
    Verify(Vec<(Ticket, Placement)>),
    /// Marks an address as added by Ringbeat.
    Mark(Placement),
    /// Adds those of an address's routes that are missing. Answered by [`Report::Routed`].
    AddRoutes(IpAddr, Vec<(RoutingEntry, String)>),
    /// Deletes a route.
    DeleteRoute(RoutingEntry),
    /// Sets the addresses with `reset_connections`.
    ResetConnections(BTreeSet<IpAddr>),
    /// This node no longer serves one of those.
    EndResets(IpAddr),
}

/// What [`Command::Verify`] has found of an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It is there, with Ringbeat's mark.
    Marked,
    /// It is there without the mark.
    Unmarked,
    /// It is not on its interface.
    Missing,
}

/// What the address thread reports, in the order in which it happened.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Report {
    /// The result of [`Command::Add`].
    Added { ticket: Ticket, result: Result<(), String>, stamp_ns: u64 },
    /// The results of [`Command::Remove`]. An error says where the address still is, and why.
    Removed { results: Vec<(Ticket, Result<(), String>)>, stamp_ns: u64 },
    /// The results of [`Command::Verify`], or why the addresses cannot be listed.
    Verified(Result<Vec<(Ticket, Presence)>, String>),
    /// An announcement did not fit into the socket's buffer.
    Congested(IpAddr),
    /// Why a route or a rule of an address is not installed; none if all are.
    Routed(IpAddr, Option<String>),
    /// A route could not be deleted.
    RouteLeft(RoutingEntry),
    /// The host's addresses have changed. This is reported once between two [`Command::Verify`].
    AddressesChanged,
    /// An interface has a new MAC address, another active bond member or its carrier back.
    LinkChanged(u32),
    /// Another host claims an address.
    Claim { address: IpAddr, mac: [u8; 6] },
    /// The thread has exited.
    Exited,
}

/// Why a reload cannot add an `[[address]]`.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum AddressInUse {
    #[error("[[address]] {0} is active here as a resource; remove the resource first")]
    Resource(IpAddr),
    #[error("{0}; choose another [[address]]")]
    Host(String),
}
