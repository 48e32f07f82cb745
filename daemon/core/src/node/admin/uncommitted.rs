//! A phase that no majority can store reaches the other members as a node signal.
//!
//! Without that, the next coordinator would stop the resources again.

use ringbeat_policy::desired::StoredOperation;
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use crate::failover::Member;

pub(super) fn changed_signals(ahead: &[StoredOperation], member: Member<'_>) -> Vec<SignalChange> {
    let signal_of = |operation: &StoredOperation| {
        let unstopped = member.resource_nodes().filter(|(_, name)| operation.unstopped.contains(*name));
        let unstopped = unstopped.fold(0u64, |set, (slot, _)| set | 1 << slot);
        NodeSignal::Operation { id: operation.id, phase: operation.phase, unstopped }
    };
    let wanted: Vec<NodeSignal> = ahead.iter().map(signal_of).collect();
    let outdated = member.signals(SignalKind::Operation).filter(|signal| !wanted.contains(signal));
    let retracted = outdated.map(|signal| SignalChange::Retract(signal.name()));
    wanted.iter().cloned().map(SignalChange::Publish).chain(retracted).collect()
}

/// Takes the latest phase that another member has.
pub(super) fn follow(operation: &mut StoredOperation, member: Member<'_>) {
    let phases = member.others_signals(SignalKind::Operation).filter_map(|signal| match signal {
        NodeSignal::Operation { id, phase, unstopped } if id == operation.id => Some((phase, unstopped)),
        _ => None,
    });
    if let Some((phase, unstopped)) = phases.max().filter(|(phase, _)| *phase > operation.phase) {
        let nodes = member.resource_nodes().filter(|(slot, _)| unstopped >> slot & 1 == 1);
        operation.phase = phase;
        operation.unstopped = nodes.map(|(_, name)| name.to_owned()).collect();
    }
}
