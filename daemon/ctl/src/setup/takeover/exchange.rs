//! Carries out the steps of the [`TakeoverMachine`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringbeat_admin::error::EditError;
use ringbeat_admin::former_engine::{disable, enable};
use ringbeat_admin::overview::current_failures;
use ringbeat_admin::span::Span;
use ringbeat_core::failover::inspection::TakeoverQuery;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::takeover::{
    EngineStep, ResourceOwner, StepResult, TakeoverMachine, TakeoverStep,
};
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Kind, Migration, MigrationPhase};

use super::hosts::EngineHosts;
use super::presence::CommandPresence;
use super::{ClusterState, FormerEngine, absent_nodes, members, refusal};
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::desired::change::{Change, Manner, wait};
use crate::failure::Failure;
use crate::operation::catch_interrupts;
use crate::poll;
use crate::setup::error::SetupError;

/// How long a phase may take to come into effect while a node is absent.
const LOSS_WAIT: Duration = Duration::from_secs(10);
/// A wait for the cluster checks the claim so often.
const CLAIM_INTERVAL: Span = Span(Duration::from_secs(1));

pub(super) struct EngineExchange<'a> {
    cluster: Cluster<'a>,
    state: ClusterState,
    hosts: EngineHosts,
    engine: &'static dyn FormerEngine,
    is_interrupted: Arc<AtomicBool>,
    presence: Option<CommandPresence>,
}

impl<'a> EngineExchange<'a> {
    pub(super) fn new(
        cluster: Cluster<'a>,
        state: ClusterState,
        hosts: EngineHosts,
        engine: &'static dyn FormerEngine,
    ) -> Result<Self, Failure> {
        let presence = Some(CommandPresence::begin(&hosts.files)?);
        Ok(Self { cluster, state, hosts, engine, is_interrupted: catch_interrupts()?, presence })
    }

    pub(super) fn run(mut self, aim: ResourceOwner) -> Result<(), Failure> {
        let mut machine = TakeoverMachine::new(self.state.owner, aim, Mutation::None);
        let mut failures: Vec<String> = Vec::new();
        loop {
            let result: Result<(), Failure> = match machine.step() {
                TakeoverStep::TestFencing => self.test_fencing(),
                TakeoverStep::Host(step) => self.host_step(step).map_err(Failure::from),
                TakeoverStep::Commit(from, to) => self.enter(from, to),
                TakeoverStep::Verify => self.verify().and_then(|()| Ok(self.hosts.check_claims()?)),
                TakeoverStep::Abandon => {
                    self.presence = None;
                    machine.advance(
                        members::await_owner(&self.cluster, self.hosts.timeout)
                            .map_or(StepResult::Failed, StepResult::Ended),
                    );
                    continue;
                }
                TakeoverStep::Done => {
                    self.warn_of_rest(&failures);
                    return Ok(());
                }
                TakeoverStep::Failed(owner) => return Err(self.failure(&failures, owner, aim)),
            };
            for warning in self.hosts.warnings.drain(..) {
                self.cluster.output.warn(&warning);
            }
            let Err(failure) = result else {
                machine.advance(StepResult::Passed);
                continue;
            };
            failures.push(failure.message());
            let has_all_nodes: bool = absent_nodes(&self.cluster)
                .is_ok_and(|absent| absent.iter().all(|node| self.state.absent.contains(node)));
            if has_all_nodes {
                self.hosts.reconnect();
            }
            machine.advance(if has_all_nodes { StepResult::Failed } else { StepResult::NodeLost });
            if machine.is_rolling_back() && failures.len() == 1 {
                self.cluster.output.narrate(|_| "A step has failed; rolling back\n".to_owned());
                self.state.is_forced = true;
            }
        }
    }

