//! Keeps the kernel programs on one link's interfaces.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ringbeat_config::{Config, Datapath};
use ringbeat_control::DatapathReason;

use super::DatapathState;
use super::hooks::PortHooks;
use super::interface::Interface;
use super::interfaces::Interfaces;
use super::port::PortDatapath;
use super::selfcheck::Symptom;
use super::sharing::{SharedMark, has_default_route, other_use};
use crate::plane::Mode;
use crate::plane::link_table::LinkTable;
use crate::plane::load::GATE_IN;
use crate::plane::relay::FrameRelay;
use crate::sys::bpf::Hook;

/// What all links have of the kernel plane.
#[derive(Clone)]
pub(super) struct KernelPrograms {
    pub(super) relay: Arc<FrameRelay>,
    pub(super) table: Arc<LinkTable>,
    pub(super) wanted: Datapath,
    /// The previous daemon has not shut down cleanly.
    pub(super) was_running: bool,
}

/// A link's place in the network.
pub(super) struct LinkSite<'a> {
    pub(super) interfaces: &'a Interfaces,
    /// The link has `tune`.
    pub(super) is_tuned: bool,
    /// Its interfaces; several only in a mesh.
    pub(super) ports: &'a [&'a Interface],
    /// None until an interface has had the link's address.
    pub(super) own: Option<IpAddr>,
    /// The interfaces of the `[[address]]` entries.
    pub(super) floating: &'a [String],
}

/// The programs of one link.
pub(super) struct LinkDatapath {
    link: u8,
    kernel: KernelPrograms,
    /// By interface index.
    ports: BTreeMap<u32, PortDatapath>,
    mark: SharedMark,
    repairs: (u32, String),
}

impl LinkDatapath {
    pub(super) fn new(link: u8, kernel: KernelPrograms, config: &Config) -> Self {
        let mark = SharedMark::read(config.cluster().state(), link);
        Self { link, kernel, ports: BTreeMap::new(), mark, repairs: Default::default() }
    }

    /// Brings the programs in line with the interfaces, and treats a symptom. Returns the state of the one in the worst mode.
    pub(super) fn update(&mut self, site: &LinkSite<'_>, symptom: Option<Symptom>) -> DatapathState {
        self.kernel.table.set_interface(self.link, site.ports.first().map_or(0, |it| it.ifindex), site.own);
        let (suited, unsuited): (Vec<&Interface>, Vec<_>) =
            site.ports.iter().partition(|it| it.is_ethernet && !it.is_local);
        // The egress program knows one interface for each link.
        let egress: Option<u32> = suited.first().filter(|_| site.ports.len() == 1).map(|it| it.ifindex);
        self.release_others(&suited, egress);
        let shared: Vec<Option<DatapathReason>> =
            suited.iter().map(|port| self.sharing(site, port)).collect();
        let has_xdp =
            self.kernel.wanted == Datapath::Auto && self.ports.values().any(|it| it.mode < Mode::Tc);
        self.mark.update(shared.iter().any(Option::is_some), has_xdp || site.is_tuned);
        let is_shared: bool = self.mark.is_set() || shared.iter().any(Option::is_some);
        for (interface, shared) in suited.iter().zip(shared) {
            self.update_port(interface, site.own.is_some(), shared, symptom);
        }
        let has_egress = egress.is_some_and(|ifindex| self.attach_egress(ifindex));
        let state = match unsuited.first() {
            Some(it) => DatapathState::socket(Some(format!("{} is not an Ethernet interface", it.name))),
            None => self.ports.values().max_by_key(|it| it.mode).map(PortDatapath::state).unwrap_or_default(),
        };
        let parked = self.ports.values().flat_map(|it| it.state().parked).collect();
        DatapathState { has_egress, is_shared, parked, repairs: self.repairs.clone(), ..state }
    }

    /// The link is removed.
    pub(super) fn close(mut self) {
        self.kernel.table.set_interface(self.link, 0, None);
        self.release_others(&[], None);
    }

    /// Whether XDP runs in this interface's driver.
    pub(super) fn is_native(&self, ifindex: u32) -> bool {
        self.ports.get(&ifindex).is_some_and(|port| port.mode == Mode::Native)
    }

    /// Detaches this link's programs from all other interfaces.
    fn release_others(&mut self, used: &[&Interface], egress: Option<u32>) {
        let is_used = |ifindex: u32| used.iter().any(|it| it.ifindex == ifindex);
        self.ports.retain(|ifindex, _| is_used(*ifindex));
        let stays = |pin: &str| match pin.split('-').collect::<Vec<_>>()[..] {
            ["tcx", link, ifindex] if link.parse() == Ok(self.link) => ifindex.parse().ok() == egress,
            ["tcx" | "xdp", link, ifindex, _] if link.parse() == Ok(self.link) => {
                ifindex.parse().is_ok_and(is_used)
            }
            _ => true,
        };
        let FrameRelay { heartbeat, classifier, egress, .. } = &*self.kernel.relay;
        heartbeat.retain(stays);
        // Without pins, each program holds its own links.
        [classifier, egress].into_iter().filter(|it| it.pins().is_none()).for_each(|it| it.retain(stays));
    }

    fn sharing(&self, site: &LinkSite<'_>, port: &Interface) -> Option<DatapathReason> {
        // Every node that may hold a floating IP has its gate, so a failover changes no hook.
        let is_gated = self
            .kernel
            .relay
            .heartbeat
            .pins()
            .is_some_and(|pins| pins.has(&format!("{GATE_IN}-{}", port.ifindex)));
        if is_gated || site.floating.contains(&port.name) {
            Some(DatapathReason::FloatingIp)
        } else if has_default_route(port.ifindex, site.own) {
            Some(DatapathReason::DefaultRoute)
        } else {
            other_use(site.interfaces, port)
        }
    }

    fn update_port(
        &mut self,
        interface: &Interface,
        has_address: bool,
        shared: Option<DatapathReason>,
        symptom: Option<Symptom>,
    ) {
        if let Some(port) = self.ports.get_mut(&interface.ifindex) {
            if let Some(why) = port.update(interface.mtu, shared, symptom) {
                self.repairs = (self.repairs.0 + 1, why);
            }
            return;
        }
        let KernelPrograms { relay, wanted, was_running, .. } = self.kernel.clone();
        let hooks = PortHooks { link: self.link, ifindex: interface.ifindex, relay };
        // An interface that is not configured yet would look dedicated.
        if has_address || wanted != Datapath::Auto || hooks.left().is_some() {
            let shared = shared.or(self.mark.is_set().then_some(DatapathReason::SharedBefore));
            self.ports
                .insert(interface.ifindex, PortDatapath::open(hooks, interface, wanted, shared, was_running));
        }
    }

    fn attach_egress(&self, ifindex: u32) -> bool {
        let attached =
            self.kernel.relay.egress.attach(&format!("tcx-{}-{ifindex}", self.link), ifindex, Hook::Egress);
        if let Err(error) = &attached {
            tracing::debug!(link = self.link, %error, "cannot attach the egress program; heartbeats are completed in user space");
        }
        attached.is_ok()
    }
}
