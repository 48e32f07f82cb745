//! The nodes of ha.cf with their addresses. The file says which interfaces carry heartbeats, but rarely whose address is which.

use std::net::IpAddr;

use super::ha_cf::{Medium, Settings};
use crate::draft::{Findings, NODES_MAX};
use crate::error::{ImportError, Location};
use crate::facts::{ClusterFacts, NamedNode, is_host_name, is_same_host};

const NODE_HELP: &str = "give each node with --node NAME=ADDRESS[,ADDRESS...], one address for each link";

pub(super) fn find(
    settings: &Settings<'_>,
    facts: &ClusterFacts,
    at: &Location,
    findings: &mut Findings,
) -> Result<Vec<NamedNode>, ImportError> {
    let mut nodes = facts.nodes.clone();
    for (name, at) in &settings.nodes {
        if !is_host_name(name) {
            return Err(at.invalid(format!("{name:?} is not a host name"), "write the output of `uname -n`"));
        } else if nodes.iter().any(|node| is_same_host(&node.name, name)) {
            continue;
        } else if !facts.nodes.is_empty() {
            return Err(at.invalid(format!("no --node is given for {name}"), NODE_HELP));
        } else if nodes.len() == NODES_MAX {
            return Err(at.error(
                "import.too_large",
                format!("there are more than {NODES_MAX} nodes"),
                "remove some",
            ));
        }
        nodes.push(NamedNode::new(name, None));
    }
    if nodes.is_empty() {
        return Err(at.invalid("there is no `node` directive", NODE_HELP));
    }
    let links = nodes.iter().map(|node| node.addresses.len()).max().unwrap_or(0);
    let own = nodes.iter().position(|node| facts.is_this_host(&node.name)).filter(|_| nodes.len() == 2);
    for (index, medium) in settings.media.iter().enumerate() {
        let key = format!("{} {}", medium.keyword, medium.interface);
        match own.zip(pair_on(medium, facts)) {
            _ if index < links => {
                findings.unneeded(&medium.at, &key, "the links use the addresses of --node")
            }
            Some((own, (local, peer))) if links == 0 => {
                nodes[own].addresses.push(local.to_string());
                nodes[1 - own].addresses.push(peer);
            }
            _ => {
                let text = format!(
                    "the nodes' addresses on this interface are unknown, and a node without any is found by its \
                     host name; {NODE_HELP}"
                );
                findings.note(&medium.at, &key, text);
            }
        }
    }
    Ok(nodes)
}

/// This host's address on the medium, and the one `ucast` address that is not this host's.
fn pair_on(medium: &Medium, facts: &ClusterFacts) -> Option<(IpAddr, String)> {
    let is_local = |peer: &str| peer.parse().is_ok_and(|address| facts.is_local(address));
    let mut peers = medium.peers.iter().filter(|peer| !is_local(peer));
    let peer = peers.next().filter(|_| peers.next().is_none())?;
    let is_ipv6 = peer.contains(':');
    let local = facts.networks_on(&medium.interface).find(|network| network.addr().is_ipv6() == is_ipv6)?;
    Some((local.addr(), peer.clone()))
}
