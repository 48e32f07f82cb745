//! Chooses a new node's address on each link. Pure.

use std::net::IpAddr;

use ringbeat_config::{Config, Link, Node};

use super::super::addresses::NodeAddress;
use super::super::error::{ErrorKind, SetupError};
use super::super::instance::user_of;
use super::super::survey::NodeFacts;
use super::edit::NodeEntry;
use super::new_ports;

const ABSENT: &str = ringbeat_config::NodeAddress::ABSENT;

/// The `addresses` of an entry: those that are `given`, or that the node was `listed` with, or that fit the links.
pub(super) fn choose(
    given: &[String],
    config: &Config,
    listed: Option<&Node>,
    machine: &NodeFacts,
    entry: &NodeEntry,
) -> Result<Vec<String>, SetupError> {
    let count: usize = config.links().len();
    let help: String = format!(
        "configure the address there, or give --address once for each link ({count}), with - for a link that the node is not on"
    );
    let fault = |what: String| SetupError::new(ErrorKind::Links, format!("{}: {what}", machine.name), &help);
    if !given.is_empty() {
        let wrong_count = || fault(format!("{} addresses were given", given.len()));
        return (given.len() == count).then(|| given.to_vec()).ok_or_else(wrong_count);
    }
    let has_port = |link: &Link| entry.ports.iter().any(|port| port.link == link.id());
    let address = |(index, link): (usize, &Link)| match listed.map(|node| node.address_on(index)) {
        Some(address)
            if !has_port(link)
                && address.ip().is_some_and(|ip| machine.addresses.iter().all(|own| own.ip() != ip)) =>
        {
            Err(fault(format!("no interface has {address}, the node's address on link {}", link.id())))
        }
        Some(address) => Ok(address.to_string()),
        None if has_port(link) => new_ports::address_for(config, index, entry.id)
            .map(|address| address.to_string())
            .ok_or_else(|| fault(format!("the address with its id is not free on link {}", link.id()))),
        None => address_on(config, index, &candidates(config, link, machine), entry.witness)
            .map(|address| address.to_string())
            // A server that lacks a link is more likely a mistake, so it needs `--address -`.
            .or_else(|| entry.witness.then(|| ABSENT.to_owned()))
            .ok_or_else(|| fault(format!("no address fits link {}", link.id()))),
    };
    let mut addresses: Vec<String> =
        config.links().iter().enumerate().map(address).collect::<Result<_, _>>()?;

    // A witness often stands at a third site. Which link leads there is known only if the servers have no other.
    if addresses.iter().all(|address| address == ABSENT) {
        let mut routable =
            config.links().iter().enumerate().filter(|(_, link)| !has_daemon_ports(config, link));
        let (Some((index, link)), None) = (routable.next(), routable.next()) else {
            return Err(fault("the witness is in the network of no link".to_owned()));
        };
        let own: Vec<&NodeAddress> = candidates(config, link, machine);
        let fitting = own.iter().filter(|address| has_family_of_peers(config, index, address.ip()));
        let primary = fitting.min_by_key(|address| !address.has_default_route && !address.has_host_name);
        addresses[index] =
            primary.ok_or_else(|| fault(format!("no address fits link {}", link.id())))?.ip().to_string();
    }
    Ok(addresses)
}

/// The keys of `[[link]]` that do not hold for this entry, each with the link's id. Without them, each node goes by its address.
pub(super) fn unfit_link_keys(
    config: &Config,
    machine: &NodeFacts,
    entry: &NodeEntry,
) -> Vec<(u8, &'static str)> {
    let mut keys: Vec<(u8, &'static str)> = Vec::new();
    for (link, address) in config.links().iter().zip(&entry.addresses) {
        let own: Option<&NodeAddress> = machine.addresses.iter().find(|own| address.parse() == Ok(own.ip()));
        let Some(own) = own.filter(|_| !has_daemon_ports(config, link)) else { continue };
        if link.network().is_some_and(|network| !network.contains(&own.ip())) {
            keys.push((link.id(), "network"));
        }
        if link.interface().is_some_and(|name| name != own.interface) {
            keys.push((link.id(), "interface"));
        }
    }
    keys
}

fn has_daemon_ports(config: &Config, link: &Link) -> bool {
    config.nodes().iter().flat_map(Node::ports).any(|port| port.link == link.id())
}

fn has_family_of_peers(config: &Config, index: usize, address: IpAddr) -> bool {
    config
        .nodes()
        .iter()
        .filter_map(|node| node.address_on(index).ip())
        .all(|peer| peer.is_ipv4() == address.is_ipv4())
}

/// The machine's addresses, best first. Those on which another cluster has the link's UDP ports come last.
fn candidates<'m>(config: &Config, link: &Link, machine: &'m NodeFacts) -> Vec<&'m NodeAddress> {
    let is_floating =
        |address: &NodeAddress| config.services().iter().any(|service| service.address() == address.ip());
    let mut addresses: Vec<&NodeAddress> =
        machine.addresses.iter().filter(|address| !is_floating(address)).collect();
    // A further address of another cluster's server may be one of its floating IPs.
    if machine.other_clusters.iter().all(|other| other.own().witness()) {
        let ports: [u16; 2] = [link.port(), config.ring().port_on(link.id())];
        addresses.sort_by_key(|address| user_of(&machine.other_clusters, address.ip(), &ports).is_some());
    }
    addresses
}

