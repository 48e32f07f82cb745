//! Failover: it carries out what the [policy](ringbeat_policy) plans, and survives the loss of its coordinator in the middle.
//!
//! ```text
//! ring --> status --events--> coordinator --actions--> ring
//!             \-----events--> executor -----results--> ring
//!                                 \--> agents
//! ```
//!
//! | role | owns | does not know |
//! |---|---|---|
//! | `executor` | what this node runs: actions, probes, monitors, local failures | plans, and other nodes |
//! | `status` | what all members agree on: reports, absent nodes, fencing records | how an action is carried out |
//! | `coordinator` | the plan and its dispatch, grace periods, fencing, prepared takeovers | the executor's state |
//!
//! [`Failover`] only routes between them. `cargo xtask tidy` checks that imports run one way.
//!
//! The idea in a minute. Every node runs this machine. When a view begins each member reports over the
//! [ring](ringbeat_cluster::srp) what it runs, what has failed, what is under way, and what it remembers of nodes that are not
//! there; so all members have the same book, of which a witness may forget much. Of those that know the newest desired
//! state, and are no witness, the lowest is the *coordinator*. Once all have reported it plans, and hands out the steps whose predecessors have
//! succeeded, so many at a time. Nodes do them and tell the ring what came of it. What does not go as planned makes a
//! new plan. If the coordinator dies, the view ends; in the next one the same begins anew, from what is true: a step
//! that is under way is waited for, and not begun again.
//!
//! # The rule
//!
//! * **Report.** Nothing is planned before all members have reported.
//! * **Order.** An order to start what needs fencing is a safe message, and a node begins it in the regular
//!   configuration of its own view alone. So before it begins, every other member of the view has heard of it or is
//!   dead, and whoever survives knows that it may be running. What the lease keeps single is silent as soon as there is
//!   a view without its node, and whoever stops something makes nobody start it: such orders begin as soon as they
//!   arrive.
//!   So does what only tells copies of a clone what was done, even when the view is over.
//! * **Quorum.** Without it a node starts nothing that it had not when it last had quorum, whatever is planned: those
//!   who have it now count on that.
//! * **Doubt.** Who starts anew has forgotten, and says so; `status::book` says why that is enough.
//! * **Fence.** What the kernel's lease does not keep single waits until a lost node is fenced. That is the policy's
//!   rule; here a node counts as fenced once whoever did it has said so over the ring.
//! * **Gate.** All that the lease keeps single shares one gate of its node. It opens once all members have reported and
//!   nothing that runs here runs elsewhere; see [`Output::Open`].
//! * **Old orders.** An order names its view. A machine that stood still and runs again may be in a view that the
//!   others have left: [`Act::view`] is for the driver, who looks at the kernel's lease table last of all.
//!
//! # How long it takes
//!
//! From the regular configuration to the first start of what the lease keeps single: one pass of the token in which all
//! report, and one message, the order. From the news that a service has died to its new start: two messages, the news
//! and the order; the stop in front of the start waits on the node itself, as do the members of a group for one
//! another.
//!
//! # Above the roles
//!
//! | file | question |
//! |---|---|
//! | `routing`, `output_queue` | which role gets each input, and where do its outputs go? |
//! | `desire` | what does this node make of a new desired state, or of one that it cannot read, as a new witness cannot? |
//! | `gate` | may what runs here be reached? |
//! | `primary` | may another primary have been promoted while this node was away? |
//! | `serving` | should this node be spared if two partitions fence each other? |
//! | `instance_state` | may an instance's agent change attributes, and which instances do agents see? |
//! | `by_hand` | which requests has the ring yet to deliver? |
//! | `queries` | what may the controller read? |
//! | `restart` | what does the next daemon on this node get? |
//!
//! # Below the roles
//!
//! | file | question |
//! |---|---|
//! | `message` | what do members send, and how is it encoded? |
//! | `interface`, `told` | what goes in, what comes out? |
//! | `context` | which view, nodes and configuration are in force? |
//! | `catalogue`, `news`, `preview` | what does the desired state say of a resource, and what does a change mean? |
//! | `authority` | when is quorum not enough to place a resource? |
//! | `watchdog` | how long does a watchdog take to reset a lost node? |
//! | `beginning`, `start_note` | does the view of an order still stand, and what is recorded of a start? |
//! | `inspection` | could each node carry out a state that somebody wants? |
//!
//! Deliberately not here: agents and their time limits, fence devices, the disk. What a node runs is true on the node,
//! and nowhere written down; what has failed there is.

