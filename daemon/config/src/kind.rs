//! Tells a node configuration from a cluster configuration by its keys.

use ringbeat_policy::desired::{Desired, Node, Properties};
use toml::de::{DeTable, DeValue};

use crate::lenient::{field_named, fields_of, mask};
use crate::raw::{RawCluster, RawConfig, RawNode};

/// The two kinds of configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// ringbeat.toml: links, nodes and quorum.
    Node,
    /// The text that `ringbeat config apply` takes: resources and constraints.
    Cluster,
}

impl FileKind {
    /// The kind that knows more of the text's keys, so that a typo or a syntax error does not decide. None for a tie.
    pub fn of(text: &str) -> Option<Self> {
        let (text, _) = mask(text);
        let (root, _) = DeTable::parse_recoverable(&text);
        let root = root.get_ref();
        let node =
            known_keys(root, fields_of::<RawConfig>(), fields_of::<RawCluster>(), fields_of::<RawNode>());
        let cluster =
            known_keys(root, fields_of::<Desired>(), fields_of::<Properties>(), fields_of::<Node>());
        (cluster != node).then_some(if cluster > node { Self::Cluster } else { Self::Node })
    }
}

/// Both kinds have `[cluster]` and `[[node]]`, with different keys.
fn known_keys(
    root: &DeTable<'_>,
    top: &[&'static str],
    cluster: &[&'static str],
    node: &[&'static str],
) -> usize {
    let count = |table: &DeTable<'_>, fields| {
        table.keys().filter(|key| field_named(key.get_ref(), fields).is_some()).count()
    };
    let within = root.iter().map(|(key, value)| match (field_named(key.get_ref(), top), value.get_ref()) {
        (Some("cluster"), DeValue::Table(table)) => count(table, cluster),
        (Some("node"), DeValue::Array(nodes)) => {
            nodes.iter().filter_map(|entry| entry.get_ref().as_table()).map(|table| count(table, node)).sum()
        }
        _ => 0,
    });
    count(root, top) + within.sum::<usize>()
}
