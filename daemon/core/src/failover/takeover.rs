//! Prepared takeover: the starts of floating IPs that follow the loss of a node, dispatched before that node is lost.
//!
//! An idle coordinator plans for the loss of each holder, and sends the result as one *standby plan*. Each successor hands its
//! starts to its supervisor, which begins them when it installs the view without the holder. `docs/design/lease.md` has the proof.
//!
//! * A plan counts only if no message was delivered since the state that it was made from.
//! * Any later message ends it. Each successor then takes its starts back from its supervisor, and confirms that over the ring.
//! * Until all have confirmed, the coordinator dispatches no action on those addresses, and sends no other plan.

use std::collections::{BTreeMap, BTreeSet};

use super::catalogue::{Catalogue, Version};
use super::codec::wire_struct;
use super::member::Member;
use super::memory::StatusSource;
use super::wire::{Message, Order, STANDBY_PLANS};
use super::{Act, Ended, Input, Key, Output, Timer, Told};
use crate::mutation::Mutation;
use crate::policy::desired::{Fence, Kind, Role};
use crate::policy::plan::{Step, Task};
use crate::policy::status::{NodeState, Status};

/// Addresses in one standby plan. Further ones fail over by an ordinary plan.
const SUCCESSORS_MAX: usize = 1024;
/// Planning begins when the cluster has been idle for so long, in ns.
const QUIET_NS: u64 = 50_000_000;
/// The pause before each run of the policy, in ns for each resource. It is about ten times what a run takes, which bounds the load.
const PAUSE_NS: u64 = 100_000;

/// The node that takes an address over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Successor {
    pub(super) resource: String,
    pub(super) holder: u8,
    pub(super) slot: u8,
}
wire_struct!(Successor { resource, holder, slot });

/// The successors of all holders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StandbyPlan {
    /// The number of messages that had been delivered in this view when it was made.
    pub(super) deliveries: u64,
    pub(super) version: Version,
    /// In the order of their starts.
    pub(super) successors: Vec<Successor>,
}
wire_struct!(StandbyPlan { deliveries, version, successors });

/// A start on this node that begins if a node is lost.
#[derive(Clone, Debug, PartialEq)]
pub struct PreparedStart {
    /// The slot of that node.
    pub holder: u8,
    /// The start. Its view is that of the plan until the supervisor begins it.
    pub act: Act,
    /// The digest of the resource's definition.
    pub(super) definition: u64,
}

/// The standby plan of this view. It changes by messages alone, so it is the same at all members.
#[derive(Clone, Debug, Default)]
struct PlanState {
    deliveries: u64,
    /// By resource.
    successors: BTreeMap<String, u8>,
    /// The successors that have not confirmed its end; a bit for each.
    armed: u64,
    /// No message has followed it.
    is_current: bool,
}

/// The coordinator's work on the next plan.
#[derive(Clone, Debug, Default)]
struct PlanDraft {
    is_wanted: bool,
    is_due: bool,
    /// The holders that are planned for, a bit for each, and their successors.
    planned: u64,
    successors: Vec<Successor>,
}

/// One node's part in prepared takeovers.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeovers {
    plan: PlanState,
    draft: PlanDraft,
    /// The resources of a plan that this node has sent, until it is delivered.
    sent: Option<BTreeSet<String>>,
    /// This node has sent the message that ends the current plan.
    is_ending: bool,
    /// The supervisor has this node's starts, and was not asked to give them back.
    is_armed: bool,
    /// The starts that the supervisor has begun since the last report.
    begun: Vec<PreparedStart>,
    /// Their results. They follow the report, so that every member logs the start.
    postponed: Vec<Input>,
}

impl Takeovers {
    /// Whether a successor may still act on the resource or the address of this order.
    pub(super) fn blocks(&self, order: &Order) -> bool {
        let name = order.key.as_ref().map(|key| &key.resource);
        let is_sent = self.sent.as_ref().is_some_and(|sent| name.is_some_and(|name| sent.contains(name)));
        let is_planned = name.is_some_and(|name| self.plan.successors.contains_key(name));
        // The address may have another name by now.
        let is_start = order.address.is_some();
        is_sent || is_start && self.sent.is_some() || (is_planned || is_start) && self.plan.armed != 0
    }

