//! The coordinator's work: from a plan to orders, and from what comes of them to the next plan.
//!
//! A step is ordered once all that it waits for has been done, if nothing else is under way with its resource there,
//! and if the node has not enough to do already. What waits only for steps that leave at the same moment for the same
//! node leaves with them, and waits there. As soon as something is not as planned, nothing more is ordered; once every
//! order that left has come back over the ring, there is a new plan.
//!
//! Copies of a clone with `notify` have to hear of what was done to others, or a database follows a primary that is none any more.
//! So once something was done they are told, whatever has changed since, before there is another plan. That waits for nobody who is
//! slow to hear it; and what a coordinator has not come to say, the next one does. Agents change their scores all the time while
//! they start and are promoted: no plan is thrown away for that before the others have heard of it. Once a
//! pre-notification is out, only a change of the placement discards the plan: agents set attributes in every such notification.
//! Deliberately not here: what to do, and why.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringbeat_policy::desired::{Action, Fence, NoQuorumPolicy};
use ringbeat_policy::plan::{Plan, Step, Task};
use ringbeat_policy::status::{NodeState, Status};

use super::backoff::{ActionBackoff, AttemptCount};
use super::failback::FailbackTimers;
use super::fencing::fence_order;
use super::interface::{CoordinatorOutput, Outbox, Timer};
use super::limits::limit_plan;
use super::load::Load;
use super::meta::meta_of_step;
use super::migration::{awaits_lost_source, is_source, is_target, possible_arrivals};
use super::planned::Transition;
use super::prepared::Takeovers;
use super::tracker::{Item, Progress};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Message, Order};
use crate::failover::news::News;
use crate::failover::status::{ResourceChange, StatusSource};
use crate::failover::told::Told;
use crate::mutation::Mutation;

mod orders;
mod preferences;

/// Orders in one message.
const ORDERS_MAX: usize = 256;

/// Debug builds check the indexes of a plan after each input, up to so many steps.
const CHECKED_STEPS_MAX: usize = 256;

impl Transition {
    /// The steps that this one waits for and that leave for the same node just now; none: it has to wait here.
    fn before(
        &self,
        number: usize,
        slot: u8,
        leaving: &BTreeMap<usize, (bool, usize)>,
    ) -> Option<Vec<usize>> {
        let steps = &self.plan.steps;
        let mut open = Vec::new();
        for first in steps[number].after.iter().map(|first| *first as usize) {
            let item = self.tracker.items().get(first)?;
            if item.progress == Progress::Done {
                continue;
            }
            let is_near = item.slot == Some(slot) && leaving.contains_key(&first);
            if !is_near || !is_plain(steps[first].task) || !is_plain(steps[number].task) {
                return None;
            }
            open.push(first);
        }
        Some(open)
    }

    /// What the last of those who have to hear of it is told by one of these steps.
    fn heard(&self, leaving: impl Iterator<Item = usize>) -> BTreeSet<(String, Action)> {
        let round = |step: &Step| match step {
            Step { task: Task::NotifyAfter(action), resource: Some(resource), .. } => {
                Some((resource.clone(), *action))
            }
            _ => None,
        };
        let mut rounds: BTreeSet<_> = leaving.filter_map(|number| round(&self.plan.steps[number])).collect();
        rounds.retain(|(resource, action)| {
            let mut steps = self.steps_of(Some(resource));
            !steps.any(|(item, step)| {
                step.task == Task::NotifyAfter(*action) && item.progress == Progress::Waits
            })
        });
        rounds
    }

    fn name(&self, number: usize) -> Option<(Key, Task)> {
        Some((self.tracker.items().get(number)?.key.clone()?, self.plan.steps[number].task))
    }
}

/// A node can do one after the other by itself.
fn is_plain(task: Task) -> bool {
    matches!(task, Task::Demote | Task::Stop | Task::Start | Task::Promote | Task::Monitor(_))
}

