//! Whether an instance's agent may speak for the cluster, and what agents are shown of the other instances.
//!
//! Fencing ends a node's agent, its promotion score and its place in the status, and database agents rely on all three. A node
//! that is only cut off, or silenced by its gate, keeps them. This file takes them away. `docs/design/lease.md` lists what an
//! agent may therefore assume.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Fence, NoQuorumPolicy, Properties, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::signal::{NodeSignal, SignalKind};
use ringbeat_policy::status::{Instance, NodeState, NodeStatus, Status};

use super::Failover;
use super::catalogue::Catalogue;
use super::interface::Act;
use super::message::Key;
use super::primary::keeps_gate_shut;
use super::queries::Member;
use super::status::{ChangeMark, Scope};
use crate::mutation::Mutation;

/// How far the cluster trusts the agent that runs an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceState {
    /// Nothing rests on its attributes: it is in no promotable clone, or the administrator has accepted two primaries.
    Unchecked,
    /// Its node belongs to the part of the cluster that decides.
    Current,
    /// The view is changing.
    Undecided,
    /// Other nodes may be deciding without its node.
    CutOff,
    /// The cluster may have replaced it while its node was away.
    InDoubt,
}

/// The part of [`Failover::agent_status`] that may have changed.
#[derive(Clone, Debug)]
pub struct StatusUpdate {
    /// All nodes, and the instances of `resources`.
    pub status: Status,
    /// None for all.
    pub resources: Option<BTreeSet<String>>,
    /// For the next update.
    pub mark: ChangeMark,
}

impl Member<'_> {
    /// The state of the instance for which an action runs.
    pub fn instance_state(self, act: &Act) -> InstanceState {
        let state: InstanceState = self.unmutated_state(act);
        match (state, self.context.mutation) {
            (InstanceState::InDoubt, Mutation::DoubtedAgentHeard)
            | (InstanceState::CutOff, Mutation::CutOffAgentHeard) => InstanceState::Unchecked,
            _ => state,
        }
    }

    fn unmutated_state(self, act: &Act) -> InstanceState {
        let is_promotable = |catalogue: &&Catalogue| catalogue.plain(&act.key.resource) == Role::Unpromoted;
        let Some(catalogue) = self.source.known().filter(is_promotable) else {
            return InstanceState::Unchecked;
        };
        if self.executor.has_given_up(&act.key) {
            return InstanceState::InDoubt;
        }
        // With `availability_first`, a node serves alone and can store nothing.
        let is_alone: bool = self.context.view.members.count_ones() == 1;
        if is_alone && catalogue.desired.cluster.is_availability_first(self.context.config.is_pair) {
            return InstanceState::Unchecked;
        }
        if !self.is_settled() {
            return InstanceState::Undecided;
        }
        if !self.context.quorate || !self.source.has_lease_quorum() {
            return if self.acts_without_majority(&catalogue.desired.cluster) {
                InstanceState::Unchecked
            } else {
                InstanceState::CutOff
            };
        }
        // The peer may yet become the sole survivor, and would promote its replica by the attributes that it has.
        let cluster: &Properties = &catalogue.desired.cluster;
        if self.context.breaks_tie {
            let accepts_doubles =
                !cluster.stonith_enabled && cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
            return if accepts_doubles { InstanceState::Unchecked } else { InstanceState::CutOff };
        }
        let Some(record) = self.executor.records().get(&act.key) else { return InstanceState::Current };
        let is_outdated: bool = if record.reaches(Role::Promoted) {
            catalogue.lone(&act.key.resource) == Some(Role::Promoted) && self.has_later_primary(&act.key)
        } else {
            // Its agent has read the status before the node missed a view. A start rests on no earlier state of the instance.
            act.task != Task::Start && act.view < self.executor.rejoined_in()
        };
        let is_misrated: bool = act.task == Task::Promote && self.executor.has_outdated_score(&act.key);
        if is_outdated || is_misrated || record.is_active() && keeps_gate_shut(self, &act.key, record) {
            InstanceState::InDoubt
        } else {
            InstanceState::Current
        }
    }

    /// Whether at most one instance of a resource may be promoted.
    pub fn has_one_primary(self, resource: &str) -> bool {
        self.source.known().is_some_and(|catalogue| catalogue.lone(resource) == Some(Role::Promoted))
    }

    /// Whether the view stands, and all its members have reported.
    pub fn is_settled(self) -> bool {
        !self.context.is_over && self.source.book.is_whole()
    }

    /// Whether the status has a promoted instance on an absent node, and none on a member.
    pub fn has_lost_primary(self) -> bool {
        let book = self.source.book;
        let absent = book.nodes.iter().filter(|(slot, _)| !self.context.view.has(**slot));
        absent
            .flat_map(|(_, node)| node.records.unusual())
            .any(|(key, record)| record.reaches(Role::Promoted) && !book.has_serving_primary(key))
    }

    /// Whether an instance runs behind the gate, as far as its agent's actions have shown.
    pub fn is_behind_gate(self, key: &Key) -> bool {
        self.executor.has_leased_primary(key)
            && self.context.mutation != Mutation::HungPrimaryAwaited
            && self.executor.records().get(key).is_some_and(|record| !record.is_unleased)
    }

    /// Whether this view may place resources although it has no majority, and no fencing has to succeed first.
    fn acts_without_majority(self, cluster: &Properties) -> bool {
        let is_fenced = |slot: u8| self.source.book.nodes.get(&slot).is_some_and(|node| node.is_clean());
        let are_others_off: bool =
            self.resource_nodes().all(|(slot, _)| self.context.view.has(slot) || is_fenced(slot));
        let may_act: bool = self.context.quorate || cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
        may_act && (are_others_off || !cluster.stonith_enabled)
    }

    /// Whether another member is promoted too, and was promoted after this one.
    fn has_later_primary(self, key: &Key) -> bool {
        let name = SignalKind::Promoted.about(&key.resource);
        let Some(NodeSignal::Promoted { epoch: own_epoch, .. }) = self.signal(&name) else { return false };
        let book = self.source.book;
        let primaries = book.runners(key).filter(|(_, record)| record.reaches(Role::Promoted));
        primaries.filter_map(|(slot, _)| book.nodes.get(&slot)).any(|node| {
            let value: Option<&String> = node.standing.traits.attributes.get(name.attribute());
            let signal: Option<NodeSignal> =
                value.and_then(|value| NodeSignal::decode(name.attribute(), value));
            matches!(signal, Some(NodeSignal::Promoted { epoch, .. }) if epoch > own_epoch)
        })
    }
}

