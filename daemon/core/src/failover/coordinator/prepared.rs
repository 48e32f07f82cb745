//! Prepared takeover: the starts of floating IPs that follow the loss of a node, dispatched before that node is lost.
//!
//! An idle coordinator plans for the loss of each holder, and sends the result as one *standby plan*. Each successor hands its
//! starts to its supervisor, which begins them when it installs the view without the holder. `docs/design/lease.md` has the proof.
//!
//! * A plan counts only if no message was delivered since the state that it was made from.
//! * Any later message ends it. Each successor then takes its starts back from its supervisor, and confirms that over the ring.
//! * Until all have confirmed, the coordinator dispatches no action on those addresses, and sends no other plan.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::Role;
use ringbeat_policy::plan::{Step, Task};
use ringbeat_policy::status::{NodeState, Status};

use super::interface::{Outbox, Timer};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Message, Order, StandbyPlan, Successor};
use crate::failover::status::{PlanState, StatusSource};

/// Addresses in one standby plan. Further ones fail over by an ordinary plan.
const SUCCESSORS_MAX: usize = 1024;
/// Planning begins when the cluster has been idle for so long, in ns.
const QUIET_NS: u64 = 50_000_000;
/// The pause before each run of the policy, in ns for each resource. It is about ten times what a run takes, which bounds the load.
const PAUSE_NS: u64 = 100_000;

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
}

impl Takeovers {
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
        let Self { draft, sent, is_ending } = &mut *self;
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
        let is_read = !source
            .context
            .config
            .peers
            .keys()
            .any(|slot| source.context.view.has(*slot) && source.cannot_read(*slot));
        if !source.context.quorate || !is_read || !is_idle {
            return;
        }
        if !catalogue.has_leased_address() {
            self.draft.is_wanted = false;
        } else if std::mem::take(&mut self.draft.is_due) {
            self.extend_draft(source, outbox, catalogue, now_ns);
        } else if !outbox.timers.is_set(Timer::Standby) {
            outbox.timers.set(Timer::Standby, now_ns + QUIET_NS + pause_ns(catalogue));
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
        let Some(status) = source.status(catalogue, now_ns) else { return };
        let holds = |node: &str| {
            let mut instances = status.instances.iter();
            instances
                .any(|it| it.node == node && it.role.is_active() && catalogue.is_leased_address(&it.resource))
        };
        let open = source.context.view.members & !self.draft.planned;
        let next = source
            .context
            .config
            .peers
            .iter()
            .find(|(slot, peer)| open >> **slot & 1 != 0 && holds(&peer.name));
        if let Some((holder, _)) = next {
            let found = successors_of(source, *holder, status, catalogue);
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

/// The addresses that the policy starts at once if `holder` is lost.
fn successors_of(
    source: StatusSource<'_>,
    holder: u8,
    mut status: Status,
    catalogue: &Catalogue,
) -> Vec<Successor> {
    let peers = &source.context.config.peers;
    let votes = |slots: u64| -> u64 {
        peers.iter().filter(|(slot, _)| slots >> **slot & 1 != 0).map(|(_, peer)| u64::from(peer.votes)).sum()
    };
    let has_majority = 2 * votes(source.context.view.members & !(1 << holder)) > votes(u64::MAX);
    let Some(name) = peers.get(&holder).map(|peer| &peer.name).filter(|_| has_majority) else {
        return Vec::new();
    };
    for node in status.nodes.iter_mut().filter(|node| node.name == *name) {
        (node.state, node.silent) = (NodeState::Unclean, false);
        node.unreachable_ms = (catalogue.desired.longest_delay_ms() != 0).then_some(0);
    }
    let is_only_there = |resource: &str| {
        let mut active =
            status.instances.iter().filter(|it| it.resource == resource && it.role != Role::Stopped);
        active.next().is_some_and(|it| it.node == *name && !it.unleased) && active.next().is_none()
    };
    let plan = ringbeat_policy::plan(&catalogue.desired, &status);
    let mut found: BTreeMap<u32, Successor> = BTreeMap::new();
    for (number, Step { task, resource, node, after, .. }) in (0..).zip(&plan.steps) {
        let slot = peers.iter().find(|(_, peer)| peer.name == *node).map(|(slot, _)| *slot);
        // The addresses of a group follow one another on one node.
        let is_next = |slot: u8| after.iter().all(|first| found.get(first).is_some_and(|it| it.slot == slot));
        if let (Task::Start, Some(resource), Some(slot)) = (task, resource, slot)
            && catalogue.is_leased_address(resource)
            && is_next(slot)
            && is_only_there(resource)
        {
            found.insert(number, Successor { resource: resource.clone(), holder, slot });
        }
    }
    found.into_values().collect()
}

fn pause_ns(catalogue: &Catalogue) -> u64 {
    PAUSE_NS * catalogue.desired.resources.len() as u64
}
