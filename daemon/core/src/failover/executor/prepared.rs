//! The successor's part in a prepared takeover: it hands starts to its supervisor, takes them back, and reports those that have begun.

use super::Executor;
use super::interface::ExecutorOutput;
use crate::failover::context::NodeContext;
use crate::failover::interface::PreparedStart;
use crate::failover::message::{Message, StandbyPlan};
use crate::mutation::Mutation;

impl Executor {
    pub(super) fn prepare(&mut self, plan: &StandbyPlan, context: &NodeContext) {
        // A change of the configuration reaches each member in its own time.
        let catalogue = context
            .catalogue
            .as_deref()
            .filter(|known| known.version == plan.version && context.partial.is_none());
        let mut starts: Vec<PreparedStart> = Vec::new();
        for successor in plan.successors.iter().filter(|successor| successor.slot == context.config.own) {
            let Some(catalogue) = catalogue else { return self.submit(Message::Withdrawn) };
            match self.own.prepare(successor, context.view, catalogue) {
                Some(start) => starts.push(start),
                None => return self.submit(Message::Withdrawn),
            }
        }
        self.has_prepared = !starts.is_empty();
        self.outputs.push_back(ExecutorOutput::Prepare(starts));
    }

    /// Asks the supervisor to drop this node's prepared starts.
    pub(super) fn withdraw_starts(&mut self) {
        if self.has_prepared {
            self.has_prepared = false;
            self.outputs.push_back(ExecutorOutput::Withdraw);
        }
    }

    /// No standby plan is to be expected, so the addresses of the last one need not stay ready.
    pub(super) fn drop_standby(&mut self) {
        self.withdraw_starts();
        self.outputs.push_back(ExecutorOutput::Prepare(Vec::new()));
    }

    /// The supervisor has begun these starts. They must be in the next report, whatever has happened since they were prepared.
    pub(super) fn taken_over(&mut self, starts: Vec<PreparedStart>, context: &NodeContext) {
        if context.mutation != Mutation::TakeoverUnreported {
            for start in &starts {
                self.own.begin_prepared(start);
            }
        }
        self.unreported.extend(starts);
    }

    pub(super) fn report_takeover(&mut self, context: &NodeContext) {
        let taken: Vec<(String, u8)> =
            self.unreported.drain(..).map(|start| (start.act.key.resource, start.holder)).collect();
        if !taken.is_empty() {
            self.submit(Message::TakenOver(taken));
        }
        if !context.quorate {
            self.drop_standby();
        }
    }
}
