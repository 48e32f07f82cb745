//! When a member makes its [`LossPlan`]s, and which it keeps.
//!
//! A plan is made by the member that would coordinate after the loss. So the lowest member plans for the loss of each other
//! one, and the second lowest for the loss of the lowest. An outdated plan does no harm, because it is not adopted.

use std::collections::BTreeMap;

use ringbeat_cluster::slots::bits;
use ringbeat_policy::status::Status;

use super::interface::{Outbox, Timer};
use super::loss_plan::LossPlan;
use super::planned::Transition;
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Record, Successor};
use crate::failover::status::StatusSource;

/// Planning begins when the cluster has been idle for so long, in ns.
pub(super) const QUIET_NS: u64 = 50_000_000;
/// The pause before each run of the policy, in ns for each resource. It is about ten times what a run takes, which bounds the load.
const PAUSE_NS: u64 = 50_000;
/// The plans that a member keeps have at most so many placements together, which take about 20 MB.
const PLACEMENTS_MAX: usize = 65_536;

#[derive(Clone, Debug, Default)]
pub(super) struct LossPlans {
    /// By the slot of the lost member.
    plans: BTreeMap<u8, LossPlan>,
    /// The members whose loss was considered since the last change; a bit for each.
    considered: u64,
    is_due: bool,
}

impl LossPlans {
    /// The status or the configuration may have changed.
    pub(super) const fn outdate(&mut self) {
        (self.considered, self.is_due) = (0, false);
    }

    /// [`Timer::LossPlan`] has expired.
    pub(super) const fn set_due(&mut self) {
        self.is_due = true;
    }

    /// The prepared transition for the present view, and the outline of the status.
    pub(super) fn adopt(
        &mut self,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> Option<(Transition, Status)> {
        let members: u64 = source.context.view.members;
        let (_, plan) = self.plans.extract_if(.., |_, plan| plan.members() == members).next()?;
        let adopted: Option<(Transition, Status)> = plan.adopt(source, catalogue, now_ns);
        tracing::debug!(is_adopted = adopted.is_some(), "a plan was prepared for this view");
        adopted
    }

    /// Makes the next plan that is missing, once its pause is over. The cluster must be idle.
    pub(super) fn advance(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let own_losses: u64 = own_losses(source);
        if own_losses == 0 {
            self.plans.clear();
        }
        if own_losses & !self.considered == 0 || catalogue.desired.resources.is_empty() {
            return;
        }
        if !std::mem::take(&mut self.is_due) {
            if !outbox.timers.is_set(Timer::LossPlan) {
                outbox.timers.set(Timer::LossPlan, now_ns + QUIET_NS + pause_ns(catalogue));
            }
            return;
        }

        // A plan that was not made since the last change only takes room. No resource waits for the loss of an empty node.
        self.plans.retain(|slot, _| (own_losses & self.considered) >> slot & 1 == 1);
        for slot in bits(own_losses & !self.considered) {
            self.considered |= 1 << slot;
            let node = source.book.nodes.get(&slot);
            if self.has_room(catalogue)
                && node.is_some_and(|node| node.records.values().any(Record::is_active))
            {
                self.prepare(source, outbox, slot, catalogue, now_ns);
                break;
            }
        }
        if own_losses & !self.considered != 0 {
            outbox.timers.set(Timer::LossPlan, now_ns + pause_ns(catalogue));
        }
    }

    /// Plans for the loss of a member, and returns the floating IPs that would start at once.
    pub(super) fn prepare(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        lost: u8,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> Vec<Successor> {
        self.considered |= 1 << lost;
        self.plans.remove(&lost);
        if !leaves_majority(source, lost) {
            return Vec::new();
        }
        let Some(plan) = LossPlan::new(source, lost, catalogue, now_ns) else { return Vec::new() };
        let successors: Vec<Successor> = plan.successors().collect();
        if own_losses(source) >> lost & 1 == 1 && self.has_room(catalogue) {
            let valid_s: u64 = plan.expires_at().0.saturating_sub(source.context.moment(now_ns).0);
            outbox.timers.set(Timer::LossPlansExpire, now_ns + valid_s * 1_000_000_000);
            self.plans.insert(lost, plan);
        }
        successors
    }

    fn has_room(&self, catalogue: &Catalogue) -> bool {
        (self.plans.len() + 1) * catalogue.desired.resources.len() <= PLACEMENTS_MAX
    }
}

/// The members after whose loss this one would coordinate a majority; a bit for each.
fn own_losses(source: StatusSource<'_>) -> u64 {
    let own: u8 = source.context.config.own;
    let nodes = source.context.resource_nodes().map(|(slot, _)| slot);
    let members: u64 = nodes.fold(0, |set, slot| set | 1 << slot) & source.context.view.members;
    let lower: u64 = members & ((1 << own) - 1);
    let losses: u64 = match lower.count_ones() {
        _ if members >> own & 1 == 0 => 0,
        0 => members & !(1 << own),
        1 => lower,
        _ => 0,
    };
    bits(losses).filter(|slot| leaves_majority(source, *slot)).fold(0, |set, slot| set | 1 << slot)
}

fn leaves_majority(source: StatusSource<'_>, lost: u8) -> bool {
    source.book.is_majority(source.context.view.members & !(1 << lost))
}

pub(super) fn pause_ns(catalogue: &Catalogue) -> u64 {
    PAUSE_NS * catalogue.desired.resources.len() as u64
}
