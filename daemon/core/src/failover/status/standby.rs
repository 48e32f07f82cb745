//! The standby plan that the members agree on. `coordinator::takeover` explains prepared takeovers.

use std::collections::BTreeMap;

use crate::failover::context::NodeContext;
use crate::failover::message::StandbyPlan;

/// The standby plan of this view. It changes by messages alone, so it is the same at all members.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlanState {
    pub(crate) deliveries: u64,
    /// By resource.
    pub(crate) successors: BTreeMap<String, u8>,
    /// The successors that have not confirmed its end; a bit for each.
    pub(crate) armed: u64,
    /// No message has followed it.
    pub(crate) is_current: bool,
}

impl PlanState {
    /// A message other than a standby plan was delivered.
    pub(super) const fn end(&mut self) {
        self.deliveries += 1;
        self.is_current = false;
    }

    /// A successor has confirmed the end of the plan.
    pub(super) const fn disarm(&mut self, slot: u8) {
        self.armed &= !(1 << slot);
    }

    /// Takes the coordinator's plan. Returns whether this node has to prepare its starts.
    pub(super) fn accept(&mut self, plan: &StandbyPlan, context: &NodeContext) -> bool {
        let is_fresh: bool = plan.deliveries == self.deliveries;
        let is_last_withdrawn: bool = self.armed == 0;
        if !is_fresh || !is_last_withdrawn || context.is_over {
            return false;
        }
        self.is_current = true;
        self.armed = plan.successors.iter().fold(0, |set, successor| set | 1 << (successor.slot & 63));
        if context.config.is_witness() {
            return false;
        }
        self.successors =
            plan.successors.iter().map(|successor| (successor.resource.clone(), successor.slot)).collect();
        true
    }
}
