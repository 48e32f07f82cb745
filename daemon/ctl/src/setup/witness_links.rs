//! Puts the witness of a new cluster on the links that were chosen for the servers. Pure.

use ringbeat_common::limits::LINKS_MAX;
use ringbeat_config::{PORT_BASE, RING_PORT_BASE};

use super::addresses::NodeAddress;
use super::error::{ErrorKind, SetupError};
use super::instance::user_of;
use super::links::PlannedLink;
use super::survey::NodeFacts;

/// Adds the witness to each link in whose network it has an address. Without any, it joins the servers' main network through a router.
pub(super) fn attach(links: &mut [PlannedLink], witness: &NodeFacts) -> Result<(), SetupError> {
    let usable = || witness.addresses.iter().filter(|address| address.is_up && !address.is_on_host_bridge());
    for link in links.iter_mut() {
        let network = link.network().filter(|_| !link.has_ports());
        let address = network.and_then(|network| usable().find(|address| network.contains(&address.ip())));
        link.addresses.push(address.cloned());
    }
    if links.iter().any(|link| link.addresses.last().is_some_and(Option::is_some)) {
        return Ok(());
    }

    let mut routable: Vec<&mut PlannedLink> = links.iter_mut().filter(|link| !link.has_ports()).collect();
    routable.sort_by_key(|link| link.is_dedicated());
    for link in routable {
        let is_ipv4: Option<bool> =
            link.addresses.iter().flatten().next().map(|address| address.ip().is_ipv4());
        let fitting = usable().filter(|address| Some(address.ip().is_ipv4()) == is_ipv4);
        if let Some(address) =
            fitting.min_by_key(|address: &&NodeAddress| (!address.has_host_name, !address.has_default_route))
        {
            link.addresses.pop();
            link.addresses.push(Some(address.clone()));
            return Ok(());
        }
    }
    Err(SetupError::new(
        ErrorKind::Links,
        format!("{}: the witness can reach the servers on none of the links", witness.name),
        "add --link for a network of the servers that the witness can reach",
    ))
}

/// Gives a link other UDP ports if another cluster has the default ones on the witness, which is the last node of each link.
pub(super) fn avoid_used_ports(links: &mut [PlannedLink], witness: &NodeFacts) {
    // The first eight are in the packaged firewalld service. The default ports stay free for further links.
    let is_default = |port: &u16| {
        [PORT_BASE, RING_PORT_BASE].iter().any(|base| (*base..base + LINKS_MAX as u16).contains(port))
    };
    let mut spare = (PORT_BASE..).filter(|port| !is_default(port));
    for (id, link) in (0..).zip(links) {
        let Some(Some(address)) = link.addresses.last() else { continue };
        let address = address.ip();
        while user_of(&witness.other_clusters, address, &link.udp_ports_as(id)).is_some() {
            link.udp_ports = spare.next().zip(spare.next()).map(Into::into);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_config::Config;

    use super::*;

    fn address(cidr: &str, has_default_route: bool) -> NodeAddress {
        NodeAddress { has_default_route, ..NodeAddress::on_ports(&["eth0"], cidr.parse().unwrap()) }
    }

    /// A cable and a LAN, with the witness attached.
    fn links_with(witness: &NodeFacts) -> Result<Vec<PlannedLink>, SetupError> {
        let link = |network: u8| PlannedLink {
            addresses: (1..=2)
                .map(|host| Some(address(&format!("10.0.{network}.{host}/24"), network == 1)))
                .collect(),
            ..PlannedLink::default()
        };
        let mut links = vec![link(0), link(1)];
        attach(&mut links, witness)?;
        avoid_used_ports(&mut links, witness);
        Ok(links)
    }

    fn witness_at(cidr: &str) -> NodeFacts {
        NodeFacts { addresses: vec![address(cidr, true)], ..NodeFacts::default() }
    }

    #[test]
    fn a_witness_joins_the_lan_directly_or_through_a_router() {
        for (cidr, has_network) in [("10.0.1.3/24", true), ("192.0.2.9/24", false)] {
            let links = links_with(&witness_at(cidr)).unwrap();
            assert_eq!([links[0].addresses[2].is_some(), links[1].addresses[2].is_some()], [false, true]);
            assert_eq!([links[0].network().is_some(), links[1].network().is_some()], [true, has_network]);
        }
        assert!(links_with(&witness_at("fd00::9/64")).is_err());
    }

    #[test]
    fn the_ports_of_another_cluster_are_avoided() {
        let text =
            "[cluster]\nname = 'a'\n[[link]]\nid = 1\n[[node]]\nid = 1\nname = 'w'\naddresses = ['10.0.1.3']";
        let other_clusters = vec![Config::parse(text, "test", Some("w")).unwrap()];
        let links = links_with(&NodeFacts { other_clusters, ..witness_at("10.0.1.3/24") }).unwrap();
        assert_eq!([links[0].udp_ports, links[1].udp_ports], [None, Some([5413, 5414])]);
    }
}
