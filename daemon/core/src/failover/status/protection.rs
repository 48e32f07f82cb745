//! Resources that the configuration has moved from fencing to the lease.
//!
//! An instance that was started before has no gate. If no member remembers what a lost node runs, it may run such an instance, and
//! has to be fenced all the same.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_policy::desired::Fence;
use ringbeat_policy::status::{Instance, NodeState, Status};

use super::book::Book;
use crate::failover::catalogue::Catalogue;
use crate::failover::context::NodeContext;

/// Each such resource, with the view of the change.
#[derive(Clone, Debug, Default)]
pub(super) struct ProtectionChanges(pub(super) BTreeMap<String, View>);

impl ProtectionChanges {
    pub(super) fn note(&mut self, before: &Catalogue, after: &Catalogue) {
        let is_leased =
            |name: &str| after.desired.cluster.stonith_enabled && after.fence(name) == Some(Fence::Lease);
        self.0.retain(|name, _| is_leased(name));
        let changed = before.fences().filter(|(name, fence)| *fence == Fence::Required && is_leased(name));
        self.0.extend(changed.map(|(name, _)| (name.to_owned(), after.version.view)));
    }

    /// Adds the instances that forgotten nodes may have.
    pub(super) fn add_instances(&self, context: &NodeContext, book: &Book, status: &mut Status) {
        for (resource, view) in &self.0 {
            for (slot, name) in context.resource_nodes() {
                let is_forgotten =
                    book.nodes.get(&slot).is_some_and(|it| it.is_hearsay() && it.standing.seen < *view);
                let node = status
                    .nodes
                    .iter_mut()
                    .find(|it| it.name == name && matches!(it.state, NodeState::Unseen | NodeState::Unclean));
                let Some((node, catalogue)) = node.filter(|_| is_forgotten).zip(context.catalogue.as_ref())
                else {
                    continue;
                };
                node.state = NodeState::Unclean;
                if !status.instances.iter().any(|it| it.node == name && it.resource == *resource) {
                    let (node, role) = (name.to_owned(), catalogue.plain(resource));
                    status.instances.push(Instance {
                        resource: resource.clone(),
                        node,
                        role,
                        unleased: true,
                        ..Instance::default()
                    });
                }
            }
        }
    }
}
