//! Begins one step of a drill, follows it, and finds out why it has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringbeat_admin::overview::has_pending_claim;
use ringbeat_admin::span::Span;
use ringbeat_control::QuorumNode;
use ringbeat_control::admin::{Operation, OperationCause, OperationReport, OperationState};
use ringbeat_control::{Event, EventRecord, ScriptEvent};
use ringbeat_core::node::admin::{drill_fencing_reason, plan_drill};
use ringbeat_policy::desired::{Desired, OperationKind, StoredOperation};
use ringbeat_policy::scene::{holders, is_promotable};
use serde::Serialize;

use super::{outage, readiness};
use crate::bench::client_probe::{ClientProbe, ProbeFacts};
use crate::bench::{refusal, to_ms};
use crate::cluster::Cluster;
use crate::desired::change::wait;
use crate::failure::Failure;
use crate::operation::{self, OperationChannel};
use crate::wait::Trigger;

/// The main loop publishes an event a moment after the status shows it.
const EVENT_DELAY: Duration = Duration::from_millis(50);
const PROBE_INTERVAL_US: u64 = 1000;
/// A little less than the second for which a resource stays on the other node at least.
const STAY_MIN_MS: f64 = 900.0;
/// How long the resources get to come back once the step has no time left.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the replicas get to follow the primary that an earlier step has moved back.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StepResult {
    #[default]
    Planned,
    Skipped,
    Passed,
    Failed,
    /// A later command has ended it, so it has no result.
    Cancelled,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct DrillStep {
    /// None for a fencing.
    pub(super) resource: Option<String>,
    pub(super) node: String,
    /// The node of each resource that it interrupts.
    pub(super) homes: BTreeMap<String, String>,
    /// The other resources that it stops, such as those that are ordered after these.
    pub(super) restarted: BTreeSet<String>,
    #[serde(skip)]
    pub(super) arriving: BTreeSet<String>,
    /// The node to which it moves each resource.
    #[serde(skip)]
    pub(super) destinations: BTreeMap<String, String>,
    /// It is skipped because of a fault, and not because of the configuration.
    #[serde(skip)]
    pub(super) is_unready: bool,
    /// It has ended without moving the resources back.
    #[serde(skip)]
    pub(super) is_abandoned: bool,
    pub(super) result: StepResult,
    pub(super) reason: Option<String>,
    pub(super) outage_ms: Option<f64>,
    pub(super) return_outage_ms: Option<f64>,
    /// Who has probed a floating IP of the step.
    pub(super) probe: Option<ProbeFacts>,
    /// Why no node has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) probe_obstacle: Option<String>,
    /// The outages that it has seen, in their order. A move that loses no probe has none.
    pub(super) client_outages_ms: Vec<f64>,
}

impl DrillStep {
    pub(super) fn name(&self) -> String {
        self.resource
            .as_ref()
            .map_or_else(|| format!("fence {}", self.node), |it| format!("move {it} to {}", self.node))
    }

    /// The operation that carries it out, before it is planned.
    pub(super) fn operation(&self) -> StoredOperation {
        let kind = self.resource.clone().map_or(OperationKind::DrillFencing, OperationKind::DrillMove);
        StoredOperation { node: Some(self.node.clone()), ..StoredOperation::new(0, kind) }
    }

    pub(super) fn skip(&mut self, reason: String) {
        (self.result, self.reason) = (StepResult::Skipped, Some(reason));
    }

