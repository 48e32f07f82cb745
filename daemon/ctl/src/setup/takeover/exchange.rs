//! The order of the steps. One engine has the resources before the other lets go, and at no time do both move them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ringbeat_admin::overview::current_failures;
use ringbeat_admin::span::Span;
use ringbeat_core::policy::Status;
use ringbeat_core::policy::desired::{Kind, Migration, MigrationPhase};

use super::hosts::EngineHosts;
use super::{ClusterState, FormerEngine, absent_nodes, refusal};
use crate::cluster::Cluster;
use crate::desired::change::{Change, Manner, wait};
use crate::failure::Failure;
use crate::operation::catch_interrupts;
use crate::poll;

/// How long a node may take to leave the cluster, and a phase to take effect without that node.
const LOSS_WAIT: Duration = Duration::from_secs(10);

pub(super) struct EngineExchange<'a> {
    cluster: Cluster<'a>,
    state: ClusterState,
    hosts: EngineHosts,
    engine: &'static dyn FormerEngine,
    timeout: Span,
    is_interrupted: Arc<AtomicBool>,
}

impl<'a> EngineExchange<'a> {
    pub(super) fn new(
        cluster: Cluster<'a>,
        state: ClusterState,
        hosts: EngineHosts,
        engine: &'static dyn FormerEngine,
        timeout: Span,
    ) -> Result<Self, Failure> {
        Ok(Self { cluster, state, hosts, engine, timeout, is_interrupted: catch_interrupts()? })
    }

    pub(super) fn take_over(mut self) -> Result<(), Failure> {
        let mut is_running = self.state.desired.is_trial();
        let result = self.adopt().and_then(|()| {
            is_running = false;
            self.retire(true)
        });
        let failure = match result {
            Ok(version) => {
                self.settle(version).unwrap_or_else(|it| self.cluster.output.warn(&it.message()));
                return Ok(());
            }
            Err(failure) => failure,
        };
        self.begin_recovery();
        if !is_running && self.engine.needs_all_nodes() && !self.state.absent.is_empty() {
            self.cluster.output.warn(&failure.message());
            let finished = self.retire(false).and_then(|version| self.settle(version));
            return finished.map_err(|second| recovered(&failure, Err(second), "Ringbeat"));
        }
        let recovery = if is_running { self.cede() } else { self.start().and_then(|()| self.cede()) };
        Err(recovered(&failure, recovery, self.engine.name()))
    }

    pub(super) fn undo(mut self) -> Result<(), Failure> {
        if !self.state.desired.is_trial()
            && let Err(failure) = self.start()
        {
            self.begin_recovery();
            let recovery =
                self.suspend().and_then(|()| self.retire(false)).and_then(|version| self.settle(version));
            return Err(recovered(&failure, recovery, "Ringbeat"));
        }
        self.cede()
    }

    fn say(&self, verb: &str) {
        self.cluster.output.narrate(|_| format!("{verb} {}\n", self.engine.name()));
    }

    fn begin_recovery(&mut self) {
        self.cluster.output.narrate(|_| "A step has failed; recovering\n".to_owned());
        self.state.is_forced = true;
        let unreachable = self.hosts.reconnect();
        let find_lost = || {
            let mut absent = absent_nodes(&self.cluster).unwrap_or_default();
            absent.retain(|node| unreachable.contains(node));
            absent
        };
        let lost = if unreachable.is_empty() {
            Vec::new()
        } else {
            poll::retry_while(LOSS_WAIT, Duration::from_millis(100), find_lost, |lost| {
                lost.len() < unreachable.len()
            })
        };
        self.hosts.equipped.retain(|it| !lost.contains(it));
        self.state.holders.retain(|_, it| !lost.contains(it));
        self.state.absent.extend(lost);
    }

    fn suspend(&mut self) -> Result<(), Failure> {
        self.hosts.disable()?;
        Ok(self.engine.suspend(&mut self.hosts)?)
    }