/// Whether an order has to have reached all members before it begins: from then on something may run that whoever has
/// not heard of it would start elsewhere.
fn needs_all(order: &Order, catalogue: &Catalogue) -> bool {
    let fence = order.key.as_ref().and_then(|key| catalogue.fence(&key.resource));
    match order.task {
        Task::Start => fence != Some(Fence::Lease),
        Task::Demote | Task::Stop | Task::Monitor(_) | Task::EndMonitor(_) | Task::Probe => false,
        _ => true,
    }
}

/// The coordinator's desk; at others it is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Desk {
    transition: Option<Transition>,
    /// Something has changed since the plan was made.
    pub(super) is_stale: bool,
    /// Something else may be better by now.
    is_outdated: bool,
    /// Orders that have left and have not come back yet.
    pub(super) sent: VecDeque<Order>,
    /// What was said to have been told to all, and has not come back yet.
    hearing: Vec<(String, Action)>,
    /// The same, and it is not yet known whether that concerns a resource outside the plan.
    is_unchecked: bool,
    backoff: ActionBackoff,
    /// Counted only under [`Mutation::CoordinatorPaused`].
    plans: AttemptCount,
    /// Nodes whose fencing was given up after so many failures, and may be tried once more.
    pub(super) once_more: BTreeMap<u8, u32>,
    /// What was told to have no place, and why.
    nowhere: BTreeMap<String, String>,
    failbacks: FailbackTimers,
}

impl Desk {
    /// A view begins. What no node can run was told already, if this node has coordinated until now.
    pub(super) fn begin(&mut self, has_coordinated: bool) {
        let Self { nowhere, failbacks, .. } = std::mem::take(self);
        if has_coordinated {
            (self.nowhere, self.failbacks) = (nowhere, failbacks);
        }
    }

    pub(super) fn plan(&self) -> Option<&Plan> {
        self.transition.as_ref().map(|transition| &transition.plan)
    }

    /// Marks a step as done; false: there is none such under way.
    pub(super) fn finish(&mut self, slot: u8, key: Option<&Key>, task: Task) -> bool {
        let Some(transition) = &mut self.transition else { return false };
        let numbers: &[usize] = transition.tracker.steps_of(key.map(|key| key.resource.as_str()));
        let found = numbers.iter().copied().find(|number| {
            let (item, step) = transition.step(*number);
            let is_open = item.progress == Progress::Ordered && item.slot == Some(slot);
            is_open && step.task == task && item.key.as_ref() == key
        });
        found.map(|number| transition.tracker.advance(number, Progress::Done)).is_some()
    }

    /// An order has come back over the ring. What needs no answer is done with it.
    pub(super) fn ordered(&mut self, order: &Order) {
        // They come back in the order in which they left.
        if let Some(place) = self.sent.iter().position(|sent| order.is_delivery_of(sent)) {
            self.sent.remove(place);
        }
        if matches!(order.task, Task::Monitor(_) | Task::EndMonitor(_) | Task::Release) {
            self.finish(order.slot, order.key.as_ref(), order.task);
        }
    }

    pub(super) fn heard(&mut self, resource: &str, action: Action) {
        self.hearing.retain(|(of, what)| (of.as_str(), *what) != (resource, action));
    }

    pub(super) fn hear(&mut self, news: News) {
        self.is_stale |= news == News::Fact;
        self.is_outdated |= news == News::Preference;
        self.is_unchecked |= news == News::Preference;
    }

    /// News of a resource: as planned, or not.
    pub(super) fn update(&mut self, update: &ResourceChange) {
        let from: u8 = update.slot;
        let planned = match update.ended {
            // Of an older plan, perhaps: nothing follows from it.
            Some((task @ (Task::NotifyBefore(_) | Task::NotifyAfter(_)), _)) => {
                self.finish(from, Some(&update.key), task);
                true
            }
            Some((task, true)) => self.finish(from, Some(&update.key), task),
            _ => false,
        };
        // A probe that finds something has succeeded, and the plan did not know of it; nor that what it took for running may not.
        let verifies = update.ended == Some((Task::Probe, true))
            && self.transition.as_ref().is_some_and(|it| it.unverified.contains(&update.key.resource));
        if verifies {
            self.progress();
        }
        let found = verifies || matches!(update.ended, Some((Task::Probe, _))) && update.is_active;
        self.is_stale |= !planned || found;
        // The new agent's service may run there, so a start elsewhere needs a probe first.
        self.is_stale |= update.is_unprobed && !self.starts_on(from, &update.key);
    }

