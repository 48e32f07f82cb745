//! The `doctor` check of fence devices: what their periodic tests have found.

use ringbeat_control::FenceDeviceReport;
use ringbeat_policy::desired::Desired;

use super::{Finding, Health};

/// A finding for each device that fails its test, or else one for all; none without devices.
pub fn device_findings(desired: &Desired, reports: &[FenceDeviceReport]) -> Vec<Finding> {
    let finding = |health, found, advice: &str| Finding::new("fence devices", health, found, advice);
    let (mut findings, mut untested) = (Vec::new(), Vec::new());
    for name in desired.fence_devices.iter().map(|device| device.name.as_str()) {
        let tests: Vec<&FenceDeviceReport> = reports.iter().filter(|report| report.device == name).collect();
        let errors: Vec<String> = tests
            .iter()
            .filter_map(|test| Some(format!("from {}: {}", test.node, test.error.as_ref()?)))
            .collect();
        if tests.is_empty() {
            untested.push(name);
        } else if !errors.is_empty() {
            // Another node takes over a fencing that fails.
            let health = if errors.len() == tests.len() { Health::Bad } else { Health::Warning };
            let found = format!("{name} fails its test {}", errors.join("; "));
            findings.push(finding(health, found, "check the device, its address and its credentials"));
        }
    }
    if !untested.is_empty() {
        let advice = "a test needs the action `monitor` or `status` in the agent's metadata, and a monitor_interval_ms above 0";
        findings.push(finding(
            Health::Warning,
            format!("not tested so far: {}", untested.join(", ")),
            advice,
        ));
    } else if findings.is_empty() && !reports.is_empty() {
        findings.push(finding(Health::Good, "each one has passed its last test".to_owned(), ""));
    }
    findings
}