    fn adopt(&mut self) -> Result<(), Failure> {
        self.say("Adopting the resources of");
        self.suspend()?;
        if self.state.desired.is_trial() {
            self.enter(Some(MigrationPhase::Takeover))?;
        }
        self.verify()?;
        if self.is_interrupted.load(Ordering::Relaxed) {
            Err(refusal("interrupted", "").into())
        } else {
            Ok(())
        }
    }

    /// Returns the version without the migration.
    fn retire(&mut self, verifies: bool) -> Result<Option<String>, Failure> {
        self.say("Stopping");
        self.engine.stop(&mut self.hosts, &self.state)?;
        if verifies {
            self.verify()?;
        }
        for node in &self.state.absent {
            self.cluster
                .output
                .warn(&format!("{node} is absent; see that {} does not run there", self.engine.name()));
        }
        self.commit(None)
    }

    fn start(&mut self) -> Result<(), Failure> {
        self.say("Starting");
        // Without a node the store may have no majority. The former phase moves nothing either.
        self.enter(Some(MigrationPhase::Return))
            .or_else(|it| if self.state.absent.is_empty() { Err(it) } else { Ok(()) })?;
        Ok(self.engine.start(&mut self.hosts, &self.state)?)
    }

    fn cede(&mut self) -> Result<(), Failure> {
        // Ringbeat moves nothing in any phase, so the other engine need not wait for this one's store.
        let ceded = self.enter(Some(MigrationPhase::Trial));
        self.say("Leaving the resources to");
        let enabled = self.hosts.enable();
        self.engine.resume(&mut self.hosts, &self.state).and(enabled)?;
        for node in &self.state.absent {
            self.cluster.output.warn(&format!(
                "{} may be disabled on {node}; when it is back, run `ringbeat cluster takeover --undo`",
                self.engine.name()
            ));
        }
        ceded?;
        Ok(self.hosts.forget()?)
    }

    fn enter(&self, phase: Option<MigrationPhase>) -> Result<(), Failure> {
        self.settle(self.commit(phase)?)
    }

    fn commit(&self, phase: Option<MigrationPhase>) -> Result<Option<String>, Failure> {
        let (words, holders) = match phase {
            Some(MigrationPhase::Trial) => ("cluster trial: after the way back", None),
            Some(MigrationPhase::Takeover) => {
                ("cluster takeover: adopt the resources", Some(&self.state.holders))
            }
            Some(MigrationPhase::Return) => ("cluster takeover --undo", Some(&self.state.holders)),
            None => ("cluster takeover: done", None),
        };
        let migration = phase.map(|phase| Migration { phase, holders: holders.cloned().unwrap_or_default() });
        let change = Change {
            cluster: self.cluster,
            manner: &Manner::default(),
            words: words.to_owned(),
            about: Vec::new(),
        };
        let applied = change.commit(|draft, _| {
            draft.set_migration(migration.as_ref());
            Ok(())
        })?;
        Ok(applied.version)
    }

    fn settle(&self, version: Option<String>) -> Result<(), Failure> {
        // The plan waits for a lost node, because nothing is fenced during a migration.
        let is_whole = self.state.absent.is_empty();
        let (is_idle, _) =
            wait(&self.cluster, version.as_deref(), if is_whole { self.timeout } else { Span(LOSS_WAIT) })?;
        if is_idle || !is_whole {
            Ok(())
        } else {
            Err(refusal("the cluster still has pending actions", "see `ringbeat mon`").into())
        }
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
        if faults.is_empty() && !self.state.is_forced {
            faults = self.state.disagreements(status);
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
}

fn recovered(failure: &Failure, recovery: Result<(), Failure>, engine: &str) -> Failure {
    let (what, help) = match recovery {
        Ok(()) => (failure.message(), format!("{engine} runs the resources as before; fix the cause, and run the command again")),
        Err(second) => (
            format!("{}\n  the recovery has failed too: {}", failure.message(), second.message()),
            "failover may be off; fix the cause, then run `ringbeat cluster takeover`, with --undo for the former engine".to_owned(),
        ),
    };
    Failure::Wish { what, help }
}
