//! The plan for the loss of one member, made before that loss.
//!
//! The planner is a pure function of the configuration and the status. So a plan that was made for a forecast of the status is
//! the plan for the real one if the forecast has come true. [`LossPlan::adopt`] tests that without a pass over the resources:
//!
//! * The version of the configuration is the same, and so are the digests of all nodes' records.
//! * So is the *outline*, which is the status without the instances of those records.
//! * The time that has passed changes no decision.
//!
//! Prepared starts of floating IPs are steps of this very plan. Those that have begun count as dispatched.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Condition, Desired, Facts, Moment, Role, Rule};
use ringbeat_policy::plan::{Plan, Step, Task};
use ringbeat_policy::status::{NodeStatus, Status};

use super::failback::FailbackTimers;
use super::limits::limit_plan;
use super::planned::Transition;
use super::tracker::Progress;
use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Ended, Key, Record, Successor, Version};
use crate::failover::status::{Forecast, PageSummary, Scope, StatusSource};
use crate::mutation::Mutation;
use crate::work::Work;

/// Debug builds compare an adopted plan with a new one, up to so many resources.
const CHECKED_RESOURCES_MAX: usize = 64;

/// The start of a floating IP that waits for no other action, so that its node can begin it without an order.
#[derive(Clone, Debug)]
struct EarlyStart {
    /// The number of its step.
    number: usize,
    slot: u8,
    key: Key,
    /// The record on that node before the start.
    former: Option<Record>,
}

/// A plan, and the forecast that it was made for.
#[derive(Clone, Debug)]
pub(super) struct LossPlan {
    lost: u8,
    members: u64,
    version: Version,
    pages: BTreeMap<u8, PageSummary>,
    outline: Status,
    /// Each condition of a location rule that depends on the time.
    time_tests: Vec<Rule>,
    /// False if the plan rests on something that [`Self::adopt`] does not compare.
    is_adoptable: bool,
    early_starts: Vec<EarlyStart>,
    transition: Transition,
}

impl LossPlan {
    /// The other members must be a majority.
    pub(super) fn new(
        source: StatusSource<'_>,
        lost: u8,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> Option<Self> {
        let name: &str = &source.context.config.peers.get(&lost)?.name;
        let forecast: Forecast = source.after_loss(lost, now_ns);
        let source: StatusSource<'_> = forecast.source();
        let read = |scope: Scope<'_>| {
            let mut status: Status = planner_input(source, catalogue, scope, now_ns)?;
            // A node that has just returned would count as flapping, which it may no longer be when it is lost.
            for node in status.nodes.iter_mut().filter(|node| node.name == name) {
                let has_delay: bool = node.unreachable_ms.is_some() || catalogue.longest_delay_ms != 0;
                node.unreachable_ms = has_delay.then_some(0);
            }
            Some(status)
        };
        let (outline, status) = (read(Scope::Only(&BTreeSet::new()))?, read(Scope::All)?);
        let plan: Plan =
            FailbackTimers::default().plan(&catalogue.desired, &status, source.context.mutation, now_ns);

        // These depend on the coordinator's clocks, on the terms of a reload, on the age of a fencing and on the time of a lock.
        let is_adoptable: bool = plan.failbacks.is_empty()
            && status.instances.iter().all(|instance| instance.changed.is_none())
            && plan.steps.iter().all(|step| !step.stays_off)
            && status.nodes.iter().all(|node| !node.leaving);
        let transition = Transition::new(source, catalogue, plan, &status);
        Some(Self {
            lost,
            members: source.context.view.members,
            version: catalogue.version,
            pages: source.page_summaries(),
            outline,
            time_tests: time_tests(&catalogue.desired),
            is_adoptable,
            early_starts: early_starts(source, catalogue, &transition, (name, &status)),
            transition,
        })
    }

    /// The members of the view that it is for.
    pub(super) const fn members(&self) -> u64 {
        self.members
    }

