//! Connects the floating IP machine (`ringbeat_core::node::floating`) to the kernel, the interfaces and the other threads.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::Desired;
use ringbeat_config::{Config, NodeAddress, Service, unusable};
use ringbeat_control::Event;
use ringbeat_core::failover::has_lease;
use ringbeat_core::node::floating::{
    AddressEvent, Attach, ClientInterface, ClientLink, ConfiguredAddress, Host, THREAD_EXITED, VirtualMac,
};
use ringbeat_core::node::messages::AddressError;
use ringbeat_health::{Fault, FaultKind};

use super::KernelPort;
use super::links::Links;
use crate::address::AddressThread;
use crate::address::prober::NeighbourProber;
use crate::address::wire::{Station, mac_text};
use crate::netstack::carrier;
use crate::network::InterfaceTable;
use crate::plane::Others;
use crate::plane::pins::Pins;
use crate::sys::clock::boot_ns;
use crate::sys::socket::{interface_flags, interface_index, interface_name};

/// The threads and the facts that floating IPs need.
pub struct AddressPort {
    /// None on a witness.
    pub(super) thread: Option<AddressThread>,
    /// The thread that gates all other interfaces; none where nothing can be held.
    pub(super) others: Option<Others>,
    pub(super) interfaces: InterfaceTable,
    /// Whether this kernel has the gate.
    support: Result<(), String>,
    /// The interfaces that `[[address]]` entries name. The main loop gates these itself.
    own: BTreeSet<String>,
    /// Why an interface can carry no floating IP. That never changes while it has its index.
    unsuited: BTreeMap<String, (u32, Option<String>)>,
    /// None until a client network is watched.
    prober: Option<io::Result<NeighbourProber>>,
}

impl AddressPort {
    /// `support` says whether this kernel has the gate.
    pub fn new(
        config: &Config,
        thread: Option<AddressThread>,
        others: Option<Others>,
        interfaces: InterfaceTable,
        support: Result<(), String>,
    ) -> Self {
        let own =
            config.services().iter().filter_map(|service| service.interface().map(str::to_owned)).collect();
        Self { thread, others, interfaces, support, own, unsuited: BTreeMap::new(), prober: None }
    }

    fn unsuited(&mut self, interface: &str, ifindex: u32) -> Option<String> {
        let known = self.unsuited.remove(interface).filter(|(known, _)| *known == ifindex);
        let known = known.unwrap_or_else(|| (ifindex, carrier::unsuited(ifindex)));
        self.unsuited.entry(interface.to_owned()).or_insert(known).1.clone()
    }
}

/// This machine, for the time of one input.
pub(super) struct ThisHost<'a> {
    pub(super) port: &'a mut AddressPort,
    pub(super) kernel: &'a mut KernelPort,
    pub(super) config: &'a Config,
    pub(super) links: &'a Links,
    pub(super) pins: Option<&'a Pins>,
}

