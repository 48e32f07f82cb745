//! A snapshot of this machine's interfaces and addresses, and the searches in it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use ipnet::IpNet;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::LinkMessage;
use ringbeat_control::BondReport;
use ringbeat_core::node::floating::{ClientInterface, scope};
use ringbeat_policy::desired::is_link_local;

use super::interface::{Interface, parse};
use crate::netstack::netlink::{Found, Netlink, NetlinkError};

/// Attempts to list the interfaces; a change during one spoils it.
const READ_TRIES: usize = 20;

/// All interfaces and addresses at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interfaces {
    pub(super) all: Vec<Interface>,
    /// Each address with its prefix, and the index of its interface.
    pub(super) addresses: Vec<(IpNet, u32)>,
    /// Those without Ringbeat's mark.
    pub(super) unmarked: BTreeSet<(IpAddr, u32)>,
}

impl Interfaces {
    pub(super) fn read() -> Result<Self, NetlinkError> {
        (1..READ_TRIES).fold(Self::read_once(), |read, _| read.or_else(|_| Self::read_once()))
    }

    fn read_once() -> Result<Self, NetlinkError> {
        let (mut netlink, mut all) = (Netlink::open()?, Vec::new());
        let request = RouteNetlinkMessage::GetLink(LinkMessage::default());
        let is_whole = netlink.exchange(request, NLM_F_DUMP, |bytes| {
            all.extend(parse(bytes));
            Ok(())
        })?;
        if !is_whole {
            return Err(NetlinkError::Unanswered("interfaces changed while they were listed".to_owned()));
        }
        let found = netlink.addresses()?;
        let unmarked = found.iter().filter(|it| !it.is_marked).map(|it| (it.address, it.ifindex)).collect();
        let addresses =
            found.iter().filter_map(|it| Some((IpNet::new(it.address, it.prefix_len).ok()?, it.ifindex)));
        Ok(Self { all, addresses: addresses.collect(), unmarked })
    }

    pub(super) fn by_index(&self, ifindex: u32) -> Option<&Interface> {
        self.all.iter().find(|interface| interface.ifindex == ifindex)
    }

    /// The bond that an interface is, or runs over as a VLAN or a bridge does.
    pub(super) fn bond_below(&self, ifindex: u32) -> Option<&BondReport> {
        let interface = self.by_index(ifindex)?;
        let ports = self.all.iter().filter(|it| it.master == Some(ifindex)).map(|it| it.ifindex);
        interface
            .bond
            .as_ref()
            .or_else(|| interface.parent.into_iter().chain(ports).find_map(|it| self.bond_below(it)))
    }

    /// The VRF that an interface is in.
    pub fn vrf_of(&self, ifindex: u32) -> Option<u32> {
        self.by_index(ifindex)?
            .master
            .filter(|master| self.by_index(*master).is_some_and(|it| it.kind == "vrf"))
    }

    /// For a VLAN on a bridge: the bridge, and the VLAN's id if the bridge filters by it.
    pub fn bridge_below(&self, ifindex: u32) -> Option<(u32, Option<u16>)> {
        let vlan = self.by_index(ifindex)?;
        let bridge = self.by_index(vlan.parent?).filter(|it| it.kind == "bridge")?;
        Some((bridge.ifindex, bridge.filters_vlans.then_some(vlan.vlan_id?)))
    }

    /// The interfaces that have this address, each with the address's network there.
    pub(super) fn holders(&self, address: IpAddr) -> impl Iterator<Item = (&Interface, IpNet)> {
        // All of 127.0.0.0/8 is local.
        let has_it =
            move |net: &IpNet| net.addr() == address || address.is_loopback() && net.contains(&address);
        let found = self.addresses.iter().filter(move |(net, _)| has_it(net));
        found.filter_map(|(net, ifindex)| Some((self.by_index(*ifindex)?, *net)))
    }

    /// The host's own addresses on interfaces by which packets leave, each with the interface's name.
    pub fn own_networks(&self) -> Vec<(IpNet, String)> {
        let own =
            self.addresses.iter().filter(|(net, ifindex)| self.unmarked.contains(&(net.addr(), *ifindex)));
        let own = own.filter_map(|(net, ifindex)| Some((*net, self.by_index(*ifindex)?)));
        own.filter(|(_, interface)| !interface.is_local).map(|(net, it)| (net, it.name.clone())).collect()
    }

