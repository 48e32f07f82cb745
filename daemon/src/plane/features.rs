//! What the daemon needs of the kernel, and what is lost without each feature.
//!
//! A feature is there if its program loads and attaches. Version numbers decide nothing, because distributions backport.

use std::path::Path;
use std::sync::OnceLock;

use ringbeat_control::KernelFeature;

use super::gates::KernelGates;
use super::load::{GATE_OUT, Loaded, chain};
use super::pins::{BPFFS, Pins};
use crate::sys::bpf::Hook;
use crate::sys::socket::leave_network;

/// The loopback interface's number in every network namespace.
const LOOPBACK: u32 = 1;

/// A kernel feature, or something that depends on several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The programs that answer and complete heartbeats.
    Xdp,
    /// The timer that finds late peers.
    BpfTimer,
    /// The tracepoints that report the daemon's death.
    CrashEvidence,
    /// The gate of floating IPs.
    AddressGate,
    /// The gate of services.
    ServiceGate,
    /// tcx links; classic tc filters stand in for them.
    Tcx,
    /// A BPF file system.
    Pins,
    /// A restart that peers and resources do not notice.
    GracefulRestart,
    /// XDP on packets that span several buffers.
    XdpFrags,
    /// Compare-and-swap.
    BpfAtomics,
}

impl Feature {
    const ALL: [Self; 10] = [
        Self::Xdp,
        Self::BpfTimer,
        Self::CrashEvidence,
        Self::AddressGate,
        Self::ServiceGate,
        Self::Tcx,
        Self::Pins,
        Self::GracefulRestart,
        Self::XdpFrags,
        Self::BpfAtomics,
    ];

    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Xdp => "xdp",
            Self::BpfTimer => "bpf_timer",
            Self::CrashEvidence => "crash_evidence",
            Self::AddressGate => "address_gate",
            Self::ServiceGate => "service_gate",
            Self::Tcx => "tcx",
            Self::Pins => "pins",
            Self::GracefulRestart => "graceful_restart",
            Self::XdpFrags => "xdp_frags",
            Self::BpfAtomics => "bpf_atomics",
        }
    }

    const fn without(self) -> &'static str {
        match self {
            Self::BpfTimer => "a thread checks the heartbeat timeouts",
            Self::XdpFrags => "a link with jumbo frames may need generic XDP",
            Self::Xdp | Self::BpfAtomics => {
                "heartbeats use sockets: a stalled or dead daemon is detected by timeout, like a dead node"
            }
            Self::CrashEvidence => "a dead daemon is detected by timeout (daemon_stall_ms), not at once",
            Self::AddressGate => "this node cannot hold floating IPs",
            Self::ServiceGate => "this node cannot run lease-protected services",
            Self::Tcx => {
                "tc filters are used instead. Do not delete the clsact qdisc: floating IPs are unprotected until the daemon restores it"
            }
            Self::Pins => "this node cannot hold floating IPs or run lease-protected services",
            Self::GracefulRestart => "a restart of the daemon moves this node's resources",
        }
    }
}

static PRETENDED: OnceLock<Vec<Feature>> = OnceLock::new();

/// Makes this process act as if the kernel lacked these features, separated by commas. For the lab's daemon.
pub fn pretend_missing(names: &str) {
    let is_named = |feature: &Feature| names.split(',').any(|name| name == feature.name());
    let _ = PRETENDED.set(Feature::ALL.into_iter().filter(is_named).collect());
}

pub(super) fn is_pretended_missing(feature: Feature) -> bool {
    PRETENDED.get().is_some_and(|missing| missing.contains(&feature))
}

/// The features that are missing, each with the reason.
#[derive(Clone, Debug, Default)]
pub struct KernelSupport(Vec<(Feature, String)>);

impl KernelSupport {
    /// No BPF program can be used at all.
    pub fn none(why: &str) -> Self {
        Self(Feature::ALL.map(|feature| (feature, why.to_owned())).to_vec())
    }

    /// Records the outcome of trying a feature. The first reason stays.
    pub fn note<T>(&mut self, feature: Feature, tried: Result<T, String>) {
        self.0.extend(tried.err().map(|why| (feature, why)));
    }

    /// Why the feature is missing, if it is.
    pub fn has(&self, feature: Feature) -> Result<(), String> {
        if let Some((_, why)) = self.0.iter().find(|(missing, _)| *missing == feature) {
            return Err(why.clone());
        }
        let needs: &[Feature] = match feature {
            Feature::AddressGate | Feature::ServiceGate => &[Feature::Pins],
            Feature::GracefulRestart => &[Feature::Pins, Feature::Xdp],
            _ => &[],
        };
        needs.iter().try_for_each(|need| self.has(*need))
    }

    /// Whether the kernel can answer heartbeats.
    pub fn has_heartbeats(&self) -> Result<(), String> {
        self.has(Feature::Xdp)
    }

    /// Whether everything works; tcx has a full substitute.
    pub fn is_complete(&self) -> bool {
        Feature::ALL.into_iter().all(|feature| feature == Feature::Tcx || self.has(feature).is_ok())
    }

    /// All features, as `doctor` shows them.
    pub fn report(&self) -> Vec<KernelFeature> {
        let one = |feature: Feature| KernelFeature {
            name: feature.name().to_owned(),
            available: self.has(feature).is_ok(),
            detail: self.has(feature).err().unwrap_or_default(),
            without: feature.without().to_owned(),
        };
        Feature::ALL.map(one).to_vec()
    }
}

/// Tries every feature and leaves nothing behind. The calling thread ends up in an empty network namespace.
pub fn probe() -> KernelSupport {
    let loaded = super::load::object().and_then(|object| Loaded::new(object, None));
    let (gates, mut support) = match loaded.and_then(|loaded| KernelGates::new(loaded, None, true)) {
        Ok(found) => found,
        Err(error) => return KernelSupport::none(&chain(&error)),
    };
    support.note(Feature::Pins, Pins::check_mounted(Path::new(BPFFS)).map_err(|error| chain(&error)));
    if leave_network().is_ok() {
        let attaches = |name, hook| gates.program(name).and_then(|program| program.try_on(LOOPBACK, hook));
        support.note(Feature::Xdp, attaches("heartbeat", Hook::XdpGeneric));
        support.note(Feature::AddressGate, attaches(GATE_OUT, Hook::Egress));
    }
    support
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing_without(feature: Feature) -> Vec<String> {
        let mut support = KernelSupport::default();
        support.note::<()>(feature, Err("refused".to_owned()));
        let missing = support.report().into_iter().filter(|it| !it.available && it.detail == "refused");
        missing.map(|it| it.name).collect()
    }

    #[test]
    fn a_missing_feature_costs_only_what_needs_it() {
        assert_eq!(missing_without(Feature::CrashEvidence), ["crash_evidence"]);
        assert_eq!(missing_without(Feature::Tcx), ["tcx"]);
        assert_eq!(missing_without(Feature::BpfTimer), ["bpf_timer"]);
        assert_eq!(missing_without(Feature::Xdp), ["xdp", "graceful_restart"]);
        assert_eq!(
            missing_without(Feature::Pins),
            ["address_gate", "service_gate", "pins", "graceful_restart"]
        );
    }
}