    fn starts_on(&self, slot: u8, key: &Key) -> bool {
        let mut steps = self.transition.iter().flat_map(|transition| transition.steps_on(key));
        steps.any(|(item, step)| step.task == Task::Start && item.slot == Some(slot))
    }

    /// Something has happened that happens once to a resource on a node: however many plans that takes, they go in no circle.
    pub(super) fn progress(&mut self) {
        self.backoff = ActionBackoff::default();
    }

    pub(super) fn fenced(&mut self, slot: u8, counts: bool) {
        self.is_stale |= !(counts && self.finish(slot, None, Task::Fence));
        // A fenced node is not waited for.
        self.is_stale |= self.plan().is_some_and(|plan| !plan.waits.is_empty());
        // What it was migrating to a node that shuts down can be stopped there only now.
        self.is_stale |= self.transition.as_ref().is_some_and(|it| it.has_node_step(Task::Release));
    }

    /// Copies that are to hear of something that was begun; if `is_done`, those that can be told all of it and have not been.
    fn is_to_tell(&self, is_done: bool) -> bool {
        let Some(transition) = &self.transition else { return false };
        let begun = |first: &u32| transition.step(*first as usize).0.progress;
        transition.notices().any(|(item, step)| {
            let mut firsts = step.after.iter().map(begun);
            matches!(step.task, Task::NotifyAfter(_))
                && if is_done {
                    item.progress == Progress::Waits && firsts.all(|first| first == Progress::Done)
                } else {
                    item.progress != Progress::Done && firsts.any(|first| first != Progress::Waits)
                }
        })
    }

    /// A pre-notification has been dispatched, or that of a demotion, which a new plan would repeat for a lost primary.
    fn has_announced(&self) -> bool {
        let Some(transition) = &self.transition else { return false };
        transition.notices().any(|(item, step)| {
            let precedes_action: bool =
                matches!(step.task, Task::NotifyBefore(_) | Task::NotifyAfter(Action::Demote));
            precedes_action && item.progress != Progress::Waits
        })
    }

