//! A MASTER script can end after that of the next holder, and take the traffic back. Its node then publishes a signal until the
//! script has ended and the members have seen the signal. The holder runs its own script again when the signal is gone.

use std::collections::BTreeMap;

use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use crate::failover::Member;

/// A node notices that it is cut off within its failure detection timeout and this time, in ns.
const NOTICE_NS: u64 = 500_000_000;

/// This node's runs for MASTER.
#[derive(Debug, Default)]
pub(super) struct MasterRuns {
    /// By resource: when the last one ended; none while it runs.
    ended_ns: BTreeMap<String, Option<u64>>,
    /// In this round: the resources for which one has ended, and whether this node has been without quorum or behind a shut gate.
    just_ended: Vec<String>,
    pub(super) was_cut_off: bool,
    pub(super) timeout_ns: u64,
}

impl MasterRuns {
    pub(super) fn begin(&mut self, resource: &str) {
        self.ended_ns.insert(resource.to_owned(), None);
    }

    /// Any script of the resource has ended.
    pub(super) fn end(&mut self, resource: &str, now_ns: u64) {
        if let Some(ended_ns @ None) = self.ended_ns.get_mut(resource) {
            *ended_ns = Some(now_ns);
            self.just_ended.push(resource.to_owned());
        }
    }

    /// The signals to publish or retract. `holds`: this node, and no other member, runs the resource.
    pub(super) fn changes(
        &mut self,
        member: Member<'_>,
        holds: impl Fn(&str) -> bool,
        now_ns: u64,
    ) -> Vec<SignalChange> {
        let (was_cut_off, just_ended) =
            (std::mem::take(&mut self.was_cut_off), std::mem::take(&mut self.just_ended));
        self.ended_ns.retain(|_, it| it.is_none_or(|at_ns| now_ns < at_ns + self.timeout_ns + NOTICE_NS));
        let late = self.ended_ns.iter().filter(|(name, ended_ns)| {
            was_cut_off || (ended_ns.is_none() || just_ended.contains(name)) && !holds(name)
        });
        let late: Vec<NodeSignal> =
            late.map(|(name, _)| NodeSignal::LateMaster { resource: name.clone() }).collect();
        let ended = member.signals(SignalKind::LateMaster).filter(|signal| !late.contains(signal));
        let over = ended.map(|signal| signal.name()).filter(|name| member.has_shown_signal(name));
        late.iter().cloned().map(SignalChange::Publish).chain(over.map(SignalChange::Retract)).collect()
    }
}

/// Whether another member has such a run.
pub(super) fn is_late_elsewhere(member: Member<'_>, resource: &str) -> bool {
    member.has_signal_elsewhere(&SignalKind::LateMaster.about(resource))
}

/// The same for any resource.
pub(super) fn is_any(member: Member<'_>) -> bool {
    member.others_signals(SignalKind::LateMaster).next().is_some()
}
