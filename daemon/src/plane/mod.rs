//! The heartbeat plane behind one face: the kernel's programs, or plain sockets where there can be none.
//!
//! Both give the same events, cells and counts; what differs is who runs the rules of `ringbeat-common`. Above this
//! line nobody asks which one it is, but for the commands that show it. Deliberately not there: any decision about
//! a peer.

pub mod attach;
pub mod cell_reader;
pub mod desired;
pub mod features;
mod filter;
pub mod gate_reader;
pub mod gates;
pub mod inbox;
pub mod kernel;
pub mod keys;
pub mod lease;
pub mod link;
pub mod link_set;
pub mod link_table;
pub mod load;
pub mod logs;
mod macs;
mod orderings;
pub mod others;
pub mod pins;
pub mod probe;
mod programs;
pub mod reading;
pub mod relay;
pub mod segments;
pub mod service_cgroups;
pub(crate) mod silence;
pub mod slice_gate;
pub mod socket;
pub mod stub;
pub mod table;
pub mod test_table;
mod timer_thread;
mod variant;

use std::net::IpAddr;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_common::drops::DROPS_MAX;
use ringbeat_common::event::Event;
use ringbeat_common::maps::{Counters, Desired, GateLog, Tick};
use ringbeat_common::slot::Slot;
use ringbeat_common::watch::Watch;

pub use gates::KernelGates;
pub use kernel::KernelPlane;
pub use keys::{FrameKey, FrameKeys};
pub use lease::LeaseCells;
pub use load::Tried;
pub use others::Others;
pub use reading::CellReading;
pub use socket::SocketPlane;

/// Why nothing leased is held without the kernel's programs.
const UNGATED: &str = "the BPF gate is not available on this node; run `ringbeat doctor` for the cause";

/// How frames of a link reach the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// XDP in the driver.
    Native,
    /// XDP in the stack: any driver, after the packet has become a socket buffer.
    Generic,
    /// tc ingress: costs other traffic nothing but a look at its length.
    Tc,
    /// A UDP socket and a thread.
    Socket,
}

impl Mode {
    /// As the commands show it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Generic => "generic",
            Self::Tc => "tc",
            Self::Socket => "socket",
        }
    }
}

/// A link as the plane needs it.
#[derive(Clone, Copy, Debug)]
pub struct PlaneLink {
    /// Its number.
    pub id: u8,
    /// Its port.
    pub port: u16,
    /// The probe interval, in ns.
    pub interval_ns: u64,
    /// Silence that is late, in ns.
    pub deadline_ns: u64,
    /// The timer waits this much longer, in ns.
    pub margin_ns: u64,
}

impl PlaneLink {
    /// A link of this configuration.
    pub fn new(config: &ringbeat_config::Config, link: &ringbeat_config::Link) -> Self {
        Self {
            id: link.id(),
            port: link.port(),
            interval_ns: link.interval_ns(),
            deadline_ns: link.kernel_deadline_ns(),
            margin_ns: config.margin_rule(link.interval_ns(), link.deadline_ns()).margin_ns(),
        }
    }

    /// Its timing.
    pub const fn times(&self) -> LinkTimes {
        let Self { id, interval_ns, deadline_ns, margin_ns, .. } = *self;
        LinkTimes { link: id, interval_ns, deadline_ns, margin_ns }
    }

    /// The silence after which the timer reports a peer.
    pub const fn watched_ns(&self) -> u64 {
        self.times().watched_ns()
    }

    /// The time between two runs of the timer that this link needs.
    fn grid_ns(&self) -> u64 {
        ringbeat_common::tick::grid_ns(self.interval_ns, self.deadline_ns)
    }
}

/// What every frame of this node carries.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// Our slot.
    pub slot: u8,
    /// The configuration.
    pub config_version: u64,
    /// The keys in force, each with the cluster's id under it.
    pub keys: FrameKeys,
}

/// The plane in use.
pub enum Plane {
    /// The kernel's programs.
    Kernel(Box<KernelPlane>),
    /// Plain sockets.
    Socket(Box<SocketPlane>),
}

/// Calls the same method on whichever plane it is.
macro_rules! either {
    ($self:ident, $plane:ident => $call:expr) => {
        match $self {
            Self::Kernel($plane) => $call,
            Self::Socket($plane) => $call,
        }
    };
}

impl Plane {
    /// Opens the plane: from now on probes leave and are answered, as this incarnation.
    pub fn open(&mut self, incarnation: u64) -> Result<(), load::LoadError> {
        either!(self, plane => plane.open(incarnation))
    }

    /// Closes it: nothing leaves, nothing is answered.
    pub fn close(&mut self) {
        either!(self, plane => plane.close())
    }

    /// Changes the keys in force, without a frame that is sealed or refused for it.
    pub fn rekey(&mut self, keys: FrameKeys) -> Result<(), aya::maps::MapError> {
        either!(self, plane => plane.rekey(keys))
    }

    /// Accepts a peer's incarnation: its cells on all links start anew, watched and not heard yet.
    pub fn accept(&mut self, slot: u8, incarnation: u64) -> Result<(), aya::maps::MapError> {
        either!(self, plane => plane.accept(slot, incarnation))
    }

    /// Starts one cell anew for an incarnation, on a link that need not be in use yet. Incarnation 0 clears the cell.
    pub fn reset_cell(
        &mut self,
        link: &PlaneLink,
        slot: u8,
        incarnation: u64,
    ) -> Result<(), aya::maps::MapError> {
        either!(self, plane => plane.reset_cell(link, slot, incarnation))
    }

