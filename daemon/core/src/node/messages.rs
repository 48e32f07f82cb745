//! What the three machines of a node send one another. Messages from one sender arrive in order.

use core::net::IpAddr;
use std::collections::BTreeSet;

use bytes::Bytes;
use ipnet::IpNet;
use ringbeat_cluster::membership::TieDemand;
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::StoreRole;
use ringbeat_common::limits::DESIRED_MAX;
use ringbeat_common::view::View;
use ringbeat_policy::signal::FaultyPort;
use thiserror::Error;

use super::controller::Roster;
use crate::failover::{Beginning, PreparedStart};

/// A message for the supervisor.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ToSupervisor {
    /// The ring of `view` has been operational since `stamp_ns`.
    RingFormed { view: View, stamp_ns: u64 },
    /// The ring of this view has lost its token.
    RingLost(View),
    /// This peer has answered on the ring's port.
    RingAnswered(u8),
    /// What the store may do without the other nodes has changed.
    Store(StoreRole),
    /// Asks whether the action `id` may begin now.
    MayBegin { id: u64, beginning: Beginning },
    /// Opens the gate of resources, or acts on an address resource.
    Address(AddressOrder),
    /// Starts that are to begin if the view after `view` lacks only their holder.
    Prepare { view: View, starts: Vec<PreparedStart> },
    /// The prepared starts of this view are out of date.
    Withdraw(View),
    /// The members of this view are to agree on a new one.
    Renew(View),
    /// What the cluster configuration and the resources need of the watchdog.
    Watchdog(WatchdogDemand),
    /// The watchdog is to reset this node.
    Starve,
    /// No node relies on this node's watchdog any more.
    Unwatched,
    /// During a shutdown: the running actions may take until this time, in ns; 0 if there are none.
    Busy(u64),
    /// This node may leave.
    Released,
    /// Whether this node, as one of two, may take over from a peer that is only silent.
    AvailabilityFirst(bool),
    /// Whether this node runs a resource that runs on only one node.
    Holder(bool),
    /// Whether this node is cut off from a client network, and runs nothing at all.
    Idle(bool),
    /// This node's use for the tie-breaking vote of two nodes.
    Tie(TieDemand),
    /// With availability first: an interface or a check has recovered. The heartbeat links may be about to.
    Listen,
    /// An administrator has confirmed that all nodes but these members are off.
    Recover(u64),
    /// The same where these members need no recovery.
    CancelWait(u64),
    /// An administrator has cleaned up: the pauses of this node, or of all, no longer count.
    ForgetPauses(Option<u8>),
    /// All members have granted a benchmark's silence. There is exactly one [`ToController::SilenceEnded`] for it.
    Silence(SilenceOrder),
}

/// A silence of this node. All times are in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SilenceOrder {
    /// The id of its operation.
    pub id: u64,
    /// The view whose members have granted it.
    pub view: View,
    /// How long it lasts.
    pub length_ns: u64,
    /// It must not begin later.
    pub begin_by_ns: u64,
    /// The watchdog is fed without a lease until then at most.
    pub return_by_ns: u64,
}

/// A message for replication.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ToReplication {
    /// Another view has been announced.
    Freeze,
    /// A view has been installed.
    Form(View, ViewStatus),
    /// The installed `view` has gained or lost quorum.
    Quorum { view: View, quorate: bool },
    /// This view is installed, but its ring was the previous daemon's.
    Abandon(View),
    /// All nodes outside this view are confirmed to be off.
    Recover(View),
    /// The incarnation that `slot` had is over; `view` was installed when its fencing began.
    Fenced { slot: u8, view: View },
    /// Messages for all members, each with whether it needs safe delivery.
    Submit(Vec<(Bytes, bool)>),
    /// After a reload: the voters from the first view with this configuration id on; none if the change was taken back.
    NextVoters(Option<(u32, Electorate)>),
}

/// A message for the controller.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum ToController {
    /// The ring of `view` is operational, with this version of messages.
    Regular { view: View, status: ViewStatus, protocol: u8 },
    /// The ring is in a transitional configuration of these members.
    Transitional(u64),
    /// Whether the view has quorum now. It comes from replication, so it is in order with the views.
    Quorum(bool),
    /// A message of the ring.
    Deliver { from: u8, bytes: Bytes },
    /// The answer to [`ToSupervisor::MayBegin`], as of `at_ns`.
    MayBegin { id: u64, may: bool, at_ns: u64 },
    /// The result of the [`AddressOrder`] `id`. There is exactly one for each.
    Address { id: u64, result: Result<AddressState, AddressError> },
    /// An address is no longer on its interface, or the interface is down. It is retried until it is released.
    AddressLost { address: IpNet, why: String },
    /// Why a route or a rule of an address is not installed; none once all are.
    RoutingError { address: IpNet, error: Option<String> },
    /// The interfaces on which clients may not reach this node.
    FaultyPorts(Vec<FaultyPort>),
    /// Whether this node has lost a client network. The other nodes may have lost it too.
    ClientsLost(bool),
    /// The answer to [`ToSupervisor::Withdraw`], if its view was still installed.
    Withdrawn(View),
    /// These prepared starts have begun. Each gets a [`ToController::Address`].
    TakenOver(Vec<PreparedStart>),
    /// Whether other nodes may rely on this node's watchdog.
    Watchdog(bool),
    /// The whole cluster configuration was replaced, which ends the view.
    Renew,
    /// The nodes that this node or another member hears.
    Heard {
        /// Also those whose kernel answers for a daemon that has died or stalled.
        machines: u64,
        /// Those whose daemon runs.
        daemons: u64,
        /// Those that this node hears in a graceful restart.
        restarting: u64,
    },
    /// A peer has a new incarnation.
    Restarted(u8),
    /// This node has its lease back after a silence; or the silence has not begun, or the node is overdue.
    SilenceEnded { id: u64, has_run: bool },
    /// This node is shutting down.
    Leaving,
    /// After a reload: the nodes from the first view with this configuration id on; none if the change was taken back.
    NextRoster(Option<(u32, Roster)>),
}

