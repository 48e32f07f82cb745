//! The inputs, outputs and timers of the coordinator.

use std::collections::VecDeque;

use ringbeat_cluster::timers::Timers;
use ringbeat_policy::desired::Memory;

use crate::failover::interface::Authority;
use crate::failover::message::{Message, Order};
use crate::failover::news::News;
use crate::failover::status::StatusEvent;
use crate::failover::told::Told;

/// What the coordinator reacts to.
pub(crate) enum CoordinatorInput<'a> {
    /// The cluster status has changed.
    Status(&'a StatusEvent),
    /// The context has a new view.
    ViewBegan {
        has_coordinated: bool,
    },
    /// The quorum device has yet to vote in this view.
    QuorumUndecided,
    QuorumDecided {
        was_quorate: bool,
    },
    AuthorityChanged {
        before: Authority,
    },
    /// The context has a new cluster configuration.
    Configured(News),
    /// The nodes or the calendar have changed.
    ContextChanged(News),
    /// The ring has delivered a message of this node.
    Delivered(&'a Message),
    /// Fencings that were given up are tried again at once.
    RetryFencing,
    Timeout,
}

/// What the coordinator has decided.
#[derive(Clone, Debug)]
pub(crate) enum CoordinatorOutput {
    /// For the ring. A `safe` message is delivered only once all members have it.
    Send { message: Message, safe: bool },
    /// To be persisted with the cluster configuration.
    Remember(Box<Memory>),
    /// For the event log.
    Told(Told),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The pause of a repeated action is over.
    Again,
    /// Something depends on the time: a ban ends, a failure is forgotten.
    Recheck,
    /// Fencings that were given up are tried once more.
    FenceRetry,
    /// A lost node has been ended by its watchdog.
    Watchdog,
    /// A grace period, a takeover delay or a failback delay is over.
    Grace,
    /// What is to be remembered is written down.
    Remember,
    /// The next step of the standby plan is due.
    Standby,
    /// The next plan for the loss of a member is due.
    LossPlan,
    /// Those plans are too old to be adopted.
    LossPlansExpire,
}

/// The outputs and timers of all parts of the coordinator.
#[derive(Clone, Debug)]
pub(super) struct Outbox {
    pub(super) timers: Timers<Timer>,
    pub(super) outputs: VecDeque<CoordinatorOutput>,
}

impl Default for Outbox {
    fn default() -> Self {
        Self { timers: Timers::new(), outputs: VecDeque::new() }
    }
}

impl Outbox {
    pub(super) fn submit(&mut self, message: Message) {
        self.outputs.push_back(CoordinatorOutput::Send { message, safe: false });
    }

    pub(super) fn submit_safe(&mut self, message: Message) {
        self.outputs.push_back(CoordinatorOutput::Send { message, safe: true });
    }

    /// Sends orders; `safe`: nobody begins before all members have them.
    pub(super) fn order(&mut self, orders: Vec<Order>, safe: bool) {
        self.outputs.push_back(CoordinatorOutput::Send { message: Message::Orders(orders), safe });
    }
}
