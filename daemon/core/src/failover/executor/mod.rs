//! The executor: what this node runs. In Pacemaker it is pacemaker-execd, with the controller's history of local operations.
//!
//! It turns dispatched actions into runs of agents, and their results into updates for the ring. It owns the node's resource
//! records, probes, recurring monitors, fail counts and transient attributes. An action that has begun goes on when the view ends.
//!
//! It knows neither plans nor the resources of other nodes.
//!
//! | file | contents |
//! |---|---|
//! | `interface`, `queries`, `key_index` | inputs and outputs; read access, and its indexes |
//! | `actions` | from a dispatched action to its reported result |
//! | `own` | the resources on this node, and the rules for each result |
//! | `node` | views, configurations, the watchdog and shutdown |
//! | `primary` | primaries that the lease protects |
//! | `rejoin` | the scores of replicas after a missed view |
//! | `prepared` | prepared starts of floating IPs |
//! | `restart` | what the next daemon gets |

mod actions;
mod interface;
mod key_index;
mod node;
mod own;
mod prepared;
mod primary;
mod queries;
mod rejoin;
mod restart;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringbeat_common::view::View;
use ringbeat_policy::desired::Moment;

pub(super) use self::interface::{ExecutorInput, ExecutorOutput};
use self::key_index::KeyIndex;
use self::own::Own;
pub(super) use self::own::restart::SavedResources;
use self::queries::is_held_alone;
use super::catalogue::Catalogue;
use super::context::NodeContext;
use super::interface::PreparedStart;
use super::message::{Key, Message, Update, short};
use crate::mutation::Mutation;

/// This node's executor.
#[derive(Clone, Debug, Default)]
pub(super) struct Executor {
    own: Own,
    needing_fencing: KeyIndex,
    held_alone: KeyIndex,
    /// The actions of this view that involved this node. Each update carries the count, so the members know which it has missed.
    orders_received: u64,
    /// Nodes that are being fenced from here, and the view in which that began.
    fencing: BTreeMap<u8, View>,
    /// All are to hear that the watchdog is not armed.
    is_disarming: bool,
    /// What came of it, until all have heard it.
    fenced: BTreeMap<u8, Message>,
    /// The supervisor has this node's prepared starts, and was not asked to give them back.
    has_prepared: bool,
    /// The starts that the supervisor has begun since the last report.
    unreported: Vec<PreparedStart>,
    /// Instances that were demoted while their gate may have been closed. Their connections may still hold replies of then.
    demoted_unheard: BTreeSet<Key>,
    /// Superseded primaries that have yet to stop.
    given_up: BTreeSet<Key>,
    /// Those of them whose successor serves.
    replaced: BTreeSet<Key>,
    /// The last view that began with the gate shut.
    rejoined_in: View,
    /// Instances whose score is older than that view or than this node's attributes, until they are checked.
    outdated_scores: BTreeSet<Key>,
    /// Instances whose terms of a reload the ring may not have delivered.
    untold_terms: BTreeSet<Key>,
    /// That is logged once in each view.
    has_dropped_attribute: bool,
    outputs: VecDeque<ExecutorOutput>,
}

impl Executor {
    pub(super) fn new(context: &NodeContext) -> Self {
        let mut own = Own::new(context.config.own, context.config.actions_max);
        own.crash_loops.mutation = context.mutation;
        own.traits.unread = context.unread;
        // A new witness runs nothing, or its daemon would not have started. It reports that it has gone, so it gets no action.
        own.traits.is_released = context.is_new_witness();
        Self { own, ..Self::default() }
    }

