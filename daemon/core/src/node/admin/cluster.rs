//! The controller's operations. Any member begins one, and whichever node coordinates continues it.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_cluster::protocol;
use ringbeat_cluster::state::{Standing, StoreCondition};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;
use ringbeat_policy as policy;
use ringbeat_policy::desired::{
    Desired, NoQuorumPolicy, OperationKind, OperationPhase, StoredOperation, known_operations,
};
use ringbeat_policy::signal::SignalChange;
use serde::{Deserialize, Serialize};

use super::drill::{self, DrillStep};
use super::journal::OperationJournal;
use super::phases::{self, PhaseClock, TargetResources};
use super::precedence::{ClusterStart, OverruledDrills};
use super::recovery::{self, RecoveryPlan, RunningRecovery};
use super::silence::{self, SilenceWatch};
use super::takeover::MigrationOverride;
use super::{
    AdminOperation, AdminProgress, AdminRequest, HostAction, HostStep, OperationName, RefusalReason,
    Requester, WaitReason,
};
use super::{refresh, takeover, uncommitted};
use crate::failover::{Failover, Member, Refresh};
use crate::mutation::Mutation;
use crate::node::messages::SilenceOrder;
use crate::node::restart::RunningState;

const MS: u64 = 1_000_000;
/// A request is cancelled if its node has not confirmed it by then.
const REQUEST_TIMEOUT_NS: u64 = 3500 * MS;
/// The least and the most time between two checks. Each may cost a plan.
const CHECK_NS: (u64, u64) = (50 * MS, 500 * MS);
const ACTIVE_MAX: usize = 32;

/// What the controller knows.
pub(crate) struct ClusterFacts<'a> {
    pub(crate) machine: &'a Failover,
    /// The configuration as the planner has it.
    pub(crate) desired: Option<&'a Desired>,
    pub(crate) own: u8,
    /// The members of the operational ring; 0 if there is none.
    pub(crate) members: u64,
    /// The last view whose ring was operational, and since when, in ns.
    pub(crate) view: View,
    pub(crate) view_ns: u64,
    /// The longest failure detection timeout, in ns.
    pub(crate) timeout_ns: u64,
    pub(crate) nodes: u64,
    /// The machines that a member hears.
    pub(crate) heard: u64,
    pub(crate) protocol: u8,
    pub(crate) store: StoreCondition,
    pub(crate) is_witness: bool,
    pub(crate) is_leaving: bool,
    pub(crate) serves_corosync: bool,
    pub(crate) now_ns: u64,
    pub(crate) wall_ms: u64,
}

impl ClusterFacts<'_> {
    fn may_act(&self) -> bool {
        let ignores_quorum =
            self.desired.is_some_and(|it| it.cluster.no_quorum_policy == NoQuorumPolicy::Ignore);
        self.members != 0 && (self.machine.member().is_quorate() || ignores_quorum)
    }
}

/// What the controller has to do when an operation begins.
pub(crate) enum FirstStep {
    Nothing,
    Recover(RecoveryPlan),
    Refresh(Refresh),
}

/// What the next daemon of this boot has to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedOperations {
    /// Phases that are in force here, and that no majority has stored.
    #[serde(deserialize_with = "known_operations")]
    ahead: Vec<StoredOperation>,
    /// The cluster stop that the daemon has started into.
    #[serde(skip_serializing_if = "Option::is_none")]
    inherited_stop: Option<u64>,
}

/// The operations of the whole cluster, and this node's recovery.
#[derive(Debug, Default)]
pub struct AdminMachine {
    journal: OperationJournal,
    /// The configuration as it is stored; none if this node cannot read it.
    configured: Option<Arc<Desired>>,
    /// The operations that the planner's configuration follows: see [`overlay_id`].
    overlaid: Vec<(u64, bool)>,
    /// A member plans with the defaults of release 0.5.0, so all do. Otherwise the members would never agree that no work is left.
    has_former_defaults: bool,
    /// See [`ViewStatus::extra_grace_ms`](crate::node::messages::ViewStatus::extra_grace_ms).
    extra_grace_ms: u64,
    /// It lasts until the phase changes or the peer joins. The next daemon decides anew.
    migration_override: Option<MigrationOverride>,
    start: ClusterStart,
    overruled: OverruledDrills,
    silence: SilenceWatch,
    /// This daemon has had a committed configuration.
    has_committed: bool,
    /// The step of a drill whose command has been interrupted.
    aborted_drill: Option<u64>,
    /// The step of a drill in which a service has exited on this node.
    pub(crate) crashed_drill: Option<u64>,
    clocks: BTreeMap<(u64, OperationPhase), PhaseClock>,
    check_at_ns: Option<u64>,
    /// The coordinator had steps to carry out at the last tick.
    had_steps: bool,
    start_id: Option<u64>,
    refresh_id: Option<u64>,
    recovery: Option<RunningRecovery>,
    last_ms: u64,
    mutation: Mutation,
}

