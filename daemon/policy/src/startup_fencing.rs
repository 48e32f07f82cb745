//! A node that no member has seen since the cluster started is fenced only if an action waits for that. It may just be slow to boot.
//!
//! The node's state stays unknown. So every later plan asks again, and the first start that needs it has the node fenced.

use super::board::{Board, HostId};
use super::plan::{Step, Task};
use super::status::NodeState;
use crate::mutation::Mutation;

impl Board<'_> {
    /// Takes back each fencing of an unseen host for which none of these steps waits. Returns whether there was any.
    pub(super) fn spare_unseen(&mut self, steps: &[Step]) -> bool {
        if self.may_lost_nodes_fence() || self.mutation == Mutation::UnseenAlwaysFenced {
            return false;
        }
        // The coordinator lets no possible target of a live migration shut down before the possible sources are fenced.
        let has_release = steps.iter().any(|step| step.task == Task::Release);
        if has_release && self.units.iter().any(|unit| unit.migrates && unit.resource.is_some()) {
            return false;
        }
        let is_idle = |host: &HostId| {
            let host = &self.hosts[*host];
            host.state == NodeState::Unseen && host.fence.is_some() && !is_awaited(steps, host.name)
        };
        let spared: Vec<HostId> = (0..self.hosts.len()).filter(is_idle).collect();
        for host in &spared {
            let host = &mut self.hosts[*host];
            host.fence = None;
            self.waits.retain(|wait| wait.node != host.name);
        }
        !spared.is_empty()
    }
}

/// Whether an action on a resource waits for the fencing of this node.
fn is_awaited(steps: &[Step], node: &str) -> bool {
    let firsts = steps.iter().filter(|step| step.resource.is_some()).flat_map(|step| &step.after);
    firsts.map(|first| &steps[*first as usize]).any(|first| first.task == Task::Fence && first.node == node)
}
