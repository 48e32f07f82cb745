//! Which nodes are on which links, and the ports that the daemon configures for them.

use std::net::IpAddr;
use std::ops::Range;

use serde::Serialize;
use toml::Spanned;

use crate::error::ConfigError;
use crate::raw::{RawNode, RawPort};
use crate::validate::{Check, is_interface_name};
use crate::{Config, Link, LinkMode, Node, NodeAddress};

/// An interface that the daemon brings up and gives the node's address on a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Port {
    /// The id of the link.
    pub link: u8,
    /// The name of the interface.
    pub interface: String,
    /// In a mesh, the address of the node at the other end of the cable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<IpAddr>,
}

impl Config {
    /// The slots of the nodes that are not on the link with this index in [`Config::links`], a bit for each.
    pub fn absent_from(&self, link_index: usize) -> u64 {
        let absent = self.nodes().iter().filter(|node| !node.is_on(link_index));
        absent.fold(0, |slots, node| slots | 1 << node.slot())
    }
}

impl Node {
    /// Whether it has an address on the link with this index in [`Config::links`].
    pub fn is_on(&self, link_index: usize) -> bool {
        self.addresses.get(link_index).is_some_and(|address| *address != NodeAddress::Absent)
    }

    /// The interfaces that its daemon configures.
    pub fn ports(&self) -> &[Port] {
        &self.ports
    }
}

/// The `ports` of a node with these addresses.
pub(crate) fn ports(
    check: &Check<'_>,
    raw: &[RawPort],
    addresses: &[NodeAddress],
    links: &[(Link, Range<usize>)],
) -> Result<Vec<Port>, ConfigError> {
    let mut ports: Vec<Port> = Vec::new();
    for RawPort { link, interface, peer } in raw {
        let name: &String = interface.get_ref();
        let refuse = |span: Range<usize>, reason: String, help: &str| ConfigError::AtOdds {
            key: "node.ports",
            value: format!("{name:?}").into(),
            reason,
            help: help.to_owned(),
            at: check.place(span, "not usable for this port"),
        };
        let Some(index) = links.iter().position(|(known, _)| i128::from(known.id) == *link.get_ref()) else {
            return Err(refuse(
                link.span(),
                format!("there is no link {}", link.get_ref()),
                "give the id of a [[link]], or remove the port",
            ));
        };
        let (Link { id, network, interface: named, .. }, _) = &links[index];
        let (Some(network), Some(own)) = (network, addresses[index].ip()) else {
            let reason: String = format!("link {id} has no network, or this node has no IP address on it");
            return Err(refuse(
                link.span(),
                reason,
                "set `network` in the [[link]], and an address in `addresses`",
            ));
        };
        if !is_interface_name(name) {
            return Err(refuse(
                interface.span(),
                "that is no interface name".to_owned(),
                "use a name that `ip link` shows",
            ));
        }
        if named.as_ref().is_some_and(|named| named != name) {
            let reason: String = format!("link {id} names another interface");
            return Err(refuse(interface.span(), reason, "remove `interface` from the [[link]]"));
        }
        let read_peer = |text: &Spanned<String>| {
            let address =
                text.get_ref().parse().ok().filter(|peer: &IpAddr| network.contains(peer) && *peer != own);
            let reason: String = format!("its peer is no other address in {network}");
            address.ok_or_else(|| {
                refuse(text.span(), reason, "give the address of the node at the other end of the cable")
            })
        };
        let port =
            Port { link: *id, interface: name.clone(), peer: peer.as_ref().map(read_peer).transpose()? };
        if ports.iter().any(|other| other.interface == port.interface) {
            return Err(refuse(
                interface.span(),
                "it is listed twice".to_owned(),
                "give each link its own interface",
            ));
        }
        let is_mesh_pair =
            |other: &Port| other.peer.is_some() && port.peer.is_some() && other.peer != port.peer;
        if ports.iter().any(|other| other.link == port.link && !is_mesh_pair(other)) {
            let reason: String = format!("link {id} has another port");
            return Err(refuse(interface.span(), reason, "in a mesh, give each port its own `peer`"));
        }
        ports.push(port);
    }
    Ok(ports)
}