impl AdminMachine {
    pub(crate) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    pub(crate) fn restore(&mut self, saved: &RunningState, stored: Option<&Desired>) {
        let stored = || stored.iter().flat_map(|it| &it.notes.operations);
        self.journal.current = saved.operations.as_ref().map(|saved| saved.ahead.clone()).unwrap_or_default();
        let stop = stored().find(|it| it.stops_cluster() && it.phase != OperationPhase::Stopping);
        if saved.is_active {
            self.start.inherited_stop = saved.operations.as_ref().and_then(|saved| saved.inherited_stop);
            self.start.is_decided = true;
        } else {
            self.start.finished_stop = stop.map(|stop| stop.id);
        }
    }

    /// The signals that this node has to publish or retract.
    pub(crate) fn changed_signals(&self, member: Member<'_>) -> Vec<SignalChange> {
        let mut changes: Vec<SignalChange> = uncommitted::changed_signals(&self.journal.ahead(), member);
        if self.configured.is_some() {
            changes.extend([self.start.signal(self.stop()), self.silence.signal()]);
        }
        changes
    }

    pub(crate) fn save(&self) -> SavedOperations {
        SavedOperations { ahead: self.journal.ahead(), inherited_stop: self.start.inherited_stop }
    }

    /// Takes a configuration, and returns the planner's.
    pub(crate) fn configure(&mut self, desired: &Arc<Desired>, is_committed: bool) -> Arc<Desired> {
        let is_changed: bool = self.configured.as_ref().is_some_and(|before| !before.wants_the_same(desired));
        if is_changed && self.mutation != Mutation::DrillOverrules {
            self.overruled.add_all(&self.journal);
        }
        self.journal.load(&desired.notes.operations);
        self.overruled.cancel(&mut self.journal);
        if !self.has_committed {
            self.silence.inherited =
                self.journal.active().find(|operation| operation.is_silence()).map(|silence| silence.id);
        }
        self.has_committed |= is_committed;
        if !self.start.is_decided {
            self.start.inherited_stop = self.stop().map(|stop| stop.id);
        }
        self.start.is_decided |= is_committed;
        if self.configured.as_ref().is_some_and(|before| before.migration != desired.migration) {
            self.migration_override = None;
        }
        self.configured = Some(Arc::clone(desired));
        self.overlay(desired)
    }

    /// Returns the planner's configuration, if it has changed.
    pub(crate) fn override_migration(&mut self, part: Option<MigrationOverride>) -> Option<Arc<Desired>> {
        let configured: Arc<Desired> = self.configured.clone()?;
        if std::mem::replace(&mut self.migration_override, part) == part {
            return None;
        }
        Some(self.overlay(&configured))
    }

    /// Returns the planner's configuration, if it has changed.
    pub(crate) fn extend_grace(&mut self, extra_ms: u64) -> Option<Arc<Desired>> {
        if std::mem::replace(&mut self.extra_grace_ms, extra_ms) == extra_ms {
            return None;
        }
        Some(self.overlay(&self.configured.clone()?))
    }

    pub(crate) const fn configured(&self) -> Option<&Arc<Desired>> {
        self.configured.as_ref()
    }

    pub(crate) fn set_unreadable(&mut self) {
        self.configured = None;
    }

