//! Readiness: for the loss of each member, whether every resource would run again, where, and after how long.
//!
//! The daemon's planner and quorum rule answer, from what the members report. A loss is a node that vanishes without a word.
//! The simulator compares these forecasts with what happens.

mod cache;
mod drills;
mod fencing;
mod forecast;
mod rehearsal;
mod shadow;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_cluster::membership::Membership;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_control::{FenceDeviceReport, PauseWaitReport, ServiceRestarts};
use ringbeat_core::node::admin::takeover::EngineState;
use ringbeat_health::Fault;

pub use self::cache::ReadinessCache;
pub(crate) use self::drills::mark_untested;
pub use self::drills::{configuration_digest, drill_records};
pub use self::fencing::{FenceMethod, fence_method};
pub use self::forecast::Forecaster;
pub use self::shadow::{ShadowCluster, awaits_checks};

/// What a takeover would meet, and the planner does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyFacts {
    /// By resource and node: why a start would fail there.
    pub obstacles: BTreeMap<(String, String), String>,
    /// By node, if it has any.
    pub host_faults: BTreeMap<String, Vec<Fault>>,
    /// The members that have yet to report theirs.
    pub unreported: BTreeSet<String>,
    /// The services that were restarted in place.
    pub restarts: Vec<ServiceRestarts>,
    /// By node: keepalived or Pacemaker, during and after a takeover.
    pub former_engines: BTreeMap<String, EngineState>,
    /// The nodes whose watchdogs are armed.
    pub armed: BTreeSet<String>,
    /// By fence device and testing node: whether the last test has passed.
    pub device_tests: BTreeMap<(String, String), bool>,
}

impl StandbyFacts {
    /// The field of that name, from the members' reports.
    pub fn device_tests(reports: &[FenceDeviceReport]) -> BTreeMap<(String, String), bool> {
        reports.iter().map(|it| ((it.device.clone(), it.node.clone()), it.error.is_none())).collect()
    }
}

/// What membership would make of a loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipFacts {
    /// One for each member.
    pub losses: Vec<QuorumAfterLoss>,
    /// The `[[address]]` entries that have a holder.
    pub addresses: Vec<HeldAddress>,
    /// `two_node` is set.
    pub is_two_node: bool,
    /// From a loss until it is detected and the node's lease is over.
    pub detection_ms: u64,
    /// What the profile adds to the grace period.
    pub extra_grace_ms: u64,
}

/// The quorum of the members that remain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumAfterLoss {
    /// The lost node.
    pub node: String,
    /// They have quorum.
    pub quorate: bool,
    /// They can have a lease.
    pub majority: bool,
    /// Of two nodes: the other one, which can become the sole survivor.
    pub partner: Option<String>,
    /// The partner has the tie-breaking vote.
    pub breaks_tie: bool,
}

/// An `[[address]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAddress {
    /// The address with its prefix.
    pub address: String,
    /// The node that has it.
    pub holder: String,
    /// The first other node that could have it.
    pub successor: Option<String>,
}

impl MembershipFacts {
    /// `addresses` are the `[[address]]` entries in their order, and `name` names a slot.
    pub fn new(
        membership: &Membership,
        addresses: impl Iterator<Item = String>,
        timeout_us: u64,
        name: impl Fn(u8) -> String,
    ) -> Self {
        let (quorum, view) = (membership.quorum(), membership.installed().view);
        let losses = bits(view.members).map(|slot| {
            let verdict = quorum.after_loss(slot);
            let partner = quorum.voters().partner_of(slot).filter(|it| view.has(*it)).map(&name);
            let breaks_tie = membership.tie_breaker().is_some_and(|it| it != slot);
            QuorumAfterLoss {
                node: name(slot),
                quorate: verdict.quorate || breaks_tie,
                majority: verdict.majority || breaks_tie,
                partner,
                breaks_tie,
            }
        });
        let addresses = addresses.enumerate().filter_map(|(position, address)| {
            let holder = membership.owner_of(position)?;
            let successor = membership.candidates_for(position).find(|it| *it != holder).map(&name);
            Some(HeldAddress { address, holder: name(holder), successor })
        });
        Self {
            // A single node is not meant to survive its own loss.
            losses: losses.filter(|_| quorum.voters().everybody.count_ones() > 1).collect(),
            addresses: addresses.collect(),
            is_two_node: quorum.rule().two_node,
            detection_ms: timeout_us.max(u64::from(view.lease_us()) * 5 / 4).div_ceil(1000),
            extra_grace_ms: 0,
        }
    }

    /// Adds the waits of the profile `guest`.
    #[must_use]
    pub fn with_pause_wait(self, wait: Option<&PauseWaitReport>) -> Self {
        let Some(wait) = wait else { return self };
        Self {
            detection_ms: self.detection_ms.max(wait.wait_ms.into()),
            extra_grace_ms: wait.extra_grace_ms,
            ..self
        }
    }
}
