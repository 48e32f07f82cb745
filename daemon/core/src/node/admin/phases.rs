//! What the status of the resources means for a stored operation.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Desired, Fence, OperationKind, OperationPhase, Role, StoredOperation};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::status::{Instance, NodeState, Status};

use super::{AdminProgress, FailureReason, HostAction, WaitReason};
use crate::failover::Member;

/// A phase is given up when no action has run for so long, in ns.
const PHASE_TIMEOUT_NS: u64 = 60_000_000_000;

/// An agent has set its promotion scores within this time of its last action, in ns.
const SCORE_WAIT_NS: u64 = 12_000_000_000;

/// The times of one phase on this coordinator.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PhaseClock {
    /// When it first saw the phase.
    pub(super) since_ns: u64,
    /// When an action last ran.
    pub(super) busy_ns: u64,
    /// Since when a drill's resources have been in place.
    pub(super) arrived_ns: Option<u64>,
    /// Since when a drill has waited for a provider.
    pub(super) claim_ns: Option<u64>,
}

impl PhaseClock {
    pub(super) const fn has_timed_out(&self, now_ns: u64) -> bool {
        now_ns >= self.busy_ns + PHASE_TIMEOUT_NS
    }
}

/// The resources of one operation.
pub(super) struct TargetResources<'a> {
    /// None: all, also those that are no longer configured.
    names: Option<BTreeSet<String>>,
    /// None: on all nodes.
    node: Option<String>,
    desired: &'a Desired,
    status: &'a Status,
    member: Member<'a>,
}

fn places<'a>(instances: impl Iterator<Item = &'a Instance>) -> Vec<(String, String)> {
    instances.map(|it| (it.resource.clone(), it.node.clone())).collect()
}

impl<'a> TargetResources<'a> {
    pub(super) fn new(
        operation: &StoredOperation,
        desired: &'a Desired,
        status: &'a Status,
        member: Member<'a>,
    ) -> Self {
        let names = match &operation.kind {
            OperationKind::RestartResource(name) | OperationKind::Move { name, .. } => {
                Some(desired.primitives_of(name))
            }
            _ => None,
        };
        Self { names, node: operation.node.clone().filter(|_| !operation.is_move()), desired, status, member }
    }