    /// Nothing is to be done, and nothing has changed since that was found.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_stale && !self.is_outdated && self.sent.is_empty() && self.plan().is_some_and(Plan::is_idle)
    }

    pub(super) fn check_invariants(&self) {
        match &self.transition {
            Some(Transition { plan, tracker, .. }) => {
                assert_eq!(tracker.items().len(), plan.steps.len(), "every step is tracked");
                if plan.steps.len() <= CHECKED_STEPS_MAX {
                    tracker.check_invariants(&plan.steps);
                }
            }
            None => assert!(
                self.sent.is_empty() && self.hearing.is_empty(),
                "nothing is dispatched without a plan"
            ),
        }
    }

    /// All steps are done.
    fn is_finished(&self) -> bool {
        self.transition.as_ref().is_some_and(|transition| transition.tracker.is_finished())
    }

    /// Makes a new plan if the last one is out of date, and orders what can be done.
    pub(super) fn advance(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        takeovers: &mut Takeovers,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        self.is_stale |= self.is_finished();
        if !self.is_stale && self.is_outdated && !self.is_to_tell(false) {
            self.is_stale = !self.has_announced() || self.has_other_placement(source, catalogue, now_ns);
            self.is_outdated = false;
        }
        let is_unchecked: bool = std::mem::take(&mut self.is_unchecked);
        if !self.is_stale && self.is_outdated && is_unchecked {
            self.is_stale = self.moves_independent(source, catalogue, now_ns);
        }
        if self.is_stale {
            if self.is_to_tell(true) {
                self.hand_out(source, outbox, takeovers, catalogue, true, now_ns);
            }
            let is_answered = self.sent.is_empty() && self.hearing.is_empty();
            if now_ns < self.plans.due_ns {
                return outbox.timers.set(Timer::Again, self.plans.due_ns);
            }
            if !is_answered {
                return;
            }
            self.plan_anew(source, outbox, takeovers, catalogue, now_ns);
        }
        self.hand_out(source, outbox, takeovers, catalogue, false, now_ns);
        takeovers.plan_takeovers(
            source,
            outbox,
            self.is_idle() && !source.context.is_frozen(),
            catalogue,
            now_ns,
        );
        if self.is_idle() {
            takeovers.plan_losses(source, outbox, catalogue, now_ns);
        }
    }

    /// A new plan, and the status that it is for.
    fn make_plan(
        &self,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> Option<(Transition, Status)> {
        let mut status = source.status(catalogue, now_ns)?;
        let desired = limit_plan(source, &catalogue.desired, &mut status);
        let plan = self.failbacks.plan(&desired, &status, source.context.mutation, now_ns);
        Some((Transition::new(source, catalogue, plan, &status), status))
    }

    fn plan_anew(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        takeovers: &mut Takeovers,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let adopted: Option<(Transition, Status)> = takeovers.loss_plans.adopt(source, catalogue, now_ns);
        let Some((transition, status)) = adopted.or_else(|| self.make_plan(source, catalogue, now_ns)) else {
            return;
        };
        let plan: &Plan = &transition.plan;
        (self.is_stale, self.is_outdated) = (false, false);
        takeovers.outdate();
        self.backoff.follow(plan);
        if plan.is_idle() {
            self.plans = AttemptCount::default();
        } else if source.context.mutation == Mutation::CoordinatorPaused {
            self.plans.add(now_ns);
        }
        outbox.timers.set(Timer::Recheck, now_ns + 1_000_000_000 * (transition.recheck_at.0 - status.now.0));
        let waits =
            plan.waits.iter().map(|wait| now_ns.saturating_add(wait.remaining_ms.saturating_mul(1_000_000)));
        match waits.chain(self.failbacks.follow(plan, now_ns)).min() {
            Some(at_ns) => outbox.timers.set(Timer::Grace, at_ns),
            None => outbox.timers.cancel(Timer::Grace),
        }
        self.tell_plan(outbox, plan);
        note_searched(source, outbox, catalogue, plan, &status);
        if status.quorate && plan.locks != source.book.locks.1 {
            outbox.submit(Message::Locks(plan.locks.clone()));
        }
        // Where nobody is left to tell, all have heard.
        self.all_heard(outbox, transition.needless_notices.clone());
        let probes: Vec<Order> = orders::arrival_probes(&transition, source, catalogue);
        if !probes.is_empty() {
            self.sent.extend(probes.clone());
            outbox.order(probes, false);
        }
        self.transition = Some(transition);
    }

    /// A grace period or a takeover delay is over. The plan for that does not wait for the backoff.
    pub(super) fn end_wait(&mut self) {
        self.is_stale = true;
        self.progress();
    }

    fn tell_plan(&mut self, outbox: &mut Outbox, plan: &Plan) {
        // During a long action, each change of an attribute yields the same plan.
        let is_repeated: bool = plan.steps.iter().any(|step| step.in_flight)
            && self.plan().is_some_and(|last| last.steps == plan.steps);
        if !plan.is_idle() && !is_repeated {
            let told = Told::Planned { steps: plan.steps.len(), remarks: plan.remarks.clone() };
            outbox.outputs.push_back(CoordinatorOutput::Told(told));
        }
        // The placements of a resource follow one another.
        let resources = plan.placements.chunk_by(|one, next| one.resource == next.resource);
        let unplaced = resources.filter(|placements| placements.iter().all(|it| it.node.is_none()));
        let nowhere = unplaced.flatten().filter(|placement| !placement.is_wish);
        let nowhere: BTreeMap<String, String> =
            nowhere.map(|placement| (placement.resource.clone(), placement.reason.clone())).collect();
        for (resource, reason) in &nowhere {
            if self.nowhere.get(resource) != Some(reason) {
                let told = Told::Nowhere { resource: resource.clone(), reason: reason.clone() };
                outbox.outputs.push_back(CoordinatorOutput::Told(told));
            }
        }
        self.nowhere = nowhere;
    }

    /// Orders all that can be done now, or only tells what was done.
    fn hand_out(
        &mut self,
        source: StatusSource<'_>,
        outbox: &mut Outbox,
        takeovers: &Takeovers,
        catalogue: &Catalogue,
        only_tells: bool,
        now_ns: u64,
    ) {
        let Some(mut transition) = self.transition.take() else { return };
        let mut load = Load::of(source, &self.sent, catalogue);
        // What leaves at once, and what nobody may begin before all have it.
        let (mut orders, mut safe_orders) = (Vec::new(), Vec::new());
        let mut leaving: BTreeMap<usize, (bool, usize)> = BTreeMap::new();
        // Beside the ready steps, only those can leave that follow one which leaves now.
        let mut followers: BTreeSet<usize> = BTreeSet::new();
        let mut from: usize = 0;
        loop {
            let ready = transition.tracker.next_ready(from, |slot, class| load.has_room(slot, class));
            let Some(number) = ready.into_iter().chain(followers.range(from..).next().copied()).min() else {
                break;
            };
            from = number + 1;
            let (item, step) = transition.step(number);
            let is_wanted = !only_tells || matches!(step.task, Task::NotifyAfter(_));
            let Some(slot) = item.slot.filter(|_| item.progress == Progress::Waits && is_wanted) else {
                continue;
            };
            if !load.has_room(slot, item.class) {
                continue;
            }
            if transition.plan.is_deferred(step) && source.context.mutation != Mutation::FencedAtOnce {
                continue;
            }
            let Some(firsts) = transition.before(number, slot, &leaving) else { continue };
            if step.task == Task::Fence && source.book.fencing.contains_key(&slot) {
                transition.tracker.advance(number, Progress::Ordered);
                continue;
            }
            let Some(mut order) = self.order_for(source, takeovers, &transition, number, slot, catalogue)
            else {
                continue;
            };
            if let Some(due_ns) = self.backoff.paused_until(&order, now_ns) {
                let next_ns: u64 =
                    outbox.timers.due(Timer::Again).map_or(due_ns, |other_ns| other_ns.min(due_ns));
                outbox.timers.set(Timer::Again, next_ns);
                continue;
            }
            let arrivals = possible_arrivals(source, &order, catalogue);
            if !arrivals.is_empty() {
                // No step stands for these probes, so their results cause a new plan.
                for probe in arrivals
                    .into_iter()
                    .filter_map(|it| orders::extra_probe(&transition, source, it, order.task, catalogue))
                {
                    let is_same = |it: &Order| (it.slot, &it.key) == (probe.slot, &probe.key);
                    if !self.sent.iter().chain(&orders).any(is_same) && load.takes(&probe) {
                        orders.push(probe);
                    }
                }
                continue;
            }
            order.after = firsts.iter().filter_map(|first| transition.name(*first)).collect();
            if order.after.iter().any(|(key, _)| catalogue.is_stray(key)) {
                // There may be a second one, which only the next plan is shown.
                continue;
            }
            // What waits on the node has to come in the same message as what it waits for: else the node could tell that
            // one thing has ended before it knows of the next, and the others would take the next for ended too.
            let is_safe = needs_all(&order, catalogue) || firsts.iter().any(|first| leaving[first].0);
            let part = if is_safe { &safe_orders } else { &orders }.len() / ORDERS_MAX;
            if firsts.iter().any(|first| leaving[first] != (is_safe, part)) {
                continue;
            }
            if load.takes(&order) {
                self.backoff.count(&order, now_ns);
                order.meta = meta_of_step(catalogue, &transition.plan, &transition.metas, step);
                leaving.insert(number, (is_safe, part));
                if is_safe { &mut safe_orders } else { &mut orders }.push(order);
                transition.tracker.advance(number, Progress::Ordered);
                followers.extend(transition.tracker.followers(number));
            }
        }
        let heard = transition.heard(leaving.keys().copied());
        self.transition = Some(transition);
        for (orders, safe) in [(orders, false), (safe_orders, true)] {
            for part in orders.chunks(ORDERS_MAX) {
                outbox.order(part.to_vec(), safe);
            }
            self.sent.extend(orders);
        }
        self.all_heard(outbox, heard);
    }

    /// Says that all who had to hear of these deeds have been told. It counts once all members have it, and so the orders before it:
    /// whoever stood still may be the only one who hears himself.
    fn all_heard(&mut self, outbox: &mut Outbox, rounds: BTreeSet<(String, Action)>) {
        for (resource, action) in rounds {
            outbox.submit_safe(Message::Heard { resource: resource.clone(), action });
            self.hearing.push((resource, action));
        }
    }

    /// The order for a step; none: it cannot be done now.
    fn order_for(
        &self,
        source: StatusSource<'_>,
        takeovers: &Takeovers,
        transition: &Transition,
        number: usize,
        slot: u8,
        catalogue: &Catalogue,
    ) -> Option<Order> {
        let (step, key) = (&transition.plan.steps[number], transition.tracker.items()[number].key.clone());
        let mut order = orders::plain_order(step, slot, key, catalogue);
        if let (Task::Start | Task::MigrateFrom, Some(resource)) = (step.task, &step.resource) {
            order.is_unleased = catalogue.fence(resource) == Some(Fence::Required);
        }
        if let (Task::Start, Some(resource)) = (step.task, &step.resource) {
            order.address = catalogue.resource(resource).and_then(|resource| resource.address());
        }
        if step.task == Task::Fence {
            return fence_order(
                source,
                order,
                &transition.plan,
                catalogue,
                self.once_more.get(&slot).copied(),
            );
        }
        let is_early = match step.task {
            Task::Promote => !is_alone(transition, &order, catalogue),
            Task::Start | Task::Probe => {
                transition.has_strays && waits_for_strays(source, transition, step, catalogue)
            }
            Task::Release => !is_empty(source, transition, slot),
            _ => orders::is_early_election(source, &order, catalogue),
        };
        let is_notice = matches!(step.task, Task::NotifyBefore(_) | Task::NotifyAfter(_));
        let is_prepared = takeovers.blocks(source.standby(), &order)
            && source.context.mutation != Mutation::WithdrawalUnawaited;
        if is_early || is_prepared || !is_notice && !may_move(source, transition, &order, catalogue) {
            return None;
        }
        if step.task == Task::MigrateTo {
            let takes = |(item, other): &(&Item, &Step)| {
                other.task == Task::MigrateFrom && item.key == order.key && other.copy == step.copy
            };
            let mut steps = transition.steps_of(step.resource.as_deref());
            order.target = steps.find(takes).and_then(|(item, _)| item.slot)?;
        }
        source.context.view.has(slot).then_some(order)
    }
}

