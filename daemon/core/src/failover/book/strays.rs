//! Copies that run under a key which the desired state has no longer: see [`Catalogue::is_stray`].
//!
//! The policy is shown one of them on each node, as the resource's first copy with a definition that has changed. So it is stopped in
//! the order that constraints ask for, or its lost node is fenced; then the next plan is shown the next one. Nothing of that resource
//! starts, or is looked for, while a member has one left.

use super::{Book, Node};
use crate::failover::catalogue::Catalogue;
use crate::failover::record::{Key, Record};

impl Node {
    /// The key by which this node knows what a plan calls so.
    pub(in crate::failover) fn own_key(&self, planned: Key, catalogue: &Catalogue) -> Key {
        self.stray(&planned.resource, catalogue)
            .filter(|_| planned.copy.unwrap_or(0) == 0)
            .cloned()
            .unwrap_or(planned)
    }

    /// The records that the policy is shown.
    pub(super) fn shown(&self, catalogue: &Catalogue) -> Vec<(&Key, &Record)> {
        let has_strays = self.records.keys().any(|key| catalogue.is_stray(key));
        let is_shown =
            |key: &Key| *key == self.own_key(catalogue.key(&key.resource, key.copy.or(Some(0))), catalogue);
        self.records.iter().filter(|(key, _)| !has_strays || is_shown(key)).collect()
    }

    /// The first one of a resource that may run here.
    fn stray(&self, resource: &str, catalogue: &Catalogue) -> Option<&Key> {
        let from = Key { resource: resource.to_string(), copy: None };
        let mut copies = self.records.range(from..).take_while(|(key, _)| key.resource == resource);
        copies.find(|(key, record)| record.is_active() && catalogue.is_stray(key)).map(|(key, _)| key)
    }
}

impl Book {
    /// A member has one of this resource left.
    pub(in crate::failover) fn has_strays(&self, resource: &str, catalogue: &Catalogue) -> bool {
        self.nodes
            .iter()
            .any(|(slot, node)| self.view.has(*slot) && node.stray(resource, catalogue).is_some())
    }
}
