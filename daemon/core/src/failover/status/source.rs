//! Read access to the cluster status, for the coordinator and for queries.

use ringbeat_policy::desired::{Fencing, Memory, Moment};
use ringbeat_policy::status::{Instance, NodeState, Status};

use super::ClusterStatus;
use super::book::status::remembered;
use super::book::{Book, Scope};
use super::changes::ChangeLog;
use super::scores::add_permanent_scores;
use super::standby::PlanState;
use super::ungated::block_ungated;
use crate::failover::catalogue::{Catalogue, Shelf};
use crate::failover::context::NodeContext;
use crate::failover::message::{Definition, Key, Version};
use crate::mutation::Mutation;

/// The cluster status with the context that is needed to read it.
#[derive(Clone, Copy)]
pub(crate) struct StatusSource<'a> {
    pub(crate) context: &'a NodeContext,
    pub(crate) book: &'a Book,
    pub(super) status: &'a ClusterStatus,
}

impl ClusterStatus {
    pub(crate) const fn read<'a>(&'a self, context: &'a NodeContext) -> StatusSource<'a> {
        StatusSource { context, book: &self.book, status: self }
    }
}

impl<'a> StatusSource<'a> {
    /// This node's turn to fence; none if partitions take no turns.
    pub(crate) fn fence_turn(self) -> Option<u32> {
        self.status.fence_order.turn(self.context, self.context.config.own)
    }

    /// What the policy plans for: the book, and what was given up on nodes that have gone since.
    pub(crate) fn status(self, catalogue: &Catalogue, now_ns: u64) -> Option<Status> {
        self.status_of(catalogue, Scope::All, now_ns)
    }

