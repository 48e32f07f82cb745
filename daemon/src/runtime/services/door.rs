//! What the thread of failover sees of the door: orders, answers, news.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use ipnet::IpNet;
use ringbeat_common::limits::DESIRED_MAX;
use ringbeat_common::view::View;
use thiserror::Error;
use tokio::sync::mpsc;

/// Orders on their way to the main loop; more are refused at once. Each address may have an action and some monitors under way.
pub(super) const ORDERS_MAX: usize = 8 * DESIRED_MAX;

/// Where the thread of failover asks for what only the main loop can do.
#[derive(Clone)]
pub struct ServiceDoor {
    pub(super) orders: mpsc::Sender<ServiceOrder>,
    /// The main loop's.
    pub(super) wake: Arc<OwnedFd>,
    pub(super) teller: Teller,
}

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceOrder {
    /// Chosen by whoever orders; the answer carries it.
    pub id: u64,
    /// The view that it is ordered in.
    pub view: View,
    /// What.
    pub what: What,
}

/// What the main loop can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// All members have reported, and nothing that runs here runs elsewhere: the gate of services may open.
    /// Refused if the view is not the installed one any more.
    Open,
    /// Puts an address on its interface, behind a gate, and announces it. Refused if the view is not the installed one any
    /// more. One that could not be put there is shut off again when that is told.
    Hold {
        /// The address, with the prefix of its network.
        address: IpNet,
        /// The interface's name; empty for the one that is in the address's network.
        interface: String,
        /// The lease keeps it single. Else fencing does: whoever orders this knows that each node that may have it is off.
        is_leased: bool,
    },
    /// Shuts an address off, then takes it off; done once no interface has it. In any view. One that this node does not
    /// hold is left alone.
    Release {
        /// The address.
        address: IpNet,
    },
    /// Is it held, on this interface, with its gates, and did nobody take it away? In any view. An interface that was
    /// looked at has its gates when an address is to be held on it: without that the first `Hold` waits for them, some
    /// ms.
    Look {
        /// The address.
        address: IpNet,
        /// The interface's name.
        interface: String,
    },
    /// The labels and routes of the desired state's addresses from here on.
    Configure(crate::address::AddressOptions),
    /// These are the addresses of the desired state from here on. What this node has released of them stays shut off.
    Know {
        /// Which.
        addresses: BTreeSet<IpAddr>,
    },
}

/// What comes out of the door.
#[derive(Debug)]
pub enum ServiceSaid {
    /// The answer to an order: exactly one for each.
    Done(ServiceDone),
    /// What nobody has asked for.
    News(ServiceNews),
}

/// What came of an order.
#[derive(Debug)]
pub struct ServiceDone {
    /// The order's.
    pub id: u64,
    /// What there is now.
    pub result: Result<Found, ServiceError>,
}

/// What there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The address is on its interface.
    Here,
    /// The gate is open, in this view. In a later one it may be shut when this is heard.
    Open(View),
    /// This node does not hold it, and for a release: no interface has it. Also to what needs no other answer.
    Gone,
    /// Nothing was done: another view is installed.
    Stale,
}

/// What has become of an address without an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceNews {
    /// It is not on its interface any more, or nobody is reached there. It is tried on until it is released.
    Lost {
        /// Which.
        address: IpNet,
        /// Why.
        why: String,
    },
    /// A stranger says that it is his. It is not fought over.
    Conflict {
        /// Which.
        address: IpNet,
        /// His hardware address.
        mac: String,
    },
}

/// An address that a daemon before this one held when it handed over. It is on its interface, behind its gate, and its lease goes
/// on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inherited {
    /// Which.
    pub address: IpNet,
    /// Where.
    pub interface: String,
    /// The lease keeps it single, else fencing.
    pub is_leased: bool,
}

/// Why an order was not carried out.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ServiceError {
    /// It cannot be an address of the desired state, on any node.
    #[error("{address} cannot be used for an address resource: it is {why}")]
    Unsuited {
        /// Which.
        address: IpNet,
        /// What it is instead.
        why: &'static str,
    },
    /// It is one of the host's own addresses.
    #[error("{0}")]
    Conflict(String),
    /// This node holds no leased address at all.
    #[error("this node cannot hold floating IPs: {0}")]
    Ungated(String),
    /// Nothing can be held on that interface now.
    #[error("{interface}: {why}")]
    Interface {
        /// Which.
        interface: String,
        /// Why.
        why: String,
    },
    /// That interface is missing, down or without carrier, which may pass.
    #[error("{interface}: {why}")]
    Down {
        /// Which.
        interface: String,
        /// Which of them.
        why: &'static str,
    },
    /// It is held here otherwise.
    #[error("{address} is already active on {interface}: stop it first")]
    Elsewhere {
        /// As it is held.
        address: IpNet,
        /// Where.
        interface: String,
    },
    /// It could not be put on its interface, or not be taken off. What cannot be taken off stays shut off, and is tried
    /// on.
    #[error("{0}")]
    Failed(String),
    /// Another order for the same address came before this one was done.
    #[error("superseded by a later action")]
    Superseded,
    /// There are too many.
    #[error("more than {DESIRED_MAX} address resources on one node")]
    Full,
    /// The main loop does not take so many orders at once, or has ended.
    #[error("the main loop accepts no more actions now")]
    Busy,
}

/// The way to the thread of failover.
#[derive(Clone)]
pub(super) struct Teller {
    pub(super) say: Sender<ServiceSaid>,
    pub(super) wake: Arc<OwnedFd>,
}

impl Teller {
    pub(super) fn tell(&self, said: ServiceSaid) {
        // Nobody may listen any more.
        let _ = self.say.send(said);
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }

    pub(super) fn answer(&self, id: u64, result: Result<Found, ServiceError>) {
        self.tell(ServiceSaid::Done(ServiceDone { id, result }));
    }
}

impl ServiceDoor {
    /// Hands over an order. Its answer comes by the other end's receiver, in any case.
    pub fn order(&self, order: ServiceOrder) {
        let id = order.id;
        if self.orders.try_send(order).is_err() {
            self.teller.answer(id, Err(ServiceError::Busy));
        }
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

/// All that the thread of failover has of the door.
pub struct ServiceFace {
    /// Where it orders.
    pub door: ServiceDoor,
    /// What comes back.
    pub said: Receiver<ServiceSaid>,
    /// Readable when something has come back; whoever reads it takes all that is there.
    pub wake: Arc<OwnedFd>,
    /// What a planned hand-over has left. Before the plane opens it has to be said what of it goes on: see
    /// [`FailoverPlane::keeping`](crate::failover::FailoverPlane::keeping).
    pub inherited: Vec<Inherited>,
}
