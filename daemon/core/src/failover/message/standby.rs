//! The plan for prepared takeovers.

use super::codec::wire_struct;
use super::version::Version;

/// The node that takes an address over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) resource: String,
    pub(crate) holder: u8,
    pub(crate) slot: u8,
}

wire_struct!(Successor { resource, holder, slot });

/// The successors of all holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StandbyPlan {
    /// The number of messages that had been delivered in this view when it was made.
    pub(crate) deliveries: u64,
    pub(crate) version: Version,
    /// In the order of their starts.
    pub(crate) successors: Vec<Successor>,
}

wire_struct!(StandbyPlan { deliveries, version, successors });
