//! The controller's state, as the control socket reports it.

use std::sync::Arc;

use ringbeat_admin::overview::{has_pending_claim, is_idle};
use ringbeat_admin::readiness::StandbyFacts;
use ringbeat_control::admin::OperationReport;
use ringbeat_control::{
    ActReport, ErrorReply, FailoverPhase, FailoverReport, FencingOutcome, FencingReport, code,
};
use ringbeat_core::node::controller::{Controller, DeviceReport};
use ringbeat_policy::desired::{Desired, Fencing};
use ringbeat_policy::signal::NodeSignal;
use ringbeat_policy::status::{NodeState, NodeStatus};
use ringbeat_policy::{self as policy, Status};

use crate::health::Health;
use crate::{operations, released_status, trial};

/// Why a witness cannot tell what runs.
pub(crate) const EXCUSE: &str =
    "a witness does not read the cluster configuration; run the command on a node that runs resources";

/// The controller's state, copied without planning or encoding.
#[derive(Debug)]
pub struct FailoverSample {
    /// The report without `status` and `reloadable`. It says `working` even when idle.
    pub report: FailoverReport,
    /// Why fencing has failed.
    pub fencing_error: Option<String>,
    /// The cluster configuration in force.
    pub desired: Option<Arc<Desired>>,
    /// The state of nodes and resources, once all members have reported.
    pub status: Option<Status>,
    /// What a takeover would meet.
    pub facts: StandbyFacts,
    /// The operations that are under way, or need a person.
    pub operations: Vec<OperationReport>,
}

/// What reports are made of.
pub struct Reporter<'a> {
    /// The controller.
    pub controller: &'a Controller,
    /// The health reports of all nodes.
    pub health: &'a Health,
    /// The last change of the configuration's text.
    pub version: Option<String>,
    /// The time, in ns.
    pub now_ns: u64,
    /// Why the last committed state is not carried out.
    pub trouble: &'a Option<String>,
}