    fn has(&self, resource: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(resource))
    }

    fn is_online(&self, instance: &Instance) -> bool {
        self.status.is_online(&instance.node)
    }

    fn active(&self) -> impl Iterator<Item = &'a Instance> {
        let may_run = |it: &Instance| it.role.is_active() || it.in_flight.is_some() && self.is_online(it);
        self.status.instances.iter().filter(move |it| {
            self.has(&it.resource) && self.node.as_ref().is_none_or(|node| *node == it.node) && may_run(it)
        })
    }

    /// Without those on lost nodes that their gate has silenced.
    fn unstopped(&self) -> Vec<(String, String)> {
        let is_leased =
            |it: &Instance| self.member.definition(&it.resource).is_some_and(|it| it.1 == Fence::Lease);
        places(self.active().filter(|it| self.is_online(it) || it.unleased || !is_leased(it)))
    }

    pub(super) fn running(&self) -> BTreeSet<String> {
        let runs = |it: &&Instance| it.role != Role::Stopped && it.failed.is_none() && self.is_online(it);
        self.active().filter(runs).map(|it| it.resource.clone()).collect()
    }

    pub(super) fn unmanaged(&self) -> Vec<(String, String)> {
        places(self.active().filter(|it| {
            let meta = self.member.definition(&it.resource).map(|(resource, _)| resource.meta.clone());
            self.is_online(it)
                && it.role.is_active()
                && (meta.is_some_and(|meta| ResourceHold::of(&meta, false).is_some())
                    || self.desired.nodes.iter().any(|node| node.name == it.node && node.maintenance))
        }))
    }

    fn has_action(&self) -> bool {
        self.active().any(|it| it.in_flight.is_some() && self.is_online(it))
    }

    /// Whether any resource has an action on a member. The operation's own may be waiting for it.
    pub(super) fn is_cluster_busy(&self) -> bool {
        self.status.instances.iter().any(|it| it.in_flight.is_some() && self.is_online(it))
    }

    /// Whether the operation has to last until the agents have set their scores, because its end would give the promoted role to
    /// another node. No action has run for `idle_ns`.
    pub(super) fn awaits_primary(
        &self,
        operation: &StoredOperation,
        configured: Option<&Desired>,
        idle_ns: u64,
    ) -> bool {
        let is_replica = |name: &String, node: &String| {
            let mut instances =
                self.status.instances.iter().filter(|it| it.resource == *name && it.node == *node);
            instances.any(|it| it.role == Role::Unpromoted && it.failed.is_none() && self.is_online(it))
        };
        let would_demote = |desired: &Desired| {
            let mut steps = ringbeat_policy::plan(desired, self.status).steps.into_iter();
            steps.any(|step| step.task == Task::Demote && step.resource.is_some_and(|name| self.has(&name)))
        };
        idle_ns < SCORE_WAIT_NS
            && match operation.kind {
                OperationKind::RestartResource(_) if operation.phase == OperationPhase::Starting => {
                    operation.homes.iter().any(|(name, home)| is_replica(name, home))
                }
                OperationKind::Move { promoted: true, .. } => configured.is_some_and(would_demote),
                _ => false,
            }
    }

    /// Whether a move has reached its target.
    fn has_arrived(&self, operation: &StoredOperation, promoted: bool) -> bool {
        let mut there =
            self.active().filter(|it| Some(&it.node) == operation.node.as_ref() && self.is_online(it));
        there.any(|it| it.failed.is_none() && (!promoted || it.role == Role::Promoted))
    }

    /// The operation in its next phase, if that has come. `is_held`: some restart holds resources stopped.
    pub(super) fn advance<'p>(
        &self,
        operation: &StoredOperation,
        plan: impl FnOnce() -> &'p Plan,
        (is_held, has_timed_out): (bool, bool),
    ) -> Option<StoredOperation> {
        use OperationPhase::{Blocked, Done, NotStarted, NotStopped, Starting, Stopped};
        let is_stopped = self.unstopped().is_empty();
        if self.has_action() || operation.phase == Stopped || operation.phase == Blocked && !is_stopped {
            return None;
        }
        let plan = plan();
        let mut planned = plan.steps.iter().filter_map(|it| it.resource.as_ref());
        if planned.any(|name| self.has(name)) && !has_timed_out {
            return None;
        }
        // A failure is final only if nothing else can mend it.
        let may_change = !has_timed_out
            && (self.is_cluster_busy()
                || !plan.waits.is_empty()
                || plan.steps.iter().any(|it| matches!(it.task, Task::Fence | Task::Probe | Task::Start)));
        let mut next = operation.clone();
        next.phase = match &operation.kind {
            OperationKind::Move { promoted, .. } if self.has_arrived(operation, *promoted) => Done,
            OperationKind::Move { .. } if may_change => return None,
            OperationKind::Move { .. } => NotStarted,
            _ if operation.phase.holds() && !is_stopped && may_change => return None,
            OperationKind::StopCluster if is_stopped => Stopped,
            OperationKind::StopCluster => Blocked,
            OperationKind::DrillMove(_) | OperationKind::DrillFencing | OperationKind::Silence(_) => {
                return None;
            }
            OperationKind::RestartResource(_) if operation.phase.holds() => {
                let is_lost = |state: NodeState| matches!(state, NodeState::Unseen | NodeState::Unclean);
                let unknown = self.status.nodes.iter().filter(|it| is_lost(it.state) && !it.probed);
                next.unstopped =
                    self.active().map(|it| &it.node).chain(unknown.map(|it| &it.name)).cloned().collect();
                Starting
            }
            OperationKind::RestartResource(_) => {
                let running = self.running();
                next.unstopped.retain(|node| self.active().any(|it| it.node == *node && self.is_online(it)));
                next.running.clear();
                next.places.clear();
                if !next.unstopped.is_empty() {
                    NotStopped
                } else if !running.is_empty() && operation.running.is_subset(&running) {
                    Done
                } else if may_change || is_held && !has_timed_out {
                    return None;
                } else {
                    NotStarted
                }
            }
        };
        Some(next)
    }

    /// The progress of an operation that has not ended.
    pub(super) fn progress(&self, operation: &StoredOperation, members: u64) -> AdminProgress {
        let unstopped = self.unstopped();
        AdminProgress::Waiting(match operation.phase {
            OperationPhase::Requested => WaitReason::Store,
            _ if operation.is_move() => WaitReason::Actions,
            OperationPhase::Starting => {
                let stopped: Vec<String> = operation.running.difference(&self.running()).cloned().collect();
                if stopped.is_empty() { WaitReason::Actions } else { WaitReason::Start(stopped) }
            }
            OperationPhase::Stopped if unstopped.is_empty() => HostAction::StopDaemon.on(members),
            _ if unstopped.is_empty() => WaitReason::Actions,
            OperationPhase::Blocked | OperationPhase::Stopped if !self.has_action() => {
                return AdminProgress::Failed(FailureReason::NotStopped(unstopped));
            }
            _ => WaitReason::Stop(unstopped),
        })
    }
}

/// The result of an operation that has ended.
pub(super) fn result(operation: &StoredOperation) -> AdminProgress {
    AdminProgress::Failed(match (&operation.kind, operation.phase) {
        (_, OperationPhase::Cancelled) => FailureReason::Cancelled,
        (OperationKind::StopCluster, _) => FailureReason::Superseded,
        (OperationKind::RestartResource(name), OperationPhase::NotStopped) => FailureReason::NotStopped(
            operation.unstopped.iter().map(|it| (name.clone(), it.clone())).collect(),
        ),
        (_, OperationPhase::Done) => return AdminProgress::Done,
        (OperationKind::Move { .. }, _) => FailureReason::NotMoved,
        _ => FailureReason::NotStarted,
    })
}
