//! What the next daemon gets of the cluster status.

use bytes::{Bytes, BytesMut};
use ringbeat_common::view::View;

use super::ClusterStatus;
use crate::failover::context::NodeContext;
use crate::failover::message::{Fact, StoredReport, Wire};
use crate::mutation::Mutation;

/// What the state directory says of absent nodes.
#[derive(Clone, Debug, Default)]
pub struct StoredAbsence {
    /// The last view in the store; none if the store has no vote.
    pub store_view: Option<View>,
    /// The last [`Failover::changed_absence`](crate::failover::Failover::changed_absence) that was written.
    pub report: StoredReport,
}

/// Tracks whether the report of absent nodes has to be written anew.
#[derive(Clone, Debug, Default)]
pub(super) struct AbsenceReport {
    pub(super) is_outdated: bool,
    last: StoredReport,
}

/// What a graceful restart keeps of the cluster status.
pub(crate) struct SavedStatus {
    /// Absent nodes, locks and counts of losses.
    pub(crate) absent: Vec<Fact>,
    pub(crate) members: Vec<Fact>,
    /// What earlier configurations mean to a plan, in the encoding of messages.
    pub(crate) former_definitions: Vec<u8>,
    pub(crate) quorum_lost_ns: Option<u64>,
}

impl ClusterStatus {
    /// Takes what the state directory says of absent nodes.
    pub(crate) fn recall_absent(&mut self, context: &NodeContext, stored: StoredAbsence) {
        if let Some(store_view) = stored.store_view {
            // In a later view this node may have seen them come back.
            let (view, facts) = stored.report.read();
            let is_current = store_view <= view || context.mutation == Mutation::AbsenceTrusted;
            self.book.recall_stored(store_view, if is_current { facts } else { Vec::new() });
        }
        self.absent.last = stored.report;
    }

    /// The absent nodes that have shut down or were fenced, once after each change. Nothing waits for the write.
    pub(crate) fn changed_absence(&mut self, context: &NodeContext) -> Option<StoredReport> {
        if !self.book.is_whole() || !std::mem::take(&mut self.absent.is_outdated) {
            return None;
        }
        let facts = self.book.ended_pages();
        let report =
            if facts.is_empty() { StoredReport::default() } else { StoredReport::new(context.view, facts) };
        (std::mem::replace(&mut self.absent.last, report.clone()) != report).then_some(report)
    }

    pub(crate) fn save(&self, own: u8) -> SavedStatus {
        let Self {
            book,
            absences,
            protection,
            agent_changes,
            // From the store and the state directory. The other members have what is not written yet.
            past: _,
            absent: _,
            // The ring may have taken a change of it that this machine has not got any more.
            fence_order: _,
            // The wait for a watchdog begins anew, with the timeouts that the members report.
            watch: _,
            // The next start of a resource is logged without its former node.
            journal: _,
            // Of one view.
            faults: _,
            changes: _,
            standby: _,
            events: _,
        } = self;
        let mut former_definitions = BytesMut::new();
        protection.0.put(&mut former_definitions);
        agent_changes.0.put(&mut former_definitions);
        SavedStatus {
            former_definitions: former_definitions.into(),
            absent: book.saved_facts(),
            members: book.member_pages(own),
            quorum_lost_ns: absences.quorum_lost_ns(),
        }
    }

    pub(crate) fn restore(&mut self, saved: SavedStatus) {
        let SavedStatus { absent, members, former_definitions, quorum_lost_ns } = saved;
        let mut bytes = Bytes::from(former_definitions);
        self.protection.0 = Wire::take(&mut bytes).unwrap_or_default();
        self.agent_changes.0 = Wire::take(&mut bytes).unwrap_or_default();
        self.absences.restore(quorum_lost_ns);
        self.book.recall_exact([members, absent].concat());
    }
}
