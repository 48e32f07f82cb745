//! A phase that no majority can store reaches the other members as a node attribute, `#operation-ID-PHASE-UNSTOPPED`.
//!
//! Without that, the next coordinator would stop the resources again.

use std::ops::Bound;

use crate::failover::Member;
use crate::policy::desired::OperationPhase::{
    self, Blocked, Cancelled, Done, NotStarted, NotStopped, Starting, Stopped, Stopping,
};
use crate::policy::desired::StoredOperation;

const PREFIX: &str = "#operation-";
/// By their numbers in the name. A new one goes last.
const PHASES: [OperationPhase; 8] =
    [Stopping, Blocked, Stopped, Starting, Done, NotStopped, NotStarted, Cancelled];

pub(super) fn changed_attributes(
    ahead: &[StoredOperation],
    member: Member<'_>,
) -> Vec<(String, Option<String>)> {
    let name = |it: &StoredOperation| {
        let unstopped = member.resource_nodes().filter(|(_, name)| it.unstopped.contains(*name));
        let unstopped = unstopped.fold(0u64, |set, (slot, _)| set | 1 << slot);
        Some(format!("{PREFIX}{}-{}-{unstopped}", it.id, PHASES.iter().position(|phase| *phase == it.phase)?))
    };
    let wanted: Vec<String> = ahead.iter().filter_map(name).collect();
    let present = member.attributes().range::<str, _>((Bound::Included(PREFIX), Bound::Unbounded));
    let present = present.map(|(name, _)| name).take_while(|name| name.starts_with(PREFIX));
    let removed = present.filter(|name| !wanted.contains(name)).map(|name| (name.clone(), None));
    wanted.iter().map(|name| (name.clone(), Some("1".to_owned()))).chain(removed).collect()
}

/// Takes the latest phase that another member has.
pub(super) fn follow(operation: &mut StoredOperation, member: Member<'_>) {
    let prefix = format!("{PREFIX}{}-", operation.id);
    let phases = member.others_attributes(&prefix).filter_map(|rest| {
        let (phase, unstopped) = rest.split_once('-')?;
        Some((*PHASES.get(phase.parse::<usize>().ok()?)?, unstopped.parse::<u64>().ok()?))
    });
    if let Some((phase, unstopped)) = phases.max().filter(|(phase, _)| *phase > operation.phase) {
        let nodes = member.resource_nodes().filter(|(slot, _)| unstopped >> slot & 1 == 1);
        (operation.phase, operation.unstopped) = (phase, nodes.map(|(_, name)| name.to_owned()).collect());
    }
}
