//! The total number of clone instances. A short text can ask for millions, and each costs the planner time and memory.

use std::collections::BTreeMap;

use super::{Desired, Fault};

/// Instances of all clones. Each member of a cloned group counts.
pub const CLONE_INSTANCES_MAX: usize = 16_384;

impl Desired {
    /// In a cluster of `node_count` nodes, or with 0, of the nodes that this configuration lists.
    pub fn clone_instances(&self, node_count: usize) -> usize {
        let default: usize = if node_count == 0 { self.nodes.len().max(1) } else { node_count };
        let members: BTreeMap<&String, usize> =
            self.groups.iter().map(|group| (&group.name, group.members.len())).collect();
        let counts = self.clones.iter().map(|clone| {
            let instances: usize = clone.clone_max.map_or(default, |most| most as usize);
            instances.saturating_mul(members.get(&clone.of).copied().unwrap_or(1))
        });
        counts.fold(0, usize::saturating_add)
    }

    /// This is not part of [`Self::check`], because a configuration that an earlier release has stored must still run.
    pub fn excess_instances(&self, node_count: usize) -> Option<Fault> {
        let count: usize = self.clone_instances(node_count);
        (count > CLONE_INSTANCES_MAX).then(|| Fault {
            place: "cluster configuration".to_owned(),
            what: format!("{count} clone instances in all"),
            hint: format!("the limit is {CLONE_INSTANCES_MAX}; lower clone_max, or clone fewer resources"),
        })
    }
}
