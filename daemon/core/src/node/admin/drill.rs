//! One step of a drill. The coordinator restores the placement, so the command may end at any time.
//!
//! | phase | the planner | ends when |
//! |---|---|---|
//! | stopping | moves the resources to the node, or off it | they run there, or have failed |
//! | blocked | keeps the node empty | its fencing has ended, or was not asked for |
//! | stopped | is left alone | the resources can return |
//! | starting | moves them back | they run there, or have failed |

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::OperationPhase::{
    Blocked, Cancelled, Done, NotStarted, NotStopped, Requested, Starting, Stopped, Stopping,
};
use ringbeat_policy::desired::{Desired, Kind, OperationKind, OperationPhase, Role, StoredOperation};
use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::scene::{holders, is_promotable, settle};
use ringbeat_policy::signal::{DrillScripts, NodeSignal, SignalKind};
use ringbeat_policy::status::Status;

use super::phases::PhaseClock;
use super::{AdminProgress, ClusterFacts, FailureReason, HostAction, RefusalReason, WaitReason};
use crate::mutation::Mutation;

const SECOND: u64 = 1_000_000_000;
/// The resources have to run for so long.
const DWELL_NS: u64 = SECOND;
/// No agent vouches for the start of a service or a unit. An exit within this time counts towards a crash loop.
const SERVICE_DWELL_NS: u64 = 10 * SECOND;
/// The command has so long to ask for the fencing.
const FENCING_WAIT_NS: u64 = 4 * SECOND;
/// A fenced node that joins later gets no resource back, because that would come as a surprise.
const REJOIN_WAIT_NS: u64 = 900 * SECOND;
/// The least time for a move while actions keep running.
const MOVE_LIMIT_NS: u64 = 300 * SECOND;

/// The reason by which a drill recognises its fencing.
pub fn drill_fencing_reason(id: u64) -> String {
    format!("drill {id}")
}

fn after(operation: &StoredOperation, desired: &Desired, status: &Status) -> (Vec<Plan>, Status) {
    let mut changed = desired.clone();
    operation.overlay(&mut changed);
    settle(&changed, status.clone())
}

/// Adds to a new step the resources that it would move.
///
/// # Errors
/// It would not reach its aim, or would leave a resource without a node.
pub fn plan_drill(
    mut operation: StoredOperation,
    desired: &Desired,
    status: &Status,
) -> Result<StoredOperation, RefusalReason> {
    let node = operation.node.clone().unwrap_or_default();
    let refuse = |name: &str, why: &str| Err(RefusalReason::NotMovable(name.to_owned(), why.to_owned()));
    if !status.is_online(&node) {
        return refuse(&node, "it is offline, or a witness");
    }
    let (plans, then) = after(&operation, desired, status);
    let (before, holding) = (holders(desired, status), holders(desired, &then));
    let active = |status: &Status| -> BTreeSet<String> {
        let instances =
            status.instances.iter().filter(|it| it.role.is_active() && status.is_online(&it.node));
        instances.map(|it| it.resource.clone()).collect()
    };
    let stopped = &active(status) - &active(&then);
    if let Some(name) = stopped.first().or_else(|| before.keys().find(|it| !holding.contains_key(*it))) {
        let unplaced =
            plans.iter().flat_map(|it| it.of(name)).find(|it| it.node.is_none() && !stopped.is_empty());
        return refuse(name, unplaced.map_or("no instance could be promoted", |it| &it.reason));
    }
    operation.homes = before.into_iter().filter(|(name, home)| holding.get(name) != Some(home)).collect();
    operation.running = operation.homes.keys().filter(|it| holding[*it] == node).cloned().collect();
    for name in operation.homes.keys() {
        let target = status.nodes.iter().find(|target| target.name == holding[name]);
        let has_claim: bool = desired
            .resources
            .iter()
            .any(|resource| resource.name == *name && desired.whole(resource).claim().is_some());
        if has_claim && target.is_some_and(|target| target.has_claim_error()) {
            return refuse(name, &format!("{} cannot reach its provider", holding[name]));
        }
    }
    let there = || then.instances.iter().filter(|it| it.node == node);
    match &operation.kind {
        OperationKind::DrillMove(name) if desired.primitives_of(name).is_disjoint(&operation.running) => {
            refuse(name, "it is stopped, unmanaged, or there already")
        }
        OperationKind::DrillMove(_) => {
            match there().find(|it| it.fail_count > 0 && operation.running.contains(&it.resource)) {
                Some(failed) => {
                    refuse(&failed.resource, "it has failed there, and needs `ringbeat resource cleanup`")
                }
                None => Ok(operation),
            }
        }
        _ => there()
            .find(|it| it.role.is_active())
            .map_or(Ok(operation), |it| refuse(&it.resource, "it is unmanaged")),
    }
}