/// Where no probe is planned any more, everything is known. Who is to be fenced is not asked.
fn note_searched(
    source: StatusSource<'_>,
    outbox: &mut Outbox,
    catalogue: &Catalogue,
    plan: &Plan,
    status: &Status,
) {
    let is_open = |node: &str| {
        let mut steps = plan.steps.iter().filter(|step| step.node == node);
        steps.any(|step| matches!(step.task, Task::Probe | Task::Fence))
    };
    let done = status
        .nodes
        .iter()
        .filter(|node| node.state == NodeState::Online && !node.probed && !is_open(&node.name));
    let peers = &source.context.config.peers;
    let slots = done.filter_map(|node| peers.iter().find(|(_, peer)| peer.name == node.name));
    let slots = slots.fold(0, |slots, (slot, _)| slots | 1u64 << slot);
    if slots != 0 {
        outbox.submit(Message::Searched { slots, foreign: catalogue.foreign });
    }
}

/// Copies of another shape have to go first. A look does not wait for those that are left alone: no node could leave until then.
fn waits_for_strays(
    source: StatusSource<'_>,
    transition: &Transition,
    step: &Step,
    catalogue: &Catalogue,
) -> bool {
    let ends = |other: &Step| {
        other.task == Task::Fence || other.task == Task::Stop && other.resource == step.resource
    };
    source.book.strays(step.resource.as_deref().unwrap_or_default(), catalogue).any(|slot| {
        let mut steps = transition.steps_of(None).chain(transition.steps_of(step.resource.as_deref()));
        // Who has left in maintenance is not fenced.
        let is_left = source.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_released);
        step.task == Task::Start && (source.context.view.has(slot) || is_left)
            || steps.any(|(item, other)| item.slot == Some(slot) && ends(other))
    })
}