/// How this node stood when it installed a view.
#[derive(Clone, Copy, Debug, Default)]
pub struct ViewStatus {
    /// The view has quorum; none: the quorum device has not answered yet.
    pub quorate: Option<bool>,
    /// The gate of resources is closed.
    pub is_silent: bool,
    /// The lease rests on one node: a sole survivor, or this node with the tie-breaking vote.
    pub has_survivor: bool,
    /// It is the tie-breaking vote, so the peer may be running.
    pub breaks_tie: bool,
    /// There is a sole survivor, and it is not a member.
    pub has_survivor_outside: bool,
    /// A node outside the view was the sole survivor when it was last heard.
    pub has_lost_survivor: bool,
    /// Rises when other nodes may have served without this one, and no member can tell.
    pub gaps: u32,
    /// The longest failure detection timeout, in ns.
    pub timeout_ns: u64,
    /// What the profile adds to the grace period, in ms.
    pub extra_grace_ms: u64,
}

/// What the controller needs of the watchdog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchdogDemand {
    /// The other nodes expect a reset after so long, in ms; 0: they do not rely on the watchdog.
    pub timeout_ms: u64,
    /// It is fed for so long after the lease has expired, in ms.
    pub extension_ms: u64,
    /// A resource that needs fencing runs here, or may.
    pub needs_fencing: bool,
}

/// A request about address resources, whose gates only the main loop can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressOrder {
    /// Chosen by the sender; the result carries it.
    pub id: u64,
    /// The view in which it was dispatched.
    pub view: View,
    /// What to do.
    pub action: AddressAction,
}

impl AddressOrder {
    /// The id of an order whose result the controller ignores.
    pub const UNAWAITED: u64 = u64::MAX;
}

/// What an [`AddressOrder`] asks for. An empty `interface` means the one in the address's network.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum AddressAction {
    /// Opens the gate of resources: all members have reported, and nothing that runs here runs elsewhere.
    Open,
    /// Adds an address behind a gate, and announces it. Without `is_leased`, fencing protects it instead of the lease.
    Hold { address: IpNet, interface: String, is_leased: bool },
    /// Closes the gate of an address, then removes it. An address that this node does not hold is left alone.
    Release { address: IpNet },
    /// Checks whether it is held. This also attaches the gates to the interface, so that a later `Hold` need not wait.
    Look { address: IpNet, interface: String },
    /// These are the configured addresses. The gates of those that this node has released stay closed.
    Know { addresses: BTreeSet<IpAddr> },
    /// These addresses, and no others, stay on their interfaces behind the closed gate while another node holds them.
    Standby { addresses: Vec<(IpNet, String)> },
}

/// The result of an [`AddressOrder`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressState {
    /// The address is on its interface.
    Here,
    /// The gate was opened in this view. A later view may have closed it again.
    Open(View),
    /// This node does not hold the address. Also the answer to an order that has no other.
    Gone,
    /// Nothing was done, because another view is installed.
    Stale,
}

/// Why an [`AddressOrder`] failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum AddressError {
    #[error("{address} cannot be used for an address resource: it is {why}")]
    Unsuited { address: IpNet, why: &'static str },
    /// It is one of the host's own addresses.
    #[error("{0}")]
    Conflict(String),
    #[error("this node cannot hold floating IPs: {0}")]
    Ungated(String),
    #[error("{interface}: {why}")]
    Interface { interface: String, why: String },
    /// The interface is missing, down or without carrier, which may pass.
    #[error("{interface}: {why}")]
    Down { interface: String, why: &'static str },
    #[error("{address} is already active on {interface}: stop it first")]
    Elsewhere { address: IpNet, interface: String },
    /// It could not be added or removed. If it is still there, its gate stays closed and the removal is retried.
    #[error("{0}")]
    Failed(String),
    #[error("superseded by a later action")]
    Superseded,
    #[error("more than {DESIRED_MAX} address resources on one node")]
    Full,
}

impl AddressError {
    /// The interface has another index than the one that has the gates.
    pub fn replaced(interface: &str) -> Self {
        let why = "the interface was replaced by another of the same name".to_owned();
        Self::Interface { interface: interface.to_owned(), why }
    }
}
