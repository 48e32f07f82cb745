//! What the cluster configuration and the resources need of the watchdog.

use crate::failover::Failover;
use crate::node::messages::WatchdogDemand;

/// The demand as the supervisor knows it.
#[derive(Debug, Default)]
pub(super) struct WatchdogNeed {
    /// Every resource was probed once. Until then one that needs fencing may be running.
    is_probed: bool,
    /// None until there is a cluster configuration.
    demand: Option<WatchdogDemand>,
}

impl WatchdogNeed {
    /// Returns the demand if it has changed. `timeout_ms` is that of a new configuration. `has_others`: this node may run resources
    /// that need fencing and that `machine` does not know.
    pub(super) fn update(
        &mut self,
        timeout_ms: Option<u64>,
        has_others: bool,
        machine: &Failover,
    ) -> Option<WatchdogDemand> {
        let timeout_ms = timeout_ms.or(self.demand.map(|demand| demand.timeout_ms))?;
        let needs_fencing = !self.is_probed || has_others || machine.member().needs_fencing();
        let demand =
            WatchdogDemand { timeout_ms, extension_ms: machine.watchdog_extension_ms(), needs_fencing };
        (self.demand.replace(demand) != Some(demand)).then_some(demand)
    }

    /// Follows the probes of `machine`.
    pub(super) fn note_probes(&mut self, machine: &Failover) {
        let member = machine.member();
        // The last question is expensive, and matters only without a lease.
        let is_urgent = !member.is_serving() && self.demand.is_some_and(|it| it.timeout_ms != 0);
        self.is_probed = self.is_probed
            || member.is_searched()
            || member.is_released()
            || is_urgent && member.has_probed_all();
    }
}
