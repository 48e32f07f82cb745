//! A trial, a takeover and its way back. Their state is the table `[migration]`. See docs/design/takeover.md.

mod engine;
mod steps;
mod watch;

use std::sync::Arc;

use ringbeat_policy::desired::{Desired, Kind, MigrationPhase};
use ringbeat_policy::plan::Task;

pub use self::engine::{EngineKind, EngineState, TakeoverStage};
pub use self::steps::{EngineStep, ResourceOwner, StepResult, TakeoverMachine, TakeoverStep};
pub use self::watch::{LocalStep, MigrationOverride, TakeoverFacts, TakeoverWatch, WatchAction};

use super::{AdminOperation, ClusterFacts, HostAction, OperationName};
use crate::failover::{Act, Ended};

pub(super) fn report(facts: &ClusterFacts<'_>) -> Option<AdminOperation> {
    Some(match facts.desired?.migration_phase()? {
        MigrationPhase::Trial => AdminOperation::waiting(OperationName::Trial, HostAction::TakeOver.on(0)),
        _ => AdminOperation::waiting(OperationName::Takeover, HostAction::EndTakeover.on(0)),
    })
}

/// The result of an action that must not reach its agent, because the other engine has the resource.
pub(crate) fn withheld(act: &Act, desired: &Desired) -> Option<Ended> {
    let is_own = act.resource.kind == Some(Kind::Address)
        || act.resource.kind == Some(Kind::Service) && act.resource.parameters.contains_key("command");
    match (desired.migration_phase().filter(|_| !is_own)?, act.task) {
        // It is an orphan now, and its stop is the way to forget it.
        (MigrationPhase::Trial, Task::Stop | Task::Demote) => Some(Ended::Well),
        (MigrationPhase::Trial, Task::Probe) => Some(Ended::Stopped),
        (_, Task::Probe) => None,
        _ => Some(Ended::Cancelled),
    }
}

/// The part of a configuration that is in force on this node.
pub(super) fn in_force(configured: &Arc<Desired>, part: Option<MigrationOverride>) -> Arc<Desired> {
    match part {
        None => configured.in_force(),
        Some(MigrationOverride::Everything) => {
            Arc::new(Desired { migration: None, ..Desired::clone(configured) })
        }
        Some(MigrationOverride::Fencing) => {
            let mut frozen: Desired = Arc::unwrap_or_clone(configured.in_force());
            frozen.fence_devices.clone_from(&configured.fence_devices);
            frozen.fence_levels.clone_from(&configured.fence_levels);
            frozen.cluster.stonith_timeout_ms = configured.cluster.stonith_timeout_ms;
            frozen.cluster.stonith_action = configured.cluster.stonith_action;
            Arc::new(frozen)
        }
    }
}