    /// Why the prefix of a floating IP would put hosts behind the router on the link, and the prefix length of the own network.
    pub fn hidden_network(&self, address: IpNet, interface: &str) -> Option<(String, u8)> {
        let networks: Vec<(IpNet, String)> = self.own_networks();
        let is_routed_already: bool =
            networks.iter().any(|(network, name)| name == interface && network.contains(&address));
        if is_routed_already || is_link_local(address.addr()) {
            return None;
        }
        let (own, name) = networks.iter().find(|(network, _)| {
            let is_subnet: bool = network.prefix_len() < network.max_prefix_len();
            is_subnet && address.prefix_len() < network.prefix_len() && address.contains(network)
        })?;
        let why: String = format!(
            "{address} is wider than this node's network {} on {name}, so its holder would lose the route to the rest of {}",
            own.trunc(),
            address.trunc()
        );
        Some((why, own.prefix_len()))
    }

    /// The name of the interface for a floating IP that names none: the one with the smallest network that contains it.
    ///
    /// # Errors
    /// No interface is in such a network.
    pub fn for_address(&self, address: IpAddr) -> Result<&str, String> {
        let networks =
            self.addresses.iter().filter(|(net, _)| net.addr() != address && net.contains(&address));
        let candidates =
            networks.filter_map(|(net, ifindex)| Some((net.prefix_len(), self.by_index(*ifindex)?)));
        let best = candidates
            .filter(|(_, interface)| !interface.is_local)
            .max_by_key(|(prefix_len, interface)| (*prefix_len, std::cmp::Reverse(interface.ifindex)));
        best.map(|(_, interface)| interface.name.as_str())
            .ok_or_else(|| format!("no interface is in the network of {address}"))
    }
}

/// The interface that a link notification is about, and the bond or bridge that it is a member of.
pub(crate) fn changed_interfaces(message: &[u8]) -> impl Iterator<Item = u32> {
    parse(message).into_iter().flat_map(|interface| interface.master.into_iter().chain([interface.ifindex]))
}

/// The newest snapshot, for any thread.
#[derive(Clone, Debug, Default)]
pub struct InterfaceTable(
    pub(super) Arc<ArcSwap<Interfaces>>,
    Arc<ArcSwap<BTreeSet<(IpAddr, u32)>>>,
    Arc<ArcSwap<BTreeSet<String>>>,
    Arc<ArcSwap<BTreeMap<u32, Vec<IpAddr>>>>,
);

