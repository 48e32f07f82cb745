//! Carries out plans on a copy of the status, as the coordinator would: waits pass, and the facts make starts and fencings fail.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Desired, Resource};
use ringbeat_policy::scene::apply;
use ringbeat_policy::status::{HardError, NodeState};
use ringbeat_policy::{Plan, Score, Status, Step, Task, plan};

use super::{FenceMethod, QuorumAfterLoss, StandbyFacts, fence_method};

/// Enough for a failed start on each of the most nodes.
const PLANS_MAX: usize = 128;

/// When a step would begin.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StepTime {
    /// Since the loss was detected.
    pub(super) ms: u64,
    /// A fence device has acted before.
    pub(super) is_fenced: bool,
}

/// A cluster, as far as the rehearsal has come.
pub(super) struct Rehearsal<'a> {
    desired: &'a Desired,
    facts: &'a StandbyFacts,
    loss: Option<&'a QuorumAfterLoss>,
    now: StepTime,
    /// By node: when its fencing ends, in ms.
    fencings: BTreeMap<String, u64>,
    pub(super) status: Status,
    /// The last plan. Its steps cannot be carried out.
    pub(super) plan: Plan,
    /// By resource and node: the promotion, or else the first start.
    pub(super) starts: BTreeMap<(String, String), StepTime>,
    /// The resource and the node of each start that fails.
    pub(super) failed_starts: Vec<(String, String)>,
    /// Why a fencing is impossible.
    pub(super) fencing_error: Option<String>,
    /// The remaining one of two nodes reaches no gateway, so it does not take over.
    pub(super) lacks_gateway: bool,
    /// When a lease is possible again.
    pub(super) majority_at: StepTime,
}

impl<'a> Rehearsal<'a> {
    pub(super) fn new(desired: &'a Desired, facts: &'a StandbyFacts, status: Status) -> Self {
        let (now, fencings, plan, starts, fencing_error, lacks_gateway, majority_at) = Default::default();
        Self {
            desired,
            facts,
            loss: None,
            failed_starts: Vec::new(),
            now,
            fencings,
            status,
            plan,
            starts,
            fencing_error,
            lacks_gateway,
            majority_at,
        }
    }

    pub(super) fn without(mut self, loss: &'a QuorumAfterLoss, is_two_node: bool) -> Self {
        let (cluster, status) = (&self.desired.cluster, &mut self.status);
        let partner = loss.partner.as_ref().filter(|_| cluster.is_availability_first(is_two_node));
        let mut partners = status.nodes.iter().filter(|node| Some(&node.name) == partner);
        self.lacks_gateway = partners.any(|partner| partner.reaches_gateway() == Some(false));
        let presumes = partner.is_some() && !self.lacks_gateway;
        (status.quorate, status.majority) = (loss.quorate || presumes, loss.majority || presumes);
        for node in status.nodes.iter_mut().filter(|node| node.name == loss.node) {
            (node.state, node.unreachable_ms, node.leaving) = (NodeState::Unclean, Some(0), false);
            node.lost_tie = loss.breaks_tie;
        }
        self.elect(&loss.node);
        Self { loss: Some(loss), ..self }
    }

    /// MariaDB's agent gives a replica a score only once the primary is gone, and only while two of them run.
    fn elect(&mut self, lost: &str) {
        let is_elected = |it: &&Resource| {
            self.desired.whole(it).agent.as_deref().is_some_and(|it| it.ends_with("mariadb"))
        };
        for resource in self.desired.resources.iter().filter(is_elected) {
            let remaining =
                self.status.instances.iter_mut().filter(|it| it.resource == resource.name && it.node != lost);
            let running: Vec<_> = remaining.filter(|it| it.role.is_active()).collect();
            if running.len() > 1 && running.iter().all(|it| it.promotion_score.is_none()) {
                running.into_iter().for_each(|it| it.promotion_score = Some(Score::new(100)));
            }
        }
    }

    /// Runs until nothing more would happen.
    pub(super) fn finish(mut self) -> Self {
        for _ in 0..PLANS_MAX {
            let plan = plan(self.desired, &self.status);
            let has_acted = self.carry_out(&plan, BTreeSet::new());
            let waits = plan.waits.iter().map(|wait| wait.remaining_ms);
            let fencings = self.fencings.values().map(|at_ms| at_ms.saturating_sub(self.now.ms));
            let wait_ms = waits.chain(fencings).filter(|ms| *ms > 0).min();
            self.plan = plan;
            match wait_ms {
                _ if has_acted => {}
                Some(wait_ms) => self.wait(wait_ms),
                None => break,
            }
        }
        self
    }

