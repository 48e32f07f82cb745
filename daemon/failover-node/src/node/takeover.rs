//! The failover thread's part of a takeover: it reports the former engine, answers the command, and carries out the actions of the
//! [`TakeoverWatch`].

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_admin::former_engine::TakeoverAnswer;
use ringbeat_core::failover::inspection::{Finding, Question, TakeoverQuery};
use ringbeat_core::failover::{Ended, Input, Key};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::takeover::{EngineKind, EngineState, LocalStep, TakeoverWatch, WatchAction};
use ringbeat_policy::desired::{Desired, Kind};

use super::{FailoverNode, JobOwner, NodeOutput};
use crate::fencing_test::FencingTest;

const POLL_NS: u64 = 100_000_000;

/// A host step for this node.
#[derive(Clone, Debug)]
pub struct EngineOrder {
    /// The step.
    pub step: LocalStep,
    /// None on a node that has only a claim.
    pub kind: Option<EngineKind>,
    /// The stored configuration.
    pub configured: Arc<Desired>,
    /// The floating IPs that stay on this node, by their resources.
    pub kept: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct TakeoverPart {
    watch: TakeoverWatch,
    /// None until it has been observed.
    engine: Option<EngineState>,
    pub(super) fencing_test: FencingTest,
    /// The controller has released this node, and the supervisor has yet to hear that.
    is_release_due: bool,
    pub(super) poll_at_ns: Option<u64>,
}

impl TakeoverPart {
    pub(super) fn new(mutation: Mutation) -> Self {
        Self { watch: TakeoverWatch::new(mutation), ..Self::default() }
    }
}

impl FailoverNode {
    /// The former engine on this node, if it is observed.
    pub const fn former_engine(&self) -> Option<&EngineState> {
        self.takeover.engine.as_ref()
    }

    pub(super) fn observe_engine(&mut self, mut found: EngineState) {
        if let Some(before) = self.takeover.engine.take() {
            found.phase = before.phase;
            found.error = before.error.filter(|_| found.is_unfinished() && found.claim == before.claim);
        }
        self.takeover.engine = Some(found);
    }

    pub(super) fn end_engine_step(&mut self, step: LocalStep, result: Result<(), String>) {
        self.takeover.watch.end_step(result.is_err(), self.now_ns);
        match (step, &result) {
            (_, Err(error)) => tracing::warn!(
                ?step,
                error,
                "a step of an unfinished takeover has failed, and will be repeated"
            ),
            // Otherwise they would be added again, and serve beside the next master once the gate reopens.
            (LocalStep::Yield, Ok(())) => {
                for resource in self.held_addresses() {
                    let reason = "this node has left the cluster during a takeover".to_owned();
                    self.feed(
                        Input::Changed { key: Key::of(&resource), ended: Ended::Stopped, reason }.into(),
                    );
                }
            }
            // An address that could not be adopted would stay banned from this node.
            (LocalStep::Retire, Ok(())) => {
                let member = self.controller.machine().member();
                let failed: BTreeSet<String> =
                    self.addresses_among(member.failed_starts().chain(member.failed_runs()));
                for resource in failed {
                    self.feed(
                        Input::Cleanup { resource: Some(resource), slot: Some(self.controller.nodes().own) }
                            .into(),
                    );
                }
            }
            _ => {}
        }
        if let Some(engine) = &mut self.takeover.engine {
            engine.error = result.err();
        }
    }

    /// A shutdown detaches the gates, so it waits until keepalived has yielded.
    pub(super) fn release(&mut self) {
        self.takeover.is_release_due = true;
        self.watch_takeover();
    }

