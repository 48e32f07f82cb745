//! A plan with all that its dispatch needs of the status that it was made for.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Action, Moment};
use ringbeat_policy::plan::{Plan, Step, Task};
use ringbeat_policy::status::Status;

use super::load::ActionClass;
use super::meta::{PlanMeta, meta_of_plan};
use super::recheck::next_change_s;
use super::tracker::{Item, Progress, StepTracker};
use crate::failover::catalogue::Catalogue;
use crate::failover::message::Key;
use crate::failover::status::StatusSource;
use crate::work::Work;

/// A plan that is carried out.
#[derive(Clone, Debug)]
pub(super) struct Transition {
    pub(super) plan: Plan,
    pub(super) tracker: StepTracker,
    /// What all steps of a clone's resource tell their agents.
    pub(super) metas: PlanMeta,
    /// Some node had copies of another shape when it was planned. Else no step has to ask all nodes for them, with each input.
    pub(super) has_strays: bool,
    /// Resources that it takes for running, and that have yet to be probed.
    pub(super) unverified: BTreeSet<String>,
    /// Past actions on clones of which no instance is left to be notified.
    pub(super) needless_notices: BTreeSet<(String, Action)>,
    /// From then on, the passing of time may ask for another plan.
    pub(super) recheck_at: Moment,
}

impl Transition {
    pub(super) fn new(source: StatusSource<'_>, catalogue: &Catalogue, plan: Plan, status: &Status) -> Self {
        let items: Vec<Item> = plan.steps.iter().map(|step| item(source, step, catalogue)).collect();
        let unverified = status.instances.iter().filter(|instance| instance.unverified);
        let mut transition = Self {
            tracker: StepTracker::new(&plan.steps, items),
            metas: meta_of_plan(source, catalogue, &plan, status),
            has_strays: source.book.nodes.values().any(|node| node.has_strays(catalogue)),
            unverified: unverified.map(|instance| instance.resource.clone()).collect(),
            needless_notices: BTreeSet::new(),
            recheck_at: Moment(status.now.0 + next_change_s(&catalogue.desired, status, &source.book.losses)),
            plan,
        };
        transition.skip_late_notices();
        for instance in &status.instances {
            let Some(action) = instance.untold else { continue };
            if !transition
                .steps_of(Some(&instance.resource))
                .any(|(_, it)| it.task == Task::NotifyAfter(action))
            {
                transition.needless_notices.insert((instance.resource.clone(), action));
            }
        }
        transition
    }

    /// The steps of a resource; without one, the fencings and releases.
    pub(super) fn steps_of(&self, resource: Option<&str>) -> impl Iterator<Item = (&Item, &Step)> {
        self.tracker.steps_of(resource).iter().map(|number| self.step(*number))
    }

    /// The steps of one instance.
    pub(super) fn steps_on<'t>(&'t self, key: &'t Key) -> impl Iterator<Item = (&'t Item, &'t Step)> {
        self.steps_of(Some(&key.resource)).filter(move |(item, _)| item.key.as_ref() == Some(key))
    }

    pub(super) fn notices(&self) -> impl Iterator<Item = (&Item, &Step)> {
        self.tracker.notices().iter().map(|number| self.step(*number))
    }

    pub(super) fn step(&self, number: usize) -> (&Item, &Step) {
        Work::Step.count();
        (&self.tracker.items()[number], &self.plan.steps[number])
    }

    /// Whether the plan fences or releases any node.
    pub(super) fn has_node_step(&self, task: Task) -> bool {
        self.steps_of(None).any(|(_, step)| step.task == task)
    }

    /// Nobody is told before something that has begun already.
    fn skip_late_notices(&mut self) {
        let is_before = |step: &Step| matches!(step.task, Task::NotifyBefore(_));
        for number in self.tracker.notices().to_vec() {
            let mut followers = self.tracker.followers(number).iter().map(|follower| self.step(*follower));
            if is_before(&self.plan.steps[number])
                && followers.all(|(item, step)| is_before(step) || item.progress != Progress::Waits)
            {
                self.tracker.advance(number, Progress::Done);
            }
        }
    }
}

/// A step as it is to begin with: what is under way already is waited for.
fn item(source: StatusSource<'_>, step: &Step, catalogue: &Catalogue) -> Item {
    let mut peers = source.context.config.peers.iter();
    let slot = peers.find(|(_, peer)| peer.name == step.node).map(|(slot, _)| *slot);
    let key = step.resource.as_deref().map(|resource| catalogue.key(resource, step.copy));
    let node = slot.and_then(|slot| source.book.nodes.get(&slot));
    let key = node.zip(key).map(|(node, key)| node.own_key(key, catalogue));
    let record = node.and_then(|node| node.records.get(key.as_ref()?));
    let is_sought =
        step.task == Task::Probe && record.is_some_and(|it| it.in_flight == Some(Action::Monitor));
    let progress = if step.in_flight || is_sought { Progress::Ordered } else { Progress::Waits };
    let is_address: bool = step.resource.as_ref().is_some_and(|name| catalogue.is_address(name));
    Item { slot, key, class: ActionClass::of(step.task, is_address), progress }
}
