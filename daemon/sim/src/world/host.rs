//! A machine's service interface with its addresses and routes, and the gate table of address resources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::lease::{GATES, Words as _};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::Desired as GateEntry;
use ringbeat_core::node::floating::{self, Attach, ClientInterface, RoutingEntry, VirtualMac};
use ringbeat_core::node::messages::AddressError;

use super::clients::{interface_of, node_address};
use super::plan::{MS, Plan};
use crate::kernel::Kernel;

pub(crate) const INTERFACE: &str = "eth0";
/// The gate thread needs so long for an interface.
const ATTACH_NS: u64 = 3 * MS;

/// The `[[address]]` with this number.
pub(crate) fn configured_address(number: u8) -> IpNet {
    IpNet::new_assert([198, 51, 100, number + 1].into(), 24)
}

/// It outlives a daemon, and not a reboot.
#[derive(Debug)]
pub(crate) struct Host {
    /// Another one each time that the interface is created.
    pub(crate) ifindex: u32,
    /// So many faults keep its link down.
    pub(crate) outages: u32,
    /// The kernel refuses every new address.
    pub(crate) is_family_off: bool,
    /// The interface that has the gates, and since when.
    pub(crate) gated: Option<(u32, u64)>,
    /// Each with whether it has Ringbeat's mark.
    pub(crate) addresses: BTreeMap<IpAddr, bool>,
    /// The address that the former engine has added, until a daemon adopts it.
    pub(crate) foreign: Option<IpAddr>,
    pub(crate) routes: BTreeSet<RoutingEntry>,
    pub(crate) macs: Vec<VirtualMac>,
    pub(crate) table: BTreeMap<IpAddr, GateEntry>,
    /// The targets of the probes that are being sent, and those that answer, each with its time.
    pub(crate) probes: Vec<IpAddr>,
    pub(crate) answers: Vec<(u64, IpAddr)>,
}

impl Default for Host {
    fn default() -> Self {
        let (addresses, routes, macs, table) = Default::default();
        Self {
            ifindex: 2,
            outages: 0,
            is_family_off: false,
            gated: None,
            foreign: None,
            addresses,
            routes,
            macs,
            table,
            probes: Vec::new(),
            answers: Vec::new(),
        }
    }
}

fn gate_of(address: IpAddr, kernel: &Kernel) -> Option<u8> {
    kernel.gates.iter().find(|(number, _)| configured_address(*number).addr() == address).map(|it| it.1)
}

impl Host {
    pub(crate) fn is_foreign(&self, address: IpAddr) -> bool {
        self.foreign == Some(address) && self.addresses.get(&address) == Some(&false)
    }

    pub(crate) fn entries(&self) -> Vec<(IpAddr, GateEntry)> {
        self.table.iter().map(|(address, entry)| (*address, *entry)).collect()
    }

    pub(crate) fn interface_name(&self, ifindex: u32) -> Option<String> {
        (ifindex == self.ifindex).then(|| INTERFACE.to_owned())
    }

    /// Whether the kernel has a verdict on the packets of an address.
    pub(crate) fn has_gate(&self, address: IpAddr, kernel: &Kernel) -> bool {
        let has_entry =
            self.table.get(&address).map_or(gate_of(address, kernel).is_some(), |it| !it.is_released());
        has_entry && self.gated.is_some_and(|(ifindex, _)| ifindex == self.ifindex)
    }

    /// Whether packets from an address leave the machine.
    pub(crate) fn passes(&self, address: IpAddr, kernel: &Kernel, now_ns: u64) -> bool {
        let is_open =
            |gate: u8| kernel.load(GATES + 2 * usize::from(gate)) != 0 && kernel.is_open(gate, now_ns);
        let passes = match (gate_of(address, kernel), self.table.get(&address)) {
            (Some(gate), _) => is_open(gate),
            (None, Some(entry)) if entry.is_fenced() => !kernel.is_gone(now_ns),
            (None, Some(entry)) => entry.gate() == SERVICE_GATE && is_open(SERVICE_GATE as u8),
            (None, None) => true,
        };
        passes && self.outages == 0
    }
}