/// Nothing is under way on a node that wants to leave, and everything was looked for there.
fn is_empty(source: StatusSource<'_>, transition: &Transition, slot: u8) -> bool {
    let is_sought = || {
        let mut steps = (0..transition.plan.steps.len()).map(|number| transition.step(number));
        steps.any(|(item, step)| {
            step.task == Task::Probe && item.slot == Some(slot) && item.progress != Progress::Done
        })
    };
    let node = source.book.nodes.get(&slot);
    let is_busy = node.is_some_and(|node| node.records.in_flight().next().is_some());
    let awaits_fencing: bool = transition.has_node_step(Task::Fence) && awaits_lost_source(source, slot);
    !is_busy && !awaits_fencing && !is_target(source, slot) && !is_source(source, slot) && !is_sought()
}

/// Without quorum a resource stays as it is if it would have to start where it was not.
fn may_move(source: StatusSource<'_>, transition: &Transition, order: &Order, catalogue: &Catalogue) -> bool {
    let may_act =
        source.context.quorate || catalogue.desired.cluster.no_quorum_policy == NoQuorumPolicy::Ignore;
    if may_act && !source.context.is_frozen() {
        return true;
    }
    let Some(key) = &order.key else { return true };
    let here = source.book.nodes.get(&order.slot);
    if order.task == Task::Stop && here.is_some_and(|node| node.standing.traits.is_leaving) {
        return true;
    }
    let record = |slot: u8| source.book.nodes.get(&slot)?.records.get(key);
    if order.task == Task::Demote
        && catalogue.desired.cluster.no_quorum_policy == NoQuorumPolicy::Demote
        && !source.context.quorate
    {
        return true;
    }
    let starts = transition
        .steps_on(key)
        .filter(|(_, step)| matches!(step.task, Task::Start | Task::MigrateFrom | Task::Promote));
    let mut places = starts.filter_map(|(item, _)| item.slot);
    places.all(|slot| record(slot).is_some_and(|record| record.is_held))
}

/// Whether no copy can be promoted where nobody has looked yet: on nodes that are asked, or still have to be fenced.
fn is_alone(transition: &Transition, order: &Order, catalogue: &Catalogue) -> bool {
    let Some(key) = &order.key else { return true };
    let needs_fencing = catalogue.fence(&key.resource) != Some(Fence::Lease);
    let steps = transition.steps_of(None).chain(transition.steps_of(Some(&key.resource)));
    let mut open = steps.filter(|(item, _)| item.progress != Progress::Done);
    !open.any(|(item, step)| match step.task {
        Task::Probe => item.key.as_ref().is_some_and(|other| other.resource == key.resource),
        Task::Fence => needs_fencing,
        _ => false,
    })
}
