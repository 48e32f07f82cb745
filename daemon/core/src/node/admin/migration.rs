//! A trial, a takeover and its way back. Their state is the table `[migration]`, and the command takes their host steps.

use super::{AdminOperation, ClusterFacts, HostAction, OperationName};
use crate::failover::{Act, Ended};
use crate::policy::desired::{Desired, Kind, MigrationPhase};
use crate::policy::plan::Task;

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
