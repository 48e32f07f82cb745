//! Chooses the heartbeat links from the addresses of all nodes. Pure.
//!
//! An interface carries at most one link, because a second subnet on the same cable adds no redundancy.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_common::limits::LINKS_MAX;

use super::addresses::NodeAddress;
use super::error::{ErrorKind, SetupError};
use super::options::LinkSelector;
use super::survey::{ExistingConfig, NodeFacts};

/// One address for each node, in the order of the nodes.
#[derive(Clone, Debug)]
pub(super) struct PlannedLink(pub(super) Vec<NodeAddress>);

impl PlannedLink {
    /// The subnet, if all nodes are in the same one.
    pub(super) fn network(&self) -> Option<IpNet> {
        let subnet = self.0.first()?.subnet()?;
        self.0.iter().all(|address| address.subnet() == Some(subnet)).then_some(subnet)
    }

    /// The interface, if it has the same name on all nodes.
    pub(super) fn interface(&self) -> Option<&str> {
        let name = &self.0.first()?.interface;
        self.0.iter().all(|address| address.interface == *name).then_some(name)
    }

    fn is_dedicated(&self) -> bool {
        !self.0.iter().any(|address| address.has_default_route || address.has_host_name)
    }

    fn shares_interface(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).any(|(one, other)| one.interface == other.interface)
    }
}

impl LinkSelector {
    fn matches(&self, address: &NodeAddress) -> bool {
        match self {
            Self::Network(network) => network.contains(&address.ip()),
            Self::Interface(name) => address.interface == *name,
        }
    }
}

/// The links for these `--link` values, or for all shared subnets if there are none.
pub(super) fn choose(
    nodes: &[NodeFacts],
    selectors: &[LinkSelector],
) -> Result<Vec<PlannedLink>, SetupError> {
    if let Some(links) = configured(nodes).filter(|links| satisfies(links, selectors)) {
        return Ok(links);
    }
    if selectors.is_empty() {
        return discover(nodes);
    }
    let mut links: Vec<PlannedLink> = Vec::new();
    for selector in selectors {
        let link = select(nodes, selector)?;
        if let Some(other) = links.iter().position(|other| other.shares_interface(&link)) {
            let message = format!("--link {} and --link {selector} use the same interface", selectors[other]);
            return Err(SetupError::new(ErrorKind::Links, message, "give each link its own interface"));
        }
        links.push(link);
    }
    Ok(links)
}

/// The links of an earlier run. Reusing them keeps floating IPs and networks added since out of the plan.
fn configured(nodes: &[NodeFacts]) -> Option<Vec<PlannedLink>> {
    let table = nodes.iter().find_map(|node| match &node.config {
        ExistingConfig::Parsed(table) => Some(table),
        _ => None,
    })?;
    let entries = table.get("node")?.as_array()?;
    let address = |node: &NodeFacts, link: usize| {
        let entry =
            entries.iter().find(|it| it.get("name").and_then(toml::Value::as_str) == Some(&node.name))?;
        let ip: IpAddr = entry.get("addresses")?.get(link)?.as_str()?.parse().ok()?;
        node.addresses.iter().find(|address| address.ip() == ip).cloned()
    };
    let link = |link| nodes.iter().map(|node| address(node, link)).collect::<Option<_>>().map(PlannedLink);
    let count = table.get("link")?.as_array()?.len();
    (1..=LINKS_MAX).contains(&count).then(|| (0..count).map(link).collect())?
}

fn satisfies(links: &[PlannedLink], selectors: &[LinkSelector]) -> bool {
    let matches =
        |(link, selector): (&PlannedLink, &LinkSelector)| link.0.iter().all(|it| selector.matches(it));
    selectors.is_empty() || links.len() == selectors.len() && links.iter().zip(selectors).all(matches)
}

fn discover(nodes: &[NodeFacts]) -> Result<Vec<PlannedLink>, SetupError> {
    let candidates = candidates(nodes, |address| address.is_up && !address.is_on_host_bridge(), "")?;
    let mut links: Vec<PlannedLink> = Vec::new();
    for link in shared_subnets(&candidates) {
        if !links.iter().any(|other| other.shares_interface(&link)) {
            links.push(link);
        }
    }
    links.sort_by_key(|link| !link.is_dedicated());
    links.truncate(LINKS_MAX);
    if links.is_empty() {
        links.push(routed(&candidates)?);
    }
    Ok(links)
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
        members.map(Option::<&NodeAddress>::cloned).collect::<Option<_>>().map(PlannedLink)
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
    link(true).or_else(|| link(false)).map(PlannedLink).ok_or_else(|| {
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
        let links = choose(&nodes, &selectors).map_err(|error| error.to_string())?;
        let ips =
            |link: &PlannedLink| link.0.iter().map(|it| it.ip().to_string()).collect::<Vec<_>>().join(" ");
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