/// Refuses nodes that could never hear each other, because nodes do not relay heartbeats or ring messages.
pub(crate) fn check_paths(
    check: &Check<'_>,
    raw: &[RawNode],
    nodes: &[Node],
    links: &[Link],
    link_mode: LinkMode,
) -> Result<(), ConfigError> {
    let ring_link =
        (0..links.len()).min_by_key(|index| (std::cmp::Reverse(links[*index].priority), links[*index].id));
    for entry in raw {
        let Some(node) = nodes.iter().find(|node| node.name == *entry.name.get_ref()) else { continue };
        let refuse = |reason: String, help: &str| {
            let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
            Err(ConfigError::AtOdds {
                key: "node.addresses",
                value: format!("{addresses:?}").into(),
                reason,
                help: help.to_owned(),
                at: check.place(entry.addresses.span(), "too few links"),
            })
        };
        let shares_link =
            |other: &&Node| (0..links.len()).any(|index| node.is_on(index) && other.is_on(index));
        if !shares_link(&node) {
            return refuse(format!("{} is on no link", node.name), "give it an address on at least one link");
        }
        if let Some(other) = nodes.iter().find(|other| !shares_link(other) && shares_any(other, links.len()))
        {
            let reason: String = format!("{} and {} share no link", node.name, other.name);
            return refuse(reason, "put each pair of nodes on at least one common link");
        }
        if let Some(index) = ring_link.filter(|index| link_mode == LinkMode::None && !node.is_on(*index)) {
            let reason: String =
                format!("with ring.link_mode = \"none\" the ring uses only link {}", links[index].id);
            return refuse(
                reason,
                "give the highest priority to a link that has all nodes, or choose another link mode",
            );
        }
    }
    Ok(())
}

fn shares_any(node: &Node, links: usize) -> bool {
    (0..links).any(|index| node.is_on(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three nodes on two links. Each entry is a node's keys beside its id and name.
    fn parse(head: &str, nodes: [&str; 3]) -> Result<Config, String> {
        let mut text = format!(
            "[cluster]\nname = 't'\n{head}\n[[link]]\nid = 0\nnetwork = '10.0.0.0/24'\n[[link]]\nid = 3\nnetwork = '10.0.3.0/24'\n"
        );
        for (id, keys) in (1..).zip(nodes) {
            text += &format!("[[node]]\nid = {id}\nname = 'n{id}'\n{keys}\n");
        }
        Config::parse(&text, "t.toml", Some("n1")).map_err(|error| error.to_string())
    }

    const ONE: &str = "addresses = ['10.0.0.1', '10.0.3.1']";
    const TWO: &str = "addresses = ['10.0.0.2', '10.0.3.2']";
    const WITNESS: &str = "addresses = ['-', '10.0.3.3']";

    #[test]
    fn nodes_may_lack_links_as_long_as_each_pair_shares_one() {
        let config = parse("", [ONE, "addresses = ['-', '10.0.3.2']", WITNESS]).unwrap();
        assert_eq!([0, 1].map(|index| config.absent_from(index)), [0b110, 0]);
        for (head, second, wanted) in [
            ("", "addresses = ['10.0.0.2', '-']", "n2 and n3 share no link"),
            ("", "addresses = ['-', '-']", "n2 is on no link"),
            ("[ring]\nlink_mode = 'none'", TWO, "the ring uses only link 0"),
        ] {
            let error = parse(head, [ONE, second, WITNESS]).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }

    #[test]
    fn ports_need_a_link_with_a_network_and_in_a_mesh_a_peer() {
        let with = |ports: &str| parse("", [&format!("{ONE}\nports = [{ports}]"), TWO, WITNESS]);
        let mesh = "{ link = 3, interface = 'a', peer = '10.0.3.2' }, { link = 3, interface = 'b', peer = '10.0.3.3' }";
        assert_eq!(with(mesh).unwrap().own().ports()[1].peer, "10.0.3.3".parse().ok());
        for (ports, wanted) in [
            ("{ link = 1, interface = 'a' }", "there is no link 1"),
            ("{ link = 0, interface = 'a b' }", "no interface name"),
            ("{ link = 0, interface = 'a' }, { link = 3, interface = 'a' }", "listed twice"),
            ("{ link = 0, interface = 'a' }, { link = 0, interface = 'b' }", "link 0 has another port"),
            ("{ link = 0, interface = 'a', peer = '10.0.3.2' }", "no other address in 10.0.0.0/24"),
        ] {
            let error = with(ports).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
        let absent = format!("{WITNESS}\nports = [{{ link = 0, interface = 'a' }}]");
        assert!(parse("", [ONE, TWO, &absent]).unwrap_err().contains("no IP address"));
    }
}
