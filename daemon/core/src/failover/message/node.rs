//! What members report of a node as a whole.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use super::codec::wire_struct;
use super::version::Version;

/// What a node says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    /// It wants to leave.
    pub(crate) is_leaving: bool,
    /// It may go: nothing is ordered there any more.
    pub(crate) is_released: bool,
    /// It has been in a view with quorum since it started.
    pub(crate) had_quorum: bool,
    /// Its gate of services is shut.
    pub(crate) is_silent: bool,
    /// Its watchdog is armed.
    pub(crate) is_armed: bool,
    /// What was looked for there; see [`Catalogue::foreign`](crate::failover::catalogue::Catalogue::foreign).
    pub(crate) searched: u64,
    /// The first desired state that its build cannot read, if there is none since that it can.
    pub(crate) unread: Version,
    /// It goes on by this one instead.
    pub(crate) instead: Version,
    /// Actions at once.
    pub(crate) actions_max: u32,
    pub(crate) attributes: BTreeMap<String, String>,
}

wire_struct!(Traits {
    is_leaving,
    is_released,
    had_quorum,
    is_silent,
    is_armed,
    searched,
    unread,
    instead,
    actions_max,
    attributes,
});

/// What is known of a node as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The last view that it was in, or that fenced it.
    pub(crate) seen: View,
    /// Somebody may have forgotten what it did in views up to this one.
    pub(crate) doubt: View,
    /// The last view in which a new daemon on it may have received the cluster configuration.
    pub(crate) rejoined: View,
    /// It has been fenced since.
    pub(crate) is_fenced: bool,
    /// The desired state that a member knew when the view began.
    pub(crate) version: Version,
    /// Who was with a member in the view before.
    pub(crate) company: u64,
    pub(crate) traits: Traits,
}

wire_struct!(Standing { seen, doubt, is_fenced, version, company, traits } without { rejoined });

/// The time that one node has spent outside a quorate view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The last view that the node is known to have been in.
    pub(crate) seen: View,
    /// Since then, in ns.
    pub(crate) current_ns: u64,
    /// Since it was last a member for `STABLE_NS`, in ns.
    pub(crate) total_ns: u64,
}

wire_struct!(Reading { seen, current_ns, total_ns });