mod authority;
mod beginning;
mod by_hand;
mod catalogue;
mod context;
mod coordinator;
mod desire;
mod executor;
mod gate;
pub mod inspection;
mod instance_state;
mod interface;
mod message;
mod news;
mod output_queue;
pub mod preview;
mod primary;
mod queries;
mod restart;
mod routing;
mod serving;
mod start_note;
mod status;
#[cfg(test)]
mod tests;
mod told;
mod watchdog;

use std::collections::BTreeMap;

use ringbeat_policy::desired::Fencing;
use ringbeat_policy::plan::Plan;
use ringbeat_policy::status::Status;

pub use self::beginning::{Beginning, has_lease};
use self::by_hand::Wishes;
pub use self::catalogue::{known_as, on_death};
use self::context::NodeContext;
use self::coordinator::Coordinator;
use self::executor::Executor;
use self::gate::ServiceGate;
pub use self::instance_state::{InstanceState, StatusUpdate};
pub use self::interface::{Act, Authority, Config, Input, Output, Peer, PreparedStart, Timeout};
pub use self::message::{Ended, Key, Refresh, StoredReport, Version, is_of_failover};
use self::output_queue::OutputQueue;
pub use self::queries::Member;
pub use self::restart::SavedState;
pub use self::start_note::StartNote;
pub use self::status::{ChangeMark, StoredAbsence};
use self::status::{ClusterStatus, StatusSource};
pub use self::told::Told;
pub use self::watchdog::{WATCHDOG_FEEDS, is_watchdog_extended, watchdog_timeout_s, watchdog_wait_ms};
use crate::mutation::Mutation;

/// One node's part in failover. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Failover {
    context: NodeContext,
    executor: Executor,
    status: ClusterStatus,
    coordinator: Coordinator,
    by_hand: Wishes,
    gate: ServiceGate,
    /// The results of prepared starts. They follow the report, so that every member logs the start.
    postponed: Vec<Input>,
    /// The time of the input that is being handled.
    now_ns: u64,
    outputs: OutputQueue,
}

impl Failover {
    /// A machine in no view, on a node that remembers nothing.
    pub fn new(config: Config) -> Self {
        Self::mutated(config, Mutation::None)
    }

    /// For the simulation: with a clause left out.
    #[doc(hidden)]
    pub fn mutated(config: Config, mutation: Mutation) -> Self {
        let context = NodeContext::new(config, mutation);
        Self {
            executor: Executor::new(&context),
            status: ClusterStatus::new(&context),
            coordinator: Coordinator::default(),
            by_hand: Wishes::default(),
            gate: ServiceGate::default(),
            postponed: Vec::new(),
            now_ns: 0,
            outputs: OutputQueue::default(),
            context,
        }
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        if self.awaits_report(&input) {
            return self.postponed.push(input);
        }
        self.now_ns = now_ns;
        self.route(input);
        self.settle();
        // A mutation has to be caught by the promise that it breaks.
        if cfg!(debug_assertions) && self.context.mutation == Mutation::None {
            self.check_invariants();
        }
        if self.executor.unreported_starts().is_empty() {
            for input in std::mem::take(&mut self.postponed) {
                self.handle(input, now_ns);
            }
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop()
    }

    /// When [`Input::Timeout`] is wanted, in ns; none: not before something else comes.
    pub fn next_timeout(&self) -> Option<u64> {
        self.coordinator.next_timeout()
    }

    /// What all members of the view know; none as long as not all have reported, without a desired state, or on a witness that has forgotten.
    pub fn status(&self, now_ns: u64) -> Option<Status> {
        self.source().status(self.source().known()?, now_ns)
    }

    /// This node, and what it knows of the view.
    pub const fn member(&self) -> Member<'_> {
        Member { context: &self.context, executor: &self.executor, source: self.source() }
    }