    /// The same with the records of only some resources.
    pub(crate) fn status_of(self, catalogue: &Catalogue, scope: Scope<'_>, now_ns: u64) -> Option<Status> {
        let Self { context, book, .. } = self;
        let mut status =
            book.status(catalogue, scope, &context.config.peers, context.moment(now_ns), context.quorate)?;
        status.majority |= context.has_survivor;
        for node in status.nodes.iter_mut().filter(|node| node.state != NodeState::Online) {
            node.lost_tie = context.breaks_tie;
        }
        block_ungated(context, book, &mut status, &catalogue.desired);
        let is_online =
            |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Online);
        let (online, away): (Vec<_>, Vec<_>) =
            context.config.peers.iter().partition(|(_, peer)| is_online(&peer.name));
        for instance in status.instances.iter_mut().filter(|it| it.failed.is_some()) {
            if online.iter().any(|(slot, peer)| {
                peer.name == instance.node && is_forgiven(context, book, **slot, instance)
            }) {
                instance.failed = None;
            }
        }
        for (slot, peer) in away {
            for (name, failures) in self
                .status
                .past
                .failures_on(context, book, *slot)
                .into_iter()
                .filter(|(_, it)| it.lasting.is_some())
            {
                let key = Key::of(&name);
                let is_it = |it: &Instance| {
                    (&it.node, &it.resource, it.copy) == (&peer.name, &key.resource, key.copy)
                };
                let is_wanted = catalogue.resource(&key.resource).is_some() && !catalogue.is_stray(&key);
                if is_wanted && !status.instances.iter().any(is_it) {
                    status.instances.push(remembered(&peer.name, &key, failures));
                }
            }
        }
        add_permanent_scores(&catalogue.desired, &mut status);
        self.status.fence_order.add_turns(context, &mut status);
        self.status.absences.add_absences(context, book, &mut status, catalogue, now_ns);
        Some(status)
    }

    /// Whether the members can grant a lease.
    pub(crate) fn has_lease_quorum(self) -> bool {
        self.book.has_majority() || self.context.has_survivor
    }

    /// Whether an absent node may still have the lease for a primary.
    pub(crate) fn awaits_former_leases(self) -> bool {
        let context: &NodeContext = self.context;
        context.admitted != context.view
            && self.known().is_some_and(|known| !known.leased_primaries.is_empty())
            && self.has_lease_quorum()
            && context.resource_nodes().any(|(slot, _)| !context.view.has(slot))
            && context.mutation != Mutation::EarlyElection
    }

    /// The slot of the coordinator; none: there is no view, or there are only witnesses in it.
    pub(crate) fn coordinator(self) -> Option<u8> {
        let peers = self.context.config.peers.iter().filter(|(_, peer)| !peer.is_witness);
        let members = peers.map(|(slot, _)| *slot).filter(|slot| self.context.view.has(*slot));
        // Whoever was away would bring back what was wanted before, until it has heard of the rest. Who cannot read that plans only if
        // nobody can: then all go on by what was wanted before.
        let version = |slot: &u8| match self.book.nodes.get(slot).map(|node| &node.standing.traits) {
            Some(traits) if traits.unread != Version::default() => traits.instead,
            _ => self.book.versions.get(slot).copied().unwrap_or_default(),
        };
        members.min_by_key(|slot| (self.cannot_read(*slot), std::cmp::Reverse(version(slot)), *slot))
    }

    /// A member's build cannot read the desired state.
    pub(crate) fn cannot_read(self, slot: u8) -> bool {
        let traits = self.book.nodes.get(&slot).map(|node| &node.standing.traits);
        traits.is_some_and(|traits| traits.unread != Version::default())
    }

    /// A member can read no state and has gone, as a new witness says of itself: it has no fence device to offer.
    pub(crate) fn is_aside(self, slot: u8) -> bool {
        self.cannot_read(slot)
            && self.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_released)
    }

    /// A member that no device can turn off is fenced by its own watchdog. The others then wait for it as for any lost node.
    pub(crate) fn is_left_to_watchdog(self, slot: u8) -> bool {
        let (Some(known), Some(peer)) = (self.known(), self.context.config.peers.get(&slot)) else {
            return false;
        };
        let is_armed = self.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_armed);
        is_armed
            && self.context.quorate
            && self.context.view.has(slot)
            && known.desired.cluster.stonith_watchdog_timeout_ms != 0
            && known.desired.fence_levels(&peer.name).is_empty()
    }

    /// Whether this node is the coordinator.
    pub(crate) fn is_coordinator(self) -> bool {
        self.coordinator() == Some(self.context.config.own)
    }

    /// The desired state that the coordinator plans by, as far as this node can read it.
    pub(crate) fn known(self) -> Option<&'a Catalogue> {
        let Shelf { whole, partial } = self.context.shelf();
        let is_followed: bool =
            partial.is_some() && self.coordinator().is_some_and(|slot| !self.cannot_read(slot));
        if is_followed { partial } else { whole.or(partial) }
    }

    pub(crate) const fn changes(self) -> &'a ChangeLog {
        &self.status.changes
    }

    pub(crate) const fn standby(self) -> &'a PlanState {
        &self.status.standby
    }

    /// The fail counts and the fencing history as they should be persisted.
    pub(crate) fn memory(self, catalogue: &Catalogue, now: Moment) -> Memory {
        self.status.past.memory(self.context, self.book, catalogue, now)
    }

    /// Whether a node that joined now could miss a failure that keeps a resource stopped or a node in standby.
    pub(crate) fn has_unstored_failure(self) -> bool {
        self.status.past.has_unstored_failure()
    }

    /// All known fencings, the oldest first.
    pub(crate) fn fencings(self) -> Vec<Fencing> {
        self.status.past.all_fencings(self.context)
    }

    /// The target, the executing member and the reason of each pending fencing.
    pub(crate) fn pending_fencings(self) -> impl Iterator<Item = (u8, u8, &'a str)> {
        self.book.fencing.iter().map(move |(slot, by)| (*slot, *by, self.status.past.reason_for(*slot)))
    }

    /// The nodes that could not be fenced in this view, each with the error.
    pub(crate) fn unfenced(self) -> impl Iterator<Item = (u8, &'a str)> {
        self.status.faults.iter().map(|(slot, why)| (*slot, why.as_str()))
    }

    /// When each lost node with an armed watchdog counts as reset, in ns.
    pub(crate) fn reset_times(self, timeout_ms: u64) -> impl Iterator<Item = (u8, u64)> {
        self.status.watch.reset_times(self.book, timeout_ms, self.context.mutation)
    }

    /// Adds what earlier configurations mean to a plan. Members that started at different times may differ in this.
    pub(crate) fn add_former_definitions(self, status: &mut Status) {
        self.status.protection.add_instances(self.context, self.book, status);
        self.status.agent_changes.add_probes(self.context, self.book, status);
    }
}

/// A member knows of this failure by its own disk alone, which has missed a clean-up.
fn is_forgiven(context: &NodeContext, book: &Book, slot: u8, instance: &Instance) -> bool {
    let key = Key { resource: instance.resource.clone(), copy: instance.copy };
    let record = book.nodes.get(&slot).and_then(|node| node.records.get(&key));
    let written = context.written_on(slot).and_then(|written| written.get(&key.name())?.lasting);
    record.is_some_and(|it| it.definition == Definition::Missing && !it.is_active()) && written.is_none()
}