    fn overlay(&mut self, configured: &Arc<Desired>) -> Arc<Desired> {
        let mut desired = if self.mutation == Mutation::TrialIgnored {
            Arc::clone(configured)
        } else {
            super::takeover::in_force(configured, self.migration_override)
        };
        if self.has_former_defaults {
            Arc::make_mut(&mut desired).set_pacemaker_defaults();
        }
        if self.extra_grace_ms != 0 {
            Arc::make_mut(&mut desired).cluster.extend_grace(self.extra_grace_ms);
        }
        for operation in self.overlaying() {
            operation.overlay(Arc::make_mut(&mut desired));
        }
        if self.mutation == Mutation::SilenceUnprotected && desired.cluster.silenced.is_some() {
            Arc::make_mut(&mut desired).cluster.silenced = None;
        }
        self.overlaid = self.overlaying().map(overlay_id).collect();
        desired
    }

    /// The operations that change the planner's configuration.
    fn overlaying(&self) -> impl Iterator<Item = &StoredOperation> {
        self.journal
            .current
            .iter()
            .filter(|operation| operation.has_overlay() && !self.silence.is_overdue(operation))
    }

    /// The silence that this node has to carry out, once.
    pub(crate) const fn take_silence(&mut self) -> Option<SilenceOrder> {
        self.silence.order.take()
    }

    /// See [`ToController::SilenceEnded`](crate::node::messages::ToController::SilenceEnded).
    pub(crate) fn end_silence(&mut self, id: u64, has_run: bool) {
        self.silence.end(id, has_run);
    }

    /// While a benchmark silences this node: when that is over at the latest, in ns.
    pub(crate) fn silent_until_ns(&self) -> Option<u64> {
        self.silence.return_by_ns()
    }

    fn stop(&self) -> Option<&StoredOperation> {
        self.journal.current.iter().rfind(|it| it.stops_cluster())
    }

    /// The step of a drill whose resources are on their way out.
    pub(crate) fn drill_under_test(&self) -> Option<&StoredOperation> {
        let mut drills =
            self.journal.current.iter().filter(|operation| operation.is_drill() && !operation.is_silence());
        drills.rfind(|drill| drill.phase == OperationPhase::Stopping)
    }

    fn next_id(&mut self, facts: &ClusterFacts<'_>) -> u64 {
        let stored_ms = self.journal.current.iter().map(|it| it.id / NODES_MAX as u64).max().unwrap_or(0);
        self.last_ms = facts.wall_ms.max(self.last_ms.max(stored_ms) + 1);
        self.last_ms * NODES_MAX as u64 + u64::from(facts.own)
    }

    /// Begins an operation, or without a requester only checks that it could.
    pub(crate) fn begin(
        &mut self,
        request: &AdminRequest,
        by: Option<Requester>,
        facts: &ClusterFacts<'_>,
    ) -> Result<Option<(u64, FirstStep)>, RefusalReason> {
        let id = self.next_id(facts);
        let (kind, node) = match request {
            AdminRequest::Recover(cause) => {
                let plan = recovery::plan(*cause, facts)?;
                return Ok(by.map(|_| {
                    // A repeated request joins the first one.
                    let id = self.recovery.as_ref().map_or(id, |it| it.id);
                    self.recovery = Some(RunningRecovery::new(id, *cause, facts));
                    (id, FirstStep::Recover(plan))
                }));
            }
            AdminRequest::StopCluster | AdminRequest::StartCluster
                if facts.store.is_empty && facts.store.standing == Standing::Settled =>
            {
                return Ok(None);
            }
            _ if facts.is_witness => return Err(RefusalReason::Witness),
            AdminRequest::StartCluster if self.configured.is_none() || !facts.may_act() => {
                return Err(RefusalReason::NotReady);
            }
            AdminRequest::StartCluster => {
                return Ok(by.map(|_| {
                    self.end_all(StoredOperation::stops_cluster, OperationPhase::Done, facts.now_ns);
                    (*self.start_id.get_or_insert(id), FirstStep::Nothing)
                }));
            }
            AdminRequest::AbortDrill => {
                if by.is_some() {
                    self.aborted_drill =
                        self.journal.active().find(|operation| operation.is_drill()).map(|drill| drill.id);
                }
                if let Some(mut step) = self.drill_under_test().filter(|_| by.is_some()).cloned() {
                    step.unstopped.extend(step.node.clone());
                    self.journal
                        .advance(StoredOperation { phase: OperationPhase::Stopped, ..step }, facts.now_ns);
                }
                return Ok(None);
            }
            AdminRequest::FailDrill(id) => {
                let step = self.journal.current.iter().find(|it| it.id == *id && it.is_drill());
                if let Some(step) =
                    step.filter(|it| it.phase == OperationPhase::Done && by.is_some()).cloned()
                {
                    self.journal
                        .advance(StoredOperation { phase: OperationPhase::NotStarted, ..step }, facts.now_ns);
                }
                return Ok(None);
            }
            AdminRequest::Refresh(name, slot) => {
                let refresh = refresh::checked(name.as_deref(), *slot, facts)?;
                return Ok(by.map(|_| (*self.refresh_id.get_or_insert(id), FirstStep::Refresh(refresh))));
            }
            AdminRequest::StopCluster => (OperationKind::StopCluster, None),
            AdminRequest::RestartResource(name) => (OperationKind::RestartResource(name.clone()), None),
            AdminRequest::RestartInstance(name, node) => {
                (OperationKind::RestartResource(name.clone()), Some(node.clone()))
            }
            AdminRequest::Move { name, node, promoted } => {
                (OperationKind::Move { name: name.clone(), promoted: *promoted }, Some(node.clone()))
            }
            AdminRequest::Silence(node, length_ms) => {
                (OperationKind::Silence(*length_ms), Some(node.clone()))
            }
            AdminRequest::Drill(name, node, _) => (
                name.clone().map_or(OperationKind::DrillFencing, OperationKind::DrillMove),
                Some(node.clone()),
            ),
        };
        let digest = if let AdminRequest::Drill(.., digest) = request { Some(*digest) } else { None };
        let operation =
            self.checked(StoredOperation { node, digest, ..StoredOperation::new(id, kind) }, facts)?;
        Ok(by.map(|by| {
            self.journal.add(operation, by, facts.now_ns);
            (id, FirstStep::Nothing)
        }))
    }