    /// Runs the steps that are due now.
    pub(super) fn without_waiting(mut self) -> Self {
        for _ in 0..PLANS_MAX {
            // Of a pair, the node that has fenced its peer is the sole survivor.
            self.status.majority |=
                self.status.pair && self.status.nodes.iter().any(|it| it.state == NodeState::Offline);
            let plan = plan(self.desired, &self.status);
            // A watchdog is taken to have fired.
            self.now.ms = self.fencings.values().copied().max().unwrap_or(0);
            let count = self.fencings.len();
            let has_acted = self.carry_out(&plan, BTreeSet::new()) || self.fencings.len() > count;
            self.plan = plan;
            if !has_acted {
                break;
            }
        }
        self
    }

    fn wait(&mut self, wait_ms: u64) {
        let clocks = self.status.nodes.iter_mut().filter_map(|node| node.unreachable_ms.as_mut());
        clocks.chain([&mut self.now.ms]).for_each(|ms| *ms = ms.saturating_add(wait_ms));
    }

    /// Returns whether the status has changed. `done` are the steps that were carried out before.
    fn carry_out(&mut self, plan: &Plan, mut done: BTreeSet<u32>) -> bool {
        let (mut has_failed, mut has_acted, mut fences) = (false, false, Vec::new());
        for (number, step) in (0u32..).zip(&plan.steps) {
            if done.contains(&number)
                || plan.is_deferred(step)
                || !step.after.iter().all(|it| done.contains(it))
            {
                continue;
            }
            let place = (step.resource.clone().unwrap_or_default(), step.node.clone());
            if step.task == Task::Fence {
                fences.push((number, step));
            } else if step.task == Task::Start && self.facts.obstacles.contains_key(&place) {
                self.refuse(step);
                self.failed_starts.push(place);
                has_failed = true;
            } else {
                apply(self.desired, &mut self.status, step);
                done.insert(number);
                // A notification is planned again for as long as its action waits.
                has_acted |= !matches!(step.task, Task::NotifyBefore(_) | Task::NotifyAfter(_));
                let is_start = matches!(step.task, Task::Start | Task::MigrateFrom);
                if step.task == Task::Promote || is_start && !self.starts.contains_key(&place) {
                    self.starts.insert(place, self.now);
                }
            }
        }
        // A fencing takes longer than all that does not wait for it.
        let had_majority = self.status.majority;
        let Some((number, _)) = fences.into_iter().find(|(_, step)| !has_failed && self.fence(step, plan))
        else {
            return has_acted || has_failed;
        };
        // The coordinator keeps its plan during a fencing, unless a sole survivor's view follows, or a wait ends with it.
        if plan.waits.is_empty() && self.status.majority == had_majority {
            done.insert(number);
            self.carry_out(plan, done);
        }
        true
    }

    fn refuse(&mut self, start: &Step) {
        apply(self.desired, &mut self.status, &Step { task: Task::Stop, ..start.clone() });
        let there = self.status.instances.iter_mut().filter(|it| it.node == start.node);
        for instance in there.filter(|it| Some(&it.resource) == start.resource.as_ref()) {
            (instance.hard_error, instance.last_failure) = (Some(HardError::Node), Some(self.status.now));
            instance.fail_count += 1;
        }
    }

    /// Returns whether the node is off before anything else happens.
    fn fence(&mut self, step: &Step, plan: &Plan) -> bool {
        let is_suicide = !self.status.quorate && self.loss.is_some_and(|it| it.node != step.node);
        let method = if is_suicide {
            Ok(FenceMethod::Device(0))
        } else {
            fence_method(self.desired, self.facts, &step.node)
        };
        let lead_ms = if step.is_preferred { self.desired.cluster.priority_fencing_delay_ms } else { 0 };
        let due_ms = match method {
            Ok(FenceMethod::Device(delay_ms)) => self.now.ms.saturating_add(delay_ms).saturating_add(lead_ms),
            Ok(FenceMethod::Watchdog(wait_ms)) => wait_ms,
            Err(why) => {
                self.fencing_error = Some(why);
                return false;
            }
        };
        let left_ms = self.fencings.entry(step.node.clone()).or_insert(due_ms).saturating_sub(self.now.ms);
        let is_device = matches!(method, Ok(FenceMethod::Device(_)));
        if left_ms > 0 && (!is_device || plan.waits.iter().any(|wait| wait.remaining_ms < left_ms)) {
            return false;
        }
        self.wait(left_ms);
        apply(self.desired, &mut self.status, step);
        self.status
            .nodes
            .iter_mut()
            .filter(|it| it.name == step.node)
            .for_each(|it| it.unreachable_ms = None);
        self.now.is_fenced |= is_device;
        if !self.status.majority && self.loss.is_some_and(|it| it.node == step.node && it.partner.is_some()) {
            (self.status.quorate, self.status.majority, self.majority_at) = (true, true, self.now);
        }
        true
    }
}