impl Failover {
    /// The status as agents may query it, without the instances that are lost or in doubt.
    pub fn agent_status(&self, now_ns: u64) -> Option<Status> {
        self.agent_status_of(Scope::All, now_ns)
    }

    /// The same for the resources that may have changed since an earlier update. The others may differ too if a node's entry has
    /// changed in more than the length of its absence.
    pub fn agent_status_since(&self, mark: Option<ChangeMark>, now_ns: u64) -> Option<StatusUpdate> {
        let (source, catalogue) = (self.source(), self.source().known()?);
        let mut resources: Option<BTreeSet<String>> = mark.and_then(|mark| source.changes().since(mark));
        if let Some(resources) = &mut resources {
            // A primary in doubt changes its node's attributes, and a lost instance leaves the status when its delay is over.
            resources.extend(catalogue.leased_primaries.iter().map(|key| key.resource.clone()));
            let outline: Status = source.status_of(catalogue, Scope::Only(&BTreeSet::new()), now_ns)?;
            for (slot, name) in
                self.context.resource_nodes().filter(|(slot, _)| !self.context.view.has(*slot))
            {
                if outline.nodes.iter().any(|node| node.name == name && node.unreachable_ms.is_some()) {
                    let active =
                        source.book.nodes.get(&slot)?.records.iter().filter(|(_, it)| it.is_active());
                    resources.extend(active.map(|(key, _)| key.resource.clone()));
                }
            }
            resources.extend(outline.instances.into_iter().map(|instance| instance.resource));
        }
        let status: Status =
            self.agent_status_of(resources.as_ref().map_or(Scope::All, Scope::Only), now_ns)?;
        Some(StatusUpdate { status, resources, mark: source.changes().mark() })
    }

    fn agent_status_of(&self, scope: Scope<'_>, now_ns: u64) -> Option<Status> {
        let catalogue: &Catalogue = self.source().known()?;
        let mut status: Status = self.source().status_of(catalogue, scope, now_ns)?;

        // An attribute that was set here a moment ago may still be on its way through the ring.
        let own_name: &str = &self.context.config.peers.get(&self.context.config.own)?.name;
        if let Some(node) = status.nodes.iter_mut().find(|node| node.name == own_name) {
            let attributes = self.executor.traits().attributes.iter();
            node.attributes = attributes.map(|(name, value)| (name.clone(), value.as_str().into())).collect();
        }
        if self.context.mutation == Mutation::LostPrimaryShown {
            return Some(status);
        }

        let Status { nodes, instances, .. } = &mut status;
        instances.retain(|instance| {
            let Some(node) = nodes.iter_mut().find(|node| node.name == instance.node) else { return true };
            if self.is_in_doubt(instance, catalogue) {
                node.attributes.remove(&format!("master-{}", instance.resource));
                return false;
            }
            !self.is_given_up(instance, node, catalogue)
        });
        Some(status)
    }

    /// Whether an instance on a member is, or may be, a superseded primary.
    fn is_in_doubt(&self, instance: &Instance, catalogue: &Catalogue) -> bool {
        // What the previous daemon has left has no role until it is probed.
        let is_unprobed = || {
            let key: Key = Key::of(&instance.resource);
            let slot = self.context.resource_nodes().find(|(_, name)| *name == instance.node);
            catalogue.leased_primaries.contains(&key)
                && self.source().has_lease_quorum()
                && slot.is_some_and(|(slot, _)| {
                    self.context.view.has(slot) && self.source().book.is_in_doubt(slot, &key)
                })
        };
        instance.superseded || instance.role == Role::Started && instance.unverified && is_unprobed()
    }

    /// Whether the cluster replaces an instance on a lost node, and fences nothing first.
    fn is_given_up(&self, instance: &Instance, node: &NodeStatus, catalogue: &Catalogue) -> bool {
        if node.state != NodeState::Unclean || !self.context.quorate {
            return false;
        }
        let cluster: &Properties = &catalogue.desired.cluster;
        let has_ended: bool = match catalogue.fence(&instance.resource) {
            Some(Fence::Lease) => {
                !instance.unleased
                    && self.source().has_lease_quorum()
                    && !self.source().awaits_former_leases()
            }
            Some(Fence::None) => !node.released,
            Some(Fence::Required) => !cluster.stonith_enabled && !node.released && !node.left_blocked,
            None => false,
        };
        let own_ms: Option<u64> =
            catalogue.resource(&instance.resource).and_then(|resource| resource.meta.takeover_delay_ms);
        let delay_ms: u64 = own_ms.unwrap_or(cluster.grace_period_ms);
        has_ended && node.unreachable_ms.is_none_or(|elapsed_ms| elapsed_ms >= delay_ms)
    }
}