    /// It cannot be adopted from then on.
    pub(super) const fn expires_at(&self) -> Moment {
        self.transition.recheck_at
    }

    /// The floating IPs that it starts at once, in the order of their starts.
    pub(super) fn successors(&self) -> impl Iterator<Item = Successor> {
        self.early_starts.iter().map(|start| Successor {
            resource: start.key.resource.clone(),
            holder: self.lost,
            slot: start.slot,
        })
    }

    /// The transition for the present status, and the outline of that status. None if the forecast has not come true.
    pub(super) fn adopt(
        mut self,
        source: StatusSource<'_>,
        catalogue: &Catalogue,
        now_ns: u64,
    ) -> Option<(Transition, Status)> {
        let is_same_configuration: bool = catalogue.version == self.version
            && catalogue.version != Version::UNCONFIRMED
            && source.context.partial.is_none();
        if !self.is_adoptable || !is_same_configuration {
            return None;
        }
        let outline: Status = planner_input(source, catalogue, Scope::Only(&BTreeSet::new()), now_ns)?;
        let has_come_true: bool = self.follow_time(&outline)
            && self.outline == outline
            && (self.follow_records(source, catalogue)
                || source.context.mutation == Mutation::ForecastTrusted);
        // After the last step the coordinator plans again anyway.
        if !has_come_true || self.transition.tracker.is_finished() {
            return None;
        }
        if cfg!(debug_assertions)
            && source.context.mutation == Mutation::None
            && catalogue.desired.resources.len() <= CHECKED_RESOURCES_MAX
        {
            self.compare_with_new_plan(source, catalogue, now_ns);
        }
        Work::Adoption.count();
        Some((self.transition, outline))
    }

    /// Moves the plan and its outline on to the clocks of `real`. False if that could change a decision.
    fn follow_time(&mut self, real: &Status) -> bool {
        let (then, plan) = (self.outline.now, &mut self.transition.plan);
        let holds = |test: &Rule, now: Moment| test.holds(&Facts { attribute: &|_| None, now });
        if !(then..self.transition.recheck_at).contains(&real.now)
            || self.time_tests.iter().any(|test| holds(test, then) != holds(test, real.now))
        {
            return false;
        }
        (self.outline.now, plan.now) = (real.now, real.now);

        // The planner compares the length of an absence only with delays, and names the next of those in a wait.
        for (node, NodeStatus { unreachable_ms, .. }) in self.outline.nodes.iter_mut().zip(&real.nodes) {
            let (Some(then_ms), Some(now_ms)) = (node.unreachable_ms, *unreachable_ms) else { continue };
            let Some(passed_ms) = now_ms.checked_sub(then_ms) else { return false };
            if let Some(wait) = plan.waits.iter_mut().find(|wait| wait.node == node.name) {
                if wait.remaining_ms <= passed_ms {
                    return false;
                }
                wait.remaining_ms -= passed_ms;
            }
            node.unreachable_ms = Some(now_ms);
        }
        true
    }

    /// Marks the early starts that have begun. False if the records differ from the forecast in anything else.
    fn follow_records(&mut self, source: StatusSource<'_>, catalogue: &Catalogue) -> bool {
        let mut pages: BTreeMap<u8, PageSummary> = source.page_summaries();
        for EarlyStart { number, slot, key, former } in &self.early_starts {
            let (Some(node), Some(page)) = (source.book.nodes.get(slot), pages.get_mut(slot)) else {
                return false;
            };
            let record: Option<&Record> = node.records.get(key);
            if record == former.as_ref() {
                continue;
            }
            let mut started: Record = former.clone().unwrap_or_default();
            let address = catalogue.resource(&key.resource).and_then(|resource| resource.address());
            started.begin_prepared(catalogue.digest(&key.resource), address);
            started.hold(true);
            let is_pending: bool = record == Some(&started);
            started.end(Task::Start, Ended::Well, Role::Started, self.outline.now);
            if !is_pending && record != Some(&started) {
                return false;
            }
            self.transition
                .tracker
                .advance(*number, if is_pending { Progress::Ordered } else { Progress::Done });
            page.digest = page.digest.wrapping_add(node.records.digest_change(key, former.as_ref()));
        }
        pages == self.pages
    }

