//! The administrator's last word stands: a stopped cluster stays stopped, and a drill yields to a later command.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{OperationPhase, StoredOperation};
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::cluster::ClusterFacts;
use super::journal::OperationJournal;
use crate::mutation::Mutation;

/// How long a quorate cluster that starts waits for its other nodes. Resources that start without them may move when they join.
const JOIN_WAIT_NS: u64 = 30_000_000_000;

/// The end of a cluster stop without a command: the daemons of all members have been started since.
#[derive(Debug, Default)]
pub(super) struct ClusterStart {
    /// The stop that this daemon has started into.
    pub(super) inherited_stop: Option<u64>,
    /// After a boot or a clean shutdown: the stop on disk, if its resources had stopped. Otherwise its command may still be at work.
    pub(super) finished_stop: Option<u64>,
    /// Any other stop is meant for this daemon too. It has had a committed configuration, or replaces a daemon that did not shut down.
    pub(super) is_decided: bool,
    pub(super) due_ns: Option<u64>,
}

impl ClusterStart {
    pub(super) fn signal(&self, stop: Option<&StoredOperation>) -> SignalChange {
        let keeps_stop: bool = stop.is_some_and(|stop| Some(stop.id) != self.inherited_stop);
        SignalChange::to(keeps_stop.then_some(NodeSignal::ClusterStopped), &SignalKind::ClusterStopped.name())
    }

    /// Whether only the wait for other nodes is left of this stop.
    pub(super) fn is_under_way(&self, stop: &StoredOperation) -> bool {
        Some(stop.id) == self.inherited_stop && self.due_ns.is_some()
    }

    /// Returns whether the stop ends now.
    pub(super) fn ends(
        &mut self,
        stop: &StoredOperation,
        facts: &ClusterFacts<'_>,
        mutation: Mutation,
    ) -> bool {
        let member = facts.machine.member();
        if Some(stop.id) != self.inherited_stop || !member.has_all_reports() {
            return false;
        }
        let has_seen_finish: bool = self.finished_stop == Some(stop.id);
        if member.has_signal_elsewhere(&SignalKind::ClusterStopped.name())
            && mutation != Mutation::AnyDaemonEndsStop
        {
            self.due_ns = None;
            if !has_seen_finish {
                // It was fenced or has booted during the stop, and must not end that once the others have shut down.
                self.inherited_stop = None;
                self.is_decided = true;
            }
            return false;
        }
        if stop.phase == OperationPhase::Stopping || facts.is_leaving {
            return false;
        }
        let due_ns: u64 = *self.due_ns.get_or_insert(facts.now_ns + JOIN_WAIT_NS);
        due_ns <= facts.now_ns || facts.members == facts.nodes && has_seen_finish
    }
}

/// The steps of drills that a later command has overruled.
#[derive(Debug, Default)]
pub(super) struct OverruledDrills(BTreeSet<u64>);

impl OverruledDrills {
    /// A command has come after all steps that this node knows.
    pub(super) fn add_all(&mut self, journal: &OperationJournal) {
        let drills = journal.active().chain(journal.uncommitted()).filter(|operation| operation.is_drill());
        self.0.extend(drills.map(|drill| drill.id));
    }

    /// Ends them without waiting for a commit, so that no plan combines a drill with the later command.
    pub(super) fn cancel(&mut self, journal: &mut OperationJournal) {
        if journal.active().any(|operation| operation.holds() || operation.is_move()) {
            self.add_all(journal);
        }
        self.0
            .retain(|id| journal.active().chain(journal.uncommitted()).any(|operation| operation.id == *id));
        for drill in journal.current.iter_mut().filter(|operation| self.0.contains(&operation.id)) {
            // A node that is about to be fenced has to stay empty, and a silent one protected.
            if drill.phase != OperationPhase::Blocked && !drill.is_silencing() {
                drill.phase = OperationPhase::Cancelled;
                drill.homes.clear();
            }
        }
    }
}
