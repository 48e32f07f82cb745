//! Whether a change of attributes or scores is worth discarding a plan that notifies a clone.

use std::collections::BTreeSet;

use ringbeat_policy::desired::Role;
use ringbeat_policy::{Plan, independent_of};

use super::Desk;
use crate::failover::catalogue::Catalogue;
use crate::failover::status::StatusSource;

impl Desk {
    /// A new plan would not end where the current one does.
    pub(super) fn has_other_placement(
        &self,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> bool {
        let (Some(plan), Some(status)) = (self.plan(), source.status(catalogue, now_ns)) else {
            return true;
        };
        placement_of(plan)
            != placement_of(&self.failbacks.plan(
                &catalogue.desired,
                &status,
                source.context.mutation,
                now_ns,
            ))
    }

    /// The same for the resources that have nothing to do with the clones in this plan. They must not wait for a slow instance.
    pub(super) fn moves_independent(
        &self,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> bool {
        let (Some(plan), Some(status)) = (self.plan(), source.status(catalogue, now_ns)) else {
            return false;
        };
        let busy = plan.steps.iter().filter_map(|step| step.resource.as_deref());
        let clones: BTreeSet<&str> = busy.filter(|name| catalogue.notifies(name)).collect();
        let independent: BTreeSet<String> = independent_of(&catalogue.desired, &status, &clones);
        if independent.is_empty() {
            return false;
        }
        let next: Plan = self.failbacks.plan(&catalogue.desired, &status, source.context.mutation, now_ns);
        let before: Vec<(&str, Option<&str>, Role)> = placement_of(plan);
        let is_running = |name: &str| {
            status.instances.iter().any(|instance| instance.resource == name && instance.role.is_active())
        };
        placement_of(&next).iter().any(|place @ (name, ..)| {
            before.binary_search(place).is_err() && independent.contains(*name) && is_running(name)
        })
    }
}

/// Where a plan ends, without instance numbers: those of anonymous clones differ between plans.
fn placement_of(plan: &Plan) -> Vec<(&str, Option<&str>, Role)> {
    let mut all: Vec<_> =
        plan.placements.iter().map(|it| (it.resource.as_str(), it.node.as_deref(), it.role)).collect();
    all.sort_unstable();
    all
}
