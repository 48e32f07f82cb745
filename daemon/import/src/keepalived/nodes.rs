//! Finds the cluster's nodes, and reads the configuration of each.

use std::net::IpAddr;

use super::model::{Instance, NodeConfig};
use super::{preprocess, reader, syntax};
use crate::draft::{Findings, NODES_MAX};
use crate::error::{ImportError, Location};
use crate::facts::{ClusterFacts, NamedNode, is_host_name, short_name};
use crate::imported::InputFile;

const NODE_HELP: &str = "give each node with --node NAME=ADDRESS, in the order of the files";

/// The nodes, and a configuration for each.
pub(super) fn read(
    files: &[InputFile],
    facts: &ClusterFacts,
    at: &Location,
    findings: &mut Findings,
) -> Result<(Vec<NamedNode>, Vec<NodeConfig>), ImportError> {
    let sources = sources(files, facts, findings)?;
    if sources.is_empty() || !facts.nodes.is_empty() && facts.nodes.len() < sources.len() {
        return Err(
            at.invalid(format!("there are {} files for {} nodes", files.len(), facts.nodes.len()), NODE_HELP)
        );
    }
    check_count(sources.len().max(facts.nodes.len()), at)?;
    let mut configs = Vec::new();
    for (file, id) in &sources {
        let statements = syntax::parse(preprocess::expand(file, id, findings)?.lines, findings)?;
        let config = reader::read(&statements, facts, findings)?;
        if config.instances.is_empty() {
            let help = "name the main keepalived.conf, and check the paths of its `include` lines";
            return Err(Location::of_file(&file.name).invalid("there is no vrrp_instance to convert", help));
        }
        configs.push(config);
    }
    let ids: Vec<&str> = sources.iter().map(|(_, id)| id.as_str()).collect();
    let mut nodes = if facts.nodes.is_empty() {
        guess(&configs, &ids, facts, at, findings)
    } else {
        given(&configs, facts)
    };
    check_count(nodes.len(), at)?;
    for (index, node) in nodes.iter_mut().enumerate().filter(|(_, node)| node.addresses.is_empty()) {
        node.addresses.extend(address_of(index, &configs).map(|address| address.to_string()));
    }
    list_peers(&configs, &nodes, findings);
    let assumed: Vec<NodeConfig> =
        nodes[configs.len()..].iter().map(|it| assume(it, &configs, findings)).collect();
    configs.extend(assumed);
    Ok((nodes, configs))
}

fn check_count(nodes: usize, at: &Location) -> Result<(), ImportError> {
    if nodes > NODES_MAX {
        return Err(at.error(
            "import.too_large",
            format!("there are more than {NODES_MAX} nodes"),
            NODE_HELP,
        ));
    }
    Ok(())
}

/// Each node's file, with the id that selects its `@id` lines.
fn sources<'a>(
    files: &'a [InputFile],
    facts: &ClusterFacts,
    findings: &mut Findings,
) -> Result<Vec<(&'a InputFile, String)>, ImportError> {
    let names: Vec<String> = facts.nodes.iter().map(|node| short_name(&node.name).to_owned()).collect();
    let mut sources = Vec::new();
    for (index, file) in files.iter().enumerate() {
        let at = Location::of_file(&file.name);
        let ids = preprocess::expand(file, "", &mut Findings::default())?.ids;
        let uses_names = names.iter().any(|name| ids.contains(name));
        if ids.is_empty() || files.len() > 1 && uses_names {
            sources.push((file, names.get(index).cloned().unwrap_or_default()));
        } else if uses_names {
            sources.extend(names.iter().map(|name| (file, name.clone())));
        } else if files.len() == 1 && (names.is_empty() || names.len() == ids.len()) {
            for (name, id) in names.iter().zip(&ids) {
                findings.note(
                    &at,
                    &format!("@{id}"),
                    format!("no node has this name; it is taken to mean {name}"),
                );
            }
            sources.extend(ids.into_iter().map(|id| (file, id)));
        } else {
            let message = format!("the conditions @{} match no node", ids.join(", @"));
            return Err(
                at.invalid(message, "name the nodes with --node, or write their host names after `@`")
            );
        }
    }
    Ok(sources)
}

/// The instance whose addresses stand for the node's.
fn unicast(config: &NodeConfig) -> Option<&Instance> {
    let instances = || config.instances.iter();
    instances().find(|it| !it.peers.is_empty()).or_else(|| instances().find(|it| it.source.is_some()))
}

fn peers(config: &NodeConfig) -> impl Iterator<Item = IpAddr> {
    unicast(config).into_iter().flat_map(|instance| &instance.peers).map(|(address, _)| *address)
}

