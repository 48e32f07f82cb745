//! The supervisor's configuration, inputs and outputs, and the kernel memory that it works on.

use ipnet::IpNet;
use ringbeat_cluster::detector;
use ringbeat_cluster::handshake;
use ringbeat_cluster::keyring::Held;
use ringbeat_cluster::membership;
use ringbeat_cluster::pause::PauseHistory;
use ringbeat_cluster::quorum::{Standing, Verdict};
use ringbeat_cluster::state::StoreRole;
use ringbeat_cluster::told::Told;
use ringbeat_common::event::Event as KernelEvent;
use ringbeat_common::frame::Frame;
use ringbeat_common::lease::{self, Installation, Whole, Words};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::pauses::{ClockReadings, GuestConfig, PauseOutput};
use super::reload::PreviousConfig;
use super::watchdog::{WatchdogAction, WatchdogConfig};
use crate::node::messages::{AddressOrder, ToController, ToReplication, ToSupervisor};

/// The memory that the supervisor shares with the kernel; as [`Words`], the lease table.
///
/// These steps are calls and not outputs, because the next step depends on their results. So each has taken effect before any
/// output that follows from it. The simulator overrides the lease steps to leave out a clause.
pub trait Kernel: Words + Sized {
    /// The clock of the lease. A step that is valid only at a certain time reads it anew.
    fn now_ns(&self) -> u64;
    /// Random numbers; none if there is no entropy.
    fn nonces(&mut self, count: usize) -> Option<Vec<u64>>;
    /// Resets a peer's cells for a new incarnation. Returns whether that worked.
    fn accept(&mut self, slot: u8, incarnation: u64) -> bool;
    /// Sets the peers that get probes.
    fn aim(&mut self, peers: u64);
    /// Sets the row and the flags that frames carry.
    fn say(&mut self, heard: u64, flags: u8);
    /// Makes the daemon's exit a planned one until this time.
    fn hand_over(&mut self, until_ns: u64);
    /// Stops sending and answering heartbeats.
    fn close(&mut self);
    /// Drops all heartbeats and gated packets until this time. Returns whether this plane can.
    fn fall_silent(&mut self, _until_ns: u64) -> bool {
        true
    }
    /// Begins a new log of the packets that pass a gate.
    fn open_gate_log(&mut self, _gate: usize) {}
    /// Probes all peers once more, at this time. Grants travel in heartbeats, so a lease need not wait for the next one.
    fn probe_at(&mut self, _at_ns: u64) {}
    /// Probes all peers at once, beside the probe of [`Self::probe_at`].
    fn probe_now(&mut self) {}
    /// Sets a link's probe interval and deadline.
    fn set_timing(&mut self, _times: &detector::LinkTimes) {}
    /// Puts the address at each position of the list in force behind this gate. An address without one, and each that has left the
    /// list, passes no packets. Returns whether that worked.
    fn set_gates(&mut self, _gates: &[Option<u8>]) -> bool {
        true
    }

    /// See [`lease::announce`].
    fn announce(&mut self, view: &View, owned: u64) -> u64 {
        lease::announce::<Whole, _>(self, view, owned)
    }
    /// See [`lease::install`].
    fn install(&mut self, installation: &Installation<'_>) {
        lease::install::<Whole, _>(self, installation);
    }
}

/// What the node configuration and the state directory determine.
#[derive(Clone, Debug)]
pub struct Config {
    /// Peers, links and deadlines.
    pub detector: detector::Config,
    /// This incarnation and its configuration.
    pub handshake: handshake::Config,
    /// The supervisor fills in `announced_floor`, `front`, `started_ns` and `adopted`.
    pub membership: membership::Config,
    /// A peer that is silent for longer is down at once, in ns.
    pub blip_timeout_ns: u64,
    /// Present with the profile `guest`.
    pub guest: Option<GuestConfig>,
    /// Another resource manager relies on this quorum. Its resources have no gate, and run on when a peer's daemon dies.
    pub has_ungated_clients: bool,
    /// Whether there is a watchdog.
    pub watchdog: WatchdogConfig,
    /// The rest of `membership.outgoing`. Without it, the lease length and the addresses must be the same.
    pub previous: Option<PreviousConfig>,
}

/// What a daemon finds when it starts.
#[derive(Clone, Debug)]
pub struct Startup {
    /// The keys in force.
    pub keys: Held,
    /// What the store may do without the other nodes.
    pub store: StoreRole,
    /// The last [`membership::Output::Recovery`] on disk.
    pub recovery: membership::RecoveryMark,
    /// The last [`PauseOutput::Store`] on disk.
    pub pauses: PauseHistory,
    /// See [`RestartState::may_presume`](crate::node::restart::RestartState::may_presume).
    pub may_presume: bool,
    /// See [`RestartState::is_holder`](crate::node::restart::RestartState::is_holder).
    pub is_holder: bool,
    /// The watchdog was left armed with this timeout in seconds, and whether it is the configured device.
    pub armed_watchdog: Option<(u32, bool)>,
    /// Present in a graceful restart.
    pub handover: Option<Handover>,
}

