//! Single clauses that the simulation takes out of the planner, to see that its invariants notice.

/// The clause that is missing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutation {
    /// None: as it ships.
    #[default]
    None,
    /// A node that has quorum only by that vote starts a resource without a gate.
    TieStartsUngated,
    /// It promotes an instance.
    TiePromotes,
    /// A resource without operations has no monitor.
    Unmonitored,
    /// A healthy resource moves to balance the nodes.
    StickinessZero,
    /// A node that was never seen is fenced although no action waits for that.
    UnseenAlwaysFenced,
    /// With `no_quorum_policy = "ignore"`, a majority does not fence a lost node that runs nothing.
    IdleMinoritySpared,
    /// A node is rebooted however often the same resource has it fenced.
    FencedAgain,
    /// A resource that fails again on a fenced node is restarted where it is healthy.
    RelapseRestarts,
    /// A floating IP avoids a node that is cut off, even if it or its database then runs nowhere.
    CutOffStrands,
    /// A database moves with its floating IP before the grace period is over.
    CutOffHasNoGrace,
    /// A hold also protects a gated instance of a resource that serves on another node.
    LeftoverHeld,
    /// A floating IP of a node in maintenance is not put back after a restart of its daemon.
    AddressNotRestored,
    /// A stop without quorum waits for the probes of other nodes.
    StopAwaitsProbes,
    /// Without fence devices, such an instance is replaced like one behind the gate.
    EscapedReplaced,
    /// Of two primaries that both have their floating IP, the scores choose.
    EarlierPrimaryStays,
}