    fn host_step(&mut self, step: EngineStep) -> Result<(), SetupError> {
        let Self { cluster, hosts, engine, state, .. } = self;
        let say = |verb: &str| cluster.output.narrate(|_| format!("{verb} {}\n", engine.name()));
        // From the stop on, finishing is quicker and safer than going back.
        if matches!(step, EngineStep::Claim(_) | EngineStep::MarkVerified)
            && self.is_interrupted.load(Ordering::Relaxed)
        {
            return Err(refusal("interrupted", ""));
        }
        match step {
            EngineStep::Claim(stage) => hosts.claim(stage),
            EngineStep::Suspend => {
                say("Adopting the resources of");
                hosts.run_all("disable the former engine", &disable(engine.kind(), &state.desired))?;
                engine.suspend(hosts)
            }
            EngineStep::MarkVerified => hosts.mark_verified(),
            EngineStep::StopStandbys => {
                say("Stopping");
                engine.stop_standbys(hosts, state)
            }
            EngineStep::StopHolders => engine.stop_holders(hosts, state),
            EngineStep::Start => {
                say("Starting");
                engine.start(hosts, state)
            }
            EngineStep::Resume => {
                say("Leaving the resources to");
                engine.resume(hosts, state)?;
                hosts.run_all("enable the former engine", &enable(engine.kind())).map(drop)
            }
            EngineStep::Finish(owner) => hosts.finish(owner),
        }
    }

    fn test_fencing(&self) -> Result<(), Failure> {
        if members::has_devices(&self.state.desired) {
            self.cluster.output.narrate(|_| "Testing the fence devices\n".to_owned());
        }
        let result: members::FencingErrors = members::fencing_errors(
            &self.cluster,
            &self.state.desired,
            &self.hosts.names,
            self.hosts.timeout,
        )?;
        if !result.is_refused(self.state.is_forced) {
            for error in &result.errors {
                self.cluster.output.warn(&format!("accepted with --force: {error}"));
            }
            return Ok(());
        }
        let message: &str = if self.hosts.has_claim() {
            "a fence device fails once the former engine has stopped; its agent may need Corosync or Pacemaker"
        } else {
            "a fence device fails under Ringbeat"
        };
        let help: &str = if result.is_fatal { "" } else { "another fence level works; --force accepts that" };
        Err(refusal(message, help).quoting(&result.errors.join("\n")).into())
    }

    fn enter(&self, from: Option<MigrationPhase>, to: Option<MigrationPhase>) -> Result<(), Failure> {
        let version: Option<String> = self.commit(from, to)?;
        let is_applied: bool = self.wait_until(self.hosts.timeout, || {
            let answers = members::ask(&self.cluster, &TakeoverQuery::default())?;
            let has_all_nodes: bool =
                absent_nodes(&self.cluster)?.iter().all(|node| !self.hosts.names.contains(node));
            Ok(has_all_nodes
                && answers.is_some_and(|answers| answers.values().all(|answer| answer.phase == to)))
        })?;
        // The plan waits for an absent node, because nothing is fenced during a migration.
        let is_whole: bool = self.state.absent.is_empty();
        let timeout: Duration = if is_whole { self.hosts.timeout } else { LOSS_WAIT };
        if is_applied
            && (self
                .wait_until(timeout, || Ok(wait(&self.cluster, version.as_deref(), CLAIM_INTERVAL)?.0))?
                || !is_whole)
        {
            Ok(())
        } else {
            Err(refusal("the cluster still has pending actions", "see `ringbeat mon`").into())
        }
    }

    fn wait_until(
        &self,
        timeout: Duration,
        is_done: impl Fn() -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        poll::until(timeout, POLL_INTERVAL / 4, || {
            if self.hosts.has_claim() { is_done() } else { Err(refusal(super::hosts::REVOKED, "").into()) }
        })
    }

