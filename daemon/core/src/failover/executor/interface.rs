//! The inputs and outputs of the executor.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Resource};
use ringbeat_policy::signal::SignalChange;
use ringbeat_policy::status::HardError;

use crate::failover::catalogue::Catalogue;
use crate::failover::interface::{Act, PreparedStart};
use crate::failover::message::{ByResource, Ended, Key, Message, Order, Refresh, StandbyPlan};
use crate::failover::news::News;

/// What the executor reacts to. Variants without a comment are explained at [`Input`](crate::failover::Input).
pub(crate) enum ExecutorInput<'a> {
    /// An action was dispatched. The executor ignores those that do not involve its node.
    Order(Order),
    /// An agent has ended, or a recurring monitor reports.
    Outcome {
        id: u64,
        ended: Ended,
        reason: String,
    },
    HardFailure {
        id: u64,
        ended: Ended,
        reason: String,
        error: HardError,
    },
    Changed {
        key: Key,
        ended: Ended,
        reason: String,
    },
    Attribute {
        name: String,
        value: Option<String>,
        /// Another member has sent it.
        is_remote: bool,
    },
    Signal(SignalChange),
    Ban {
        instance: String,
    },
    Reloadable {
        agent: String,
        parameters: Vec<String>,
    },
    Fenced {
        slot: u8,
        began: Option<View>,
        is_dead: bool,
        reason: String,
    },
    Delayed {
        slot: u8,
        begins: Option<View>,
    },

    /// The context has a new view. The report is made next.
    ViewBegan,
    /// The members need the terms on which instances reload: of all, or of those that a short report has.
    RepeatTerms(Option<&'a BTreeSet<Key>>),
    /// That report has been sent.
    Reported,
    ViewEnded,
    QuorumChanged,
    /// The context has a new cluster configuration.
    Configured {
        before: Option<&'a Catalogue>,
        news: News,
    },
    /// It has one that this build cannot read.
    Unreadable,
    /// The ring has delivered a message of this node.
    Delivered(&'a Message),

    /// Clears the fail counts of one resource or all, if it is meant for this node.
    Cleanup {
        resource: Option<String>,
        slot: Option<u8>,
    },
    Refresh(Refresh),
    /// All probes have ended, for the resources with this digest.
    Probed(u64),
    /// Other clone instances have yet to be notified of these actions.
    Unnotified(Vec<(Key, Action)>),
    /// They have been notified of this one.
    Notified {
        resource: String,
        action: Action,
    },
    /// A live migration to this node is under way.
    MigrationAwaited(Key),

    /// Prepares this node's starts of a standby plan.
    Prepare(StandbyPlan),
    /// That plan has ended.
    Withdraw,
    Withdrawn(View),
    TakenOver(Vec<PreparedStart>),

    Booted,
    AttributesMissed,
    /// The previous daemon of this boot did not shut down.
    WasActive,
    Recalled(ByResource),
    Left {
        key: Key,
        is_gated: bool,
        definition: Option<Arc<Resource>>,
        is_unfinished: bool,
    },
    Escaped(Key),
    /// Another primary may have been promoted since this one last served.
    Superseded {
        key: Key,
        /// Its successor serves.
        is_replaced: bool,
    },
    Abandoned(Key),
    Recovered(Key),
    Silent(bool),
    Watchdog {
        is_armed: bool,
    },
    Leaving,
}

/// What the executor asks for. [`Output`](crate::failover::Output) explains the variants.
#[derive(Clone, Debug)]
pub(crate) enum ExecutorOutput {
    Act(Act),
    Cancel { id: u64 },
    Fence { slot: u8, is_preferred: bool, stays_off: bool, reason: String },
    Prepare(Vec<PreparedStart>),
    Withdraw,
    Unwatched,
    Released,
    Send { message: Message, safe: bool },
}