    pub(super) fn run(
        &mut self,
        mut cluster: Cluster<'_>,
        desired: &Desired,
        timeout: Duration,
        is_interrupted: &AtomicBool,
    ) -> Result<(), Failure> {
        self.await_replicas(&cluster, desired, timeout.min(REPLICA_TIMEOUT), is_interrupted)?;
        // The confirmation and the earlier steps may have taken minutes.
        readiness::skip_unready(&cluster, std::slice::from_mut(self), timeout, is_interrupted)?;
        if self.is_unready || is_interrupted.load(Ordering::Relaxed) {
            return Ok(());
        }
        let running = self.running_dependents(&cluster)?;
        let probe: Option<ClientProbe<'_>> = self.start_probe(cluster, desired);
        let since = cluster.client()?.events(None, Some(1))?.last().map(|it| it.seq);
        let request = operation::begin(
            Operation::Drill { resource: self.resource.clone(), node: self.node.clone() },
            "cluster drill",
        );
        let mut report = operation::accepted(cluster.request(&request)?)?;
        let has_claim = desired
            .resources
            .iter()
            .any(|it| self.homes.contains_key(&it.name) && desired.whole(it).claim().is_some());
        let (deadline, mut unclaimed, mut has_fenced) =
            (Instant::now() + timeout, [Duration::ZERO; 2], false);
        while report.state == OperationState::Waiting {
            let began = Instant::now();
            if is_interrupted.load(Ordering::Relaxed) || began >= deadline {
                let why = if began >= deadline { "timed out" } else { "interrupted" };
                // A step that is about to end leaves a clearer result.
                report = cluster.follow(report, Duration::from_secs(2), |_| ())?;
                if report.state == OperationState::Waiting {
                    return self.abort(cluster, report, why);
                }
            } else if report.cause == Some(OperationCause::Fencing)
                && !std::mem::replace(&mut has_fenced, true)
            {
                cluster.client()?.fence(&self.node, &drill_fencing_reason(report.id.unwrap_or(0)), None)?;
            }
            cluster.output.progress(&report.line());
            report.next_step = None;
            report = cluster.follow(report, EVENT_DELAY, |_| ())?;
            // Only the holder has the events of a claim.
            if has_claim
                && let Ok(view) = cluster.view()
                && let Some(status) = view.status
                && has_pending_claim(desired, &status)
            {
                let holding = holders(desired, &status);
                unclaimed
                    [usize::from(self.homes.iter().any(|(name, home)| holding.get(name) == Some(home)))] +=
                    began.elapsed();
            }
        }
        cluster.output.progress("");
        if report.cause == Some(OperationCause::Cancelled) {
            (self.result, self.is_abandoned) = (StepResult::Cancelled, true);
            self.reason = Some("a later command or a change of the cluster has ended the drill".to_owned());
            return Ok(());
        }
        self.await_dependents(
            &cluster,
            deadline.saturating_duration_since(Instant::now()).max(RETURN_TIMEOUT),
        )?;
        std::thread::sleep(EVENT_DELAY);
        let events = cluster.client()?.events(since, None)?;
        let outages = outage::measure(&events, &self.homes, desired);
        [self.outage_ms, self.return_outage_ms] =
            [0, 1].map(|way| outages[way].map(|ms| ms + unclaimed[way].as_millis() as f64));
        self.reason = (report.state != OperationState::Done).then(|| self.cause(&report, &events));
        if let Some(silence) = probe.and_then(|probe| self.take_probe(&probe)) {
            self.reason.get_or_insert(format!(
                "{silence}; check the firewalls, and the port security of the switch or cloud"
            ));
        }
        let again = self.running_dependents(&cluster)?;
        if let Some((name, _)) = running.iter().find(|(name, count)| again.get(*name) < Some(count)) {
            self.reason.get_or_insert(format!("{name} has not started again; see `ringbeat mon`"));
        }
        // The cluster has seen only the moves, and `doctor` must not call this step passed.
        if let (Some(why), Some(id), OperationState::Done) = (&self.reason, report.id, report.state) {
            cluster.request(&operation::begin(Operation::FailDrill { id }, why))?;
        }
        self.result = if self.reason.is_none() { StepResult::Passed } else { StepResult::Failed };
        Ok(())
    }

    /// A step ends once the primary is back, which is before its replicas can be promoted again. If they do not get there in time, the
    /// daemon refuses this step with the reason.
    fn await_replicas(
        &self,
        cluster: &Cluster<'_>,
        desired: &Desired,
        timeout: Duration,
        is_interrupted: &AtomicBool,
    ) -> Result<(), Failure> {
        if self.homes.keys().any(|name| is_promotable(desired, name)) {
            cluster.output.progress("waiting for the replicas");
            cluster.wait_until(Trigger::Change, timeout, |view| {
                Ok(is_interrupted.load(Ordering::Relaxed)
                    || plan_drill(self.operation(), view.desired()?, view.known_status()?).is_ok())
            })?;
            cluster.output.progress("");
        }
        Ok(())
    }

