//! Single clauses that the simulation takes out of this crate's machines, to see that its invariants notice.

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
    /// Discovery keeps a list that has fewer than the expected votes.
    DiscoveryKeptEarly,
    /// A node gives up its list for that of another cluster.
    DiscoveryOriginIgnored,
    /// An announcement counts without a fresh echo.
    DiscoveryReplayed,
    /// A sole survivor gives up its role before its disk says so.
    GivenUpInMemory,
    /// A sole survivor counts only while it is heard.
    SurvivorForgotten,
    /// A restarted member is taken to know that no other nodes have served.
    ContinuityAssumed,
    /// With availability first, a node does not listen after it has booted or got its carrier back.
    PresumedAtOnce,
    /// A graceful restart does not hand over which configuration is committed.
    CommitForgotten,
    /// A majority commits changes that a sole survivor among its members cannot store.
    SurvivorOutrun,
    /// A node leaves its view because a peer in a graceful restart has not missed a lost node yet.
    RestartUnawaited,
    /// A peer whose ring port is blocked joins again after each reboot.
    RingBlockForgotten,
    /// A row does not say that its node runs resources.
    ServingUntold,
    /// A joining node with more votes at once expels a member that it has not met yet.
    NewcomerDisplaces,
    /// The first node that misses a peer forms a minority, if the other members miss it a few intervals later.
    SlowerPeerUnawaited,
    /// A node that still answers heartbeats is left out at once, so the others' leases end before the new view grants any.
    ExcludedAtOnce,
    /// The same for the former incarnation of a member.
    ReplacedAtOnce,
    /// A member in a graceful restart is left out of the view, because it cannot meet a daemon that starts meanwhile.
    RestartingExcluded,
    /// A member that has lost its pins counts as a witness that no view was missed.
    BootedInFront,
    /// A holder is left out after the timeout, however long the nodes' pauses have been.
    PauseUnawaited,
    /// A node that returns from a pause is held down like a flapping link.
    PausedHeldDown,
}