/// What the previous daemon left in a graceful restart, beside the lease table.
#[derive(Clone, Debug, Default)]
pub struct Handover {
    /// The accepted peers and their incarnations.
    pub peers: Vec<(u8, u64)>,
    /// The state of each watched cell.
    pub cells: Vec<KernelEvent>,
    /// How the node stood under the installed view, if that was persisted.
    pub standing: Option<Standing>,
}

/// What the thread feeds to the supervisor.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Input {
    /// A cell or the lease has changed in the kernel.
    Kernel(KernelEvent),
    /// Whether one of this node's links can send.
    OwnLink { link: u8, up: bool },
    /// An authenticated handshake frame.
    Handshake { link: u8, frame: Frame },
    /// The next such frame has this incarnation, and comes from this node's own address.
    OwnAddress(u64),
    /// Authenticated messages, each with its sender's slot and incarnation.
    Messages(Vec<(u8, u64, Vec<u8>)>),
    /// A message of another thread.
    Message(ToSupervisor),
    /// An input that needs no other step: `Reserved`, `Parted`, `Able` or `Device`.
    Membership(membership::Input),
    /// These keys are in force now.
    Keys(Held),
    /// An admitted order has to wait for its interface. It is checked again in the next round.
    Deferred(AddressOrder),
    /// The result of [`WatchdogAction::Arm`]: the device's timeout in seconds, or none if it failed.
    WatchdogArmed(Option<u32>),
    /// [`WatchdogAction::Disarm`] has failed, and the device keeps this timeout.
    WatchdogStuck(u32),
    /// Announces a graceful restart that must end by this time, in ns.
    HandOver(u64),
    /// Begins a round.
    Clocks(ClockReadings),
    /// Begins a shutdown. A second one does not wait for the resources.
    Stop,
    /// Compares the lease with its events, some of which may have been lost.
    CheckLease,
    /// Ends a round, after all waiting inputs: timers, waiting actions, the watchdog and the shutdown.
    Tick,
}

/// What the thread is to do.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Output {
    /// Sends a handshake frame.
    Transmit { link: u8, target: u8, broadcast: bool, frame: Frame },
    /// Sends a message to these slots, on every link.
    Send { to: u64, bytes: Vec<u8>, is_routine: bool },
    /// An output that needs no other step: something to persist, a probe of the ring's port, or a warning. From `Confirmed`
    /// on, addresses have their positions in the new list.
    Membership(membership::Output),
    /// A peer's incarnation was accepted.
    Accepted { slot: u8, incarnation: u64 },
    /// The links on which each peer is heard.
    Edges(Box<[u8; NODES_MAX]>),
    /// Another machine has this node's id, as this incarnation. This node takes no part any more.
    Duplicate(u64),
    /// The gate of the `[[address]]` with this index has changed.
    Gate { gate: usize, change: GateChange, stamp_ns: u64 },
    /// Announces the address resources, because their gate has opened or another member may have held them.
    AnnounceResources,
    /// An admitted order, to be carried out before the next input.
    Address(AddressOrder),
    /// Adds these addresses to their interfaces behind the closed gate, because their orders wait only for the lease. Those of
    /// an earlier call that are not held by now are removed.
    Stage(Vec<(IpNet, String)>),
    /// A peer's message about a client network.
    Connectivity { from: u8, bytes: Vec<u8> },
    /// Operates the watchdog device. Actions are carried out in order, and a result can take seconds.
    Watchdog(WatchdogAction),
    /// An event of the detector or the handshake.
    Told(Told),
    /// An event of a view.
    Event { event: ViewEvent, view: View, stamp_ns: u64 },
    /// The kernel is silent for a benchmark. The daemon's own messages are to be dropped meanwhile, in both directions.
    Silence { from_ns: u64, until_ns: u64 },
    /// News of pauses.
    Pause(PauseOutput),
    /// A clean shutdown has begun.
    Stopping,
    /// The daemon exits. After a graceful restart the kernel goes on for it.
    Exit { is_graceful: bool },
    /// A message for replication.
    Replication(ToReplication),
    /// A message for the controller.
    Controller(ToController),
}

/// What has happened to the gate of an `[[address]]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GateChange {
    /// The address is this node's, and is to be added behind the closed gate.
    Assigned,
    /// The lease is valid.
    Opened,
    /// The lease has expired, or the address is about to be revoked.
    Closed,
    /// The address is to be removed.
    Revoked,
}

/// What has happened to a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewEvent {
    /// It is announced, and this node grants leases under it after so many ns.
    Announced(u64),
    /// It is installed, and these were the members before.
    Installed(u64),
    /// It has gained or lost quorum.
    Quorum(Verdict),
    /// The lease has become valid.
    LeaseGained,
    /// The lease has expired.
    LeaseLost,
    /// Its ring is operational.
    RingFormed,
    /// Its ring has lost the token.
    RingLost,
}