    /// None if the step moves no floating IP, or the nodes cannot be asked.
    fn start_probe<'a>(&self, cluster: Cluster<'a>, desired: &Desired) -> Option<ClientProbe<'a>> {
        let mut moved = desired.resources.iter().filter(|resource| self.homes.contains_key(&resource.name));
        let (name, address) =
            moved.find_map(|resource| Some((&resource.name, desired.whole(resource).address()?)))?;
        let mut nodes: Vec<QuorumNode> = cluster.client().ok()?.quorum().ok()?.nodes;
        // The silence of the last one that is tried counts.
        nodes.sort_by_key(|node| !node.witness);
        let mut bystanders: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        let involved = [self.homes.get(name), self.destinations.get(name), Some(&self.node)];
        bystanders.retain(|node| !involved.contains(&Some(node)));
        let mut probe =
            ClientProbe::start(cluster, Some(address), &bystanders, (PROBE_INTERVAL_US, None)).ok()?;
        // A witness at another site need not reach the clients' network.
        probe.unanswered.take_if(|name| nodes.iter().any(|node| node.witness && node.name == *name));
        Some(probe)
    }

    /// Takes the client's figures. Returns where the address has not answered, if the probe has found that.
    fn take_probe(&mut self, probe: &ClientProbe<'_>) -> Option<String> {
        if let Some(node) = &probe.unanswered {
            return Some(format!("the floating IP does not answer {node}, and did not before this step"));
        }
        self.probe_obstacle.clone_from(&probe.obstacle);
        let facts: ProbeFacts = probe.facts()?;
        let stamps = probe.stamps(&facts.node).ok()?.remove(&facts.node)?;
        let silence: String = format!("{} did not answer {}", facts.address, facts.node);
        if !stamps.is_answered {
            return Some(format!("{silence} after its return"));
        }
        self.client_outages_ms = stamps.gaps.iter().map(|gap| to_ms(gap.outage_ns)).collect();
        self.probe = Some(facts);
        // An address that never answers on the other node has one outage, which covers its stay there too.
        let moving_ms: f64 = self.outage_ms.into_iter().chain(self.return_outage_ms).reduce(f64::max)?;
        (self.client_outage_ms()? > moving_ms + STAY_MIN_MS)
            .then(|| format!("{silence} while it ran on the other node"))
    }

    /// The longest outage at the client.
    pub(super) fn client_outage_ms(&self) -> Option<f64> {
        self.probe.as_ref().map(|_| self.client_outages_ms.iter().copied().fold(0.0, f64::max))
    }

    /// Ends the step in any phase. The error says what becomes of the resources.
    fn abort(
        &mut self,
        mut cluster: Cluster<'_>,
        mut report: OperationReport,
        why: &str,
    ) -> Result<(), Failure> {
        let answer = cluster.request(&operation::begin(Operation::AbortDrill, why))?;
        if answer.state == OperationState::Refused {
            return Err(refusal(format!("{why}, but the drill goes on: {}", answer.text), ""));
        }
        let began: Instant = Instant::now();
        while report.state == OperationState::Waiting && began.elapsed() < RETURN_TIMEOUT {
            report.next_step = None;
            report = cluster.follow(report, EVENT_DELAY, |_| ())?;
        }
        let is_fenced: bool =
            self.resource.is_none() && !cluster.view()?.known_status()?.is_online(&self.node);
        self.is_abandoned = is_fenced && report.state != OperationState::Waiting;
        if self.is_abandoned {
            return Err(refusal(format!("{why}; the drill no longer waits for {}", self.node), ""));
        }
        // The step has failed in any case, and the caller names what is not back.
        _ = self.await_dependents(&cluster, RETURN_TIMEOUT);
        Err(refusal(format!("{why}; the cluster moves the resources back"), ""))
    }

    /// The operation ends when its own resources are back. Those that are ordered after them start later.
    fn await_dependents(&self, cluster: &Cluster<'_>, timeout: Duration) -> Result<(), Failure> {
        if !self.restarted.is_empty() {
            wait(cluster, None, Span(timeout))?;
        }
        Ok(())
    }

    /// The number of healthy instances of each resource that the step restarts.
    fn running_dependents(&self, cluster: &Cluster<'_>) -> Result<BTreeMap<String, usize>, Failure> {
        let view = cluster.view()?;
        let status = view.known_status()?;
        let healthy = || status.instances.iter().filter(|it| it.role.is_active() && it.failed.is_none());
        Ok(self
            .restarted
            .iter()
            .map(|name| (name.clone(), healthy().filter(|it| it.resource == *name).count()))
            .collect())
    }

    fn cause(&self, report: &OperationReport, events: &[EventRecord]) -> String {
        let causes = events.iter().filter_map(|event| match (&event.details, &event.node) {
            (Event::PeerDown { .. }, Some(node)) if self.resource.is_none() => {
                (*node != self.node).then(|| format!("{node} went silent; check the outlet of {}", self.node))
            }
            (
                Event::ResourceFailed { .. }
                | Event::ServiceDied { .. }
                | Event::FencingFailed { .. }
                | Event::PeerDown { .. }
                | Event::PeerGone,
                _,
            ) => Some(event.message().to_string()),
            _ => matches!(ScriptEvent::of(event), Some(ScriptEvent::TrackFailed | ScriptEvent::NotifyFailed))
                .then(|| event.message().to_string()),
        });
        causes
            .take(2)
            .reduce(|one, other| format!("{one}; {other}"))
            .unwrap_or_else(|| format!("{}; see `ringbeat events` on {}", report.text, self.node))
    }
}