impl InterfaceTable {
    pub(super) fn new(interfaces: Interfaces) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(interfaces)), Arc::default(), Arc::default(), Arc::default())
    }

    /// The newest snapshot.
    pub fn snapshot(&self) -> Arc<Interfaces> {
        self.0.load_full()
    }

    /// Whether an interface is a link's, and a copper port.
    pub fn is_copper_link(&self, interface: &str) -> bool {
        self.2.load().contains(interface)
    }

    pub(super) fn set_copper_links(&self, interfaces: BTreeSet<String>) {
        self.2.store(Arc::new(interfaces));
    }

    pub(super) fn set_gateways(&self, gateways: BTreeMap<u32, Vec<IpAddr>>) {
        self.3.store(Arc::new(gateways));
    }

    /// An Ethernet interface with its own addresses and its default gateways, but without its link.
    pub fn client_interface(&self, name: &str) -> Option<ClientInterface> {
        let interfaces = self.0.load();
        let ifindex =
            interfaces.all.iter().find(|it| it.name == name && it.is_ethernet && !it.is_local)?.ifindex;
        let is_own = |place: (IpAddr, u32)| interfaces.unmarked.contains(&place) && !self.is_adopted(&place);
        let own =
            interfaces.addresses.iter().filter(|(net, on)| *on == ifindex && is_own((net.addr(), ifindex)));
        let routers = self.3.load().get(&ifindex).cloned().unwrap_or_default();
        Some(ClientInterface { ifindex, addresses: own.map(|(net, _)| *net).collect(), routers, link: None })
    }

    /// The MAC address of an interface.
    pub fn mac(&self, ifindex: u32) -> Option<[u8; 6]> {
        self.0.load().by_index(ifindex)?.mac
    }

    /// Adds floating IPs that release 0.1 or another engine has left without a mark. Before Linux 6.4 an IPv4 address cannot get one later.
    pub fn adopt_unmarked(&self, places: &BTreeSet<(IpAddr, u32)>) {
        self.1.rcu(|adopted| &**adopted | places);
    }

    /// From now on, only its mark makes an address Ringbeat's.
    pub fn disown(&self, address: IpAddr) {
        let stays = |it: &(IpAddr, u32)| it.0 != scope::plain(address);
        if !self.1.load().iter().all(stays) {
            self.1.rcu(|adopted| adopted.iter().copied().filter(stays).collect::<BTreeSet<_>>());
        }
    }

    fn is_adopted(&self, place: &(IpAddr, u32)) -> bool {
        self.1.load().contains(place)
    }

    /// Where the host has the address of a resource, with any mark.
    pub fn places(&self, address: IpAddr, interface: &str) -> BTreeSet<(IpAddr, u32)> {
        let (interfaces, plain) = (self.0.load(), scope::plain(address));
        let is_virtual = |it: &Interface| {
            it.kind == "macvlan"
                && it.parent.and_then(|it| interfaces.by_index(it)).is_some_and(|it| it.name == interface)
        };
        let holders =
            interfaces.holders(plain).filter(|(it, _)| competes(it, address, interface) || is_virtual(it));
        holders.map(|(it, _)| (plain, it.ifindex)).collect()
    }

    /// Whether Ringbeat has added an address.
    pub fn is_floating(&self, found: &Found) -> bool {
        found.is_marked || self.is_adopted(&(found.address, found.ifindex))
    }

    /// Refuses a floating IP that is one of the host's own addresses.
    ///
    /// # Errors
    /// An interface has it, and Ringbeat has not added it.
    pub fn check_free(&self, address: IpAddr) -> Result<(), String> {
        self.check_free_of(address, |_| true)
    }

    /// The same for a resource: see [`Host::check_free_on`](ringbeat_core::node::floating::Host::check_free_on).
    ///
    /// # Errors
    /// As above.
    pub fn check_free_on(&self, address: IpAddr, interface: &str) -> Result<(), String> {
        self.check_free_of(scope::plain(address), |it| competes(it, address, interface))
    }

    /// Whether the host has the address as its own on a loopback or dummy interface.
    pub fn is_on_loopback(&self, address: IpAddr) -> bool {
        self.check_free_of(address, |it| it.is_local).is_err()
    }

    fn check_free_of(&self, address: IpAddr, counts: impl Fn(&Interface) -> bool) -> Result<(), String> {
        let interfaces = self.0.load();
        let own =
            interfaces.unmarked.range((address, 0)..=(address, u32::MAX)).filter(|it| !self.is_adopted(it));
        match own.filter_map(|(_, ifindex)| interfaces.by_index(*ifindex)).find(|it| counts(it)) {
            Some(Interface { name, .. }) => {
                Err(format!("address conflict: {address} is this node's own address on {name}"))
            }
            None => Ok(()),
        }
    }

    /// Whether an interface of this host has this MAC address.
    pub fn has_mac(&self, mac: [u8; 6]) -> bool {
        self.0.load().all.iter().any(|interface| interface.mac == Some(mac))
    }

    /// The interface of a floating IP: the configured one, or else the one in its network.
    ///
    /// # Errors
    /// None is configured, and none is in its network.
    pub fn choose(&self, configured: Option<&str>, address: IpAddr) -> Result<String, String> {
        match configured.filter(|name| !name.is_empty()) {
            Some(name) => Ok(name.to_owned()),
            None => self.0.load().for_address(scope::plain(address)).map(str::to_owned),
        }
    }
}

/// Whether an address on `holder` is the same one as that of a resource on the interface with this name.
fn competes(holder: &Interface, address: IpAddr, interface: &str) -> bool {
    let is_apart = if holder.is_local {
        interface != "lo"
    } else {
        scope::plain(address) != address && !interface.is_empty()
    };
    holder.name == interface || !is_apart
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_interface_is_read() {
        let interfaces = Interfaces::read().expect("netlink");
        let (lo, network) = interfaces.holders([127, 0, 0, 7].into()).next().expect("a holder");
        assert!(lo.name == "lo" && lo.is_local && !lo.is_ethernet && lo.mtu >= 1500, "{lo:?}");
        assert_eq!(network.prefix_len(), 8);
    }

    #[test]
    fn a_floating_ip_goes_to_the_smallest_network_around_it() {
        let interface =
            |ifindex, name: &str| Interface { ifindex, name: name.to_owned(), ..Interface::default() };
        let dummy = Interface { is_local: true, ..interface(4, "dummy0") };
        let addresses = [("10.0.0.1/8", 2), ("10.1.0.1/16", 3), ("10.1.2.1/24", 4), ("192.0.2.9/24", 2)];
        let interfaces = Interfaces {
            all: vec![interface(2, "wide"), interface(3, "narrow"), dummy],
            addresses: addresses.map(|(net, ifindex)| (net.parse().expect("a network"), ifindex)).to_vec(),
            ..Interfaces::default()
        };
        assert_eq!(interfaces.for_address([10, 1, 2, 9].into()), Ok("narrow"));
        assert_eq!(interfaces.for_address([10, 2, 0, 9].into()), Ok("wide"));
        assert!(
            interfaces.for_address([192, 0, 2, 9].into()).is_err(),
            "a leftover of itself proves nothing"
        );
    }
}
