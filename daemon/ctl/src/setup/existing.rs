//! Checks that no node belongs to another cluster, and finds the key of an earlier run. Pure.

use ringbeat_config::{KEY_BYTES_LEAST, KEY_BYTES_MAX};

use super::error::{ErrorKind, SetupError};
use super::survey::{ExistingConfig, NodeFacts, short_name};

/// Refuses two arguments that lead to one host name. The daemon finds its own node by that name.
pub(super) fn check_names(nodes: &[NodeFacts]) -> Result<(), SetupError> {
    for (index, node) in nodes.iter().enumerate() {
        let covers = |full: &str, other: &str| {
            [full, short_name(full)].iter().any(|it| it.eq_ignore_ascii_case(other))
        };
        let is_same = |other: &&NodeFacts| covers(&node.name, &other.name) || covers(&other.name, &node.name);
        if let Some(other) = nodes[..index].iter().find(is_same) {
            let [first, second] = [other, node].map(|node| node.ssh.as_deref().unwrap_or("this machine"));
            let message = format!("{first} and {second} have the same host name, {}", node.name);
            let help = "name each node once, and give each its own host name with `hostnamectl set-hostname`";
            return Err(SetupError::new(ErrorKind::Node, message, help));
        }
    }
    Ok(())
}

/// The node whose key the cluster uses. A configured node outranks one that only has a key.
pub(super) fn key_source(nodes: &[NodeFacts]) -> Option<&NodeFacts> {
    let with_key = nodes.iter().filter(|node| node.key.is_some());
    with_key.min_by_key(|node| !matches!(node.config, ExistingConfig::Parsed(_)))
}

/// Refuses every node on which setup would overwrite or adopt something that is not part of this cluster.
/// `text_for` gives a node's ringbeat.toml.
pub(super) fn check_nodes(
    nodes: &[NodeFacts],
    text_for: impl Fn(&NodeFacts) -> String,
) -> Result<(), SetupError> {
    // Configurations first: the key of a foreign cluster must not be the one that the others are compared with.
    refuse(nodes, |node| {
        let wanted: ExistingConfig = ExistingConfig::parse(Some(text_for(node).as_bytes()));
        Some(format!("{} {}", node.instance.config_path(), config_conflict(&node.config, &wanted)?))
    })?;
    let source = key_source(nodes);
    refuse(nodes, |node| state_conflict(node).or_else(|| key_conflict(node, source?)))
}

fn refuse(nodes: &[NodeFacts], conflict: impl Fn(&NodeFacts) -> Option<String>) -> Result<(), SetupError> {
    let help = "nothing was changed. To continue an earlier setup, repeat its arguments. To change the timeout, \
                run `ringbeat cluster timeout`. To discard the cluster on a node, run `ringbeat cluster destroy` there";
    let results = nodes.iter().map(|node| match conflict(node) {
        Some(reason) => Err(SetupError::new(ErrorKind::Exists, format!("{}: {reason}", node.name), help)),
        None => Ok(()),
    });
    SetupError::collect(results).map(drop)
}

/// Why `found` must not be replaced by `wanted`. Comments and layout do not count.
pub(super) fn config_conflict(found: &ExistingConfig, wanted: &ExistingConfig) -> Option<String> {
    let (found, wanted) = match (found, wanted) {
        (ExistingConfig::Missing | ExistingConfig::Placeholder, _) => return None,
        (ExistingConfig::Parsed(found), ExistingConfig::Parsed(wanted)) => (found, wanted),
        _ => return Some("exists and is not valid TOML".to_owned()),
    };
    let name = |table: &toml::Table| Some(table.get("cluster")?.get("name")?.to_string());
    if let Some(other) = name(found).filter(|other| Some(other) != name(wanted).as_ref()) {
        return Some(format!("belongs to another cluster, {other}"));
    }
    let table = found.keys().chain(wanted.keys()).find(|key| found.get(*key) != wanted.get(*key))?;
    Some(format!("exists with other [{table}] settings"))
}

fn key_conflict(node: &NodeFacts, source: &NodeFacts) -> Option<String> {
    let key = node.key.as_ref()?;
    if !(KEY_BYTES_LEAST..=KEY_BYTES_MAX).contains(&key.len()) {
        return Some(format!("{} has {} bytes and is not a valid key", node.key_path, key.len()));
    }
    (node.key != source.key).then(|| format!("{} differs from the key on {}", node.key_path, source.name))
}

/// Setup starts a daemon only after it has written both files, so state without them is another cluster's.
fn state_conflict(node: &NodeFacts) -> Option<String> {
    if node.key.is_some() && matches!(node.config, ExistingConfig::Parsed(_)) {
        None
    } else if node.is_running {
        Some("ringbeatd is running with another configuration or key".to_owned())
    } else {
        node.has_state.then(|| format!("{} holds the state of another cluster", node.instance.state_path()))
    }
}
