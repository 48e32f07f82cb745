//! The state of one floating IP on this node.
//!
//! ```text
//!               gate entry, add            added             removed by another program
//!   Released ------------------> Adding ---------> Present <----------------------------> Restoring
//!      ^                           |                  |                                      |
//!      +-------- Removing <--------+------------------+--------------------------------------+
//!        removed           shut the gate, remove
//! ```

use ipnet::IpNet;
use ringbeat_common::limits::{SERVICE_GATE, SHUT_GATE};
use ringbeat_common::maps::Desired as GateEntry;

use super::announcements::{Claims, Schedule};
use super::backoff::{Backoff, RemovalCount};
use super::interface::{Removal, Ticket};

/// What names the holder of an address, and so which gate it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// An `[[address]]`: the view names the holder, and the supervisor has a gate for it.
    Configured,
    /// An `[[address]]` that a reload has removed.
    Retired,
    /// A resource that this node may take over. It has the closed gate, no routes and no announcements.
    Standby,
    /// A resource behind the gate that the lease opens.
    Leased,
    /// A resource that fencing protects. Its gate is open while the daemon lives.
    Fenced,
}

impl Kind {
    pub(super) const fn is_resource(self) -> bool {
        !matches!(self, Self::Configured | Self::Retired)
    }
}

/// Where an address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// On no interface. It keeps an entry in the gate table, because an IPv6 socket that is bound to it goes on sending.
    Released,
    Adding,
    Present,
    /// It is added again after another program has removed it.
    Restoring,
    Removing,
}

/// One floating IP, of either kind.
#[derive(Debug)]
pub(super) struct FloatingIp {
    pub(super) address: IpNet,
    pub(super) kind: Kind,
    /// Empty while none is configured or found.
    pub(super) interface: String,
    /// The interface that has its gates; 0 for none.
    pub(super) ifindex: u32,
    /// No interface is configured, so this one may get another name.
    pub(super) follows_renames: bool,
    pub(super) phase: Phase,
    pub(super) since_ns: u64,
    /// See [`Ticket`].
    pub(super) serial: u64,
    /// When the next command to add or remove it is due; none if one is under way.
    pub(super) retry_ns: Option<u64>,
    /// The last failure of such a command, and when it was reported.
    pub(super) failure: Option<(String, u64)>,
    /// Where this daemon has added it.
    pub(super) added: Option<(IpNet, u32)>,
    /// The checks in a row that have found it without its mark.
    pub(super) unmarked: u8,
    pub(super) announcements: Option<Schedule>,
    pub(super) claims: Claims,
    pub(super) removals: RemovalCount,
    /// Why clients cannot use it on this node.
    pub(super) error: Option<String>,
    pub(super) backoff: Backoff,
    /// The last [`Report::Routed`](super::Report::Routed).
    pub(super) routing: Option<Result<(), String>>,
    /// A reload has added it or changed its interface, so its gates are attached in the background.
    pub(super) is_new: bool,
    /// It is removed only in case the previous daemon has left it, which is no event.
    pub(super) is_leftover: bool,
    /// The controller's orders that wait for the end of the phase.
    pub(super) waiting: Vec<u64>,
}

impl FloatingIp {
    pub(super) fn new(address: IpNet, kind: Kind, interface: String, ifindex: u32) -> Self {
        Self {
            address,
            kind,
            interface,
            ifindex,
            follows_renames: false,
            phase: Phase::Released,
            since_ns: 0,
            serial: 0,
            retry_ns: None,
            failure: None,
            added: None,
            unmarked: 0,
            announcements: None,
            claims: Claims::default(),
            removals: RemovalCount::default(),
            error: None,
            backoff: Backoff::default(),
            routing: None,
            is_new: false,
            is_leftover: false,
            waiting: Vec::new(),
        }
    }

    /// Its entry in the kernel's gate table. For an `[[address]]`, the supervisor's gate comes first.
    pub(super) fn gate_entry(&self) -> GateEntry {
        let leased = GateEntry::new(SERVICE_GATE, self.address.prefix_len(), self.ifindex);
        match (self.phase, self.kind) {
            (Phase::Released, _) => GateEntry::RELEASED,
            (_, Kind::Configured | Kind::Retired) => GateEntry::new(SHUT_GATE, 0, 0),
            (Phase::Removing, _) | (_, Kind::Standby) => {
                GateEntry::new(SHUT_GATE, self.address.prefix_len(), self.ifindex)
            }
            (_, Kind::Leased) => leased,
            (_, Kind::Fenced) => leased.fenced(),
        }
    }

    pub(super) fn ticket(&self) -> Ticket {
        Ticket { address: self.address.addr(), serial: self.serial }
    }

    pub(super) fn removal(&self) -> Removal {
        Removal { ticket: self.ticket(), added: self.added }
    }

    /// Whether it is to be on its interface.
    pub(super) const fn is_wanted(&self) -> bool {
        !matches!(self.phase, Phase::Released | Phase::Removing)
    }

    /// The same, and for clients.
    pub(super) fn is_held(&self) -> bool {
        self.is_wanted() && self.kind != Kind::Standby
    }

    /// Whether it is where an order wants it. The name of the interface may be empty.
    pub(super) fn is_at(&self, address: IpNet, interface: &str) -> bool {
        self.address == address && (interface.is_empty() || self.interface == interface)
    }

    /// When it needs attention.
    pub(super) fn due_ns(&self) -> Option<u64> {
        let announcements = self.announcements.filter(|_| self.phase == Phase::Present);
        announcements.map(|it| it.due_ns()).into_iter().chain(self.retry_ns).min()
    }
}
