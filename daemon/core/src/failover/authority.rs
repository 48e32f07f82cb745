//! Whether the coordinator may place resources, or may only look after those that its members already run.
//!
//! Quorum is not always enough. In these cases the plan is that of `no_quorum_policy = "freeze"`:
//!
//! * The coordinator has only the configuration on its own disk. Other nodes may have changed it since, and may remember its
//!   node as shut down. With availability first that is accepted, once the peer has been silent for a while.
//! * Nothing is fenced, another partition may act too, and one of its daemons is heard. Users accept split brain only between
//!   nodes that cannot hear each other.

use ringbeat_policy::desired::NoQuorumPolicy;
use ringbeat_policy::plan::Task;

use super::context::NodeContext;
use super::message::{Order, Version};
use crate::mutation::Mutation;

impl NodeContext {
    /// The version by which the coordinator is chosen.
    pub(super) fn reported_version(&self, has_active: bool) -> Version {
        match &self.catalogue {
            Some(catalogue) if !self.is_unconfirmed() => catalogue.version,
            None if !self.authority.was_active && !has_active => Version::default(),
            _ => self.authority.stored.map(Version::unconfirmed).unwrap_or_default(),
        }
    }

    pub(super) fn heard_outside(&self) -> u64 {
        if self.mutation == Mutation::HeardIgnored { 0 } else { self.authority.heard & !self.view.members }
    }

    /// Whether both sides of a partition would fence the other.
    pub(super) fn has_mutual_fencing(&self) -> bool {
        self.catalogue.as_ref().map(|known| &known.desired.cluster).is_some_and(|cluster| {
            cluster.stonith_enabled
                && (self.config.is_two_node || cluster.no_quorum_policy == NoQuorumPolicy::Ignore)
        })
    }

    /// Whether the view has quorum, or needs none, and still must not place anything.
    pub(super) fn is_frozen(&self) -> bool {
        let Some(cluster) = self.catalogue.as_ref().map(|it| &it.desired.cluster) else { return false };
        let may_act = self.quorate || cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        let is_presumed = self.authority.is_presumed && self.view.members.count_ones() == 1;
        let has_rival = !cluster.stonith_enabled
            && self.heard_outside() != 0
            && (!self.quorate || self.config.is_pair && !self.has_survivor);
        let is_stale = self.is_unconfirmed() && !is_presumed && self.mutation != Mutation::StoredTrusted;
        may_act && (is_stale || has_rival)
    }

    /// The version that this node has to have before it carries out an order.
    pub(super) fn version_for(&self, order: &Order) -> Version {
        // Without quorum no later one would come, and resources have to stop all the same.
        let is_urgent = !self.quorate
            && !matches!(
                order.task,
                Task::Start | Task::MigrateTo | Task::MigrateFrom | Task::Promote | Task::Reload
            );
        // An order proves that its version is committed, so the copy on disk will do, unless the others may remember this node
        // as shut down.
        let is_stored = self.is_unconfirmed()
            && self.authority.was_active
            && self.authority.stored >= Some(order.version);
        match &self.catalogue {
            Some(catalogue) if self.partial.is_none() && (is_urgent || is_stored) => catalogue.version,
            _ => order.version,
        }
    }
}
