//! The names in corosync.conf as Corosync's tools print them. Fence agents derive keys from those.

use std::collections::BTreeSet;

use super::CorosyncConf;
use super::reader::Reader;

/// The names of a cluster and of its nodes.
#[derive(Debug, Clone)]
pub struct CorosyncNames {
    pub(crate) cluster: Option<String>,
    /// The name and the addresses of each node, in the order of the nodelist.
    nodes: Vec<BTreeSet<String>>,
}

impl CorosyncNames {
    /// The position in the nodelist of the node with this name or address.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|names| names.contains(name))
    }
}

impl CorosyncConf {
    /// The names as they are written, also where the conversion changes them.
    pub fn names(&self) -> CorosyncNames {
        let reader: Reader<'_> = Reader::new(&self.document, &self.file);
        let nodes = reader.sections("nodelist.node").into_iter().map(|section| {
            let entries = reader
                .entries_in(section)
                .filter(|entry| entry.key() == "name" || entry.key().ends_with("_addr"));
            entries.map(|entry| entry.value.clone()).collect()
        });
        CorosyncNames {
            cluster: reader.get("totem.cluster_name").map(|entry| entry.value.clone()),
            nodes: nodes.collect(),
        }
    }
}
