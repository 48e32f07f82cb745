//! The cluster status: what all members agree on. In Pacemaker it is the status section of the CIB.
//!
//! It has each node's resources and transient attributes, the pending actions, what is remembered of absent nodes, and the
//! fencing records. All members apply the same messages in the same order, so any of them can become the coordinator. Only the
//! clocks of absent nodes differ between members.
//!
//! It sends nothing but its part of a report, and does not know how an action is carried out.
//!
//! | file | contents |
//! |---|---|
//! | `interface`, `source` | inputs and events; read access |
//! | `delivery` | the effect of each message |
//! | `book`, `calls` | nodes and their resources, and short reports of them; actions that have overtaken an update |
//! | `absence`, `watchdog` | how long a node has been unreachable; when its watchdog has reset it |
//! | `fence_order` | which partition fences first |
//! | `memory` | fail counts and fencing history that outlast all nodes |
//! | `standby`, `migration` | the standby plan; live migrations |
//! | `protection`, `agent_changes`, `ungated`, `scores` | additions to the planner's input |
//! | `journal`, `changes` | events; the resources that have changed lately |
//! | `forecast` | the status after the loss of a member |
//! | `restart` | what the next daemon gets |

mod absence;
mod agent_changes;
mod book;
mod calls;
mod changes;
mod delivery;
mod fence_order;
mod forecast;
mod interface;
mod journal;
mod memory;
mod migration;
mod protection;
mod restart;
mod scores;
mod source;
mod standby;
mod ungated;
mod watchdog;

use std::collections::{BTreeMap, VecDeque};

use ringbeat_common::view::View;

use self::absence::Absences;
use self::agent_changes::AgentChanges;
use self::book::Book;
pub(super) use self::book::Scope;
pub(super) use self::book::stale::RoutineUpdate;
use self::changes::ChangeLog;
pub use self::changes::ChangeMark;
use self::fence_order::FenceOrder;
pub(super) use self::forecast::{Forecast, PageSummary};
pub(super) use self::interface::{ResourceChange, StatusEvent, StatusInput};
use self::journal::Journal;
use self::memory::Past;
pub(super) use self::migration::ways;
use self::protection::ProtectionChanges;
use self::restart::AbsenceReport;
pub(super) use self::restart::SavedStatus;
pub use self::restart::StoredAbsence;
pub(super) use self::source::StatusSource;
pub(super) use self::standby::PlanState;
use self::watchdog::Watch;
use super::context::NodeContext;
use super::message::{Fact, Records, SHORT_REPORTS};

/// This member's copy of the cluster status.
#[derive(Clone, Debug)]
pub(crate) struct ClusterStatus {
    book: Book,
    past: Past,
    /// Why nodes could not be fenced in this view.
    faults: BTreeMap<u8, String>,
    absences: Absences,
    absent: AbsenceReport,
    fence_order: FenceOrder,
    watch: Watch,
    protection: ProtectionChanges,
    agent_changes: AgentChanges,
    standby: PlanState,
    journal: Journal,
    changes: ChangeLog,
    events: VecDeque<StatusEvent>,
}

impl ClusterStatus {
    pub(super) fn new(context: &NodeContext) -> Self {
        Self {
            book: Book::new(votes(context), context.mutation),
            past: Past::default(),
            faults: BTreeMap::new(),
            absences: Absences::default(),
            absent: AbsenceReport::default(),
            fence_order: FenceOrder::default(),
            watch: Watch::default(),
            protection: ProtectionChanges::default(),
            agent_changes: AgentChanges::default(),
            standby: PlanState::default(),
            journal: Journal::default(),
            changes: ChangeLog::default(),
            events: VecDeque::new(),
        }
    }

