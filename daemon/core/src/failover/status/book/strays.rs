//! Copies that run under a key which the desired state has no longer: see [`Catalogue::is_stray`].
//!
//! The policy is shown one of them on each node, as the resource's first copy with a definition that has changed. So it is stopped in
//! the order that constraints ask for, or its lost node is fenced; then the next plan is shown the next one. Nothing of that resource
//! starts while one is left, on a member or on a node that is being fenced.

use super::{Book, Node};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Record};

impl Node {
    /// The key by which this node knows what a plan calls so.
    pub(in crate::failover) fn own_key(&self, planned: Key, catalogue: &Catalogue) -> Key {
        self.stray(&planned.resource, catalogue)
            .filter(|_| planned.copy.unwrap_or(0) == 0)
            .cloned()
            .unwrap_or(planned)
    }

    /// It has a record of one, whether that still runs or not.
    pub(in crate::failover) fn has_strays(&self, catalogue: &Catalogue) -> bool {
        self.records.keys().any(|key| catalogue.is_stray(key))
    }

    /// The records that the policy is shown.
    pub(super) fn shown(&self, catalogue: &Catalogue) -> Vec<(&Key, &Record)> {
        let has_strays = self.has_strays(catalogue);
        let is_shown =
            |key: &Key| *key == self.own_key(catalogue.key(&key.resource, key.copy.or(Some(0))), catalogue);
        self.records.iter().filter(|(key, _)| !has_strays || is_shown(key)).collect()
    }

    /// The first one of a resource that may run here.
    fn stray(&self, resource: &str, catalogue: &Catalogue) -> Option<&Key> {
        self.active(resource).find(|key| catalogue.is_stray(key))
    }

    /// The keys under which a resource may run here.
    fn active<'n>(&'n self, resource: &str) -> impl Iterator<Item = &'n Key> {
        let from = Key { resource: resource.to_string(), copy: None };
        let copies = self.records.range(from..).take_while(move |(key, _)| key.resource == resource);
        copies.filter(|(_, record)| record.is_active()).map(|(key, _)| key)
    }
}

impl Book {
    /// The nodes that may have one of this resource left.
    pub(in crate::failover) fn strays(
        &self,
        resource: &str,
        catalogue: &Catalogue,
    ) -> impl Iterator<Item = u8> {
        self.nodes.iter().filter(|(_, node)| node.stray(resource, catalogue).is_some()).map(|(slot, _)| *slot)
    }

    /// Another member runs this resource with numbers and this one without, or the other way round. Whoever was away may not know yet
    /// which of the two is wanted.
    pub(in crate::failover) fn has_other_shape(&self, own: u8, key: &Key) -> bool {
        let mut others = self.nodes.iter().filter(|(slot, _)| **slot != own && self.view.has(**slot));
        others.any(|(_, node)| {
            node.active(&key.resource).any(|other| other.copy.is_some() != key.copy.is_some())
        })
    }
}