    fn checked(
        &self,
        mut operation: StoredOperation,
        facts: &ClusterFacts<'_>,
    ) -> Result<StoredOperation, RefusalReason> {
        let member = facts.machine.member();
        if matches!(facts.store.standing, Standing::Short(_)) {
            return Err(RefusalReason::NoMajority);
        }
        let is_ready =
            facts.may_act() && facts.store.standing == Standing::Settled && !member.is_unconfirmed();
        let known = self.configured.as_deref().zip(facts.machine.status(facts.now_ns));
        let (desired, status) = known.filter(|_| is_ready).ok_or(RefusalReason::NotReady)?;
        if operation.is_move() && facts.protocol < protocol::MOVES {
            return Err(RefusalReason::OlderRelease);
        }
        if self.journal.active().chain(self.journal.uncommitted()).count() >= ACTIVE_MAX {
            return Err(RefusalReason::TooMany);
        }
        let targets = TargetResources::new(&operation, desired, &status, member);
        match &operation.kind {
            OperationKind::StopCluster if desired.is_trial() => {}
            _ if desired.migration.is_some() => {
                let action = if desired.is_trial() { HostAction::TakeOver } else { HostAction::EndTakeover };
                return Err(RefusalReason::Instead(HostStep { action, nodes: 0 }));
            }
            OperationKind::DrillFencing | OperationKind::Silence(_) if facts.members != facts.nodes => {
                return Err(RefusalReason::Absent(facts.nodes & !facts.members));
            }
            OperationKind::DrillMove(_) | OperationKind::DrillFencing | OperationKind::Silence(_) => {
                let is_alone = self.journal.active().chain(self.journal.uncommitted()).next().is_none();
                if !is_alone || targets.is_cluster_busy() || !policy::plan(desired, &status).is_idle() {
                    return Err(RefusalReason::Busy);
                }
                if !operation.is_silence() {
                    return drill::plan_drill(operation, desired, &status);
                }
                silence::check(&operation, facts)?;
                operation = silence::plan_silence(operation, desired, &status)?.0;
            }
            OperationKind::StopCluster if desired.cluster.no_quorum_policy == NoQuorumPolicy::Suicide => {
                return Err(RefusalReason::SelfFencing);
            }
            OperationKind::StopCluster => {}
            OperationKind::Move { name, .. } if desired.primitives_of(name).is_empty() => {
                return Err(RefusalReason::NoSuchResource);
            }
            OperationKind::Move { .. } => return Ok(operation),
            OperationKind::RestartResource(name) => {
                let names = desired.primitives_of(name);
                if names.is_empty() {
                    return Err(RefusalReason::NoSuchResource);
                }
                let is_stopped = desired.cluster.stop_all_resources || self.stop().is_some();
                if is_stopped || names.iter().all(|name| desired.is_disabled(name)) {
                    return Err(RefusalReason::Disabled);
                }
                operation.running = targets.running();
                if operation.node.is_some()
                    && (operation.running.is_empty() || desired.clone_around(name).is_none())
                {
                    return Err(RefusalReason::NoInstance);
                }
                operation = super::plan_restart(operation, desired, &status);
            }
        }
        let unmanaged = targets.unmanaged();
        if unmanaged.is_empty() { Ok(operation) } else { Err(RefusalReason::Unmanaged(unmanaged)) }
    }