    pub(super) fn watch_takeover(&mut self) {
        let mut awaits_yield: bool = false;
        if let Some(engine) = &mut self.takeover.engine {
            engine.phase = self.controller.configured().and_then(|configured| configured.migration_phase());
            self.health.set_engine(engine);
            self.takeover.poll_at_ns =
                (engine.is_unfinished() || engine.claim.is_some()).then_some(self.now_ns + POLL_NS);
            if let Some(facts) = self.controller.takeover_facts(engine, |slot| self.health.engine(slot)) {
                awaits_yield = facts.has_gated_master() && engine.error.is_none();
                if let Some(action) = self.takeover.watch.poll(&facts, self.now_ns) {
                    self.follow_watch(action);
                }
            }
        }
        if !awaits_yield && std::mem::take(&mut self.takeover.is_release_due) {
            self.outputs.push_back(NodeOutput::Released);
        }
        if let Some(order) = self.takeover.fencing_test.poll(&self.descriptions, self.now_ns) {
            self.begin_job(JobOwner::FencingTest, order);
        }
    }

    fn follow_watch(&mut self, action: WatchAction) {
        let output: Option<NodeOutput> = match action {
            WatchAction::Local(step) => {
                tracing::info!(
                    ?step,
                    "the takeover's command has ended early or lost a node; this daemon takes the next step"
                );
                self.engine_order(step).map(NodeOutput::EngineStep)
            }
            WatchAction::Commit(phase) => {
                self.committed.clone().map(|base| NodeOutput::EndMigration { base, phase })
            }
            WatchAction::Override(part) => {
                self.controller.override_migration(part);
                self.controller.desired().cloned().map(NodeOutput::InForce)
            }
        };
        self.outputs.extend(output);
    }

    fn engine_order(&self, step: LocalStep) -> Option<EngineOrder> {
        Some(EngineOrder {
            step,
            kind: self.takeover.engine.as_ref()?.kind,
            configured: Arc::clone(self.controller.configured()?),
            kept: if step == LocalStep::Yield { BTreeSet::new() } else { self.held_addresses() },
        })
    }

    fn held_addresses(&self) -> BTreeSet<String> {
        self.addresses_among(self.controller.machine().member().running())
    }

    fn addresses_among<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> BTreeSet<String> {
        let member = self.controller.machine().member();
        let is_address = |name: &&String| {
            member.definition(name).is_some_and(|(resource, _)| resource.kind == Some(Kind::Address))
        };
        keys.map(|key| &key.resource).filter(is_address).cloned().collect()
    }

    pub(super) fn answer_takeover(&mut self, question: Question, query: &TakeoverQuery) {
        let answer: TakeoverAnswer = self.takeover_answer(query);
        self.answer(
            question,
            vec![Finding { what: serde_json::json!(answer).to_string(), ..Finding::default() }],
        );
    }

    /// This node's answer to the command. It begins the test that the query asks for.
    pub fn takeover_answer(&mut self, query: &TakeoverQuery) -> TakeoverAnswer {
        let own: String = self.controller.nodes().own_name();
        let configured: Option<Arc<Desired>> = self.controller.configured().cloned();
        let is_tester: bool = query.tester.as_ref() == Some(&own);
        if let Some(configured) =
            configured.as_ref().filter(|_| is_tester && self.takeover.fencing_test.id != Some(query.id))
        {
            self.abandon_job(&JobOwner::FencingTest);
            let nodes: Vec<&str> = self
                .controller
                .machine()
                .member()
                .resource_nodes()
                .filter(|(slot, _)| self.controller.view().has(*slot))
                .map(|(_, name)| name)
                .collect();
            self.takeover.fencing_test = FencingTest::new(query.id, configured, &own, &nodes);
            for order in self.takeover.fencing_test.ask_agents(&mut self.descriptions) {
                self.begin_job(JobOwner::Description(order.id), order);
            }
        }
        let engine: EngineState = self.takeover.engine.clone().unwrap_or_default();
        TakeoverAnswer {
            phase: configured.and_then(|configured| configured.migration_phase()),
            stage: engine.stage,
            is_engine_disabled: engine.is_disabled,
            is_engine_running: engine.is_running,
            has_command: engine.has_command,
            step_error: engine.error,
            fencing_errors: self.takeover.fencing_test.errors(query.id),
            has_working_levels: self.takeover.fencing_test.has_working_levels(),
        }
    }
}
