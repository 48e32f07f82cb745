//! The inputs and outputs of the cluster status.

use ringbeat_common::view::View;
use ringbeat_policy::desired::Action;
use ringbeat_policy::plan::Task;

use super::book::stale::RoutineUpdate;
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Cleanup, Fact, Key, Message, Order, Refresh, StandbyPlan};
use crate::failover::news::News;
use crate::failover::told::Told;

/// What changes the cluster status.
pub(crate) enum StatusInput<'a> {
    /// The ring has delivered a message of this view.
    Message {
        from: u8,
        message: Message,
    },
    /// The context has a new view.
    ViewBegan {
        before: View,
        was_quorate: bool,
    },
    QuorumChanged,
    NodesChanged,
    /// This cluster configuration is about to replace the one in the context.
    Configuring(&'a Catalogue),
    /// The context has a new cluster configuration, readable or not.
    Configured,
    /// Failed fencings no longer count against `stonith_max_attempts`.
    RetryFencing,
}

/// What has changed in the cluster status.
#[derive(Clone, Debug)]
pub(crate) enum StatusEvent {
    /// All members have reported. Other clone instances have yet to be notified of these actions on this node.
    Reported {
        unnotified: Vec<(Key, Action)>,
    },
    /// Some member lacks these pages behind this node's short report.
    PagesOwed(Vec<Fact>),
    /// Another member coordinates from here on, within the same view.
    CoordinatorChanged,
    /// The traits or attributes of a member have changed.
    NodeChanged(News),
    /// A member reports on one of its resources.
    ResourceChanged(ResourceChange),
    /// An action was dispatched, to any member.
    Dispatched(Order),
    /// A fencing has ended. It `counts` unless it has failed, or its target has rejoined since.
    Fenced {
        slot: u8,
        is_dead: bool,
        counts: bool,
    },
    /// Another node has cut this one off from its storage.
    FencedFromStorage,
    /// Fail counts are cleared: of one resource or all, on one node or all.
    Cleaned {
        resource: Option<String>,
        slot: Option<u8>,
    },
    /// This node has to send a cleanup, because absent nodes cannot clear their own fail counts.
    CleanupNeeded(Cleanup),
    /// Resources are to be probed again.
    Refreshed(Refresh),
    /// All probes of this node have ended, for the resources with this digest.
    Probed(u64),
    /// All instances of a clone have been notified of an action.
    Notified {
        resource: String,
        action: Action,
    },
    /// A live migration to this node is under way.
    MigrationAwaited(Key),
    /// Another member has set an attribute of this node.
    AttributeSet {
        name: String,
        value: Option<String>,
    },
    StandbyPlanned(StandbyPlan),
    StandbyEnded,
    /// The members are to form a new view.
    RenewalAgreed,
    /// For the event log.
    Told(Told),
}

/// A member's update, compared with what was known before.
#[derive(Clone, Debug)]
pub(crate) struct ResourceChange {
    pub(crate) slot: u8,
    pub(crate) key: Key,
    /// The action that has ended, and whether it has succeeded.
    pub(crate) ended: Option<(Task, bool)>,
    pub(crate) is_active: bool,
    pub(crate) routine: Option<RoutineUpdate>,
    /// A former agent has stopped it, and the present one has yet to probe.
    pub(crate) is_unprobed: bool,
    /// Only the promotion score is new.
    pub(crate) is_score: bool,
    /// It may change the failures or the unleased instances that are persisted.
    pub(crate) is_memorable: bool,
    /// It can happen only once to this resource on this node, so the plans that follow are no loop.
    pub(crate) is_progress: bool,
}