impl Reporter<'_> {
    /// Fencings that have not ended, whoever carries them out. Since when is known only there.
    fn pending(&self) -> Vec<FencingReport> {
        let others = self.controller.machine().others_fencings().map(|(slot, by, why)| FencingReport {
            node: self.controller.nodes().name(slot),
            by: self.controller.nodes().name(by),
            reason: why.to_owned(),
            outcome: FencingOutcome::Pending,
            ..FencingReport::default()
        });
        others.chain(self.controller.devices().pending().map(|it| self.own_fencing(it))).collect()
    }

    fn own_fencing(&self, report: &DeviceReport) -> FencingReport {
        let DeviceReport { node, reason, time_ms, is_done, text } = report.clone();
        let outcome = match is_done {
            None => FencingOutcome::Pending,
            Some(true) => FencingOutcome::Done,
            Some(false) => FencingOutcome::Failed,
        };
        FencingReport {
            node,
            by: self.controller.nodes().own_name(),
            reason,
            time_ms,
            outcome,
            text,
            ..FencingReport::default()
        }
    }

    /// Nothing is under way, and nothing would be planned: asked of the planner itself, for the plan that is carried out is known
    /// to the coordinator alone, and may be of the desired state before.
    fn is_idle(&self, status: &Status) -> bool {
        self.controller.desired().is_some_and(|desired| {
            !has_pending_claim(desired, status) && is_idle(status, || policy::plan(desired, status))
        })
    }

    /// What is true where nobody has said yet what is wanted: nothing runs.
    fn blank(&self) -> Status {
        let is_there = |slot: &u8| !self.controller.is_apart() && self.controller.view().has(*slot);
        let state = |slot: &u8| if is_there(slot) { NodeState::Online } else { NodeState::Offline };
        let nodes = self.controller.nodes().names.iter();
        let nodes = nodes.map(|(slot, name)| NodeStatus { state: state(slot), ..NodeStatus::online(name) });
        Status { nodes: nodes.collect(), ..Status::default() }
    }

    /// Nodes that are to be fenced, and cannot be: what waits for that waits for people.
    fn unfenced(&self) -> Option<String> {
        let told =
            self.controller.machine().unfenced().map(|(slot, why)| {
                format!("{} could not be fenced: {why}", self.controller.nodes().name(slot))
            });
        Some(told.collect::<Vec<String>>().join("; ")).filter(|told| !told.is_empty())
    }

    /// The whole report. This may cost a plan.
    pub fn report(&self) -> Result<FailoverReport, ErrorReply> {
        let FailoverSample { mut report, fencing_error, status, operations, .. } = self.sample();
        if report.standing == FailoverPhase::Working {
            if status.as_ref().is_some_and(|status| self.is_idle(status)) {
                report.standing = FailoverPhase::Idle;
            } else {
                report.trouble = report.trouble.or(fencing_error);
            }
        }
        let unwritten = |error: toml::ser::Error| {
            ErrorReply::new(code::INTERNAL, format!("cannot serialize the status: {error}"))
        };
        let machine = self.controller.machine();
        let successors =
            machine.successors().map(|(name, slot)| (name.to_owned(), self.controller.nodes().name(slot)));
        let mut answer = FailoverReport {
            operations,
            builds: self.health.builds(self.controller),
            reloadable: machine.member().reloadable(),
            successors: successors.collect(),
            ..report
        };
        if let Some(status) = status {
            released_status::write(status, &mut answer).map_err(unwritten)?;
        }
        Ok(answer)
    }

    /// The parts that cost little.
    pub fn sample(&self) -> FailoverSample {
        let now_ns = self.now_ns;
        let excuse =
            (self.controller.is_witness() && self.controller.version().is_some()).then(|| EXCUSE.to_owned());
        let on_trial = trial::configuration(self.controller);
        let status = match self.controller.version() {
            _ if excuse.is_some() => None,
            _ if on_trial.is_some() => {
                on_trial.and_then(|it| trial::status(it, self.health, self.controller, now_ns))
            }
            Some(_) => self.controller.machine().status(now_ns),
            None => Some(self.blank()),
        };
        let phase = if excuse.is_some() {
            FailoverPhase::Witness
        } else if self.controller.is_apart() {
            FailoverPhase::Apart
        } else if self.controller.version().is_none() {
            FailoverPhase::Empty
        } else if status.is_none() {
            FailoverPhase::Reporting
        } else if on_trial.is_some() {
            FailoverPhase::Idle
        } else {
            FailoverPhase::Working
        };
        let acts =
            self.controller.actions().values().filter(|running| !running.is_monitor()).map(|running| {
                let (task, resource) = (running.act.task.to_string(), running.act.key.name());
                ActReport { task, resource, for_ms: now_ns.saturating_sub(running.since_ns) / 1_000_000 }
            });
        let report = FailoverReport {
            standing: phase,
            coordinator: self
                .controller
                .machine()
                .member()
                .coordinator()
                .map(|slot| self.controller.nodes().name(slot)),
            version: self.version.clone(),
            acts: acts.collect(),
            trouble: self.trouble.clone().or(excuse),
            fencings: self
                .controller
                .machine()
                .fencings()
                .into_iter()
                .map(told)
                .chain(self.pending())
                .collect(),
            turned_on: self.controller.devices().powered_on().map(|it| self.own_fencing(it)).collect(),
            failed_actions: self.health.failed_actions(),
            fence_devices: self.health.fence_devices(),
            ..FailoverReport::default()
        };
        FailoverSample {
            facts: StandbyFacts {
                obstacles: status
                    .iter()
                    .flat_map(claim_errors)
                    .chain(self.health.obstacles(self.controller))
                    .collect(),
                host_faults: self.health.faults.by_node(self.controller),
                restarts: self.health.restarts(self.controller),
                unreported: self.health.faults.unreported(self.controller),
                former_engines: self.health.engines(self.controller),
                armed: trial::armed(self.controller),
                device_tests: StandbyFacts::device_tests(&report.fence_devices),
            },
            report,
            operations: operations::reports(self.controller, None),
            fencing_error: self.unfenced(),
            desired: on_trial.or(self.controller.desired()).cloned(),
            status,
        }
    }
}

/// By resource and node.
fn claim_errors(status: &Status) -> impl Iterator<Item = ((String, String), String)> {
    status.nodes.iter().flat_map(|node| {
        node.signals().filter_map(|signal| {
            let NodeSignal::ClaimError { resource, error } = signal else { return None };
            Some(((resource, node.name.clone()), format!("`claim_check` fails: {error}")))
        })
    })
}

fn told(fencing: Fencing) -> FencingReport {
    let Fencing { id, node, by, time_ms, is_dead, why, how, .. } = fencing;
    let outcome = if is_dead { FencingOutcome::Done } else { FencingOutcome::Failed };
    FencingReport { id, node, by, reason: why, time_ms, outcome, text: how }
}
