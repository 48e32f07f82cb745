//! Whether the coordinator may place resources, or may only look after those that its members already run.
//!
//! Quorum is not always enough. In these cases the plan is that of `no_quorum_policy = "freeze"`:
//!
//! * The coordinator has only the configuration on its own disk. Other nodes may have changed it since, and may remember its
//!   node as shut down. With availability first that is accepted, once the peer has been silent for a while.
//! * Nothing is fenced, another partition may act too, and one of its daemons is heard. Users accept split brain only between
//!   nodes that cannot hear each other.

use std::borrow::Cow;

use super::catalogue::Version;
use super::member::Member;
use super::wire::Order;
use crate::mutation::Mutation;
use crate::policy::desired::{Action, Desired, NoQuorumPolicy, Role};
use crate::policy::plan::Task;
use crate::policy::status::{NodeState, Status};

/// What this node knows, beside its view, of its right to start resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Authority {
    /// The newest version on its disk when the daemon started.
    pub stored: Option<Version>,
    /// An earlier daemon of this boot had a committed configuration and did not shut down, so no node remembers this one as down.
    pub was_active: bool,
    /// Availability comes first, and the peer has been silent for long enough to serve by the stored configuration.
    pub is_presumed: bool,
    /// The nodes whose daemon a member hears.
    pub heard: u64,
}

impl Member {
    /// As it was last given.
    pub const fn authority(&self) -> Authority {
        self.authority
    }

    /// Whether this daemon has had no committed configuration yet.
    pub fn is_unconfirmed(&self) -> bool {
        self.catalogue.as_ref().is_none_or(|it| it.version == Version::UNCONFIRMED)
    }

    fn has_inherited(&self) -> bool {
        self.authority.was_active || self.running().next().is_some()
    }

    /// Whether there is a reason to use the stored configuration. A node that has merely booted has none, and its probes could
    /// fail because its network or storage is not up yet.
    pub fn needs_configuration(&self) -> bool {
        self.has_inherited() || self.authority.is_presumed
    }

    /// The version by which the coordinator is chosen.
    pub(super) fn reported_version(&self) -> Version {
        match &self.catalogue {
            Some(catalogue) if !self.is_unconfirmed() => catalogue.version,
            None if !self.has_inherited() => Version::default(),
            _ => self.authority.stored.map(Version::unconfirmed).unwrap_or_default(),
        }
    }

    fn heard_outside(&self) -> u64 {
        if self.mutation == Mutation::HeardIgnored { 0 } else { self.authority.heard & !self.view.members }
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

    /// Narrows what the planner is given.
    pub(super) fn limit_plan<'a>(&self, desired: &'a Desired, status: &mut Status) -> Cow<'a, Desired> {
        self.protection.add_instances(self, status);
        // A node that is heard does not stop its resources under these rules, so they must not start here.
        let keeps =
            matches!(desired.cluster.no_quorum_policy, NoQuorumPolicy::Ignore | NoQuorumPolicy::Freeze);
        if !desired.cluster.stonith_enabled && (keeps || self.config.is_pair) {
            let heard = self.config.peers.iter().filter(|(slot, _)| self.heard_outside() >> **slot & 1 == 1);
            heard.for_each(|(_, peer)| block_resources_of(&peer.name, status));
        }
        let mut desired = Cow::Borrowed(desired);
        if self.is_frozen() {
            (status.quorate, desired.to_mut().cluster.no_quorum_policy) = (false, NoQuorumPolicy::Freeze);
        }
        if !status.quorate && desired.cluster.no_quorum_policy != NoQuorumPolicy::Ignore {
            self.skip_lagging_probes(status);
        }
        if desired.cluster.no_quorum_policy == NoQuorumPolicy::Suicide && !self.quorate {
            // A node that has never had quorum does not fence itself. It must neither hold the others up nor keep its resources.
            let mut members = self.resource_nodes().filter(|(slot, _)| self.view.has(*slot));
            if members
                .any(|(slot, _)| self.book.nodes.get(&slot).is_some_and(|it| it.standing.traits.had_quorum))
            {
                desired.to_mut().cluster.concurrent_fencing = true;
            } else {
                desired.to_mut().cluster.no_quorum_policy = NoQuorumPolicy::Stop;
            }
        }
        desired
    }

    /// Without quorum a member does not get a later configuration, so it would never probe, and stops wait for probes.
    fn skip_lagging_probes(&self, status: &mut Status) {
        let own = self.book.versions.get(&self.config.own);
        for (_, name) in self
            .resource_nodes()
            .filter(|(slot, _)| self.view.has(*slot) && self.book.versions.get(slot) < own)
        {
            let has_unverified = status.instances.iter().any(|it| it.node == name && it.unverified);
            status.nodes.iter_mut().filter(|it| it.name == name).for_each(|it| it.probed |= !has_unverified);
        }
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

/// What a lost node ran stays with it, unless it was taken over while the node was silent.
fn block_resources_of(name: &str, status: &mut Status) {
    let Some(node) = status
        .nodes
        .iter_mut()
        .find(|it| it.name == name && matches!(it.state, NodeState::Unclean | NodeState::Unseen))
    else {
        return;
    };
    (node.state, node.left_blocked) = (NodeState::Unclean, true);
    let is_online =
        |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Online);
    let taken = status.instances.iter().filter(|it| {
        is_online(&it.node)
            && it.failed.is_none()
            && (it.role.is_active() || it.in_flight == Some(Action::Start))
    });
    let taken: Vec<_> = taken.map(|it| (it.resource.clone(), it.copy, it.role == Role::Promoted)).collect();
    status.instances.retain(|lost| {
        let replaces = |(resource, copy, is_promoted): &(String, _, bool)| {
            (resource, *copy) == (&lost.resource, lost.copy) && (*is_promoted || lost.role != Role::Promoted)
        };
        lost.node != name || !taken.iter().any(replaces)
    });
}
