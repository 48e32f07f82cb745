//! What this machine leaves for the next daemon, and takes from the previous one before its first view.

use serde::{Deserialize, Serialize};

use super::Failover;
use super::executor::SavedResources;
use super::message::{Fact, Key, Record, StoredReport};
use super::status::{SavedStatus, StoredAbsence};

/// What a graceful restart keeps, beside the node's attributes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SavedState {
    /// Absent nodes, locks, counts of losses, and this node's own records.
    report: StoredReport,
    /// The resources in a crash loop.
    crash_loops: Vec<String>,
    /// The other members of the last view, in case one is lost during the restart.
    #[serde(default)]
    members: StoredReport,
    /// When this node lost quorum, in ns since the boot.
    #[serde(default)]
    quorum_lost_ns: Option<u64>,
    #[serde(default)]
    had_quorum: bool,
    /// Resources that have got another agent, or the lease in place of fencing.
    #[serde(default)]
    former_definitions: Vec<u8>,
}

impl Failover {
    /// Takes what the state directory says of absent nodes.
    pub fn recall_absent(&mut self, stored: StoredAbsence) {
        self.status.recall_absent(&self.context, stored);
    }

    /// The absent nodes that have shut down or were fenced, once after each change.
    pub fn changed_absence(&mut self) -> Option<StoredReport> {
        self.status.changed_absence(&self.context)
    }

    /// Whether the ring has delivered all requests and results of fencings, or cannot now. A restart would lose them.
    pub fn is_drained(&self) -> bool {
        self.context.is_over || self.by_hand.is_done() && self.executor.is_drained()
    }

    /// The state for a graceful restart. It holds only if this machine takes no input afterwards.
    pub fn save(&self) -> SavedState {
        // The patterns here and in the roles name every field, so a new one does not compile until it is classified.
        let Self {
            context,
            executor,
            status,
            // The next view has a new plan, and opens the gate again. Failback delays begin anew.
            coordinator: _,
            gate: _,
            // See `is_drained`.
            by_hand: _,
            // The next daemon finds the addresses of prepared starts on their interfaces.
            postponed: _,
            // Of one input.
            now_ns: _,
            outputs: _,
        } = self;
        let own: u8 = context.config.own;
        let SavedResources { records, crash_loops, had_quorum } = executor.save();
        let SavedStatus { absent: mut facts, members, quorum_lost_ns, former_definitions } = status.save(own);
        facts.extend(records.into_iter().map(|(key, record)| Fact::Record(own, key, record)));
        SavedState {
            report: StoredReport::new(context.view, facts),
            members: StoredReport::new(context.view, members),
            had_quorum,
            quorum_lost_ns,
            former_definitions,
            crash_loops,
        }
    }

    /// Takes the state of a graceful restart, after [`Self::recall_absent`] and the resources that were left running.
    pub fn restore(&mut self, saved: &SavedState) {
        let SavedState { report, crash_loops, members, quorum_lost_ns, former_definitions, had_quorum } =
            saved.clone();
        let mut records: Vec<(Key, Record)> = Vec::new();
        let mut absent: Vec<Fact> = Vec::new();
        for fact in report.read().1 {
            match fact {
                Fact::Record(slot, key, record) if slot == self.context.config.own => {
                    records.push((key, record))
                }
                fact => absent.push(fact),
            }
        }
        self.executor.restore(SavedResources { records, crash_loops, had_quorum }, self.context.mutation);
        self.status.restore(SavedStatus {
            absent,
            members: members.read().1,
            quorum_lost_ns,
            former_definitions,
        });
    }
}