/// The resources that a planned step stops or demotes without moving them.
pub fn drill_restarts(operation: &StoredOperation, desired: &Desired, status: &Status) -> BTreeSet<String> {
    let steps = after(operation, desired, status).0.into_iter().flat_map(|it| it.steps);
    let stopped =
        steps.filter(|it| matches!(it.task, Task::Stop | Task::Demote)).filter_map(|it| it.resource);
    stopped.filter(|it| !operation.homes.contains_key(it)).collect()
}

/// What has become of a move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MoveState {
    Moving,
    Arrived,
    Failed,
}

/// A step that is under way.
pub(super) struct DrillStep<'a> {
    pub(super) operation: &'a StoredOperation,
    /// Without the changes of operations.
    pub(super) configured: &'a Desired,
    pub(super) status: &'a Status,
    pub(super) plan: &'a Plan,
    pub(super) facts: &'a ClusterFacts<'a>,
    /// Of a silence whose first phase may end: whether it has taken place.
    pub(super) silence_result: Option<bool>,
    pub(super) mutation: Mutation,
}

impl DrillStep<'_> {
    fn node(&self) -> &str {
        self.operation.node.as_deref().unwrap_or_default()
    }

    /// The step in its next phase, if that has come.
    pub(super) fn advance(&self, clock: &mut PhaseClock) -> Option<StoredOperation> {
        let (mut next, now_ns) = (self.operation.clone(), self.facts.now_ns);
        let has_passed = match next.phase {
            Stopping if next.is_silence() => self.silence_result?,
            Stopping => self.test_result(clock)?,
            Blocked => self.fencing_result(now_ns - clock.since_ns)?,
            _ => next.unstopped.is_empty(),
        };
        next.unstopped.extend((!has_passed).then(|| self.node().to_owned()));
        next.phase = match next.phase {
            Stopping if has_passed && next.kind == OperationKind::DrillFencing => Blocked,
            // A later command can end it only from here on.
            Stopping if next.is_silence() => Stopped,
            // The node may still be a member for a moment.
            Blocked => Stopped,
            Starting => match self.move_state(&next.homes, clock) {
                MoveState::Moving if !self.has_timed_out(clock) => return None,
                MoveState::Arrived => Done,
                _ => NotStopped,
            },
            _ => Some(self.way_back(clock)).filter(|it| *it > next.phase)?,
        };
        if next.phase.has_ended() {
            next.homes.clear();
            next.phase = if has_passed { next.phase } else { NotStarted };
        }
        Some(next)
    }

    fn move_state(&self, places: &BTreeMap<String, String>, clock: &mut PhaseClock) -> MoveState {
        let Self { operation, configured, status, plan, facts, mutation, .. } = *self;
        let moves = |name: &String| operation.homes.contains_key(name);
        let is_acting = status
            .instances
            .iter()
            .any(|it| it.in_flight.is_some() && moves(&it.resource) && status.is_online(&it.node));
        let (holding, mut state) = (holders(configured, status), MoveState::Arrived);
        if is_acting || plan.steps.iter().filter_map(|it| it.resource.as_ref()).any(moves) {
            state = MoveState::Moving;
        }
        for (name, node) in places {
            let has = |kind: SignalKind| {
                status
                    .nodes
                    .iter()
                    .any(|found| found.name == *node && found.signal(&kind.about(name)).is_some())
            };
            // Promotion scores change while the former primary is demoted.
            let is_cloned = is_promotable(configured, name);
            let is_placed = plan.of(name).any(|it| {
                it.node.as_ref() == Some(node) && (!is_cloned || is_acting || it.role == Role::Promoted)
            });
            let claim = configured
                .resources
                .iter()
                .find(|resource| resource.name == *name)
                .and_then(|resource| configured.whole(resource).claim());
            let is_there = holding.get(name) == Some(node);
            if !is_placed
                || !status.is_online(node)
                || has(SignalKind::RoutingError)
                || !is_there && plan.is_idle() && !is_acting
            {
                return MoveState::Failed;
            } else if !is_there {
                state = MoveState::Moving;
            } else if let Some(claim) = claim
                && !has(SignalKind::Claimed)
            {
                // The provider moves one address at a time, and may need as long again as the command.
                let limit_ns: u64 = 2 * places.len() as u64 * claim.timeout_ms * 1_000_000;
                let is_late: bool =
                    facts.now_ns >= clock.claim_ns.get_or_insert(facts.now_ns).saturating_add(limit_ns);
                let is_refused: bool = status.nodes.iter().any(|found| {
                    found.name == *node
                        && found.signal(&SignalKind::DrillScripts.name())
                            == Some(NodeSignal::DrillScripts(DrillScripts::Failed))
                });
                if (is_late || is_refused) && mutation != Mutation::DrillAwaitsClaim {
                    return MoveState::Failed;
                }
                // After a failed test the provider may still be out of reach, and the address is back all the same.
                if operation.unstopped.is_empty() {
                    state = MoveState::Moving;
                    clock.busy_ns = facts.now_ns;
                }
            }
        }
        state
    }

    /// No action has run for a while, or actions have run for longer than the timeouts of a whole move add up to.
    fn has_timed_out(&self, clock: &PhaseClock) -> bool {
        let timeouts_ms = self
            .configured
            .resources
            .iter()
            .filter(|resource| self.operation.homes.contains_key(&resource.name))
            .map(|resource| {
                let whole = self.configured.whole(resource);
                let own_ms = whole
                    .operations
                    .iter()
                    .filter_map(|operation| operation.timeout_ms)
                    .chain(whole.claim().map(|claim| claim.timeout_ms));
                let default_ms = whole.default_timeout_ms(ringbeat_policy::desired::Action::Stop, true);
                own_ms.fold(self.configured.cluster.operation_timeout_ms.unwrap_or(default_ms), u64::max)
            });
        // A demotion, a stop, a start and a promotion.
        let limit_ns: u64 =
            timeouts_ms.fold(0, u64::saturating_add).saturating_mul(4 * 1_000_000).max(MOVE_LIMIT_NS);
        clock.has_timed_out(self.facts.now_ns) || self.facts.now_ns - clock.since_ns >= limit_ns
    }

    /// Whether the resources have reached the node, or have left it.
    fn test_result(&self, clock: &mut PhaseClock) -> Option<bool> {
        let (running, now_ns) = (&self.operation.running, self.facts.now_ns);
        let there = || self.status.instances.iter().filter(|it| it.node == self.node());
        let state = if self.operation.kind == OperationKind::DrillFencing {
            let placed = |name: &String| {
                let serving = self
                    .plan
                    .of(name)
                    .filter(|it| it.role != Role::Unpromoted)
                    .find_map(|it| it.node.clone());
                (name.clone(), serving.unwrap_or_default())
            };
            match self.move_state(&self.operation.homes.keys().map(placed).collect(), clock) {
                _ if self.facts.members != self.facts.nodes || self.has_failed_anywhere() => {
                    MoveState::Failed
                }
                MoveState::Arrived if there().any(|it| it.role.is_active()) && self.plan.is_idle() => {
                    MoveState::Failed
                }
                MoveState::Arrived if there().any(|it| it.role.is_active()) => MoveState::Moving,
                state => state,
            }
        } else if there()
            .any(|it| running.contains(&it.resource) && (it.fail_count > 0 || it.failed.is_some()))
        {
            MoveState::Failed
        } else {
            let node = self.status.nodes.iter().find(|it| it.name == self.node());
            let scripts = node.and_then(|node| node.signal(&SignalKind::DrillScripts.name()));
            let places = running.iter().map(|it| (it.clone(), self.node().to_owned())).collect();
            match (self.move_state(&places, clock), scripts) {
                (MoveState::Arrived, Some(NodeSignal::DrillScripts(DrillScripts::Failed))) => {
                    MoveState::Failed
                }
                (MoveState::Arrived, Some(_)) => MoveState::Moving,
                (state, _) => state,
            }
        };
        clock.arrived_ns = (state == MoveState::Arrived).then(|| clock.arrived_ns.unwrap_or(now_ns));
        match clock.arrived_ns {
            Some(at_ns) => (now_ns >= at_ns + self.dwell_ns()).then_some(true),
            None => (state == MoveState::Failed || self.has_timed_out(clock)).then_some(false),
        }
    }

    fn has_failed_anywhere(&self) -> bool {
        self.status.nodes.iter().any(|node| {
            node.signal(&SignalKind::DrillScripts.name())
                == Some(NodeSignal::DrillScripts(DrillScripts::Failed))
        })
    }

    fn dwell_ns(&self) -> u64 {
        let mut tested = self
            .configured
            .resources
            .iter()
            .filter(|resource| self.operation.homes.contains_key(&resource.name));
        let has_service: bool = tested.any(|resource| {
            matches!(self.configured.whole(resource).kind, Some(Kind::Service | Kind::Systemd))
        });
        if has_service { SERVICE_DWELL_NS } else { DWELL_NS }
    }

    /// The controller counts a power-off only once its target is silent. No other node may have gone with it.
    fn fencing_result(&self, waited_ns: u64) -> Option<bool> {
        let (machine, reason) = (self.facts.machine, drill_fencing_reason(self.operation.id));
        let node = slots_of(self.operation, self.facts);
        if self.facts.members | node != self.facts.nodes {
            return Some(false);
        }
        let is_pending = machine.pending_fencings().any(|(slot, ..)| 1 << slot == node);
        let ended = machine.fencings().into_iter().rfind(|it| it.why == reason).map(|it| it.is_dead);
        ended.or((waited_ns >= if is_pending { REJOIN_WAIT_NS } else { FENCING_WAIT_NS }).then_some(false))
    }

    fn way_back(&self, clock: &mut PhaseClock) -> OperationPhase {
        let Self { operation, configured, status, facts, .. } = *self;
        let waited_ns = facts.now_ns - clock.since_ns;
        if operation.kind == OperationKind::DrillFencing
            && (!status.is_online(self.node()) || waited_ns < DWELL_NS)
        {
            clock.busy_ns = facts.now_ns;
            return if waited_ns < REJOIN_WAIT_NS { Stopped } else { NotStopped };
        }
        let (_, then) = after(&StoredOperation { phase: Starting, ..operation.clone() }, configured, status);
        let holding = holders(configured, &then);
        if operation.homes.iter().all(|(name, home)| holding.get(name) == Some(home)) {
            return Starting;
        }
        // A replica needs time for its promotion score, and a node that has booted for its checks.
        let may_change = operation.kind == OperationKind::DrillFencing
            || operation.is_silence()
            || operation.homes.keys().any(|it| is_promotable(configured, it));
        let is_online = operation.homes.values().all(|it| status.is_online(it));
        if may_change && is_online && waited_ns < REJOIN_WAIT_NS && !clock.has_timed_out(facts.now_ns) {
            Stopped
        } else {
            NotStopped
        }
    }
}

