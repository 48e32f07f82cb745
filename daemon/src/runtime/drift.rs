//! Applies `clock_drift_percent`, and withdraws it if a peer's clock contradicts it.

use ringbeat_cluster::drift::DriftCheck;
use ringbeat_common::lease::{DRIFT_MAX_PERCENT, set_drift};
use ringbeat_config::Config;
use ringbeat_health::{Fault, FaultKind};

use super::KernelPort;

/// Holds a check while promises are shortened.
pub(super) struct DriftBound(Option<DriftCheck>);

impl DriftBound {
    pub(super) fn apply(config: &Config, kernel: &KernelPort) -> Self {
        let percent = config.cluster().clock_drift_percent();
        set_drift(kernel, percent.unwrap_or(DRIFT_MAX_PERCENT));
        Self(percent.map(DriftCheck::new))
    }

    /// Withdraws the bound if a clock contradicts it. That is final, because a host that has slewed its clock once will again.
    pub(super) fn check(&mut self, config: &Config, kernel: &KernelPort, now_ns: u64) {
        let cells =
            config.nodes().iter().flat_map(|node| kernel.links.iter().map(|link| (node.slot(), link.id)));
        let offsets = cells.map(|(slot, link)| ((slot, link), kernel.plane.counters(link, slot).transit_ns));
        let Some(slot) = self.0.as_mut().and_then(|check| check.check(offsets, now_ns)) else { return };
        set_drift(kernel, DRIFT_MAX_PERCENT);
        self.0 = None;
        if let Some(peer) = config.nodes().iter().find(|node| node.slot() == slot) {
            crate::faults::raise(Fault::new(FaultKind::ClockDrift).about(peer.name()));
        }
    }
}
