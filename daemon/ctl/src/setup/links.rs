//! Chooses the heartbeat links from the addresses of all nodes. Pure.
//!
//! An interface carries at most one link, because a second subnet on the same cable adds no redundancy.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::LINKS_MAX;
use ringbeat_config::{Config, PORT_BASE, Port, RING_PORT_BASE};

use super::addresses::NodeAddress;
use super::error::{ErrorKind, SetupError};
use super::options::LinkSelector;
use super::port_links::PlannedPort;
use super::survey::NodeFacts;

/// A link, with its nodes in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct PlannedLink {
    /// None for a node that is not on it.
    pub(super) addresses: Vec<Option<NodeAddress>>,
    /// The ports on which the daemons configure those addresses. Empty if the hosts have them already.
    pub(super) ports: Vec<Vec<PlannedPort>>,
    /// What the wire has shown, in words.
    pub(super) shape: Option<&'static str>,
    /// Of heartbeats and the ring, if they are not the default ones.
    pub(super) udp_ports: Option<[u16; 2]>,
}

impl PlannedLink {
    fn of_all(addresses: Vec<NodeAddress>) -> Self {
        Self { addresses: addresses.into_iter().map(Some).collect(), ..Self::default() }
    }

    /// The link at `index` as the file describes it. None if it has a host name.
    pub(super) fn of_config(config: &Config, index: usize) -> Option<Self> {
        let (link, mut planned) = (&config.links()[index], Self::default());
        for node in config.nodes() {
            let ports = node.ports().iter().filter(|port| port.link == link.id());
            let names: Vec<&str> = ports.clone().map(|port| port.interface.as_str()).collect();
            let names: Vec<&str> =
                if names.is_empty() { link.interface().into_iter().collect() } else { names };
            let address = |ip: IpAddr| {
                let cidr = link.network().and_then(|network| IpNet::new(ip, network.prefix_len()).ok());
                NodeAddress::on_ports(&names, cidr.unwrap_or(ip.into()))
            };
            planned.addresses.push(if node.is_on(index) {
                Some(address(node.address_on(index).ip()?))
            } else {
                None
            });
            planned.ports.push(
                ports
                    .map(|port| PlannedPort { interface: port.interface.clone(), peer: port.peer })
                    .collect(),
            );
        }
        Some(planned)
    }

    /// The UDP ports of heartbeats and the ring, if the link gets this id.
    pub(super) fn udp_ports_as(&self, id: u8) -> [u16; 2] {
        self.udp_ports.unwrap_or([PORT_BASE, RING_PORT_BASE].map(|base| base + u16::from(id)))
    }

    fn members(&self) -> impl Iterator<Item = &NodeAddress> {
        self.addresses.iter().flatten()
    }

    pub(super) fn has_ports(&self) -> bool {
        self.ports.iter().any(|ports| !ports.is_empty())
    }

    fn has_all_nodes(&self) -> bool {
        self.addresses.iter().all(Option::is_some)
    }

    /// The `ports` of the node at a position, if the link gets this id.
    pub(super) fn ports_of(&self, position: usize, id: u8) -> impl Iterator<Item = Port> {
        self.ports.get(position).into_iter().flatten().map(move |port| port.on_link(id))
    }

    /// The subnet, if all its nodes are in the same one.
    pub(super) fn network(&self) -> Option<IpNet> {
        let subnet = self.members().next()?.subnet()?;
        self.members().all(|address| address.subnet() == Some(subnet)).then_some(subnet)
    }

    /// The interface, if it has the same name on all its nodes. `ports` has the names of a link with those.
    pub(super) fn interface(&self) -> Option<&str> {
        let name = &self.members().next()?.interface;
        (!self.has_ports() && self.members().all(|address| address.interface == *name)).then_some(name)
    }

    pub(super) fn is_dedicated(&self) -> bool {
        !self.members().any(|address| address.has_default_route || address.has_host_name)
    }

    fn shares_interface(&self, other: &Self) -> bool {
        let pairs = self.addresses.iter().zip(&other.addresses);
        pairs
            .filter_map(|(one, other)| one.as_ref().zip(other.as_ref()))
            .any(|(one, other)| one.interface == other.interface)
    }
}