    /// Each floating IP whose takeover is prepared, with the slot of its successor.
    pub fn successors(&self) -> impl Iterator<Item = (&str, u8)> {
        let plan = self.source().standby();
        let successors = plan.successors.iter().filter(|_| plan.is_current && !self.context.is_over);
        successors.map(|(resource, slot)| (resource.as_str(), *slot))
    }

    /// All fencings that are known, the oldest first.
    pub fn fencings(&self) -> Vec<Fencing> {
        self.source().fencings()
    }

    /// Nodes that could not be fenced in this view, and why.
    pub fn unfenced(&self) -> impl Iterator<Item = (u8, &str)> {
        self.source().unfenced()
    }

    /// The plan that is carried out, at the coordinator.
    pub fn plan(&self) -> Option<&Plan> {
        self.coordinator.plan()
    }

    /// Whether all members have a transient attribute of one of them. Once this node has sent the value in this view, a later
    /// one counts too.
    pub fn has_attribute(&self, slot: u8, name: &str, value: Option<&String>, is_sent: bool) -> bool {
        let book = self.source().book;
        let reported: Option<&String> =
            book.nodes.get(&slot).and_then(|node| node.standing.traits.attributes.get(name));
        if !self.member().is_settled() {
            false
        } else if slot == self.context.config.own {
            reported == self.executor.traits().attributes.get(name)
        } else {
            (is_sent || reported == value)
                && !self.by_hand.is_sending_attribute(slot, name)
                && !book.unechoed.contains_key(&(slot, name.to_owned()))
        }
    }

    /// Whether a refresh that was asked for here has yet to reach the members.
    pub(crate) fn is_sending_refresh(&self) -> bool {
        self.by_hand.has_refresh()
    }

    /// An id that no action has, for another request to the supervisor.
    pub(crate) const fn reserve_id(&mut self) -> u64 {
        self.executor.reserve_id()
    }

    /// The id and the meta attributes for an action on a running instance that is no step of a plan.
    pub(crate) fn reserve_action(&mut self, key: &Key) -> (u64, BTreeMap<String, String>) {
        self.executor.reserve_action(key)
    }

    /// The fencings that are pending on other nodes, each with its target, executor and reason.
    pub fn others_fencings(&self) -> impl Iterator<Item = (u8, u8, &str)> {
        self.pending_fencings().filter(|(slot, by, _)| *by != self.context.config.own || slot == by)
    }

    /// How long this node may feed its watchdog after its lease has run out, in ms.
    pub fn watchdog_extension_ms(&self) -> u64 {
        let known = self.context.catalogue.as_ref().filter(|_| self.context.partial.is_none());
        known.map_or(0, |known| watchdog::extension_ms(&known.desired.cluster))
    }

    /// Who is being fenced, by which member, and why, if this node has heard that.
    pub fn pending_fencings(&self) -> impl Iterator<Item = (u8, u8, &str)> {
        self.source().pending_fencings()
    }

    const fn source(&self) -> StatusSource<'_> {
        self.status.read(&self.context)
    }

    /// Whether an input is news of a prepared start that is not reported yet.
    fn awaits_report(&self, input: &Input) -> bool {
        self.executor.unreported_starts().iter().any(|start| match input {
            Input::Outcome { id, ended, .. } => *id == start.act.id && *ended != Ended::Cancelled,
            Input::Changed { key, .. } => *key == start.act.key,
            _ => false,
        })
    }

    fn check_invariants(&self) {
        self.executor
            .check_invariants(&self.context, self.source().book.calls.count(self.context.config.own));
        self.status.check_invariants(&self.context);
        self.coordinator.check_invariants(self.source());
    }
}