/// A node's `unicast_src_ip`, or else the one address that all other files list as a peer and its own does not.
fn address_of(index: usize, configs: &[NodeConfig]) -> Option<IpAddr> {
    let own = configs.get(index)?;
    unicast(own)?.source.or_else(|| {
        let other = configs.get(usize::from(index == 0))?;
        let mut candidates = peers(other).filter(|address| peers(own).all(|peer| peer != *address));
        candidates.next().filter(|_| candidates.next().is_none())
    })
}

/// The nodes of `--node`, ordered like the files. A file's own address goes before its position.
fn given(configs: &[NodeConfig], facts: &ClusterFacts) -> Vec<NamedNode> {
    let mut nodes = facts.nodes.clone();
    for index in 0..configs.len() {
        let address = address_of(index, configs);
        if let Some(found) = address.and_then(|address| nodes.iter().position(|it| it.has_address(address))) {
            nodes.swap(index, found);
        }
    }
    nodes
}

/// The nodes as far as the files and this host show them.
fn guess(
    configs: &[NodeConfig],
    ids: &[&str],
    facts: &ClusterFacts,
    at: &Location,
    findings: &mut Findings,
) -> Vec<NamedNode> {
    let (mut nodes, mut guessed): (Vec<NamedNode>, Vec<String>) = (Vec::new(), Vec::new());
    for (index, (config, id)) in configs.iter().zip(ids).enumerate() {
        let address =
            address_of(index, configs).or_else(|| local_address(config, facts).filter(|_| ids.len() == 1));
        let hostname = facts.hostname.as_deref().filter(|_| address.is_some_and(|it| facts.is_local(it)));
        // LVS_DEVEL and its like come from sample files.
        let router_id = config.router_id.as_deref().filter(|id| !id.contains('_'));
        let candidates = [hostname, Some(*id), router_id].into_iter().flatten();
        let mut usable =
            candidates.filter(|name| is_host_name(name) && nodes.iter().all(|it| it.name != *name));
        let name = usable.next().map_or_else(|| format!("node{}", index + 1), str::to_owned);
        guessed.extend(hostname.is_none().then(|| name.clone()));
        nodes.push(NamedNode::new(&name, address));
    }
    let mut others: Vec<Option<IpAddr>> = Vec::new();
    if nodes.iter().all(|node| !node.addresses.is_empty()) || nodes.len() == 1 {
        for peer in configs.iter().flat_map(peers) {
            let is_known = nodes.iter().any(|node| node.has_address(peer)) || others.contains(&Some(peer));
            others.extend((!is_known && others.len() <= NODES_MAX).then_some(Some(peer)));
        }
    }
    others.extend((nodes.len() + others.len() == 1).then_some(None));
    for address in others {
        let name = format!("node{}", nodes.len() + 1);
        nodes.push(NamedNode::new(&name, address));
        guessed.push(name);
    }
    findings.open(
        at,
        format!("keepalived.conf does not name its nodes; guessed: {}", guessed.join(", ")),
        NODE_HELP,
    );
    nodes
}

/// This host's address on the instance's interface, if the file evidently belongs to that network.
fn local_address(config: &NodeConfig, facts: &ClusterFacts) -> Option<IpAddr> {
    let instance = unicast(config).or(config.instances.first())?;
    let floating: Vec<IpAddr> = instance.addresses.iter().map(|address| address.network.addr()).collect();
    let mut networks = facts.networks_on(instance.interface.as_deref()?);
    let own = networks.find(|network| {
        let mut known = floating.iter().copied().chain(peers(config));
        !floating.contains(&network.addr()) && known.any(|address| network.contains(&address))
    });
    own.map(|network| network.addr())
}

/// Lists the unicast peers that did not become a node's address.
fn list_peers(configs: &[NodeConfig], nodes: &[NamedNode], findings: &mut Findings) {
    for instance in configs.iter().flat_map(|config| &config.instances) {
        let key = instance.key("unicast_peer");
        let unknown =
            instance.peers.iter().filter(|(peer, _)| !nodes.iter().any(|node| node.has_address(*peer)));
        for (peer, at) in unknown {
            if instance.peers.len() >= nodes.len() {
                let text = format!(
                    "{peer} is not a node, and Ringbeat does not speak VRRP on the wire; add it with --node"
                );
                findings.note(at, &key, text);
            } else {
                findings.unneeded(at, &key, "heartbeats use the addresses of the nodes below");
            }
        }
    }
}

/// The configuration of a node without a file: like the first, but second to any master.
fn assume(node: &NamedNode, configs: &[NodeConfig], findings: &mut Findings) -> NodeConfig {
    let mut config = configs[0].clone();
    for instance in &mut config.instances {
        instance.priority -= i64::from(std::mem::take(&mut instance.starts_as_master));
        let text = format!(
            "{} has no file, so it gets these settings with priority {}; import its file too",
            node.name, instance.priority
        );
        findings.note(&instance.at, &instance.key("priority"), text);
    }
    config
}