impl LinkSelector {
    fn matches(&self, address: &NodeAddress) -> bool {
        match self {
            Self::Network(network) => network.contains(&address.ip()),
            Self::Interface(name) => address.interface.split(',').any(|port| port == name),
        }
    }
}

/// The links for these `--link` values; without any, the `wired` ones and all shared subnets.
pub(super) fn choose(
    nodes: &[NodeFacts],
    selectors: &[LinkSelector],
    wired: Vec<PlannedLink>,
) -> Result<Vec<PlannedLink>, SetupError> {
    if selectors.is_empty() {
        return discover(nodes, wired);
    }
    select_each(selectors, &wired, |selector| select(nodes, selector))
}

/// The same beside the links of a running cluster, whose interfaces `nodes` lack. These links need not have all nodes.
pub(super) fn choose_further(
    nodes: &[NodeFacts],
    selectors: &[LinkSelector],
    wired: Vec<PlannedLink>,
) -> Result<Vec<PlannedLink>, SetupError> {
    if selectors.is_empty() {
        // A subnet may carry storage traffic, and attaching XDP can reset its NIC.
        return Ok(wired);
    }
    select_each(selectors, &wired, |selector| {
        let partial = || partial_subnets(nodes, |address| selector.matches(address)).into_iter().next();
        select(nodes, selector).or_else(|error| partial().ok_or(error))
    })
}

fn select_each(
    selectors: &[LinkSelector],
    wired: &[PlannedLink],
    select: impl Fn(&LinkSelector) -> Result<PlannedLink, SetupError>,
) -> Result<Vec<PlannedLink>, SetupError> {
    let mut links: Vec<(&LinkSelector, PlannedLink)> = Vec::new();
    for selector in selectors {
        let on_ports: Vec<&PlannedLink> =
            wired.iter().filter(|link| link.members().any(|address| selector.matches(address))).collect();
        // The selectors of a mesh, or of crossed cables, lead to the same links.
        for link in &on_ports {
            if links.iter().all(|(_, known)| known.network() != link.network()) {
                links.push((selector, (*link).clone()));
            }
        }
        if !on_ports.is_empty() {
            continue;
        }
        let link: PlannedLink = select(selector)?;
        if let Some((other, _)) = links.iter().find(|(_, other)| other.shares_interface(&link)) {
            let message = format!("--link {other} and --link {selector} use the same interface");
            return Err(SetupError::new(ErrorKind::Links, message, "give each link its own interface"));
        }
        links.push((selector, link));
    }
    Ok(links.into_iter().map(|(_, link)| link).collect())
}

/// The links of an earlier run, if they fit the selectors. Reusing them keeps floating IPs and networks added since out of the plan.
pub(super) fn configured(nodes: &[NodeFacts], selectors: &[LinkSelector]) -> Option<Vec<PlannedLink>> {
    let config: Config = nodes.iter().find_map(|node| node.config.for_host(&node.name))?;
    let positions: Vec<usize> = nodes
        .iter()
        .map(|node| config.nodes().iter().position(|known| known.name() == node.name))
        .collect::<Option<_>>()?;
    let link = |index: usize| {
        let written: PlannedLink = PlannedLink::of_config(&config, index)?;
        let mut link = PlannedLink::default();
        for (node, &position) in nodes.iter().zip(&positions) {
            // The address of a port is there only while the daemon runs.
            link.addresses.push(match &written.addresses[position] {
                Some(address) if written.ports[position].is_empty() => {
                    Some(node.addresses.iter().find(|own| own.ip() == address.ip())?.clone())
                }
                other => other.clone(),
            });
            link.ports.push(written.ports[position].clone());
        }
        Some(link)
    };
    (0..config.links().len())
        .map(link)
        .collect::<Option<Vec<PlannedLink>>>()
        .filter(|links| satisfies(links, selectors))
}

fn satisfies(links: &[PlannedLink], selectors: &[LinkSelector]) -> bool {
    let is_on_ports = |selector: &&LinkSelector| {
        links.iter().any(|link| link.has_ports() && link.members().any(|address| selector.matches(address)))
    };
    let others: Vec<&LinkSelector> = selectors.iter().filter(|selector| !is_on_ports(selector)).collect();
    let addressed: Vec<&PlannedLink> = links.iter().filter(|link| !link.has_ports()).collect();
    let matches = |(link, selector): (&&PlannedLink, &&LinkSelector)| {
        link.members().all(|address| selector.matches(address))
    };
    selectors.is_empty() || addressed.len() == others.len() && addressed.iter().zip(&others).all(matches)
}

