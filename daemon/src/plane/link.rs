//! A link's interface, sockets and datapath, as the network thread publishes them for the real-time threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::{ArcSwap, Guard};
use ringbeat_cluster::detector::LinkTimes;
use ringbeat_control::{BondReport, DatapathReason};

use super::{Mode, PlaneLink};
use crate::netstack::sockets::{BoundInterface, LinkPath, LinkSockets};

/// What is known of a driver that has refused native XDP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct XdpRefusal {
    /// The command after which it would accept it.
    pub remedy: Option<String>,
    /// It has none at all.
    pub lacks_xdp: bool,
}

/// How heartbeats of a link get to and from the wire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatapathState {
    /// How frames are received.
    pub mode: Mode,
    /// What has decided that.
    pub reason: DatapathReason,
    /// Another mode suits better, but the change could reset the link.
    pub is_postponed: bool,
    /// The interfaces that keep their XDP stub after a clean shutdown.
    pub parked: Vec<u32>,
    /// The driver drops jumbo frames because of XDP, and refuses to detach it.
    pub drops_jumbo_frames: bool,
    /// An interface carries other traffic, or did so recently.
    pub is_shared: bool,
    /// The bond that the link runs over.
    pub bond: Option<BondReport>,
    /// Why not by a better mode.
    pub fallback: Option<String>,
    /// More on that, if the driver is the reason.
    pub refusal: XdpRefusal,
    /// Whether the tc program completes probes as they leave; else the probe thread has that done first.
    pub has_egress: bool,
    /// How often XDP was attached anew or given up, and the last reason.
    pub repairs: (u32, String),
}

impl DatapathState {
    pub(crate) const fn socket(fallback: Option<String>) -> Self {
        Self {
            mode: Mode::Socket,
            reason: DatapathReason::Unknown,
            is_postponed: false,
            parked: Vec::new(),
            drops_jumbo_frames: false,
            is_shared: false,
            bond: None,
            fallback,
            refusal: XdpRefusal { remedy: None, lacks_xdp: false },
            has_egress: false,
            repairs: (0, String::new()),
        }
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
    /// The indexes of its interfaces, if it is a mesh. `interface` then has the first index and all names.
    pub mesh_ports: Vec<u32>,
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
    /// Its `ports` that the host's network service configures too.
    pub managed_ports: Vec<ringbeat_admin::ports::ManagedPort>,
}

/// A link, as all threads see it.
#[derive(Debug)]
pub struct SharedLink {
    /// Its number.
    pub id: u8,
    /// Its port. A reload that changes the port makes a new `SharedLink`.
    pub port: u16,
    interval_ns: AtomicU64,
    deadline_ns: AtomicU64,
    margin_ns: AtomicU64,
    /// When its next probe is due. A test session sends its probes at the same point of the interval.
    pub next_probe_ns: AtomicU64,
    pub(crate) binding: ArcSwap<LinkBinding>,
    /// Symptoms that the main loop has seen and the network thread has not treated yet.
    pub(crate) symptoms: [AtomicBool; 2],
    /// The same for slots whose addresses seem unresolved.
    pub(crate) stuck_peers: AtomicU64,
}

impl SharedLink {
    /// A link without interface and sockets.
    pub fn new(link: PlaneLink) -> Self {
        Self {
            id: link.id,
            port: link.port,
            interval_ns: link.interval_ns.into(),
            deadline_ns: link.deadline_ns.into(),
            margin_ns: link.margin_ns.into(),
            next_probe_ns: 0.into(),
            stuck_peers: 0.into(),
            binding: ArcSwap::default(),
            symptoms: Default::default(),
        }
    }

    /// Its id, port and present timing.
    pub fn plane(&self) -> PlaneLink {
        PlaneLink {
            id: self.id,
            port: self.port,
            interval_ns: self.interval_ns.load(Ordering::Relaxed),
            deadline_ns: self.deadline_ns.load(Ordering::Relaxed),
            margin_ns: self.margin_ns.load(Ordering::Relaxed),
        }
    }

    pub(super) fn set_timing(&self, times: &LinkTimes) {
        self.interval_ns.store(times.interval_ns, Ordering::Relaxed);
        self.deadline_ns.store(times.deadline_ns, Ordering::Relaxed);
        self.margin_ns.store(times.margin_ns, Ordering::Relaxed);
    }

    /// The present binding, for a short look.
    pub fn binding(&self) -> Guard<Arc<LinkBinding>> {
        self.binding.load()
    }
}