/// The host as the floating IP machine sees it.
pub(crate) struct HostView<'a> {
    pub(crate) host: &'a mut Host,
    pub(crate) kernel: &'a Kernel,
    pub(crate) plan: &'a Plan,
    pub(crate) slot: u8,
}

impl floating::Host for HostView<'_> {
    fn point(&mut self, address: IpAddr, entry: GateEntry) -> Result<(), String> {
        self.host.table.insert(address, entry);
        Ok(())
    }

    fn forget(&mut self, address: IpAddr) {
        self.host.table.remove(&address);
    }

    fn open_gate_log(&mut self) {}

    fn is_serving(&self) -> bool {
        self.kernel.is_open(SERVICE_GATE as u8, self.kernel.now_ns)
    }

    fn gate(&mut self, interface: &str, attach: Attach) -> Result<Option<u32>, AddressError> {
        let (host, now_ns) = (&mut *self.host, self.kernel.now_ns);
        if host.outages > 0 {
            return Err(AddressError::Down { interface: interface.to_owned(), why: "no carrier" });
        }
        let ready_ns = if attach == Attach::Now { now_ns } else { now_ns + ATTACH_NS };
        let known = host.gated.filter(|(ifindex, _)| *ifindex == host.ifindex);
        let since_ns = known.map_or(ready_ns, |(_, since_ns)| since_ns.min(ready_ns));
        host.gated = Some((host.ifindex, since_ns));
        Ok((since_ns <= now_ns).then_some(host.ifindex))
    }

    fn keep_gated(&mut self, _interface: &str) {}

    fn missing_gate(&self) -> Option<String> {
        None
    }

    fn interface_for(&self, _address: IpAddr) -> Result<String, String> {
        Ok(INTERFACE.to_owned())
    }

    fn interface_name(&self, ifindex: u32) -> Option<String> {
        self.host.interface_name(ifindex)
    }

    fn own_networks(&self) -> Vec<(IpNet, String)> {
        let networks = [IpNet::new_assert(node_address(self.slot), 24), configured_address(199)];
        networks.map(|network| (network, INTERFACE.to_owned())).into()
    }

    fn check_free(&self, _address: IpAddr) -> Result<(), String> {
        Ok(())
    }

    fn check_free_on(&self, address: IpAddr, _interface: &str) -> Result<(), String> {
        if self.host.is_foreign(address) {
            Err(format!("{address} is this node's own address"))
        } else {
            Ok(())
        }
    }

    fn adopt(&mut self, address: IpAddr, _interface: &str) -> bool {
        self.host.foreign = None;
        self.host.addresses.get_mut(&address).map(|is_marked| *is_marked = true).is_some()
    }

    fn is_on_loopback(&self, _address: IpAddr) -> bool {
        false
    }

    fn set_macs(&mut self, macs: &[VirtualMac]) {
        self.host.macs = macs.to_vec();
    }

    fn check_family(&self, _address: IpAddr, interface: &str) -> Result<(), String> {
        if self.host.is_family_off {
            Err(format!("the address family is off on {interface}"))
        } else {
            Ok(())
        }
    }

    fn check_prefix(&self, _address: IpNet, _interface: &str) -> Result<(), String> {
        Ok(())
    }

    fn is_listed(&self, address: IpAddr) -> bool {
        gate_of(address, self.kernel).is_some()
            || self.kernel.list.iter().any(|it| configured_address(*it).addr() == address)
    }

    fn reserved_as(&self, address: IpNet) -> Option<&'static str> {
        self.is_listed(address.addr()).then_some("an [[address]]")
    }

    fn client_interface(&mut self, _name: &str) -> Option<ClientInterface> {
        let interface = interface_of(self.plan, self.slot).filter(|_| self.host.outages == 0)?;
        Some(ClientInterface { ifindex: self.host.ifindex, ..interface })
    }

    fn probe(&mut self, _ifindex: u32, _source: Option<IpAddr>, target: IpAddr) {
        self.host.probes.push(target);
    }

    fn take_answers(&mut self) -> Vec<(u32, IpAddr)> {
        let arrived = self.host.answers.extract_if(.., |(at_ns, _)| *at_ns <= self.kernel.now_ns);
        arrived.map(|(_, target)| (self.host.ifindex, target)).collect()
    }
}