fn discover(nodes: &[NodeFacts], wired: Vec<PlannedLink>) -> Result<Vec<PlannedLink>, SetupError> {
    let is_connected: bool = wired.iter().any(PlannedLink::has_all_nodes);
    let candidates = match candidates(nodes, |address| address.is_up && !address.is_on_host_bridge(), "") {
        Err(_) if is_connected => Vec::new(),
        found => found?,
    };
    let mut links: Vec<PlannedLink> = wired;
    for link in shared_subnets(&candidates) {
        if !links.iter().any(|other| other.shares_interface(&link)) {
            links.push(link);
        }
    }
    if !links.iter().any(PlannedLink::has_all_nodes) {
        links.push(routed(&candidates)?);
    }
    if links.len() > LINKS_MAX {
        links.sort_by_key(|link| (!link.has_all_nodes(), !link.is_dedicated()));
        links.truncate(LINKS_MAX);
    }
    links.sort_by_key(|link| !link.is_dedicated());
    Ok(links)
}

/// One link for each subnet in which two or more nodes have an address of their own.
fn partial_subnets(nodes: &[NodeFacts], is_wanted: impl Fn(&NodeAddress) -> bool) -> Vec<PlannedLink> {
    let is_unique = |address: &NodeAddress| {
        nodes.iter().filter(|node| node.addresses.iter().any(|own| own.ip() == address.ip())).count() == 1
    };
    let usable = |node: &'_ NodeFacts| {
        node.addresses.iter().filter(|address| is_wanted(address) && is_unique(address)).cloned().collect()
    };
    let candidates: Vec<Vec<NodeAddress>> = nodes.iter().map(usable).collect();
    let mut links: Vec<PlannedLink> = Vec::new();
    for subnet in candidates.iter().flatten().filter_map(NodeAddress::subnet) {
        let addresses = candidates
            .iter()
            .map(|node| node.iter().find(|address| address.subnet() == Some(subnet)).cloned());
        let link = PlannedLink { addresses: addresses.collect(), ..PlannedLink::default() };
        if link.members().count() >= 2 && links.iter().all(|known| known.network() != Some(subnet)) {
            links.push(link);
        }
    }
    links
}

fn select(nodes: &[NodeFacts], selector: &LinkSelector) -> Result<PlannedLink, SetupError> {
    let candidates =
        candidates(nodes, |address| selector.matches(address), &format!(" for --link {selector}"))?;
    shared_subnets(&candidates).into_iter().next().map_or_else(|| routed(&candidates), Ok)
}

/// For each node, the wanted addresses that no other node has. Fails for a node that has none.
fn candidates<'n>(
    nodes: &'n [NodeFacts],
    is_wanted: impl Fn(&NodeAddress) -> bool,
    purpose: &str,
) -> Result<Vec<Vec<&'n NodeAddress>>, SetupError> {
    let owners =
        |ip: IpAddr| nodes.iter().filter(|node| node.addresses.iter().any(|it| it.ip() == ip)).count();
    SetupError::collect(nodes.iter().map(|node| {
        let found: Vec<_> =
            node.addresses.iter().filter(|it| is_wanted(it) && owners(it.ip()) == 1).collect();
        if !found.is_empty() {
            return Ok(found);
        }
        let listing = node.addresses.iter().map(|address| {
            let shared = if owners(address.ip()) > 1 { " (also on another node)" } else { "" };
            let down = if address.is_up { "" } else { " (down)" };
            format!("{} {}{shared}{down}\n", address.interface, address.cidr)
        });
        let message = format!("{}: no usable address{purpose}", node.name);
        let help = "give each node its own address on that network, or choose another one with --link";
        Err(SetupError::new(ErrorKind::Links, message, help).quoting(&listing.collect::<String>()))
    }))
}

