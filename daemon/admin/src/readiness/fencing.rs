//! Whether a lost node could be fenced.

use ringbeat_core::failover::watchdog_wait_ms;
use ringbeat_policy::desired::Desired;

use super::StandbyFacts;

/// How a node would be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceMethod {
    /// By devices, which wait for so many ms.
    Device(u64),
    /// By its watchdog, so many ms after its lease has ended.
    Watchdog(u64),
}

/// A device counts as working unless it fails on all other nodes that test it.
///
/// # Errors
/// Why the node cannot be fenced.
pub fn fence_method(desired: &Desired, facts: &StandbyFacts, node: &str) -> Result<FenceMethod, String> {
    let fails = |device: &str| {
        let tests = facts.device_tests.iter().filter(|((name, tester), _)| name == device && tester != node);
        tests.map(|(_, has_passed)| *has_passed).max() == Some(false)
    };
    let mut why = format!("{node} has no fence device");
    for level in desired.fence_levels(node).iter().filter(|level| !level.is_empty()) {
        match level.iter().find(|device| fails(&device.name)) {
            Some(device) => why = format!("the fence device {} fails its test", device.name),
            None => return Ok(FenceMethod::Device(desired.level_delay_ms(level))),
        }
    }
    if desired.cluster.stonith_watchdog_timeout_ms == 0 {
        Err(why)
    } else if facts.armed.contains(node) {
        Ok(FenceMethod::Watchdog(watchdog_wait_ms(&desired.cluster)))
    } else {
        Err(format!("{why}, and its watchdog is not armed"))
    }
}
