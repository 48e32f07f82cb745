//! The mark of a record that has to be probed again.

/// Why a record is in doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Staleness {
    /// Another node was in maintenance, and the resource may have been moved from there.
    PeerMaintenance,
    /// The resource was unmanaged, in maintenance or not configured; or it has lost its score, because its node missed a view.
    Unmanaged,
    /// One of those, or a possible live migration, on a node that shuts down and cannot be probed later.
    Leaving,
    /// `resource refresh`, or another agent. What the probe finds running counts as started with the present parameters.
    Refresh,
}