    /// The coordinator has made an ordinary plan, so the standby plan has to be made anew.
    pub(super) fn outdate(&mut self) {
        self.draft = PlanDraft { is_wanted: true, ..PlanDraft::default() };
    }

    /// [`Timer::Standby`] has expired.
    pub(super) const fn set_due(&mut self) {
        self.draft.is_due = true;
    }

    /// Keeps an input back if it is news of a start that is not reported yet.
    pub(super) fn postpone(&mut self, input: Input) -> Option<Input> {
        if let Input::Outcome { id, ended: Ended::Cancelled, .. } = input {
            // It has never passed a packet, and the former holder may be back.
            self.begun.retain(|start| start.act.id != id);
        }
        let is_early = self.begun.iter().any(|start| match &input {
            Input::Outcome { id, .. } => *id == start.act.id,
            Input::Changed { key, .. } => *key == start.act.key,
            _ => false,
        });
        if !is_early {
            return Some(input);
        }
        self.postponed.push(input);
        None
    }

    /// The inputs that were kept back, once the report has left.
    pub(super) fn take_postponed(&mut self) -> Vec<Input> {
        if self.begun.is_empty() { std::mem::take(&mut self.postponed) } else { Vec::new() }
    }

    /// A view begins. Returns the starts that were begun for it, each as its resource and former holder.
    pub(super) fn begin(&mut self) -> Vec<(String, u8)> {
        let Self { begun, postponed, .. } = std::mem::take(self);
        self.postponed = postponed;
        begun.into_iter().map(|start| (start.act.key.resource, start.holder)).collect()
    }

    /// Each floating IP whose takeover is prepared, with the slot of its successor.
    pub(super) fn current_successors(&self, member: &Member) -> impl Iterator<Item = (&str, u8)> {
        let plan = &self.plan;
        let successors = plan.successors.iter().filter(|_| plan.is_current && !member.is_over);
        successors.map(|(resource, slot)| (resource.as_str(), *slot))
    }

    /// A message other than a standby plan was delivered.
    pub(super) fn end_standby_plan(&mut self, member: &mut Member) {
        self.plan.deliveries += 1;
        (self.plan.is_current, self.is_ending) = (false, false);
        self.outdate();
        member.timers.cancel(Timer::Standby);
        self.withdraw_starts(member);
    }

    /// Asks the supervisor to drop this node's prepared starts.
    pub(super) fn withdraw_starts(&mut self, member: &mut Member) {
        if std::mem::take(&mut self.is_armed) {
            member.outputs.push_back(Output::Withdraw { view: member.view });
        }
    }

    /// No standby plan is to be expected, so the addresses of the last one need not stay ready.
    pub(super) fn drop_standby(&mut self, member: &mut Member) {
        self.withdraw_starts(member);
        member.outputs.push_back(Output::Prepare { view: member.view, starts: Vec::new() });
    }

    /// A successor has confirmed the end of the plan.
    pub(super) const fn disarm(&mut self, slot: u8) {
        self.plan.armed &= !(1 << slot);
    }

    pub(super) fn take_standby_plan(&mut self, member: &mut Member, from: u8, plan: StandbyPlan) {
        if from == member.config.own {
            self.sent = None;
        }
        let state = &mut self.plan;
        let is_fresh = plan.deliveries == state.deliveries;
        if !is_fresh || state.armed != 0 || member.is_over || member.coordinator() != Some(from) {
            return;
        }
        let own: Vec<&Successor> = plan.successors.iter().filter(|it| it.slot == member.config.own).collect();
        let state = &mut self.plan;
        state.is_current = true;
        state.armed = plan.successors.iter().fold(0, |set, it| set | 1 << (it.slot & 63));
        if member.config.is_witness() {
            return;
        }
        state.successors = plan.successors.iter().map(|it| (it.resource.clone(), it.slot)).collect();
        // A change of the configuration reaches each member in its own time.
        let catalogue =
            member.catalogue.clone().filter(|it| it.version == plan.version && member.partial.is_none());
        let starts = own.iter().map(|it| member.own.prepare(it, member.view, catalogue.as_deref()?));
        match starts.collect::<Option<Vec<PreparedStart>>>() {
            Some(starts) => {
                self.is_armed = !starts.is_empty();
                member.outputs.push_back(Output::Prepare { view: member.view, starts });
            }
            None => member.submit(&Message::Withdrawn),
        }
    }

