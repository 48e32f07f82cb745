//! Follows the network: finds each link's interface, opens its sockets and attaches its programs, at the start and after
//! every change.
//!
//! A thread with normal scheduling does that, because it waits for the kernel's RTNL lock and for drivers. It publishes a
//! [`LinkBinding`] for each link, which the real-time threads read without a lock.

mod accept_local;
mod datapath;
mod driver;
mod guest_ports;
mod hooks;
mod interface;
mod interfaces;
mod link;
mod mesh;
pub mod neighbours;
pub(crate) mod nic;
mod port;
mod reload_check;
mod resolver;
mod routers;
pub mod selfcheck;
mod sharing;
mod temporary_routes;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_config::Config;
use ringbeat_mailbox::{Sender, Wake};

pub use self::accept_local::AcceptLocal;
pub(crate) use self::guest_ports::guest_ports;
pub(crate) use self::interfaces::changed_interfaces;
pub use self::interfaces::{InterfaceTable, Interfaces};
pub use self::reload_check::check_reload;
use self::selfcheck::Symptom;
pub use self::temporary_routes::delete_temporary_routes;
pub use self::watcher::NetworkWatcher;
pub use crate::netstack::sockets::{BoundInterface, LinkPath};
use crate::plane::PlaneLink;
pub use crate::plane::link::{DatapathState, LinkBinding, SharedLink};
use crate::plane::link_set::LinkSet;

/// For so long, only the heartbeats judge a link whose address or routes are gone. Restarting the network removes them briefly.
pub const RECONFIGURE_GRACE: std::time::Duration = std::time::Duration::from_secs(5);

/// The main loop's end of the network thread.
pub struct Network {
    /// The links, in the order of the configuration.
    pub links: Vec<Arc<SharedLink>>,
    /// The interfaces of this machine.
    pub interfaces: InterfaceTable,
    /// The same links, for the threads that send and read heartbeats.
    pub set: Arc<LinkSet>,
    reloads: Sender<NetworkReload>,
    nudge: Wake,
}

/// A new configuration for the network thread, with its links in the same order.
struct NetworkReload {
    config: Arc<Config>,
    links: Vec<Arc<SharedLink>>,
}

impl Network {
    /// Follows a reload; `links` are those of `config`. The network thread binds and releases them a moment later.
    pub fn reconfigure(&mut self, config: &Arc<Config>, links: &[PlaneLink]) {
        let shared = |new: &PlaneLink| {
            let kept = self.links.iter().find(|old| (old.id, old.port) == (new.id, new.port));
            kept.map_or_else(|| Arc::new(SharedLink::new(*new)), Arc::clone)
        };
        self.links = links.iter().map(shared).collect();
        self.set.replace(self.links.clone(), config.nodes().len() - 1);
        self.reloads.send(NetworkReload { config: Arc::clone(config), links: self.links.clone() });
    }

    /// Changes the timing by which a link is probed. The plane has its own copy.
    pub fn set_timing(&self, times: &LinkTimes) {
        self.set.set_timing(times);
    }

    /// Has the datapath of the link at this position repaired.
    pub fn report(&self, index: usize, symptom: Symptom) {
        self.links[index].symptoms[symptom as usize].store(true, Ordering::Release);
        self.nudge.signal();
    }

    /// Has the kernel ask again for a peer's MAC address, if it lacks that.
    pub fn report_stuck(&self, index: usize, slot: u8) {
        self.links[index].stuck_peers.fetch_or(1 << slot, Ordering::Release);
        self.nudge.signal();
    }

    /// The links and interfaces that keep their XDP stub after a clean shutdown.
    pub fn parked_ports(&self) -> Vec<(u8, u32)> {
        self.links
            .iter()
            .flat_map(|link| link.binding().datapath.parked.clone().into_iter().map(|it| (link.id, it)))
            .collect()
    }

    /// The links that can be used.
    pub fn paths(&self) -> Vec<LinkPath> {
        self.links.iter().filter_map(|link| link.binding().path.clone()).collect()
    }
}

fn take_symptom(link: &SharedLink) -> Option<Symptom> {
    let seen = [Symptom::NotReceiving, Symptom::AnswersLost]
        .map(|symptom| link.symptoms[symptom as usize].swap(false, Ordering::AcqRel).then_some(symptom));
    seen.into_iter().flatten().next()
}