    fn commit(
        &self,
        from: Option<MigrationPhase>,
        to: Option<MigrationPhase>,
    ) -> Result<Option<String>, Failure> {
        let (words, holders) = match to {
            Some(MigrationPhase::Trial) => ("cluster trial: after the way back", None),
            Some(MigrationPhase::Takeover) => {
                ("cluster takeover: adopt the resources", Some(&self.state.holders))
            }
            Some(MigrationPhase::Return) => ("cluster takeover --undo", Some(&self.state.holders)),
            None => ("cluster takeover: done", None),
        };
        let migration = to.map(|phase| Migration { phase, holders: holders.cloned().unwrap_or_default() });
        let change = Change {
            cluster: self.cluster,
            manner: &Manner::default(),
            words: words.to_owned(),
            about: Vec::new(),
        };
        let applied = change.commit(|draft, ground| {
            if ground.desired.migration_phase() != from || !self.hosts.has_claim() {
                return Err(EditError::Refused {
                    what: super::hosts::REVOKED.to_owned(),
                    help: String::new(),
                });
            }
            draft.set_migration(migration.as_ref());
            Ok(())
        })?;
        Ok(applied.version)
    }

    /// Ringbeat has to find the resources as the other engine had them, and to leave them so.
    fn verify(&self) -> Result<(), Failure> {
        let view = self.cluster.view()?;
        let status = view.known_status()?;
        let running = |status: &Status| -> BTreeSet<String> {
            let active = status
                .instances
                .iter()
                .filter(|it| it.role.is_active() && !self.state.absent.contains(&it.node));
            let adopted =
                active.filter(|it| self.state.kind(&it.resource).is_some_and(|kind| kind != Kind::Service));
            adopted.map(|it| format!("{} {} on {}", it.resource, it.role.word(), it.node)).collect()
        };
        let lost = status
            .nodes
            .iter()
            .filter(|it| self.hosts.names.contains(&it.name) && !status.is_online(&it.name));
        let mut faults: Vec<String> = lost.map(|it| format!("{} has left the cluster", it.name)).collect();
        faults.extend(
            (&running(&self.state.status) - &running(status)).iter().map(|it| format!("not found: {it}")),
        );
        if faults.is_empty() && self.state.absent.is_empty() {
            // --force accepts only the actions that the preview has shown, whatever their reasons are now.
            let accepted: Vec<String> = self.state.disagreements(&self.state.status);
            faults = self.state.disagreements(status);
            faults.retain(|fault| {
                accepted.iter().all(|known| known.split(": ").next() != fault.split(": ").next())
            });
        }
        if !self.state.is_forced {
            faults.extend(members::absent_witnesses(&self.cluster)?);
        }
        if faults.is_empty() {
            return Ok(());
        }
        faults.extend(
            current_failures(&view.report, status)
                .iter()
                .map(|it| format!("{} on {}: {}", it.resource, it.node, it.reason)),
        );
        Err(refusal("the resources would not stay as they are", "").quoting(&faults.join("\n")).into())
    }

    fn warn_of_rest(&self, failures: &[String]) {
        for failure in failures {
            self.cluster.output.warn(failure);
        }
        if !failures.is_empty() {
            self.cluster
                .output
                .warn("the daemons have finished without the command's last tests; see `ringbeat mon`");
        }
        for node in absent_nodes(&self.cluster).unwrap_or_default() {
            self.cluster.output.warn(&format!(
                "{node} is absent; when it is back, check {} there with `ringbeat mon`",
                self.engine.name()
            ));
        }
    }

    fn failure(&self, failures: &[String], owner: Option<ResourceOwner>, aim: ResourceOwner) -> Failure {
        let name: &str = if owner == Some(ResourceOwner::Ringbeat) { "Ringbeat" } else { self.engine.name() };
        let help: String = match owner {
            None => "the daemons have not finished, so failover may be off; `ringbeat mon` shows the cause. Fix it, and run the command again".to_owned(),
            Some(owner) if owner == aim => format!("{name} runs the resources all the same; fix the cause, and check `ringbeat mon`"),
            Some(_) => format!("{name} runs the resources as before; fix the cause, and run the command again"),
        };
        Failure::Wish { what: failures.join("\n  the rollback has failed too: "), help }
    }
}