/// An address for the link at `index`: in a subnet with another node, else in the link's network or on its interface.
fn address_on(config: &Config, index: usize, own: &[&NodeAddress], is_witness: bool) -> Option<IpAddr> {
    let link: &Link = &config.links()[index];
    let peers: Vec<IpAddr> = config.nodes().iter().filter_map(|node| node.address_on(index).ip()).collect();
    // The witness is other hardware, on which the same name means nothing.
    let interface: Option<&str> = link.interface().filter(|_| !is_witness);
    let mut fitting = own.iter().filter(|address| {
        interface.is_none_or(|name| name == address.interface)
            && link.network().is_none_or(|network| network.contains(&address.ip()))
            && has_family_of_peers(config, index, address.ip())
    });
    let near = fitting.clone().find(|address| peers.iter().any(|peer| address.cidr.contains(peer)));
    let is_specific: bool = link.network().is_some() || interface.is_some();
    let on_named_interface = || {
        own.iter().find(|address| {
            link.network().is_none()
                && link.interface() == Some(&address.interface)
                && has_family_of_peers(config, index, address.ip())
        })
    };
    near.or_else(|| fitting.next().filter(|_| is_specific))
        .or_else(on_named_interface)
        .map(|address| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAN: &str = "[cluster]\nname = 'a'\n[[link]]\nid = 0\ninterface = 'eth0'\nnetwork = '10.0.0.0/24'\n\
                       [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.0.0.1']\n";

    /// The address of a witness that has these on ens3, and the link's keys that have to go.
    fn witness(addresses: &[&str], other_clusters: Vec<Config>) -> (String, Vec<&'static str>) {
        let config = Config::parse(LAN, "test", Some("n1")).unwrap();
        let addresses =
            addresses.iter().map(|cidr| NodeAddress::on_ports(&["ens3"], cidr.parse().unwrap())).collect();
        let machine = NodeFacts { addresses, other_clusters, ..NodeFacts::default() };
        let mut entry = NodeEntry {
            id: 2,
            name: "w".to_owned(),
            addresses: Vec::new(),
            votes: 1,
            witness: true,
            ports: Vec::new(),
        };
        entry.addresses = choose(&[], &config, None, &machine, &entry).unwrap();
        (
            entry.addresses.concat(),
            unfit_link_keys(&config, &machine, &entry).into_iter().map(|(_, key)| key).collect(),
        )
    }

    #[test]
    fn a_witness_may_have_another_interface_and_network() {
        assert_eq!(
            witness(&["192.0.2.9/24", "10.0.0.9/24"], Vec::new()),
            ("10.0.0.9".to_owned(), vec!["interface"])
        );
        assert_eq!(
            witness(&["192.0.2.9/24"], Vec::new()),
            ("192.0.2.9".to_owned(), vec!["network", "interface"])
        );
    }

    #[test]
    fn a_shared_witness_takes_a_free_address_unless_that_may_float() {
        let other = |is_witness: bool| {
            let text = format!(
                "{LAN}[[node]]\nid = 2\nname = 'w'\naddresses = ['10.0.0.9']\nwitness = {is_witness}"
            );
            vec![Config::parse(&text, "test", Some("w")).unwrap()]
        };
        let both = ["10.0.0.9/24", "10.0.0.10/24"];
        assert_eq!(
            [witness(&both, other(true)).0, witness(&both, other(false)).0],
            ["10.0.0.10", "10.0.0.9"]
        );
    }
}