    fn end_all(&mut self, is_meant: impl Fn(&StoredOperation) -> bool, phase: OperationPhase, now_ns: u64) {
        for operation in self.journal.active().filter(|it| is_meant(it)).cloned().collect::<Vec<_>>() {
            self.journal.advance(StoredOperation { phase, ..operation }, now_ns);
        }
    }

    /// Takes the steps that are due. Returns the planner's configuration if that has changed.
    pub(crate) fn tick(&mut self, facts: &ClusterFacts<'_>) -> Option<Arc<Desired>> {
        self.recovery.iter_mut().for_each(|it| it.tick(facts));
        let is_ready = self.configured.is_some() && facts.may_act();
        if is_ready {
            // An older coordinator would leave them in the notes, for a later one to carry out.
            let is_unknown = |it: &StoredOperation| it.is_move() && facts.protocol < protocol::MOVES;
            self.end_all(is_unknown, OperationPhase::Cancelled, facts.now_ns);
            // Two moves of one resource would pull it to two nodes.
            let moves: Vec<StoredOperation> =
                self.journal.active().filter(|it| it.is_move()).cloned().collect();
            let is_superseded =
                |it: &StoredOperation| moves.iter().any(|later| later.kind == it.kind && later.id > it.id);
            self.end_all(is_superseded, OperationPhase::NotStarted, facts.now_ns);
        }
        for operation in self
            .journal
            .current
            .iter_mut()
            .filter(|it| !it.phase.has_ended() && self.mutation != Mutation::PhaseUnshared)
        {
            uncommitted::follow(operation, facts.machine.member());
        }
        self.journal.confirm(facts.now_ns);
        let silence: Option<&StoredOperation> =
            self.journal.active().find(|operation| operation.is_silencing());
        let is_in_force: bool = silence.is_some_and(|silence| {
            self.overlaid.contains(&overlay_id(silence)) && !self.journal.has_next_phase(silence.id)
        });
        self.silence.tick(silence, is_in_force && self.configured.is_some(), facts, self.mutation);
        // Daemons that are about to end an earlier stop must not end a later one.
        let last = self.stop().map(|it| it.id);
        self.end_all(|it| it.stops_cluster() && Some(it.id) != last, OperationPhase::Done, facts.now_ns);
        if is_ready {
            self.resume(facts);
            self.end_aborted_drill(facts);
        }
        self.coordinate(is_ready && facts.machine.member().coordinator() == Some(facts.own), facts);
        if self.mutation != Mutation::PhaseNeedsCommit {
            self.journal.enact(!matches!(facts.store.standing, Standing::Short(_)), facts.now_ns);
        }
        self.overruled.cancel(&mut self.journal);
        let had_former_defaults: bool = self.has_former_defaults;
        if facts.members != 0 {
            self.has_former_defaults = facts.protocol < protocol::NEW_DEFAULTS;
        }
        let is_current: bool = self.has_former_defaults == had_former_defaults
            && self.overlaying().map(overlay_id).eq(self.overlaid.iter().copied());
        let configured = self.configured.clone().filter(|_| !is_current)?;
        Some(self.overlay(&configured))
    }

    fn resume(&mut self, facts: &ClusterFacts<'_>) {
        if let Some(stop) = self.stop().cloned()
            && self.start.ends(&stop, facts, self.mutation)
        {
            self.end_all(StoredOperation::stops_cluster, OperationPhase::Done, facts.now_ns);
        }
    }

