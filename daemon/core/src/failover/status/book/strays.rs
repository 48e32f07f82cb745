//! Copies that run under a key which the desired state has no longer: see [`Catalogue::is_stray`].
//!
//! The policy is shown one of them on each node, as the resource's first copy with a definition that has changed. So it is stopped in
//! the order that constraints ask for, or its lost node is fenced; then the next plan is shown the next one. Nothing of that resource
//! starts while one is left, on a member or on a node that is being fenced.

use super::{Book, Node, Scope};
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
    pub(super) fn shown(&self, catalogue: &Catalogue, scope: Scope<'_>) -> Vec<(&Key, &Record)> {
        let mut records: Vec<(&Key, &Record)> = match scope {
            Scope::All => self.records.iter().collect(),
            Scope::Only(resources) => resources.iter().flat_map(|name| self.records.of(name)).collect(),
        };
        if records.iter().any(|(key, _)| catalogue.is_stray(key)) {
            records.retain(|(key, _)| {
                **key == self.own_key(catalogue.key(&key.resource, key.copy.or(Some(0))), catalogue)
            });
        }
        records
    }

    /// The first one of a resource that may run here.
    fn stray(&self, resource: &str, catalogue: &Catalogue) -> Option<&Key> {
        self.active(resource).find(|key| catalogue.is_stray(key))
    }

    /// The keys under which a resource may run here.
    fn active<'n>(&'n self, resource: &str) -> impl Iterator<Item = &'n Key> {
        self.records.of(resource).filter(|(_, record)| record.is_active()).map(|(key, _)| key)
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
}
