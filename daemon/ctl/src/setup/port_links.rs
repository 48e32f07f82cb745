//! Gives links on ports without an address their network, and writes their `ports`. Pure.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use ringbeat_config::Port;
use toml_edit::{Array, InlineTable};

use super::addresses::NodeAddress;
use super::links::PlannedLink;
use super::survey::NodeFacts;
use super::wiring::WiredLink;

/// 198.18.0.0/15 has so many networks of 256 addresses. It is reserved for test networks (RFC 2544), so no site routes it.
const NETWORKS: u32 = 512;
const FIRST_NETWORK: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);

/// One port of a planned link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlannedPort {
    pub(super) interface: String,
    /// In a mesh, the address at the other end.
    pub(super) peer: Option<IpAddr>,
}

impl PlannedPort {
    pub(super) fn on_link(&self, link: u8) -> Port {
        Port { link, interface: self.interface.clone(), peer: self.peer }
    }
}

/// Each link gets a network that no node uses and that is not `taken`, and each node the address with its id.
pub(super) fn plan(
    cluster: &str,
    nodes: &[NodeFacts],
    ids: &[u8],
    wired: &[WiredLink],
    taken: &[IpNet],
) -> Vec<PlannedLink> {
    let in_use: Vec<IpNet> = nodes
        .iter()
        .flat_map(|node| &node.addresses)
        .map(|address| address.cidr)
        .chain(taken.iter().copied())
        .collect();
    // Clusters that share a switch need different networks. FNV-1a is the same in every release.
    let start: u32 = ringbeat_common::fnv::digest_32(cluster.as_bytes()) % NETWORKS;
    let bases = (0..NETWORKS).map(|step| FIRST_NETWORK.to_bits() + (start + step) % NETWORKS * 256);
    let address =
        |base: u32, host: u8| IpNet::new_assert(Ipv4Addr::from_bits(base + u32::from(host)).into(), 24);
    let is_free = |base: &u32| {
        let network: IpNet = address(*base, 0);
        !in_use.iter().any(|used| used.trunc().contains(&network) || network.contains(&used.addr()))
    };
    let plan_link = |(link, base): (&WiredLink, u32)| {
        let own = |(ports, id): (&Vec<(String, Option<usize>)>, &u8)| {
            let names: Vec<&str> = ports.iter().map(|(name, _)| name.as_str()).collect();
            (!names.is_empty()).then(|| NodeAddress::on_ports(&names, address(base, *id)))
        };
        let port = |(name, peer): &(String, Option<usize>)| PlannedPort {
            interface: name.clone(),
            peer: peer.map(|peer| address(base, ids[peer]).addr()),
        };
        PlannedLink {
            udp_ports: None,
            addresses: link.ports.iter().zip(ids).map(own).collect(),
            ports: link.ports.iter().map(|ports| ports.iter().map(port).collect()).collect(),
            shape: Some(link.shape()),
        }
    };
    wired.iter().zip(bases.filter(is_free)).map(plan_link).collect()
}

/// The value of a node's `ports`.
pub(super) fn toml_value(ports: &[Port]) -> Array {
    let entry = |port: &Port| {
        let mut entry = InlineTable::new();
        entry.insert("link", i64::from(port.link).into());
        entry.insert("interface", port.interface.as_str().into());
        if let Some(peer) = port.peer {
            entry.insert("peer", peer.to_string().into());
        }
        entry
    };
    ports.iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_differ_between_links_and_clusters_and_avoid_those_in_use() {
        let cable =
            WiredLink { ports: vec![vec![("a".to_owned(), None)], vec![], vec![("b".to_owned(), None)]] };
        let networks = |cluster: &str, taken: &[IpNet]| {
            let links = plan(cluster, &[], &[1, 2, 7], &[cable.clone(), cable.clone()], taken);
            assert!(
                links[0].addresses[1].is_none()
                    && links[0].addresses[2].as_ref().unwrap().ip().to_string().ends_with(".7")
            );
            links.iter().map(|link| link.network().unwrap()).collect::<Vec<_>>()
        };
        let web = networks("web", &[]);
        assert!(web[0] != web[1] && !web.contains(&networks("db", &[])[0]));
        assert_eq!(networks("web", &web[..1])[0], web[1]);
    }
}