    /// Resources that moved back long after the command has ended would come as a surprise.
    fn end_aborted_drill(&mut self, facts: &ClusterFacts<'_>) {
        let Some(id) = self.aborted_drill else { return };
        let awaits_node = |drill: &StoredOperation| {
            drill.id == id && drill.phase == OperationPhase::Stopped && drill::is_node_absent(drill, facts)
        };
        self.end_all(awaits_node, OperationPhase::NotStarted, facts.now_ns);
    }

    fn coordinate(&mut self, is_coordinator: bool, facts: &ClusterFacts<'_>) {
        let now_ns = facts.now_ns;
        let is_due = |it: &&StoredOperation| {
            is_coordinator
                && (it.phase != OperationPhase::Stopped || it.is_drill())
                && (self.mutation != Mutation::OperationOrphaned
                    || it.id % NODES_MAX as u64 == u64::from(facts.own))
        };
        let due: Vec<StoredOperation> = self.journal.active().filter(is_due).cloned().collect();
        let clock = |key: (u64, OperationPhase)| {
            (
                key,
                self.clocks.get(&key).copied().unwrap_or(PhaseClock {
                    since_ns: now_ns,
                    busy_ns: now_ns,
                    arrived_ns: None,
                    claim_ns: None,
                }),
            )
        };
        self.clocks = due.iter().map(|it| clock((it.id, it.phase))).collect();
        let pauses =
            self.clocks.values().map(|it| ((now_ns - it.since_ns) / 8).clamp(CHECK_NS.0, CHECK_NS.1));
        // The end of a plan usually ends a phase, so that is not left to the timer. A drill keeps its own pace.
        let has_steps: bool = facts.machine.plan().is_some_and(|plan| !plan.is_idle());
        let has_plan_ended: bool = std::mem::replace(&mut self.had_steps, has_steps)
            && !has_steps
            && !due.iter().any(StoredOperation::is_drill)
            && self.overlaying().map(overlay_id).eq(self.overlaid.iter().copied());
        let is_time = self.check_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() || has_plan_ended;
        self.check_at_ns =
            pauses.min().map(|pause_ns| (now_ns + pause_ns).min(self.check_at_ns.unwrap_or(u64::MAX)));
        let status = (is_time && !due.is_empty()).then(|| facts.machine.status(now_ns)).flatten();
        let Some((desired, status)) = facts.desired.zip(status) else { return };
        let (plan, is_held) = (
            LazyCell::new(|| policy::plan(desired, &status)),
            due.iter().any(|it| it.holds() && !it.stops_cluster()),
        );
        for mut operation in due {
            let targets = TargetResources::new(&operation, desired, &status, facts.machine.member());
            let clock = self.clocks.entry((operation.id, operation.phase)).or_default();
            if operation.phase == OperationPhase::Requested {
                if now_ns >= clock.since_ns + REQUEST_TIMEOUT_NS {
                    self.journal
                        .advance(StoredOperation { phase: OperationPhase::Cancelled, ..operation }, now_ns);
                }
                continue;
            }
            if targets.is_cluster_busy() {
                clock.busy_ns = now_ns;
            }
            let has_timed_out = clock.has_timed_out(now_ns);
            if let Some(configured) = self.configured.as_deref().filter(|_| operation.is_drill()) {
                let step = DrillStep {
                    operation: &operation,
                    configured,
                    status: &status,
                    plan: &plan,
                    facts,
                    silence_result: self.silence.result(&operation, &status),
                    mutation: self.mutation,
                };
                if let Some(mut next) = step.advance(clock) {
                    if self.mutation == Mutation::DrillUnrestored && next.phase == OperationPhase::Starting {
                        next.phase = OperationPhase::Done;
                    }
                    self.journal.advance(next, now_ns);
                }
            } else if self.mutation == Mutation::StopUnawaited
                && operation.holds()
                && !operation.stops_cluster()
            {
                operation.phase = OperationPhase::Starting;
                self.journal.advance(operation, now_ns);
            } else if targets.awaits_primary(&operation, self.configured.as_deref(), now_ns - clock.busy_ns) {
                continue;
            } else if let Some(next) = targets.advance(&operation, || &*plan, (is_held, has_timed_out)) {
                self.journal.advance(next, now_ns);
            }
        }
    }

    /// Returns whether a new operation has waited too long for its commit, so that its proposal has to be withdrawn.
    pub(crate) fn expire(&mut self, now_ns: u64) -> bool {
        self.journal.expire(now_ns)
    }