impl Host for ThisHost<'_> {
    fn point(&mut self, address: IpAddr, entry: Desired) -> Result<(), String> {
        self.kernel.plane.point(address, entry)
    }

    fn forget(&mut self, address: IpAddr) {
        if self.config.services().iter().all(|it| it.address() != address) {
            self.port.interfaces.disown(address);
        }
        self.kernel.plane.forget(address);
    }

    fn open_gate_log(&mut self) {
        self.kernel.plane.open_gate_log(SERVICE_GATE);
    }

    fn is_serving(&self) -> bool {
        let lease = self.kernel.plane.lease();
        lease.serves() && has_lease(&lease, boot_ns())
    }

    fn gate(&mut self, interface: &str, attach: Attach) -> Result<Option<u32>, AddressError> {
        let fail = |why: String| AddressError::Interface { interface: interface.to_owned(), why };
        let ungated = |why: &str| AddressError::Ungated(why.to_owned());
        let port = &mut *self.port;
        let is_now = attach == Attach::Now || port.own.contains(interface);
        let ifindex = interface_index(interface).map_err(|error| fail(error.to_string()));
        if let Some(why) =
            ifindex.as_ref().ok().filter(|_| is_now).and_then(|it| port.unsuited(interface, *it))
        {
            return Err(fail(why));
        }
        port.support.clone().map_err(AddressError::Ungated)?;
        port.thread.as_ref().filter(|it| !it.has_exited()).ok_or_else(|| ungated(THREAD_EXITED))?;
        let others =
            port.others.as_mut().ok_or_else(|| ungated("cannot maintain the gates on other interfaces"))?;
        // Also one that is down, because it may come up between two checks.
        let attached = is_now.then(|| self.kernel.plane.gate(interface));
        if let Some(why) = carrier::fault(interface) {
            return Err(AddressError::Down { interface: interface.to_owned(), why });
        }
        let ifindex = ifindex?;
        let Some(attached) = attached.or_else(|| others.whole(interface, ifindex)) else { return Ok(None) };
        attached.map_err(fail)?;
        if is_now && interface_index(interface).ok() != Some(ifindex) {
            return Err(AddressError::replaced(interface));
        }
        // For `missing_gate`.
        others.fault();
        Ok(Some(ifindex))
    }

    fn keep_gated(&mut self, interface: &str) {
        if let Some(others) = self.port.others.as_mut().filter(|_| self.port.own.remove(interface)) {
            others.whole(interface, interface_index(interface).unwrap_or(0));
        }
    }

    fn missing_gate(&self) -> Option<String> {
        self.port.others.as_ref()?.last_fault().map(str::to_owned)
    }

    fn interface_for(&self, address: IpAddr) -> Result<String, String> {
        self.port.interfaces.choose(None, address)
    }

    fn interface_name(&self, ifindex: u32) -> Option<String> {
        interface_name(ifindex)
    }

    fn own_networks(&self) -> Vec<(IpNet, String)> {
        self.port.interfaces.snapshot().own_networks()
    }

    fn check_free(&self, address: IpAddr) -> Result<(), String> {
        self.port.interfaces.check_free(address)
    }

    fn check_free_on(&self, address: IpAddr, interface: &str) -> Result<(), String> {
        self.port.interfaces.check_free_on(address, interface)
    }

    fn adopt(&mut self, address: IpAddr, interface: &str) -> bool {
        let places = self.port.interfaces.places(address, interface);
        self.port.interfaces.adopt_unmarked(&places);
        self.pins.into_iter().for_each(Pins::note_unmarked);
        !places.is_empty()
    }

    fn is_on_loopback(&self, address: IpAddr) -> bool {
        self.port.interfaces.is_on_loopback(address)
    }

    fn set_macs(&mut self, macs: &[VirtualMac]) {
        if let Ok(Err(error)) = self.kernel.plane.gates_mut().map(|gates| gates.macs.set(macs)) {
            tracing::error!(%error, "cannot update the virtual MAC addresses; floating IPs use the interface's own");
        }
    }

    fn check_prefix(&self, address: IpNet, interface: &str) -> Result<(), String> {
        carrier::check_prefix(address, interface)
    }

    fn check_family(&self, address: IpAddr, interface: &str) -> Result<(), String> {
        carrier::check_family(address, interface)
    }

    fn is_listed(&self, address: IpAddr) -> bool {
        self.kernel.addresses.has(address)
    }

    fn reserved_as(&self, net: IpNet) -> Option<&'static str> {
        let address = net.addr();
        if self.is_listed(address) || self.config.services().iter().any(|it| it.address() == address) {
            return Some("an [[address]] of the node configuration");
        }
        let is_node =
            self.config.nodes().iter().any(|node| node.addresses().contains(&NodeAddress::Ip(address)));
        let mut paths = self.links.all.iter().filter_map(|link| link.binding.path.as_ref());
        (is_node || paths.any(|path| path.has(address)))
            .then_some("a node's heartbeat address")
            .or_else(|| unusable(net))
    }

    fn client_interface(&mut self, name: &str) -> Option<ClientInterface> {
        let interface = self.port.interfaces.client_interface(name)?;
        let uses_arp = interface_flags(name).is_ok_and(|flags| flags & libc::IFF_NOARP == 0);
        if !uses_arp || carrier::fault(name).is_some() {
            return None;
        }
        let open = || {
            NeighbourProber::open().inspect_err(|error| {
                crate::faults::raise(Fault::new(FaultKind::ClientProbesOff).with(error));
            })
        };
        self.port.prober.get_or_insert_with(open).as_ref().ok()?;
        let mut paths = self.links.all.iter().filter_map(|link| link.binding.path.as_ref());
        let path =
            paths.find(|path| path.interface.as_ref().is_some_and(|it| it.ifindex == interface.ifindex));
        let link = path.map(|path| ClientLink { id: path.id, peers: path.peers.clone() });
        Some(ClientInterface { link, ..interface })
    }

    fn probe(&mut self, ifindex: u32, source: Option<IpAddr>, target: IpAddr) {
        if let (Some(Ok(prober)), Some(mac)) = (&mut self.port.prober, self.port.interfaces.mac(ifindex)) {
            prober.probe(ifindex, Station { mac, address: source }, target);
        }
    }

    fn take_answers(&mut self) -> Vec<(u32, IpAddr)> {
        self.port.prober.iter_mut().flatten().flat_map(NeighbourProber::take_answers).collect()
    }
}

/// The `[[address]]` entries of a node configuration.
pub(super) fn configured(services: &[Service]) -> Vec<ConfiguredAddress> {
    let entry = |service: &Service| {
        let address = IpNet::new(service.address(), service.prefix_len()).ok()?;
        Some(ConfiguredAddress { address, interface: service.interface().map(str::to_owned) })
    };
    services.iter().filter_map(entry).collect()
}

pub(super) fn event_of(address: IpNet, event: AddressEvent) -> Event {
    match event {
        AddressEvent::Added { was_removed } => Event::AddressAdded { was_removed },
        AddressEvent::Removed => Event::AddressRemoved,
        AddressEvent::Failed(reason) => Event::AddressFailed { reason },
        AddressEvent::Stuck(reason) => Event::AddressStuck { reason },
        AddressEvent::Conflict(mac) => {
            let mac = mac_text(mac);
            tracing::warn!(target: "ringbeatd::address", %address, mac, "address conflict: another host uses a floating IP");
            Event::AddressConflict { mac }
        }
    }
}
