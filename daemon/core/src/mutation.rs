//! Single clauses that the simulation takes out of the machines, to see that its invariants notice.
//!
//! Deliberately not a cargo feature: the machines under test are then the very code that ships. Nobody else builds
//! one with anything but [`Mutation::None`].

pub use ringbeat_cluster::mutation::Mutation as ClusterMutation;
pub use ringbeat_policy::mutation::Mutation as PolicyMutation;

/// The clause that is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutation {
    /// None: as it ships.
    #[default]
    None,
    /// One of the protocols.
    Cluster(ClusterMutation),
    /// One of the planner.
    Policy(PolicyMutation),
    /// A ring that does not turn is left at that.
    RingKeptWhenLost,
    /// A reload that follows a change or a start closely is refused.
    ReloadImpatient,
    /// A shutdown does not wait for the end of a joint quorum that needs its node.
    LeftWhileJoint,
    /// A lost node starts nothing, whatever quorum it may have.
    OthersIdle,
    /// An order of another view, or one that comes when the own view is over, is begun.
    OldOrdersObeyed,
    /// Orders of a node count that does not know yet that another one coordinates.
    FormerObeyed,
    /// News of a node hide orders that it had not heard of.
    OrdersOvertaken,
    /// Orders need not have reached all members before one begins.
    OrderedUnsafe,
    /// The coordinator does not wait for the reports of all.
    PlannedEarly,
    /// Who starts anew does not say that it has forgotten.
    DoubtForgotten,
    /// A witness that has given up its records speaks of absent nodes as if they had none.
    ForgottenUntold,
    /// What is known of absent nodes is not put together.
    OwnMemoryKept,
    /// A node that is not in the view runs nothing.
    LostIsClean,
    /// A report says what runs, and not what is under way.
    FlightForgotten,
    /// A short report is completed from this member's pages, whatever their digests are.
    PagesAssumed,
    /// The plan for a node's loss is adopted although the records are not those that it was made for.
    ForecastTrusted,
    /// What does not go as planned makes no new plan.
    SurprisesIgnored,
    /// The gate of services may open before all members have said what they run.
    OpenedEarly,
    /// An address that is held elsewhere under another name does not keep the gate of services shut.
    NameAlone,
    /// An order begins though another one of its node, which it waits for, has not ended.
    TurnIgnored,
    /// Any lost node counts as ended by its watchdog, armed or not.
    UnarmedCounts,
    /// A resource that fails right after each start is restarted on its node for ever.
    CrashLoopIgnored,
    /// A resource that fails every few minutes is restarted on its node for ever.
    RepeatsIgnored,
    /// A resource that failed starts have left without a node stays down.
    StartsNotRetried,
    /// A start that was refused counts as one that may have left something running.
    RefusedStartStopped,
    /// The watchdog is only for what its own node has started.
    GuestsUnwatched,
    /// A lost node is fenced within its grace period.
    FencedAtOnce,
    /// Partitions that can fence each other do so at the same time.
    FenceTurnSkipped,
    /// The lower id fences first, whichever node serves.
    ServingUnranked,
    /// A change of the order of fencing counts although the other nodes may have missed it.
    FenceOrderAssumed,
    /// A node takes the first turn at fencing although its peer is still a sole survivor.
    SurvivorRanked,
    /// A node that has lost its clients together with its peer keeps the first turn to fence.
    DeafFencesFirst,
    /// A node without quorum has no grace period.
    StoppedAtOnce,
    /// The first majority after an outage of the whole network does not wait for the other nodes.
    RejoinUnawaited,
    /// Members do not report how long a node has been unreachable.
    AbsenceUnshared,
    /// The absences of a flapping node do not add up.
    FlappingForgiven,
    /// The coordinator does not allow for a watchdog that is fed without a lease.
    ExtensionUnawaited,
    /// A node unfences itself while it still runs resources.
    UnfencedWhileActive,
    /// A node unfences itself in a view without a majority.
    UnfencedWithoutMajority,
    /// A node that has fenced its peer may still unfence itself without a majority.
    UnfencedAfterFencing,
    /// A view is announced to the peers before the lease table has changed.
    SentBeforeAnnounce,
    /// The watchdog is reported as armed, and resources start, before the device is armed.
    StartedBeforeWatchdog,
    /// A record counts as stored before it is durable.
    AnsweredBeforeDurable,
    /// An address is moved before its successor has confirmed the end of the standby plan.
    WithdrawalUnawaited,
    /// A supervisor confirms the end of a standby plan, and keeps its starts.
    WithdrawnPlanKept,
    /// A prepared start that has begun is missing from the next report.
    TakeoverUnreported,
    /// A prepared start does not wait for a lease of the new view.
    TakeoverUnadmitted,
    /// The stored report of absent nodes counts although the store has been in a later view.
    AbsenceTrusted,
    /// A node runs its scripts for MASTER while its gate is shut.
    MasterBehindShutGate,
    /// A holder does not run its scripts for MASTER again after another node may have.
    MasterNotRepeated,
    /// An address is added before it has an entry in the gate table.
    AddedWithoutGate,
    /// An `[[address]]` is not announced when its gate opens.
    OpenedUnannounced,
    /// A node never finds that it is cut off from its clients.
    CutOffUnnoticed,
    /// A node whose probes go unanswered counts as cut off, without the proof of a peer.
    SilenceSuffices,
    /// The node whose port returns first after a shared outage counts as better off at once.
    SharedOutageIgnored,
    /// A node takes its floating IPs back as soon as its port works again.
    RecoveryTrusted,
    /// A floating IP may move to a new daemon before that has checked its client networks.
    PortUnchecked,
    /// An idle node that is cut off keeps a healthy witness out of the view.
    CutOffKeepsPlace,
    /// An action begins although the supervisor says that its view has ended.
    ViewUnchecked,
    /// The attributes of agents do not outlast a graceful restart.
    ScoresForgotten,
    /// Nor do those of checks, and the states of notify scripts.
    ChecksForgotten,
    /// The stored report of absent nodes is ignored.
    AbsenceForgotten,
    /// A member that has forgotten casts doubt on a view that another one remembers.
    KnownViewDoubted,
    /// An address in maintenance does not outlast its daemon.
    UnmanagedForgotten,
    /// A node that is heard can be confirmed off.
    HeardConfirmed,
    /// A sole survivor starts what has no gate on its peer.
    UngatedStarted,
    /// Only a node that replaces a view itself probes the ring's port.
    RingLossMissed,
    /// Scripts go on waiting for a restart that was refused.
    HoldKept,
    /// With availability first, a node that boots alone waits for its peer.
    LoneBootWaits,
    /// An address is claimed at the provider without the supervisor's permission.
    ClaimedWithoutLease,
    /// A claim that has held once is not checked again.
    ClaimUnchecked,
    /// An address that cannot be claimed moves, although the other nodes do not reach the provider either.
    SharedFailureMoves,
    /// No disk space is reserved for the state files.
    SpaceUnreserved,
    /// A new daemon does nothing until it has a committed configuration.
    StoredIgnored,
    /// A new daemon places resources by the configuration on its disk.
    StoredTrusted,
    /// A node counts as alone if its view has no other member, whomever it hears.
    HeardIgnored,
    /// A power-off counts although its target is still heard.
    PowerOffTrusted,
    /// A node does not report that its MASTER script may have ended after that of the next holder.
    LateMasterUntold,
    /// An operation does not wait for its resources to stop.
    StopUnawaited,
    /// A recovery declares one node after the other off, until one is refused.
    RecoveryByNode,
    /// Only the node that was asked for an operation continues it.
    OperationOrphaned,
    /// A phase of an operation counts only once it is committed.
    PhaseNeedsCommit,
    /// Members do not follow a phase that is not committed.
    PhaseUnshared,
    /// A drill leaves its resources where they are.
    DrillUnrestored,
    /// The whole configuration is in force during a trial.
    TrialIgnored,
    /// A node uses a new key without waiting for its peers.
    KeyUnawaited,
    /// A reload may queue behind another action.
    ReloadQueued,
    /// A frame that proves a pause of this machine does not end its lease.
    PauseUnnoticed,
    /// Nothing is probed again after a maintenance or a refresh.
    StaleTrusted,
    /// A node tests a fence device without waiting for its turn.
    DeviceTestsUnordered,
    /// Tests of fence devices go on during a fencing.
    DeviceTestUnyielding,
    /// Other members do not learn that a node is being powered on.
    PowerOnUnannounced,
    /// A graceful restart ends the attempts to power a fenced node on.
    PowerOnForgotten,
    /// A graceful restart renews the budget of calls to a provider.
    BudgetForgotten,
    /// A graceful restart loses a survivor's unstored fence devices.
    DevicesForgotten,
    /// A floating IP that was lost and has returned during a hold still counts as failed.
    HeldFailureKept,
    /// One new daemon ends a cluster stop, although others have never stopped.
    AnyDaemonEndsStop,
    /// A drill goes on after a later command.
    DrillOverrules,
    /// A drill waits for a claim without a time limit.
    DrillAwaitsClaim,
    /// After many plans in a row the coordinator pauses, for all resources.
    CoordinatorPaused,
    /// A node to which a live migration may still be under way counts as empty once it has left.
    ArrivalIgnored,
    /// A node that is left out of a view during its graceful restart is fenced.
    RestartingFenced,
    /// One long absence uses up all grace periods of a node that is lost again soon.
    LongAbsenceFlaps,
    /// Only the command ends a takeover.
    TakeoverUnwatched,
    /// The daemons put Ringbeat in charge although keepalived may still run.
    EngineUnobserved,
    /// keepalived stays master behind a closed gate.
    MasterUnyielding,
    /// The daemons commit the end of a takeover, and take no host step.
    LastStepSkipped,
    /// A takeover tests no fence device.
    FencingUntested,
    /// The way back lets the former engine fail over before Ringbeat is frozen.
    EngineResumedEarly,
    /// The former engine stays disabled and suspended when it gets the resources back.
    EngineNotResumed,
    /// A node does not report the faults of its links.
    LinkFaultsUnshared,
    /// A node does not report that its disk fails.
    DiskFaultsUnshared,
    /// A node does not report the resources that it could not start.
    ObstaclesUnshared,
    /// A node never withdraws a fault of its links.
    FaultsKept,
    /// The full disks of any node are recorded for the first one.
    FaultsMisattributed,
    /// The events of checks say the opposite of their results.
    CheckEventsInverted,
    /// A drill passes although a service keeps exiting on the tested node.
    DrillIgnoresExits,
    /// A lost node's services without a gate are stored only once the configuration asks for a lease.
    UnleasedNotAhead,
    /// The target of a migration is not probed again when its lost source returns.
    SenderForgotten,
    /// A node that has shut down and left an unmanaged resource counts as not probed once the maintenance ends.
    LeaverUnknown,
    /// A watchdog counts as disarmed until its arming has returned.
    ArmingForgotten,
    /// A daemon replaces a crashed one before the peers can have heard of the crash.
    CrashUnnoticed,
    /// A daemon exits for a graceful restart between the announcement of a view and its installation.
    RestartedMidView,
    /// A node that a benchmark silences has only the configured grace period.
    SilenceUnprotected,
    /// Its watchdog is not fed without a lease.
    SilenceStarves,
    /// It stays protected although it does not return.
    SilenceEndless,
    /// Its shutdown does not wait for the end of the silence.
    SilentShutdown,
    /// A promotion under the lease begins on a carried lease.
    PromotedUnadmitted,
    /// A member goes on vouching for a primary after another one's promotion.
    PromotionUnnoted,
    /// The gate of a primary that may be superseded opens before it has stopped.
    SupersededOpens,
    /// A primary that may be superseded is not restarted.
    SupersededStays,
    /// An instance that runs outside its gate counts as protected by the lease.
    EscapeIgnored,
    /// An agent's attributes take effect when its action ends.
    AttributesLate,
    /// An attribute that was withdrawn counts as never sent.
    WithdrawalTrusted,
    /// A promotion goes on although its node lacked attributes that an earlier view has stored.
    OutdatedAttributesTrusted,
    /// A replica keeps the score that it gave itself before its node had those attributes.
    OutdatedScoreKept,
    /// The agent of an instance that may have been replaced changes attributes.
    DoubtedAgentHeard,
    /// So does that of a node that is cut off.
    CutOffAgentHeard,
    /// A replica keeps its transient score although its node has missed a view, and the attributes that it has missed too.
    AbsentScoreKept,
    /// An absent node keeps its permanent score after a promotion under the lease.
    PermanentScoreKept,
    /// Agents see a lost primary as promoted until it is fenced.
    LostPrimaryShown,
    /// A primary that is cut off is told that no other instance runs.
    LastInstanceAssumed,
    /// Replicas are notified of an election while the lost primary may have its lease.
    EarlyElection,
    /// A primary behind the gate that cannot be stopped waits for a fence device.
    HungPrimaryAwaited,
    /// A pause that the node's clock has missed teaches nothing.
    MissedPauseUnseen,
    /// The short timeout of the profile `guest` brings a fencing forward.
    GuestFencedEarly,
    /// Any answer of a device to `status` ends the grace period.
    PowerStatusIgnored,
    /// A node that was off once has no grace period at its next loss.
    PowerOffRemembered,
}

impl From<ClusterMutation> for Mutation {
    fn from(mutation: ClusterMutation) -> Self {
        Self::Cluster(mutation)
    }
}

impl From<PolicyMutation> for Mutation {
    fn from(mutation: PolicyMutation) -> Self {
        Self::Policy(mutation)
    }
}

impl Mutation {
    /// The one for the protocols.
    pub const fn of_cluster(self) -> ClusterMutation {
        if let Self::Cluster(mutation) = self { mutation } else { ClusterMutation::None }
    }

    /// The one for the planner.
    pub const fn of_policy(self) -> PolicyMutation {
        if let Self::Policy(mutation) = self { mutation } else { PolicyMutation::None }
    }
}
