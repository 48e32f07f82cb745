//! Readiness: for the loss of each member, whether every resource would run again, where, and after how long.
//!
//! The daemon's planner and quorum rule answer, from what the members report. A loss is a node that vanishes without a word.
//! The simulator compares these forecasts with what happens.

mod cache;
mod drills;
mod fencing;
mod forecast;
mod hosts;
mod rehearsal;
mod shadow;
mod start_test;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringbeat_control::FenceDeviceReport;
use ringbeat_core::membership::Membership;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::node::admin::migration::EngineState;
use serde::{Deserialize, Serialize};

pub use self::cache::ReadinessCache;
pub(crate) use self::drills::mark_untested;
pub use self::drills::{DrillRecord, configuration_digest};
pub use self::fencing::{FenceMethod, fence_method};
pub use self::forecast::Forecaster;
pub use self::hosts::{HostFaults, NetworkFaults, ResourceFault, ResourceFaultKind, ServiceRestarts};
pub use self::shadow::{ShadowCluster, awaits_checks};
pub use self::start_test::StartTest;

/// What a takeover would meet, and the planner does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbyFacts {
    /// By resource and node: why a start would fail there.
    pub obstacles: BTreeMap<(String, String), String>,
    /// The node and the directory of each full disk.
    pub full_disks: BTreeSet<(String, String)>,
    /// By node, if it has any.
    pub host_faults: BTreeMap<String, HostFaults>,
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
        }
    }
}

/// What the loss of one node would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LossForecast {
    /// The lost node.
    pub node: String,
    /// No effect is an outage.
    pub ready: bool,
    /// Resources that stay as they are have none.
    pub effects: Vec<LossEffect>,
    /// A start that would be tried first, and fail. The times of the effects leave it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,
}

/// Resources with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossEffect {
    /// The first of them.
    pub resources: Vec<String>,
    /// How many more there are.
    pub omitted: usize,
    /// All of them.
    #[serde(skip)]
    all: Vec<String>,
    /// The steps of a takeover that no check covers, and no drill with this configuration.
    #[serde(default)]
    pub untested: Vec<String>,
    /// What would become of them.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// What would become of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Outcome {
    /// It would run nowhere, or have no promoted instance.
    Outage { reason: String },
    /// It would start or be promoted on `node`. `after_ms` leaves out the run time of agents, and of a fence device if `fenced`.
    Takeover { node: String, after_ms: u64, promoted: bool, fenced: bool },
    /// It would stop, because the configuration allows it no other node.
    Pinned,
}

impl LossEffect {
    /// Whether the resources would be down against the configuration's intent.
    pub const fn is_outage(&self) -> bool {
        matches!(self.outcome, Outcome::Outage { .. })
    }
}

impl fmt::Display for LossEffect {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.resources.join(", "))?;
        if self.omitted > 0 {
            write!(out, " and {} more", self.omitted)?;
        }
        match &self.outcome {
            Outcome::Outage { reason } => write!(out, " would be down: {reason}"),
            Outcome::Pinned => out.write_str(" would stop, as no other node is allowed"),
            Outcome::Takeover { node, after_ms, promoted, fenced } => {
                write!(out, " would {} on {node} after ", if *promoted { "be promoted" } else { "start" })?;
                match after_ms {
                    ..1000 => write!(out, "{after_ms} ms")?,
                    _ => write!(out, "{:.1} s", *after_ms as f64 / 1e3)?,
                }
                out.write_str(if *fenced { " and fencing" } else { "" })?;
                if self.untested.is_empty() {
                    Ok(())
                } else {
                    write!(out, "; untested: {}", self.untested.join(", and "))
                }
            }
        }
    }
}
