//! The coordinator: it plans and dispatches. In Pacemaker it is the DC with its transition engine, and [`policy`](ringbeat_policy) is
//! the scheduler.
//!
//! It owns the plan and the progress of each step, the timers of grace periods, the choice of the node that fences, and the next
//! standby plan. Every member has one, and only that of the elected member acts. Its successor plans for its loss.
//!
//! It reads the cluster status and sends messages. It does not know the executor, so it treats its own node like any other.
//!
//! | file | contents |
//! |---|---|
//! | `interface` | inputs, outputs and timers |
//! | `transition`, `recheck` | when to plan, and which steps to dispatch |
//! | `planned`, `tracker` | a plan in progress, and which of its steps are ready |
//! | `loss_plan`, `loss_plans` | the plan for the loss of a member, made ahead; when it is made |
//! | `limits`, `load` | what a partition may plan; how many actions may run at once |
//! | `backoff` | the pauses of an action that is repeated |
//! | `fencing` | which member fences, and when it retries |
//! | `prepared` | prepared takeovers of floating IPs |
//! | `failback`, `migration` | failback delays; waits for live migrations |
//! | `meta` | the meta attributes of actions |
//! | `history` | when fail counts and the fencing history are persisted |

mod backoff;
mod failback;
mod fencing;
mod history;
mod interface;
mod limits;
mod load;
mod loss_plan;
mod loss_plans;
mod meta;
mod migration;
mod planned;
mod prepared;
mod recheck;
mod tracker;
mod transition;

use std::collections::BTreeSet;

use ringbeat_cluster::timers::Timers;
use ringbeat_policy::desired::NoQuorumPolicy;
use ringbeat_policy::plan::{Plan, Task};

use self::fencing::schedule_retry;
use self::history::HistoryWriter;
pub(super) use self::interface::{CoordinatorInput, CoordinatorOutput};
use self::interface::{Outbox, Timer};
use self::prepared::Takeovers;
use self::transition::Desk;
use super::catalogue::Catalogue;
use super::context::NodeContext;
use super::message::{Message, Version};
use super::news::News;
use super::status::{ResourceChange, RoutineUpdate, StatusEvent, StatusSource};
use crate::mutation::Mutation;

/// This member's coordinator, elected or not.
#[derive(Clone, Debug, Default)]
pub(super) struct Coordinator {
    desk: Desk,
    takeovers: Takeovers,
    history: HistoryWriter,
    /// The lost nodes that were declared reset by their watchdogs in this view.
    declared_reset: BTreeSet<u8>,
    is_quorum_undecided: bool,
    outbox: Outbox,
}

impl Coordinator {
    /// Notes what has changed. [`Self::advance`] acts on it.
    pub(super) fn handle(&mut self, input: CoordinatorInput<'_>, source: StatusSource<'_>, now_ns: u64) {
        let context: &NodeContext = source.context;
        if !matches!(
            input,
            CoordinatorInput::Status(_) | CoordinatorInput::Delivered(_) | CoordinatorInput::Timeout
        ) {
            self.takeovers.loss_plans.outdate();
        }
        match input {
            CoordinatorInput::Status(event) => self.follow_status(event, source, now_ns),
            CoordinatorInput::ViewBegan { has_coordinated } => {
                self.is_quorum_undecided = false;
                self.desk.begin(has_coordinated);
                self.takeovers.begin_view();
                self.history.is_new = true;
                self.declared_reset.clear();
                self.outbox.timers = Timers::new();
            }
            CoordinatorInput::QuorumUndecided => self.is_quorum_undecided = true,
            CoordinatorInput::QuorumDecided { was_quorate } => {
                self.is_quorum_undecided = false;
                self.desk.is_stale |= was_quorate != context.quorate;
                self.declared_reset.clear();
            }
            CoordinatorInput::AuthorityChanged { before } => {
                let is_unfenced: bool =
                    context.catalogue.as_ref().is_some_and(|known| !known.desired.cluster.stonith_enabled);
                let hears_others: bool =
                    (before.heard ^ context.authority.heard) & !context.view.members != 0;
                self.desk.is_stale |=
                    before.is_presumed != context.authority.is_presumed || is_unfenced && hears_others;
            }
            CoordinatorInput::Configured(news) => {
                if news == News::Fact {
                    self.desk.progress();
                }
                self.desk.hear(news);
                self.history.is_new = true;
            }
            CoordinatorInput::ContextChanged(news) => self.desk.hear(news),
            CoordinatorInput::Delivered(Message::Standby(_)) => self.takeovers.delivered(),
            CoordinatorInput::Delivered(_) => {}
            CoordinatorInput::RetryFencing => {
                self.outbox.timers.cancel(Timer::FenceRetry);
                self.desk.once_more.clear();
                self.desk.end_wait();
            }
            CoordinatorInput::Timeout => self.expire_timers(source, now_ns),
        }
    }