    /// The supervisor has begun these starts. They must be in the next report, whatever has happened since they were prepared.
    pub(super) fn taken_over(&mut self, member: &mut Member, starts: Vec<PreparedStart>) {
        if member.mutation != Mutation::TakeoverUnreported {
            starts.iter().for_each(|start| member.own.begin_prepared(start));
        }
        self.begun.extend(starts);
    }

    /// The coordinator's part: ends a plan that is out of date, and makes the next one when the cluster is idle.
    pub(super) fn plan_takeovers(
        &mut self,
        member: &mut Member,
        source: StatusSource<'_>,
        is_idle: bool,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let Takeovers { plan, draft, sent, is_ending, .. } = &mut *self;
        if !draft.is_wanted || sent.is_some() {
            return;
        }
        if plan.armed != 0 {
            if plan.is_current && !std::mem::replace(is_ending, true) {
                member.submit(&Message::Withdraw);
            }
            return;
        }
        let is_read =
            !member.config.peers.keys().any(|slot| member.view.has(*slot) && member.cannot_read(*slot));
        if member.protocol < STANDBY_PLANS || !member.quorate || !is_read || !is_idle {
            return;
        }
        if !catalogue.has_leased_address() {
            self.draft.is_wanted = false;
        } else if std::mem::take(&mut self.draft.is_due) {
            self.extend_draft(member, source, catalogue, now_ns);
        } else if !member.timers.is_set(Timer::Standby) {
            member.timers.set(Timer::Standby, now_ns + QUIET_NS + pause_ns(catalogue));
        }
    }

    /// Plans for one more holder, or sends the plan if none is left.
    fn extend_draft(
        &mut self,
        member: &mut Member,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let Some(status) = source.status(member, catalogue, now_ns) else { return };
        let holds = |node: &str| {
            let mut instances = status.instances.iter();
            instances
                .any(|it| it.node == node && it.role.is_active() && catalogue.is_leased_address(&it.resource))
        };
        let open = member.view.members & !self.draft.planned;
        let next =
            member.config.peers.iter().find(|(slot, peer)| open >> **slot & 1 != 0 && holds(&peer.name));
        if let Some((holder, _)) = next {
            let found = successors_of(member, *holder, status, catalogue);
            let draft = &mut self.draft;
            draft.planned |= 1 << holder;
            draft.successors.extend(found);
            draft.successors.truncate(SUCCESSORS_MAX);
            return member.timers.set(Timer::Standby, now_ns + pause_ns(catalogue));
        }
        let successors = std::mem::take(&mut self.draft).successors;
        self.sent = Some(successors.iter().map(|it| it.resource.clone()).collect());
        let deliveries = self.plan.deliveries;
        member.submit(&Message::Standby(StandbyPlan { deliveries, version: catalogue.version, successors }));
    }
}

/// Logs the starts that a member has begun without an order.
pub(super) fn tell_takeover(member: &mut Member, slot: u8, starts: Vec<(String, u8)>) {
    for (resource, holder) in starts {
        let holder = member.config.peers.get(&holder).map_or("its node", |peer| &peer.name);
        let (key, reason) =
            (Some(Key::of(&resource)), format!("{holder} is lost; the takeover was prepared"));
        let told = Told::Ordered { slot, task: Task::Start, key, target: None, reason };
        member.outputs.push_back(Output::Told(told));
    }
}

/// The addresses that the policy starts at once if `holder` is lost.
fn successors_of(member: &Member, holder: u8, mut status: Status, catalogue: &Catalogue) -> Vec<Successor> {
    let peers = &member.config.peers;
    let votes = |slots: u64| -> u64 {
        peers.iter().filter(|(slot, _)| slots >> **slot & 1 != 0).map(|(_, peer)| u64::from(peer.votes)).sum()
    };
    let has_majority = 2 * votes(member.view.members & !(1 << holder)) > votes(u64::MAX);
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
    let plan = crate::policy::plan(&catalogue.desired, &status);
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

impl Catalogue {
    pub(super) fn is_leased_address(&self, name: &str) -> bool {
        self.resource(name).is_some_and(|it| it.kind == Some(Kind::Address))
            && self.fence(name) == Some(Fence::Lease)
    }

    fn has_leased_address(&self) -> bool {
        self.desired.resources.iter().any(|resource| self.is_leased_address(&resource.name))
    }
}
