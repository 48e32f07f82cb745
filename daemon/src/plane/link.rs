//! A link's interface, sockets and datapath, as the network thread publishes them for the real-time threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::{ArcSwap, Guard};

use super::{Mode, PlaneLink};
use crate::sockets::{BoundInterface, LinkPath, LinkSockets};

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
    pub(crate) const fn socket(fallback: Option<String>) -> Self {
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
    pub(crate) binding: ArcSwap<LinkBinding>,
    /// Symptoms that the main loop has seen and the network thread has not treated yet.
    pub(crate) symptoms: [AtomicBool; 2],
}

impl SharedLink {
    /// The present binding, for a short look.
    pub fn binding(&self) -> Guard<Arc<LinkBinding>> {
        self.binding.load()
    }
}