    /// Plans and dispatches, if this member is elected.
    pub(super) fn advance(&mut self, source: StatusSource<'_>, now_ns: u64) {
        let Some(catalogue) = source.context.catalogue.as_deref() else { return };
        if !self.may_plan(source, catalogue) {
            // A member that does not coordinate has no plan that would show whether the cluster is idle.
            let mut members = source.book.nodes.iter().filter(|(slot, _)| source.context.view.has(**slot));
            if !source.is_coordinator() && members.all(|(_, node)| node.records.in_flight().next().is_none())
            {
                self.takeovers.plan_losses(source, &mut self.outbox, catalogue, now_ns);
            }
            return;
        }
        if catalogue.version != Version::UNCONFIRMED {
            self.declare_resets(source, catalogue, now_ns);
            self.history.remember(source, &mut self.outbox, catalogue, now_ns);
        }
        self.desk.advance(source, &mut self.outbox, &mut self.takeovers, catalogue, now_ns);
    }

    pub(super) fn poll_output(&mut self) -> Option<CoordinatorOutput> {
        self.outbox.outputs.pop_front()
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.outbox.timers.next()
    }

    pub(super) fn plan(&self) -> Option<&Plan> {
        self.desk.plan()
    }

    fn may_plan(&self, source: StatusSource<'_>, catalogue: &Catalogue) -> bool {
        let StatusSource { context, book, .. } = source;
        let has_reports: bool = book.is_whole() || context.mutation == Mutation::PlannedEarly;
        let is_settled: bool = has_reports && !context.is_over && !self.is_quorum_undecided;
        if !is_settled || context.config.is_witness() || !source.is_coordinator() {
            return false;
        }
        // Whoever cannot read the last state plans again only once all know that, and nobody else can.
        let can_read: bool = context.unread == Version::default();
        let is_known: bool = source.cannot_read(context.config.own) != can_read;
        // What another one could not read is on its way to this one, too.
        let mut members = book.nodes.iter().filter(|(slot, _)| context.view.has(**slot));
        let is_behind: bool =
            can_read && members.any(|(_, node)| node.standing.traits.unread > catalogue.version);
        // Without quorum it would not come, and resources have to stop all the same.
        let only_stops: bool =
            !context.quorate && catalogue.desired.cluster.no_quorum_policy != NoQuorumPolicy::Ignore;
        is_known && (!is_behind || only_stops)
    }

    fn follow_status(&mut self, event: &StatusEvent, source: StatusSource<'_>, now_ns: u64) {
        match event {
            StatusEvent::Reported { .. } => self.desk.hear(News::Fact),
            StatusEvent::CoordinatorChanged => {
                // What the one before has ordered stands, and what it still orders does not count.
                self.desk = Desk::default();
                self.desk.hear(News::Fact);
            }
            StatusEvent::NodeChanged(news) => self.desk.hear(*news),
            StatusEvent::ResourceChanged(change) => self.follow_resource(change, source.context),
            StatusEvent::Dispatched(order) => self.desk.ordered(order),
            StatusEvent::Fenced { slot, is_dead, counts } => {
                self.history.is_new = true;
                // A fenced node's failures are in no report, so joining nodes learn them only from the store.
                self.history.is_urgent |= source.has_unstored_failure();
                // The node may be back soon, fail again, and be the coordinator then.
                self.history.is_urgent |= *counts;
                self.desk.fenced(*slot, *counts);
                if !is_dead {
                    schedule_retry(source, &mut self.outbox, *slot, now_ns);
                }
            }
            StatusEvent::Cleaned { .. } => {
                self.history.is_new = true;
                self.history.is_urgent = true;
                self.desk.progress();
                self.desk.hear(News::Fact);
            }
            StatusEvent::Notified { resource, action } => self.desk.heard(resource, *action),
            StatusEvent::StandbyEnded => self.takeovers.end_standby_plan(&mut self.outbox),
            StatusEvent::FencedFromStorage
            | StatusEvent::PagesOwed(_)
            | StatusEvent::CleanupNeeded(_)
            | StatusEvent::Refreshed(_)
            | StatusEvent::Probed(_)
            | StatusEvent::MigrationAwaited(_)
            | StatusEvent::AttributeSet { .. }
            | StatusEvent::StandbyPlanned(_)
            | StatusEvent::RenewalAgreed
            | StatusEvent::Told(_) => {}
        }
    }