    /// Changes links, their timing and the configuration's version while the plane is open. No cell changes its state.
    pub fn reconfigure(&mut self, links: &[PlaneLink], config_version: u64) {
        either!(self, plane => plane.reconfigure(links, config_version));
    }

    /// The next event, if there is one.
    pub fn next_event(&mut self) -> Option<Event> {
        either!(self, plane => plane.next_event())
    }

    /// Readable when there are events.
    pub fn events_fd(&self) -> BorrowedFd<'_> {
        either!(self, plane => plane.events_fd())
    }

    /// The row and the flags that frames carry from now on.
    pub fn say(&self, heard: u64, flags: u8) {
        either!(self, plane => plane.say(heard, flags | ringbeat_common::frame::flags::ANSWERS_TESTS))
    }

    /// The main loop has run.
    pub fn beat(&self, now_ns: u64) {
        either!(self, plane => plane.beat(now_ns))
    }

    /// From now until then the going of this daemon is planned.
    pub fn hand_over(&self, until_ns: u64) {
        either!(self, plane => plane.hand_over(until_ns))
    }

    /// The cell of a peer on a link, as the commands show it.
    pub fn cell(&self, link: u8, slot: u8) -> CellReading {
        either!(self, plane => plane.cell(link, slot))
    }

    /// The cells, for other threads.
    pub fn cell_reader(&self) -> cell_reader::CellReader {
        either!(self, plane => plane.cell_reader())
    }

    /// What the timer sees of a peer on a link.
    pub fn watch(&self, link: u8, slot: u8) -> Watch {
        either!(self, plane => plane.watch(link, slot))
    }

    /// The counts of a peer on a link; without the histograms that [`Self::cell`] sums up.
    pub fn counters(&self, link: u8, slot: u8) -> Counters {
        either!(self, plane => plane.counters(link, slot))
    }

    /// When a peer last proved its life on a link; 0 for never. Without the histograms, too.
    pub fn heard_ns(&self, link: u8, slot: u8) -> u64 {
        either!(self, plane => plane.heard_ns(link, slot))
    }

    /// What is known of a peer on a link.
    pub fn slot(&self, link: u8, slot: u8) -> Slot {
        either!(self, plane => plane.slot(link, slot))
    }

    /// The state word of a cell.
    pub fn state(&self, link: u8, slot: u8) -> u64 {
        either!(self, plane => plane.state(link, slot))
    }

    /// Frames dropped on a link.
    pub fn drops(&self, link: u8) -> [u64; DROPS_MAX] {
        either!(self, plane => plane.drops(link))
    }

    /// The book of the timer.
    pub fn tick(&self) -> Tick {
        either!(self, plane => plane.tick())
    }

    /// The lease.
    pub fn lease(&self) -> LeaseCells<'_> {
        either!(self, plane => plane.lease())
    }

    /// The table of test sessions.
    pub fn test_table(&self) -> &Arc<test_table::TestTable> {
        either!(self, plane => &plane.tests)
    }

    /// The gates, where the kernel has taken the programs' maps.
    pub fn gates(&self) -> Option<&KernelGates> {
        match self {
            Self::Kernel(plane) => Some(&plane.gates),
            Self::Socket(plane) => plane.gates.as_ref(),
        }
    }

    /// The same, to be changed.
    pub fn gates_mut(&mut self) -> Result<&mut KernelGates, String> {
        match self {
            Self::Kernel(plane) => Ok(&mut plane.gates),
            Self::Socket(plane) => plane.gates.as_mut().ok_or_else(|| UNGATED.to_owned()),
        }
    }

    /// Puts the gate on an interface, or finds it there; an error says why nothing leased can be held on it.
    pub fn gate(&mut self, interface: &str) -> Result<(), String> {
        self.gates_mut()?.gate(interface)
    }

    /// Puts the gate of services on a cgroup, and so on all below it; an error says why no leased service can run here.
    pub fn gate_services(&mut self, cgroup: &Path) -> Result<(), String> {
        self.gates_mut()?.gate_services(cgroup).map_err(|error| load::chain(&error))
    }

    /// Points an address of the desired state at a gate. To be done before it is on any interface; an address that is
    /// pointed at another gate is behind that one from the return on.
    ///
    /// # Errors
    /// Why nothing leased can be held here.
    pub fn point(&mut self, address: IpAddr, desired: Desired) -> Result<(), String> {
        self.gates_mut()?.point(address, desired).map_err(|error| load::chain(&error))
    }

    /// An address of the desired state is on no interface any more, and needs no gate.
    pub fn forget(&mut self, address: IpAddr) {
        if let Ok(gates) = self.gates_mut()
            && let Err(error) = gates.forget(address)
        {
            // It stays behind a gate that never opens; the next start removes it.
            tracing::warn!(%address, why = load::chain(&error), "cannot remove an address from the gate table; it stays blocked until the next start");
        }
    }

    /// What has passed a gate since it was opened.
    pub fn gate_log(&self, gate: usize) -> GateLog {
        self.gates().map(|gates| gates.gate_log(gate)).unwrap_or_default()
    }

    /// Begins a new log of first and last pass; the counts go on.
    pub fn open_gate_log(&self, gate: usize) {
        if let Some(gates) = self.gates() {
            gates.open_gate_log(gate);
        }
    }

    /// What another thread has taken from the links' sockets for the main loop.
    pub fn queue(&self) -> &inbox::DatagramQueue {
        match self {
            Self::Kernel(plane) => plane.relay().queue(),
            Self::Socket(plane) => plane.queue(),
        }
    }

    /// Whether this is the kernel's.
    pub const fn is_kernel(&self) -> bool {
        matches!(self, Self::Kernel(_))
    }
}
