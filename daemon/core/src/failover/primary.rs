//! What a member does about primaries that the lease protects: it vouches for the present one, and gives up its own if that
//! may be superseded.
//!
//! A fenced primary is gone. One behind a gate lives on, and must not serve again once another was promoted, even if that one
//! is lost by then. `status::book::primaries` judges that, and `docs/design/lease.md` has the proof.

use ringbeat_policy::desired::Role;
use ringbeat_policy::signal::{NodeSignal, SignalChange};

use super::executor::ExecutorInput;
use super::message::{Key, Record};
use super::queries::Member;
use crate::mutation::Mutation;

/// What the executor has to hear, after all that one input has changed.
pub(super) fn review(member: Member<'_>) -> Vec<ExecutorInput<'static>> {
    let (context, book) = (member.context, member.source.book);
    let mut inputs: Vec<ExecutorInput<'static>> = Vec::new();
    let keys: &[Key] = context.catalogue.as_ref().map_or(&[], |catalogue| &catalogue.leased_primaries);
    // A minority cannot tell whether a node has missed a view.
    if keys.is_empty() || context.is_over || !book.is_whole() || !member.source.has_lease_quorum() {
        return inputs;
    }
    for key in keys {
        if let Some(slot) = book.serving_primary(key) {
            let signal = NodeSignal::Primary { resource: key.resource.clone(), slot };
            let vouched: Option<NodeSignal> = member.signal(&signal.name());
            let is_stuck: bool = vouched.is_some() && context.mutation == Mutation::PromotionUnnoted;
            if vouched.as_ref() != Some(&signal) && !is_stuck {
                inputs.push(ExecutorInput::Signal(SignalChange::Publish(signal)));
            }
        }
        let is_superseded: bool =
            member.executor.has_given_up(key) || member.executor.was_primary(key) && is_in_doubt(member, key);
        if is_superseded && context.mutation != Mutation::SupersededStays {
            let is_replaced: bool = book.has_serving_primary(key);
            inputs.push(ExecutorInput::Superseded { key: key.clone(), is_replaced });
        }
    }
    inputs
}

/// Whether this instance behind the gate is, or may be, a superseded primary.
pub(super) fn keeps_gate_shut(member: Member<'_>, key: &Key, record: &Record) -> bool {
    // What the previous daemon has left has no role until it is probed.
    let may_be_primary = || record.role == Role::Started || member.executor.was_primary(key);
    let may_be_superseded: bool =
        is_in_doubt(member, key) && member.executor.has_leased_primary(key) && may_be_primary();
    (may_be_superseded || member.executor.has_given_up(key))
        && member.context.mutation != Mutation::SupersededOpens
}

fn is_in_doubt(member: Member<'_>, key: &Key) -> bool {
    member.is_silent() && member.source.book.is_in_doubt(member.context.config.own, key)
}