/// One link for each subnet in which all nodes have an address, IPv4 first.
fn shared_subnets(candidates: &[Vec<&NodeAddress>]) -> Vec<PlannedLink> {
    let link = |subnet: IpNet| {
        let members =
            candidates.iter().map(|node| node.iter().copied().find(|it| it.subnet() == Some(subnet)));
        members.map(Option::<&NodeAddress>::cloned).collect::<Option<_>>().map(PlannedLink::of_all)
    };
    candidates.first().into_iter().flatten().filter_map(|address| link(address.subnet()?)).collect()
}

/// One link of each node's primary address: that of its host name, else the one on its default route.
fn routed(candidates: &[Vec<&NodeAddress>]) -> Result<PlannedLink, SetupError> {
    let primary = |node: &[&NodeAddress], is_ipv4: bool| {
        let family = node.iter().copied().filter(|address| address.ip().is_ipv4() == is_ipv4);
        family.min_by_key(|address| (!address.has_host_name, !address.has_default_route)).cloned()
    };
    let link = |is_ipv4| candidates.iter().map(|node| primary(node, is_ipv4)).collect::<Option<_>>();
    link(true).or_else(|| link(false)).map(PlannedLink::of_all).ok_or_else(|| {
        let message = "some nodes have only IPv4 addresses and others only IPv6 addresses";
        SetupError::new(ErrorKind::Links, message, "give all nodes an address of the same family")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node is a list of `interface=address/prefix`. eth0 has the default route.
    fn chosen(nodes: &[&str], selectors: &[&str]) -> Result<Vec<String>, String> {
        let address = |word: &str| {
            let (interface, cidr) = word.split_once('=').unwrap();
            NodeAddress {
                interface: interface.to_owned(),
                cidr: cidr.parse().unwrap(),
                is_up: true,
                has_default_route: interface == "eth0",
                has_host_name: false,
            }
        };
        let node = |(id, words): (u8, &&str)| NodeFacts {
            name: format!("n{id}"),
            addresses: words.split(' ').map(address).collect(),
            ..NodeFacts::default()
        };
        let nodes: Vec<_> = (1..).zip(nodes).map(node).collect();
        let selectors: Vec<_> = selectors.iter().map(|text| text.parse().unwrap()).collect();
        let links = choose(&nodes, &selectors, Vec::new()).map_err(|error| error.to_string())?;
        let ips =
            |link: &PlannedLink| link.members().map(|it| it.ip().to_string()).collect::<Vec<_>>().join(" ");
        Ok(links.iter().map(ips).collect())
    }

    const PAIR: [&str; 2] = [
        "eth0=10.0.0.1/24 eth1=10.1.0.1/24 nat=10.0.2.15/24 docker0=172.17.0.1/16 eth1=fd00::1/64",
        "eth0=10.0.0.2/24 ens4=10.1.0.2/24 nat=10.0.2.15/24 docker0=172.17.0.2/16 ens4=fd00::2/64",
    ];

    #[test]
    fn shared_subnets_are_used_once_per_interface_and_dedicated_ones_first() {
        assert_eq!(chosen(&PAIR, &[]).unwrap(), ["10.1.0.1 10.1.0.2", "10.0.0.1 10.0.0.2"]);
    }

    #[test]
    fn selectors_keep_their_order() {
        assert_eq!(chosen(&PAIR, &["eth0", "fd00::/64"]).unwrap(), ["10.0.0.1 10.0.0.2", "fd00::1 fd00::2"]);
    }

    #[test]
    fn a_selector_that_does_not_fit_names_the_node() {
        let error = |selectors: &[&str]| chosen(&PAIR, selectors).unwrap_err();
        assert!(error(&["eth1"]).starts_with("n2: no usable address for --link eth1\n"));
        assert!(error(&["nat"]).contains("nat 10.0.2.15/24 (also on another node)"));
        assert!(error(&["eth0", "10.0.0.0/24"]).contains("use the same interface"));
    }

    #[test]
    fn without_a_shared_subnet_the_primary_addresses_form_a_link() {
        let nodes = ["eth1=10.8.0.1/24 eth0=10.1.0.1/24", "eth0=10.2.0.1/32"];
        assert_eq!(chosen(&nodes, &[]).unwrap(), ["10.1.0.1 10.2.0.1"]);
        assert!(chosen(&["eth0=10.1.0.1/24", "eth0=fd00::2/64"], &[]).unwrap_err().contains("only IPv6"));
    }
}
