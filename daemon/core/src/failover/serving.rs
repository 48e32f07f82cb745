//! Tells the members whether this node serves, where two partitions could fence each other. `status::fence_order` ranks the nodes by it.

use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::queries::Member;

/// The change of this node's signal, after all that one input has changed.
pub(super) fn signal_change(member: Member<'_>) -> Option<SignalChange> {
    // A new daemon keeps the signal of the previous one until it has a configuration.
    member.context.catalogue.as_ref()?;
    let name = SignalKind::Serving.name();
    let is_needed = member.context.has_mutual_fencing() && !member.context.config.is_witness();
    let signal = is_needed.then(|| NodeSignal::Serving { is_serving: member.is_holder() });
    (member.signal(&name) != signal).then(|| SignalChange::to(signal, &name))
}