    /// Plans for the real status without the early starts, and panics if that gives another result.
    fn compare_with_new_plan(&self, source: StatusSource<'_>, catalogue: &Catalogue, now_ns: u64) {
        let mut real: Forecast = source.copy();
        for start in &self.early_starts {
            real.set_record(start.slot, &start.key, start.former.clone());
        }
        let status: Option<Status> = planner_input(real.source(), catalogue, Scope::All, now_ns);
        let status: Status = status.expect("there is an outline of it");
        let plan: Plan = FailbackTimers::default().plan(&catalogue.desired, &status, Mutation::None, now_ns);
        let (new, adopted) = (Transition::new(real.source(), catalogue, plan, &status), &self.transition);
        assert_eq!(adopted.plan, new.plan, "an adopted plan is the one that the planner makes");
        assert_eq!(
            (&adopted.metas, &adopted.unverified, &adopted.needless_notices, adopted.has_strays),
            (&new.metas, &new.unverified, &new.needless_notices, new.has_strays),
            "an adopted plan is dispatched as a new one"
        );
    }
}

/// What the planner is given. None if this partition may not plan by the configuration as it is.
fn planner_input(
    source: StatusSource<'_>,
    catalogue: &Catalogue,
    scope: Scope<'_>,
    now_ns: u64,
) -> Option<Status> {
    let mut status: Status = source.status_of(catalogue, scope, now_ns)?;
    matches!(limit_plan(source, &catalogue.desired, &mut status), Cow::Borrowed(_)).then_some(status)
}

fn time_tests(desired: &Desired) -> Vec<Rule> {
    let rules = desired.locations.iter().filter_map(|location| location.rule.as_ref());
    let mut open: Vec<&Condition> = rules.flat_map(|rule| rule.all.iter().chain(&rule.any)).collect();
    let mut tests: Vec<Rule> = Vec::new();
    while let Some(condition) = open.pop() {
        match condition {
            Condition::All(inner) | Condition::Any(inner) => open.extend(inner),
            Condition::Attribute(_) => {}
            Condition::Period(_) | Condition::Calendar(_) => {
                tests.push(Rule { all: vec![condition.clone()], ..Rule::default() });
            }
        }
    }
    tests
}

/// The leased addresses of the lost node that the plan starts at once.
fn early_starts(
    source: StatusSource<'_>,
    catalogue: &Catalogue,
    transition: &Transition,
    (lost, status): (&str, &Status),
) -> Vec<EarlyStart> {
    let mut is_only_on_lost: BTreeMap<&str, bool> = BTreeMap::new();
    for instance in status.instances.iter().filter(|instance| instance.role != Role::Stopped) {
        is_only_on_lost
            .entry(&instance.resource)
            .and_modify(|is_only| *is_only = false)
            .or_insert(instance.node == lost && !instance.unleased);
    }
    let mut found: BTreeMap<usize, EarlyStart> = BTreeMap::new();
    for (number, (item, step)) in transition.tracker.items().iter().zip(&transition.plan.steps).enumerate() {
        let Step { task: Task::Start, resource: Some(resource), after, .. } = step else { continue };
        let Some(slot) = item.slot else { continue };
        // The addresses of a group follow one another on one node.
        let is_next: bool =
            after.iter().all(|first| found.get(&(*first as usize)).is_some_and(|start| start.slot == slot));
        if is_next
            && catalogue.is_leased_address(resource)
            && is_only_on_lost.get(resource.as_str()) == Some(&true)
        {
            let key: Key = Key::of(resource);
            let former = source.book.nodes.get(&slot).and_then(|node| node.records.get(&key)).cloned();
            found.insert(number, EarlyStart { number, slot, key, former });
        }
    }
    found.into_values().collect()
}
