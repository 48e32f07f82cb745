//! Prepared takeover: the starts of floating IPs that follow the loss of a node, dispatched before that node is lost.
//!
//! An idle coordinator plans for the loss of each holder, and sends the result as one *standby plan*. Each successor hands its
//! starts to its supervisor, which begins them when it installs the view without the holder. `docs/design/lease.md` has the proof.
//!
//! * A plan counts only if no message was delivered since the state that it was made from.
//! * Any later message ends it. Each successor then takes its starts back from its supervisor, and confirms that over the ring.
//! * Until all have confirmed, the coordinator dispatches no action on those addresses, and sends no other plan.

use std::collections::BTreeSet;

use ringbeat_cluster::slots::bits;

use super::interface::{Outbox, Timer};
use super::loss_plans::{LossPlans, QUIET_NS, pause_ns};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Message, Order, StandbyPlan, Successor};
use crate::failover::status::{PlanState, StatusSource};

/// Addresses in one standby plan. Further ones fail over by an ordinary plan.
const SUCCESSORS_MAX: usize = 1024;

/// The coordinator's work on the next plan.
#[derive(Clone, Debug, Default)]
struct PlanDraft {
    is_wanted: bool,
    is_due: bool,
    /// The holders that are planned for, a bit for each, and their successors.
    planned: u64,
    successors: Vec<Successor>,
}

/// The coordinator's part in prepared takeovers.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeovers {
    draft: PlanDraft,
    /// The resources of a plan that this node has sent, until it is delivered.
    sent: Option<BTreeSet<String>>,
    /// This node has sent the message that ends the current plan.
    is_ending: bool,
    /// The whole plans behind the standby plan, and those for the loss of members without addresses.
    pub(super) loss_plans: LossPlans,
}

impl Takeovers {
    /// One of the loss plans may be for this view.
    pub(super) fn begin_view(&mut self) {
        *self = Self { loss_plans: std::mem::take(&mut self.loss_plans), ..Self::default() };
    }

    /// Whether a successor may still act on the resource or the address of this order.
    pub(super) fn blocks(&self, plan: &PlanState, order: &Order) -> bool {
        let name = order.key.as_ref().map(|key| &key.resource);
        let is_sent = self.sent.as_ref().is_some_and(|sent| name.is_some_and(|name| sent.contains(name)));
        let is_planned = name.is_some_and(|name| plan.successors.contains_key(name));
        // The address may have another name by now.
        let is_start = order.address.is_some();
        is_sent || is_start && self.sent.is_some() || (is_planned || is_start) && plan.armed != 0
    }

    /// The coordinator has made an ordinary plan, so the standby plan has to be made anew.
    pub(super) fn outdate(&mut self) {
        self.draft = PlanDraft { is_wanted: true, ..PlanDraft::default() };
        self.loss_plans.outdate();
    }

    /// [`Timer::Standby`] has expired.
    pub(super) const fn set_due(&mut self) {
        self.draft.is_due = true;
    }

    /// A message other than a standby plan was delivered.
    pub(super) fn end_standby_plan(&mut self, outbox: &mut Outbox) {
        self.is_ending = false;
        self.outdate();
        outbox.timers.cancel(Timer::Standby);
        outbox.timers.cancel(Timer::LossPlan);
    }

    /// The plan that this node has sent was delivered.
    pub(super) fn delivered(&mut self) {
        self.sent = None;
    }

    /// Ends a plan that is out of date, and makes the next one when the cluster is idle.
    pub(super) fn plan_takeovers(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        is_idle: bool,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let Self { draft, sent, is_ending, .. } = &mut *self;
        let plan: &PlanState = source.standby();
        if !draft.is_wanted || sent.is_some() {
            return;
        }
        if plan.armed != 0 {
            if plan.is_current && !std::mem::replace(is_ending, true) {
                outbox.submit(Message::Withdraw);
            }
            return;
        }
        if !is_idle || !may_prepare(source) {
            return;
        }
        if !catalogue.has_leased_address {
            self.draft.is_wanted = false;
        } else if std::mem::take(&mut self.draft.is_due) {
            self.extend_draft(source, outbox, catalogue, now_ns);
        } else if !outbox.timers.is_set(Timer::Standby) {
            outbox.timers.set(Timer::Standby, now_ns + QUIET_NS + pause_ns(catalogue));
        }
    }

    /// Plans for the losses that no standby plan is waiting for. The cluster must be idle.
    pub(super) fn plan_losses(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        if !(self.draft.is_wanted && source.is_coordinator()) && may_prepare(source) {
            self.loss_plans.advance(source, outbox, catalogue, now_ns);
        }
    }

    /// Plans for one more holder, or sends the plan if none is left.
    fn extend_draft(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let holds = |slot: &u8| {
            let mut records = source.book.nodes.get(slot).into_iter().flat_map(|node| &node.records);
            records.any(|(key, record)| record.role.is_active() && catalogue.is_leased_address(&key.resource))
        };
        if let Some(holder) = bits(source.context.view.members & !self.draft.planned).find(holds) {
            let found: Vec<Successor> = self.loss_plans.prepare(source, outbox, holder, catalogue, now_ns);
            let draft = &mut self.draft;
            draft.planned |= 1 << holder;
            draft.successors.extend(found);
            draft.successors.truncate(SUCCESSORS_MAX);
            return outbox.timers.set(Timer::Standby, now_ns + pause_ns(catalogue));
        }
        let successors = std::mem::take(&mut self.draft).successors;
        self.sent = Some(successors.iter().map(|it| it.resource.clone()).collect());
        let deliveries = source.standby().deliveries;
        outbox.submit(Message::Standby(StandbyPlan { deliveries, version: catalogue.version, successors }));
    }
}

/// Whether the view has quorum, and all members have reported and can read the configuration.
fn may_prepare(source: StatusSource<'_>) -> bool {
    let is_settled: bool = source.book.is_whole() && !source.context.is_over && !source.context.is_frozen();
    is_settled
        && source.context.quorate
        && !source.context.config.is_witness()
        && !bits(source.context.view.members).any(|slot| source.cannot_read(slot))
}