/// Whether a fencing drill waits for its node to boot.
pub(super) fn is_node_absent(operation: &StoredOperation, facts: &ClusterFacts<'_>) -> bool {
    operation.kind == OperationKind::DrillFencing && facts.members & slots_of(operation, facts) == 0
}

pub(super) fn slots_of(operation: &StoredOperation, facts: &ClusterFacts<'_>) -> u64 {
    let mut nodes = facts.machine.member().resource_nodes();
    nodes.find(|(_, name)| Some(*name) == operation.node.as_deref()).map_or(0, |(slot, _)| 1 << slot)
}

pub(super) fn progress(operation: &StoredOperation, facts: &ClusterFacts<'_>) -> AdminProgress {
    let (node, moved) = (slots_of(operation, facts), || operation.homes.keys().cloned().collect());
    AdminProgress::Waiting(match operation.phase {
        Requested => WaitReason::Store,
        Stopping if operation.is_silence() => WaitReason::Silence(node),
        Stopping | Starting if operation.homes.is_empty() => WaitReason::Actions,
        Stopping | Starting => WaitReason::Start(moved()),
        Blocked => HostAction::Fence.on(node),
        Stopped if facts.members & node == 0 => HostAction::StartDaemon.on(node),
        Stopped => WaitReason::Return,
        Done => return AdminProgress::Done,
        NotStopped => return AdminProgress::Failed(FailureReason::NotRestored),
        NotStarted if operation.is_silence() => {
            return AdminProgress::Failed(FailureReason::NotSilenced(node));
        }
        NotStarted => return AdminProgress::Failed(FailureReason::TestFailed),
        Cancelled => return AdminProgress::Failed(FailureReason::Cancelled),
    })
}