    pub(super) fn handle(&mut self, input: StatusInput<'_>, context: &NodeContext, now_ns: u64) {
        match input {
            StatusInput::Message { from, message } => self.deliver(from, message, context, now_ns),
            StatusInput::ViewBegan { before, was_quorate } => {
                self.begin(before, was_quorate, context, now_ns)
            }
            StatusInput::QuorumChanged => {
                self.watch.begin(context.view, context.quorate, &context.config.peers, now_ns)
            }
            StatusInput::NodesChanged => self.book.enrol(votes(context)),
            StatusInput::Configuring(next) => {
                if self.read(context).is_coordinator() {
                    let cleanups = self.past.removed_on_absent(context, &self.book, next);
                    self.events.extend(cleanups.into_iter().map(StatusEvent::CleanupNeeded));
                }
                if let Some(before) = &context.catalogue {
                    self.protection.note(before, next);
                    self.agent_changes.note(&self.book, before, next);
                }
            }
            StatusInput::Configured => {
                // A lost node may have armed its watchdog by a configuration that this build cannot read.
                if let Some(newest) = context.partial.as_ref().or(context.catalogue.as_ref()) {
                    self.watch.configure(&newest.desired.cluster);
                }
                self.past.note_written(context, &mut self.book);
            }
            StatusInput::RetryFencing => self.book.fence_failures.clear(),
        }
    }

    pub(super) fn poll_event(&mut self) -> Option<StatusEvent> {
        self.events.pop_front()
    }

    /// To be called after each input of the machine.
    pub(super) fn settle(&mut self, context: &NodeContext, now_ns: u64) {
        self.book.settle();
        self.absences.track_absences(context, now_ns);
        self.fence_order.follow(context, &self.book);
        // A witness keeps nothing that grows with resources times nodes.
        if let Some(entries_max) = context.config.entries_max {
            self.book.bound(entries_max);
            self.past.forget_failures();
            self.journal = Journal::default();
            self.changes.note_all();
        }
    }

    /// An input may have changed the status of any resource.
    pub(super) fn note_any_change(&mut self) {
        self.changes.note_all();
    }

    /// This node's page when the view began, if its report may be short.
    pub(super) fn own_page(&self, context: &NodeContext) -> Option<&Records> {
        self.book.kept_page(context.config.own)
    }

    /// What this member reports of other nodes when a view begins. `is_own_short`: it reports only changes to its own page.
    pub(super) fn report(&self, context: &NodeContext, is_own_short: bool, now_ns: u64) -> Vec<Fact> {
        let mut facts: Vec<Fact> = self.book.memories(u64::from(is_own_short) << context.config.own);
        facts.extend(self.absences.absence_facts(context, now_ns));
        facts.extend(self.watch.fact());
        facts
    }

    /// The last view in which this member has merged the reports of a majority, for its own report.
    pub(super) const fn merged_view(&self) -> View {
        self.book.majority_view
    }

    fn begin(&mut self, before: View, was_quorate: bool, context: &NodeContext, now_ns: u64) {
        let NodeContext { view, quorate, .. } = *context;
        // A partition without quorum has lost itself, not the other nodes.
        if let Some(cluster) = context.catalogue.as_ref().map(|catalogue| &catalogue.desired.cluster)
            && cluster.node_failure_threshold != 0
            && was_quorate
            && quorate
        {
            self.book.lose(
                before.members & !view.members & !context.silenced_slots(),
                context.moment(now_ns),
                cluster.node_failure_timeout_ms,
            );
        }
        self.watch.begin(view, quorate, &context.config.peers, now_ns);
        self.past.begin(view, quorate);
        if quorate {
            self.events.extend(self.past.held_up.drain(..).map(StatusEvent::CleanupNeeded));
        }
        // A view with the same members may have a new daemon, which has no pages. Only a failover is in a hurry.
        let is_loss: bool = view.members != before.members && view.members & !before.members == 0;
        self.book.begin(view, is_loss && context.protocol >= SHORT_REPORTS, context.config.entries_max);
        self.faults.clear();
        self.standby = PlanState::default();
        self.absences.track_absences(context, now_ns);
    }

    pub(super) fn check_invariants(&self, context: &NodeContext) {
        assert!(self.events.is_empty(), "every event is routed");
        assert!(
            self.book.nodes.keys().eq(context.config.peers.keys()),
            "the status has exactly the configured nodes"
        );
        self.book.check_invariants(context.view);
    }
}

fn votes(context: &NodeContext) -> BTreeMap<u8, u32> {
    context.config.peers.iter().map(|(slot, peer)| (*slot, peer.votes)).collect()
}