    /// The operations that are to be stored, if they differ from the committed ones.
    pub(crate) fn proposal(&self) -> Option<(Vec<StoredOperation>, Option<Requester>)> {
        self.configured.as_ref().and_then(|_| self.journal.proposal())
    }

    pub(crate) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let times = [
            self.check_at_ns,
            self.start.due_ns,
            self.journal.next_timeout(),
            self.silence.next_timeout(now_ns),
        ];
        times.into_iter().flatten().filter(|at_ns| *at_ns > now_ns).min()
    }

    /// The operation with this id; without one, all that are under way or need a person.
    pub(crate) fn report(&self, id: Option<u64>, facts: &ClusterFacts<'_>) -> Vec<AdminOperation> {
        let mut all = Vec::new();
        let name = |it: &StoredOperation| match &it.kind {
            OperationKind::StopCluster => OperationName::StopCluster,
            OperationKind::RestartResource(name) => {
                OperationName::RestartResource(name.clone(), it.node.clone())
            }
            OperationKind::Move { name, .. } => {
                OperationName::Move(name.clone(), it.node.clone().unwrap_or_default())
            }
            OperationKind::DrillMove(name) => {
                OperationName::Drill(Some(name.clone()), it.node.clone().unwrap_or_default())
            }
            OperationKind::Silence(_) => OperationName::Silence(it.node.clone().unwrap_or_default()),
            OperationKind::DrillFencing => OperationName::Drill(None, it.node.clone().unwrap_or_default()),
        };
        all.extend(takeover::report(facts).filter(|_| id.is_none()));
        let is_meant = |it: &&StoredOperation| id.map_or(!it.phase.has_ended(), |id| it.id == id);
        let storing = AdminProgress::Waiting(WaitReason::Store);
        for it in self.journal.uncommitted().filter(is_meant) {
            all.push(AdminOperation::new(Some(it.id), name(it), storing.clone()));
        }
        let status = LazyCell::new(|| facts.machine.status(facts.now_ns).filter(|_| facts.may_act()));
        for asked in self.journal.current.iter().filter(is_meant) {
            // A later stop has taken the place of an earlier one.
            let it =
                self.stop().filter(|stop| stop.kind == asked.kind && stop.id > asked.id).unwrap_or(asked);
            let awaits_quorum: bool = Some(it.id) == self.start.inherited_stop
                && it.phase != OperationPhase::Stopping
                && !facts.may_act();
            let is_resuming: bool = id.is_none() && (awaits_quorum || self.start.is_under_way(it));
            let progress = match facts.desired.zip(status.as_ref()) {
                known if it.is_drill() && (known.is_some() || it.phase.has_ended()) => {
                    drill::progress(it, facts)
                }
                _ if it.phase.has_ended() => phases::result(it),
                None => AdminProgress::Waiting(WaitReason::Quorum),
                Some(_) if is_resuming => {
                    AdminProgress::Waiting(WaitReason::Join(facts.nodes & !facts.members))
                }
                Some((desired, status)) => TargetResources::new(it, desired, status, facts.machine.member())
                    .progress(it, facts.members),
            };
            let name = if is_resuming { OperationName::StartCluster } else { name(it) };
            all.push(AdminOperation { holds: it.holds(), id: Some(asked.id), name, progress });
        }
        if id.is_some() && id == self.start_id {
            let progress = self.stop().map_or(AdminProgress::Done, |_| storing);
            all.push(AdminOperation::new(id, OperationName::StartCluster, progress));
        }
        if id.is_some() && id == self.refresh_id {
            all.push(AdminOperation::new(id, OperationName::Refresh, refresh::progress(facts)));
        }
        let is_waiting = |it: &AdminOperation| matches!(it.progress, AdminProgress::Waiting(_));
        let recovery = self.recovery.as_ref().map(RunningRecovery::report);
        let recovery = recovery.filter(|it| if id.is_some() { it.id == id } else { is_waiting(it) });
        let advice = recovery::next_step(facts.store).filter(|_| id.is_none()).map(WaitReason::Host);
        all.extend(recovery.or(advice.map(|it| AdminOperation::waiting(OperationName::Recover, it))));
        all
    }
}

/// Changes whenever an operation's overlay does.
fn overlay_id(operation: &StoredOperation) -> (u64, bool) {
    (operation.id, operation.phase == OperationPhase::Starting)
}
