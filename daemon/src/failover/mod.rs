//! Failover's thread: it does the I/O of `ringbeat_failover_node::node::FailoverNode`.
//!
//! A plan may take a tenth of a second and an agent an hour, so neither the main loop nor the ring waits for this thread.

mod absent;
mod agent_state;
mod config_events;
mod former_engine;
mod inspect;
mod legacy_agents;
mod observer;
mod read_ahead;
mod reading;
mod roster;
mod runner;
mod saved;
mod scripts;
mod starts;
mod startups;
mod waiters;
mod witness;
mod worker;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use arc_swap::ArcSwap;
use ringbeat_agents::listeners::ServicePorts;
use ringbeat_agents::{SliceGate, Tree};
use ringbeat_config::Config;
use ringbeat_core::node::controller::InheritedAddress;
use ringbeat_core::node::restart::RestartState;
use ringbeat_mailbox::Sender;

pub(crate) use self::roster::roster_of;
pub use self::saved::RestartFiles;
pub(crate) use self::starts::Starts;
use self::worker::Worker;
use crate::freezer::Freezer;
use crate::messages::{FailoverDoor, FailoverMessage, Inbox, MainMessage, StateDoor};
use crate::meter::Meter;
use crate::network::InterfaceTable;
use crate::plane::features::KernelSupport;
use crate::plane::others::{GateFault, GateStarter};
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// Where resources run.
pub struct Homes {
    /// Their cgroups; none: what has to be gated is refused.
    pub cgroups: Option<Tree>,
    /// Whether the gate stands on those of leased services; else why not.
    pub gate: Result<(), String>,
    /// The same gate, for systemd units.
    pub slice_gate: Option<Arc<dyn SliceGate>>,
    /// For the gates on interfaces, which drop the queued packets of services.
    pub interface_gates: Option<GateStarter>,
    /// Freezes services and units while their gate is shut.
    pub freezer: Option<Freezer>,
}

/// What this machine can do for resources.
#[derive(Clone, Default)]
pub struct Host {
    /// Its interfaces.
    pub interfaces: InterfaceTable,
    /// Its kernel's features.
    pub support: KernelSupport,
    /// The cgroups of its resources.
    pub cgroups: Option<Tree>,
    /// Why one of its interfaces lacks a gate.
    pub gate_fault: GateFault,
    /// The ports on which the resources listen where they run.
    pub ports: Arc<ArcSwap<ServicePorts>>,
    /// Its daemon's control socket.
    pub control: PathBuf,
    /// Its state directory.
    pub state: PathBuf,
}

/// All that the thread needs.
pub struct Seat<'a> {
    /// The configuration.
    pub config: &'a Config,
    /// The one that is in force until a change of nodes or votes is done.
    pub in_force: Option<&'a Config>,
    /// Where others tell it something.
    pub door: FailoverDoor,
    /// What they tell.
    pub inbox: Inbox<FailoverMessage>,
    /// The ring, for its messages and for the desired state.
    pub state: StateDoor,
    /// The main loop.
    pub main: Sender<MainMessage>,
    /// The addresses that a graceful restart has left.
    pub inherited: Vec<InheritedAddress>,
    /// What the previous daemon has saved.
    pub saved: RestartState,
    /// Where this one saves it.
    pub files: RestartFiles,
    /// Where resources run.
    pub homes: Homes,
    /// What this machine can do.
    pub host: Host,
    /// It answers the members' requests for measurements.
    pub meter: Meter,
    /// By which a node that has to end itself resets its machine, too.
    pub sysrq: Option<Sysrq>,
}

/// Starts it; `enter` is the first thing that the thread does, and gives the priority that it was granted.
///
/// Gives the inherited addresses that are reported as running here. All others have to go before there is a view.
///
/// # Errors
/// There is no thread, or no room for what agents remember.
pub fn start(
    seat: Seat<'_>,
    enter: impl FnOnce() -> Option<i32> + Send + 'static,
) -> io::Result<BTreeSet<IpAddr>> {
    let (worker, kept) = Worker::new(seat)?;
    thread::Builder::new()
        .name("ringbeat-failover".to_owned())
        .spawn(move || worker.run(Courtesy::new(enter())))?;
    Ok(kept)
}
