//! Follows the network: finds each link's interface, opens its sockets and attaches its programs, at the start and after
//! every change.
//!
//! A thread with normal scheduling does that, because it waits for the kernel's RTNL lock and for drivers. It publishes a
//! [`LinkBinding`] for each link, which the real-time threads read without a lock.

mod datapath;
mod interfaces;
mod link;
mod resolver;
pub mod selfcheck;
mod watcher;

use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};

pub(crate) use self::interfaces::changed_interfaces;
pub use self::interfaces::{InterfaceTable, Interfaces};
use self::selfcheck::Symptom;
pub use self::watcher::NetworkWatcher;
use crate::plane::{Mode, PlaneLink};
use crate::sockets::LinkSockets;

/// The interface that a link's sockets are bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundInterface {
    /// Its name.
    pub name: String,
    /// Its index.
    pub ifindex: u32,
}

/// The addresses of a link, as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkPath {
    /// The link.
    pub id: u8,
    /// None: the own address is on a loopback or dummy interface, and the routing table chooses the way.
    pub interface: Option<BoundInterface>,
    /// This node's address.
    pub own: IpAddr,
    /// The other nodes' slots and addresses.
    pub peers: Vec<(u8, IpAddr)>,
}

impl LinkPath {
    /// Whether this is a node's address.
    pub fn has(&self, address: IpAddr) -> bool {
        self.own == address || self.peers.iter().any(|(_, peer)| *peer == address)
    }
}

/// How heartbeats of a link get to and from the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatapathState {
    /// How frames are received.
    pub mode: Mode,
    /// Why not by a better mode.
    pub fallback: Option<String>,
    /// Whether the tc program completes probes as they leave; else the probe thread has that done first.
    pub has_egress: bool,
    /// How often XDP was attached anew or given up, and the last reason.
    pub repairs: (u32, String),
}

impl DatapathState {
    const fn socket(fallback: Option<String>) -> Self {
        Self { mode: Mode::Socket, fallback, has_egress: false, repairs: (0, String::new()) }
    }
}

impl Default for DatapathState {
    fn default() -> Self {
        Self::socket(None)
    }
}

/// What a link has at one moment.
#[derive(Clone, Debug, Default)]
pub struct LinkBinding {
    /// None while the link has no interface.
    pub interface: Option<BoundInterface>,
    /// Some exactly if there are sockets.
    pub path: Option<LinkPath>,
    /// Its sockets.
    pub sockets: Option<Arc<LinkSockets>>,
    /// How it is served.
    pub datapath: DatapathState,
    /// Why it cannot be used, whatever its carrier says.
    pub fault: Option<String>,
    /// Host names of peers that have no usable address yet, with the reasons.
    pub unresolved: Vec<String>,
}

/// A link, as all threads see it.
#[derive(Debug)]
pub struct SharedLink {
    /// Its id, port and times.
    pub plane: PlaneLink,
    /// When its next probe is due. A test session sends its probes at the same point of the interval.
    pub next_probe_ns: AtomicU64,
    binding: ArcSwap<LinkBinding>,
    /// Symptoms that the main loop has seen and the network thread has not treated yet.
    symptoms: [AtomicBool; 2],
}

impl SharedLink {
    /// The present binding, for a short look.
    pub fn binding(&self) -> Guard<Arc<LinkBinding>> {
        self.binding.load()
    }

    fn take_symptom(&self) -> Option<Symptom> {
        let seen = [Symptom::NotReceiving, Symptom::AnswersLost]
            .map(|symptom| self.symptoms[symptom as usize].swap(false, Ordering::AcqRel).then_some(symptom));
        seen.into_iter().flatten().next()
    }
}

/// The main loop's end of the network thread.
pub struct Network {
    /// The links, in the order of the configuration.
    pub links: Vec<Arc<SharedLink>>,
    /// The interfaces of this machine.
    pub interfaces: InterfaceTable,
    nudge: Arc<OwnedFd>,
}

impl Network {
    /// Has the datapath of the link at this position repaired.
    pub fn report(&self, index: usize, symptom: Symptom) {
        self.links[index].symptoms[symptom as usize].store(true, Ordering::Release);
        wake(&self.nudge);
    }

    /// The links that can be used.
    pub fn paths(&self) -> Vec<LinkPath> {
        self.links.iter().filter_map(|link| link.binding().path.clone()).collect()
    }
}

fn wake(eventfd: &OwnedFd) {
    let _ = rustix::io::write(eventfd, &1u64.to_ne_bytes());
}