    fn follow_resource(&mut self, change: &ResourceChange, context: &NodeContext) {
        let has_succeeded: bool = change.ended.is_some_and(|(_, is_well)| is_well);
        match change.routine {
            Some(RoutineUpdate::Marked) => {}
            Some(RoutineUpdate::Confirmed) => {
                let is_planned: bool = self.desk.finish(change.slot, Some(&change.key), Task::Probe);
                self.desk.is_stale |= !is_planned;
            }
            None if change.is_score => self.desk.hear(News::Preference),
            None if context.mutation == Mutation::SurprisesIgnored && !has_succeeded => {}
            None => self.desk.update(change),
        }
        if change.is_progress {
            self.desk.progress();
        }
        // The plan knew it by another key, and knew of no second one.
        let is_stray: bool = context.catalogue.as_ref().is_some_and(|known| known.is_stray(&change.key));
        self.desk.is_stale |= is_stray && !change.is_active;
        self.history.is_new |= change.is_memorable;
    }

    fn expire_timers(&mut self, source: StatusSource<'_>, now_ns: u64) {
        while let Some(timer) = self.outbox.timers.pop(now_ns) {
            match timer {
                Timer::Remember => self.history.is_due = true,
                Timer::Standby => self.takeovers.set_due(),
                Timer::LossPlan => self.takeovers.loss_plans.set_due(),
                Timer::LossPlansExpire => self.takeovers.loss_plans.outdate(),
                Timer::Grace => self.desk.end_wait(),
                Timer::Recheck | Timer::FenceRetry => {
                    self.desk.is_stale = true;
                    self.desk.once_more = source.book.fence_failures.clone();
                }
                // These only wake the machine up.
                Timer::Again | Timer::Watchdog => {}
            }
        }
    }

    /// Declares the lost nodes fenced whose watchdogs have reset them, and waits for the next one.
    fn declare_resets(&mut self, source: StatusSource<'_>, catalogue: &Catalogue, now_ns: u64) {
        let timeout_ms: u64 = catalogue.desired.cluster.stonith_watchdog_timeout_ms;
        if timeout_ms == 0 || !source.context.quorate {
            return;
        }
        let mut next_ns: Option<u64> = None;
        for (slot, due_ns) in source.reset_times(timeout_ms) {
            let is_silenced: bool = source.context.silenced_slots() >> slot & 1 == 1;
            if self.declared_reset.contains(&slot) || is_silenced {
                continue;
            }
            if due_ns <= now_ns {
                self.declared_reset.insert(slot);
                let reason = "its watchdog has ended it".to_string();
                self.outbox.submit(Message::Fenced {
                    slot,
                    began: source.context.view,
                    is_dead: true,
                    reason,
                });
            } else {
                next_ns = Some(next_ns.map_or(due_ns, |next_ns| next_ns.min(due_ns)));
            }
        }
        match next_ns {
            Some(next_ns) => self.outbox.timers.set(Timer::Watchdog, next_ns),
            None => self.outbox.timers.cancel(Timer::Watchdog),
        }
    }

    pub(super) fn check_invariants(&self, source: StatusSource<'_>) {
        assert!(self.outbox.outputs.is_empty(), "every output is routed");
        self.desk.check_invariants();
        if self.plan().is_some() {
            assert!(source.book.is_whole(), "nothing is planned before all members have reported");
            assert!(!source.context.config.is_witness(), "a witness never plans");
        }
        assert!(
            self.declared_reset.iter().all(|slot| !source.context.view.has(*slot)),
            "no member is declared reset"
        );
    }

    #[cfg(test)]
    pub(super) fn recheck_ns(&self) -> Option<u64> {
        self.outbox.timers.due(Timer::Recheck)
    }
}
