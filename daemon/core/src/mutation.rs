//! Single clauses that the simulation takes out of the machines, to see that its invariants notice.
//!
//! Deliberately not a cargo feature: the machines under test are then the very code that ships. Nobody else builds
//! one with anything but [`Mutation::None`].

/// The clause that is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutation {
    /// None: as it ships.
    #[default]
    None,
    /// One late link is a peer down, whatever the other links hear.
    OneLateIsDown,
    /// Own links never count as down.
    OwnLinkIgnored,
    /// A peer that is down is told down again.
    DownAgain,
    /// "Gone" is not heard.
    GoneIgnored,
    /// A link that comes back counts at once.
    DampingSkipped,
    /// A damped link never counts again.
    DampingForever,
    /// Flaps keep out a peer that is heard again.
    PeerDamped,
    /// A peer that cannot be reached on the ring's port stays in the view.
    RingBlockKept,
    /// Peers that cannot be reached on the ring's port are left out even if the rest is no majority.
    RingSplitsAll,
    /// One of two nodes goes on alone although the other may have done so before.
    StaleSurvives,
    /// One of two nodes takes the tie-breaking vote without its peer's consent.
    TieVoteSeized,
    /// It takes the vote before its peer has seen that it asks for it.
    TieVoteUnconfirmed,
    /// It yields the vote while it still has a lease that needed no grant.
    TieVoteYieldedEarly,
    /// The vote stays with a node whose resources have moved to its peer.
    TieVoteStays,
    /// A graceful restart loses the vote.
    TieVoteForgotten,
    /// The node that has the vote needs its peer's grants until it has a view alone.
    TieVoteUncounted,
    /// A node that has quorum only by that vote starts a resource without a gate.
    TieStartsUngated,
    /// It promotes an instance.
    TiePromotes,
    /// A majority serves beside a sole survivor that it hears.
    SurvivorUnheeded,
    /// A recovered state does not outrank the one before.
    RecoveryInPlace,
    /// A stalled daemon never fails.
    StallForever,
    /// A Hello alone is believed.
    HelloBelieved,
    /// A nonce is used again after a success.
    NonceKept,
    /// An incarnation is accepted over and over.
    AcceptRepeated,
    /// A Hello is not repeated.
    HelloOnce,
    /// Nobody looks for a second machine with the own slot.
    OwnSlotIgnored,
    /// A machine that knows itself to be a duplicate no longer answers the other.
    DuplicateMute,
    /// A view is installed before all members have announced it.
    InstallEarly,
    /// Every node takes itself for one in front.
    AlwaysInFront,
    /// Any announced view is announced, whatever the own choice is.
    FollowAnything,
    /// What is new is said once, and again with the gossip only.
    NewsOnce,
    /// Rows of others are not passed on to those who do not hear them.
    RowsKept,
    /// A superseded incarnation is accepted again.
    SupersededBelieved,
    /// A safe message is delivered as soon as it is there.
    SafeAtOnce,
    /// What the token says once counts as what all have.
    SafeOnce,
    /// What a node has said that it will deliver it forgets at the next change.
    ObligationForgotten,
    /// What this node has sent it delivers before what another one sent just before it.
    OwnFirst,
    /// Behind what is missing everything is delivered.
    GapIgnored,
    /// A message that a change has interrupted goes on where it was.
    CutKept,
    /// A token that has been here is taken again.
    TokenTwice,
    /// A token that waits for an answer has its visit before that, and another one behind it.
    VisitedTwice,
    /// A visit that goes on is one, and what comes in it another.
    StayIsVisit,
    /// A ring is installed as soon as nobody seems to have more.
    RingEarly,
    /// Nobody gives the others what they lack.
    NothingGiven,
    /// A packet of any ring is taken for one of this.
    AnyRing,
    /// Whether there is more to give is said only after giving.
    FlagLate,
    /// What is left of a ring is delivered from where all have all on, whatever was delivered already.
    RestAgain,
    /// Whoever was in the ring before is taken for one who comes from there, whatever the commit token tells.
    TogetherGuessed,
    /// A view's id does not say who has proposed it.
    ProposerUnnamed,
    /// A daemon starts with epochs that one before it may have used.
    CeilingForgotten,
    /// What another node tells of its processes is passed over.
    RollIgnored,
    /// Processes of nodes that are gone stay in their groups.
    GhostsKept,
    /// A ring that does not turn is left at that.
    RingKeptWhenLost,
    /// Half of the expected votes are a quorum.
    HalfIsEnough,
    /// Any half wins a tie.
    AnyHalfWins,
    /// Who has lost a quorum goes by what it expected before, though others may have gone on with less.
    LossForgotten,
    /// Newcomers make up for those who were quorate last, and are elsewhere.
    NewcomersCount,
    /// Whoever is quorate gives resources to its members, majority or not.
    OwnersByAnyQuorum,
    /// While votes change, a majority of those after is enough.
    NeverJoint,
    /// A change is done as soon as it has begun.
    PartedEarly,
    /// A reload that follows a change or a start closely is refused.
    ReloadImpatient,
    /// A shutdown does not wait for the end of a joint quorum that needs its node.
    LeftWhileJoint,
    /// A daemon that starts with another lease length or address list uses it at once.
    TermsAtStart,
    /// One of two nodes removes the other, which is not known to be down.
    HalfShrinks,
    /// What the quorum device said of one view counts for the next.
    DeviceAnswerKept,
    /// A change counts as durable before it is on the disk.
    DiskUnawaited,
    /// Whoever proposed a change is told as soon as it has its place.
    AnswerEarly,
    /// A change has its place before all members have received it.
    AgreedOnly,
    /// What a view takes over keeps its old place.
    PlaceKept,
    /// A view takes over what its first member has.
    FirstWins,
    /// A new store has a vote.
    NewStoreVotes,
    /// Any view changes the state.
    FewMerge,
    /// Stores get a vote before all voters have what the view has taken over.
    VoteAtOnce,
    /// It goes on though half of the stores came back empty.
    LossIgnored,
    /// Stores of two clusters are merged.
    StrangersMixed,
    /// Changes get their place in a transitional configuration, too.
    RestOrdered,
    /// A change comes about whatever it was made from.
    BaseIgnored,
    /// What was meant for another view is taken.
    AnyViewTaken,
    /// That the other one of two nodes was fenced counts after it has come back.
    FenceKept,
    /// Of two nodes, one goes on alone that has not seen the other in this life.
    AnyoneAlone,
    /// A node thinks that the other one cannot go on alone while its store still says so.
    AbreastEarly,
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
    /// A resource without operations has no monitor.
    Unmonitored,
    /// A healthy resource moves to balance the nodes.
    StickinessZero,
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
    /// A node that was never seen is fenced although no action waits for that.
    UnseenAlwaysFenced,
    /// With `no_quorum_policy = "ignore"`, a majority does not fence a lost node that runs nothing.
    IdleMinoritySpared,
    /// A node that has lost its clients together with its peer keeps the first turn to fence.
    DeafFencesFirst,
    /// A node is rebooted however often the same resource has it fenced.
    FencedAgain,
    /// A resource that fails again on a fenced node is restarted where it is healthy.
    RelapseRestarts,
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
    /// Discovery keeps a list that has fewer than the expected votes.
    DiscoveryKeptEarly,
    /// A node gives up its list for that of another cluster.
    DiscoveryOriginIgnored,
    /// An announcement counts without a fresh echo.
    DiscoveryReplayed,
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
    /// A sole survivor gives up its role before its disk says so.
    GivenUpInMemory,
    /// A sole survivor counts only while it is heard.
    SurvivorForgotten,
    /// A node runs its scripts for MASTER while its gate is shut.
    MasterBehindShutGate,
    /// A holder does not run its scripts for MASTER again after another node may have.
    MasterNotRepeated,
    /// A restarted member is taken to know that no other nodes have served.
    ContinuityAssumed,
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
    /// A floating IP avoids a node that is cut off, even if it or its database then runs nowhere.
    CutOffStrands,
    /// A database moves with its floating IP before the grace period is over.
    CutOffHasNoGrace,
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
    /// With availability first, a node does not listen after it has booted or got its carrier back.
    PresumedAtOnce,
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
    /// A graceful restart does not hand over which configuration is committed.
    CommitForgotten,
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
    /// A majority commits changes that a sole survivor among its members cannot store.
    SurvivorOutrun,
    /// A node leaves its view because a peer in a graceful restart has not missed a lost node yet.
    RestartUnawaited,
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
    /// A hold also protects a gated instance of a resource that serves on another node.
    LeftoverHeld,
    /// A floating IP of a node in maintenance is not put back after a restart of its daemon.
    AddressNotRestored,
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
    /// A peer whose ring port is blocked joins again after each reboot.
    RingBlockForgotten,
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
    /// A stop without quorum waits for the probes of other nodes.
    StopAwaitsProbes,
    /// A node that has shut down and left an unmanaged resource counts as not probed once the maintenance ends.
    LeaverUnknown,
    /// A row does not say that its node runs resources.
    ServingUntold,
    /// A watchdog counts as disarmed until its arming has returned.
    ArmingForgotten,
    /// A joining node with more votes at once expels a member that it has not met yet.
    NewcomerDisplaces,
    /// The first node that misses a peer forms a minority, if the other members miss it a few intervals later.
    SlowerPeerUnawaited,
    /// A node that still answers heartbeats is left out at once, so the others' leases end before the new view grants any.
    ExcludedAtOnce,
    /// The same for the former incarnation of a member.
    ReplacedAtOnce,
    /// A daemon replaces a crashed one before the peers can have heard of the crash.
    CrashUnnoticed,
    /// A member in a graceful restart is left out of the view, because it cannot meet a daemon that starts meanwhile.
    RestartingExcluded,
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
    /// A member that has lost its pins counts as a witness that no view was missed.
    BootedInFront,
    /// An instance that runs outside its gate counts as protected by the lease.
    EscapeIgnored,
    /// Without fence devices, such an instance is replaced like one behind the gate.
    EscapedReplaced,
    /// An agent's attributes take effect when its action ends.
    AttributesLate,
    /// The agent of an instance that may have been replaced changes attributes.
    DoubtedAgentHeard,
    /// So does that of a node that is cut off.
    CutOffAgentHeard,
    /// A replica keeps its transient score although its node has missed a view.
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
    /// Of two primaries that both have their floating IP, the scores choose.
    EarlierPrimaryStays,
}