    /// `known` is the cluster configuration that actions are planned by, as far as this build can read it.
    pub(super) fn handle(
        &mut self,
        input: ExecutorInput<'_>,
        context: &NodeContext,
        known: Option<&Catalogue>,
        now: Moment,
    ) {
        match input {
            ExecutorInput::Order(order) => self.receive(order, context),
            ExecutorInput::Outcome { id, ended, reason } => {
                self.end_action(id, ended, short(reason), context, known, now)
            }
            ExecutorInput::HardFailure { id, ended, reason, error } => {
                let mut news = self.own.outcome(id, (ended, short(reason)), known, now, &mut self.outputs);
                if let Some(update) = &mut news {
                    self.own.add_hard_error(update, error, now);
                }
                self.go_on(news, context);
            }
            ExecutorInput::Changed { key, ended, reason } => {
                self.observe(&key, ended, short(reason), known, now)
            }
            ExecutorInput::Attribute { name, value, is_remote } => {
                self.set_attribute(&name, value, is_remote)
            }
            ExecutorInput::Signal(change) => {
                let (name, value) = change.encode();
                self.store_attribute(&name, value);
            }
            ExecutorInput::Ban { instance } => {
                let news: Option<Update> = self.own.ban(&instance);
                self.tell_news(news);
            }
            ExecutorInput::Reloadable { agent, parameters } => {
                for key in self.own.set_reloadable(agent, parameters) {
                    self.tell_terms(&key);
                }
            }
            ExecutorInput::Fenced { slot, began, is_dead, reason } => {
                self.tell_fenced(slot, began, is_dead, reason)
            }
            ExecutorInput::Delayed { slot, begins: Some(view) } => {
                self.fencing.insert(slot, view);
            }
            ExecutorInput::Delayed { slot, begins: None } => {
                self.fencing.remove(&slot);
            }

            ExecutorInput::ViewBegan => self.begin_view(context),
            ExecutorInput::RepeatTerms(only) => self.repeat_terms(only),
            ExecutorInput::Reported => self.follow_report(context),
            ExecutorInput::ViewEnded => self.own.void(),
            ExecutorInput::QuorumChanged => self.own.set_quorate(context.quorate),
            ExecutorInput::Configured { before, news } => self.configure(before, news, context),
            ExecutorInput::Unreadable => self.configure_partly(context),
            ExecutorInput::Delivered(message) => self.acknowledge(message, context),

            ExecutorInput::Cleanup { resource, slot } => self.clean(resource.as_deref(), slot, context),
            ExecutorInput::Refresh(refresh) => self.refresh(&refresh),
            ExecutorInput::Probed(foreign) => {
                self.own.traits.searched = foreign;
                self.adopt(known);
            }
            ExecutorInput::Unnotified(actions) => self.recall_unnotified(actions),
            // Not all have it, and the next coordinator says it anew.
            ExecutorInput::Notified { .. } if context.is_over => {}
            ExecutorInput::Notified { resource, action } => self.own.heard(&resource, action),
            ExecutorInput::MigrationAwaited(key) => self.await_migration(key),

            ExecutorInput::Prepare(plan) => self.prepare(&plan, context),
            ExecutorInput::Withdraw => self.withdraw_starts(),
            ExecutorInput::Withdrawn(view) if view == context.view => self.submit(Message::Withdrawn),
            ExecutorInput::Withdrawn(_) => {}
            ExecutorInput::TakenOver(starts) => self.taken_over(starts, context),

            ExecutorInput::Booted => self.own.has_booted = true,
            ExecutorInput::AttributesMissed => self.renew_scores(),
            ExecutorInput::WasActive => {
                // A crashed daemon may have left resources for which `no_quorum_policy = "suicide"` is due.
                self.own.traits.had_quorum |=
                    self.own.records.values().any(|record| record.is_active() && record.is_unleased);
            }
            ExecutorInput::Recalled(failures) => {
                self.own.recall(&failures, false);
            }
            ExecutorInput::Left { key, is_gated, definition, is_unfinished } => {
                self.own.find_left(key, is_gated, definition, is_unfinished)
            }
            ExecutorInput::Escaped(_) if context.mutation == Mutation::EscapeIgnored => {}
            ExecutorInput::Escaped(key) => {
                let news: Option<Update> = self.own.note_escape(key);
                self.tell_news(news);
            }
            ExecutorInput::Superseded { key, is_replaced } => self.give_up_primary(key, is_replaced, now),
            ExecutorInput::Recovered(key) => {
                let news: Option<Update> = self.own.recover(key);
                self.tell_news(news);
            }
            ExecutorInput::Abandoned(key) => {
                let news: Option<Update> = self.own.abandon(key);
                self.tell_news(news);
            }
            ExecutorInput::Silent(is_silent) => self.set_silent(is_silent),
            ExecutorInput::Watchdog { is_armed } => self.set_watchdog(is_armed),
            ExecutorInput::Leaving => self.leave(context),
        }
    }

    pub(super) fn poll_output(&mut self) -> Option<ExecutorOutput> {
        self.outputs.pop_front()
    }

    /// To be called after each input of the machine.
    pub(super) fn settle(&mut self, context: &NodeContext, known: Option<&Catalogue>) {
        let Self { own, needing_fencing, held_alone, .. } = self;
        own.is_frozen = context.is_frozen() || context.is_unconfirmed();
        let catalogue: Option<&Catalogue> = context.catalogue.as_deref();
        needing_fencing.follow(&own.records, known, |key, record| own.needs_fencing(key, record, known));
        held_alone.follow(&own.records, catalogue, |key, record| is_held_alone(key, record, catalogue));
        own.records.settle();
    }

    pub(super) const fn reserve_id(&mut self) -> u64 {
        self.own.reserve_id()
    }

    /// The id and the meta attributes for an action that is no step of a plan.
    pub(super) fn reserve_action(&mut self, key: &Key) -> (u64, BTreeMap<String, String>) {
        self.own.reserve_action(key)
    }

    /// `dispatched` is the number of actions for this node in the cluster status.
    pub(super) fn check_invariants(&self, context: &NodeContext, dispatched: u64) {
        assert!(self.outputs.is_empty(), "every output is routed");
        assert_eq!(self.orders_received, dispatched, "every dispatched action arrives");
        assert_eq!(self.own.traits.unread, context.unread, "an unreadable configuration is reported");
        assert!(
            !(self.is_disarming && self.own.traits.is_armed),
            "a watchdog that is being disarmed is not reported as armed"
        );
        self.own.check_invariants();
    }

    fn submit(&mut self, message: Message) {
        self.outputs.push_back(ExecutorOutput::Send { message, safe: false });
    }
}
