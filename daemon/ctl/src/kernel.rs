//! The checks of `ringbeat doctor` that concern the kernel: one finding for each feature.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use ringbeat_control::KernelFeature;

use crate::doctor::{Finding, Health};

/// The feature that has a full substitute.
const TCX: &str = "tcx";

/// One finding for each feature that the daemon reports.
pub(crate) fn findings(features: &[KernelFeature]) -> Vec<Finding> {
    let finding = |KernelFeature { name, available, detail, without }: &KernelFeature| {
        let (health, found, advice) = match (available, name.as_str()) {
            (true, _) => (Health::Good, format!("{name}: available"), String::new()),
            (false, TCX) => (Health::Good, format!("{name}: missing; {without}"), String::new()),
            (false, _) => {
                (Health::Warning, format!("{name}: missing, so {without}"), format!("the cause: {detail}"))
            }
        };
        Finding { check: "kernel", health, found, advice }
    };
    features.iter().map(finding).collect()
}

/// Has `ringbeatd --probe` try the features, for a node whose daemon does not run. Nothing unless this is root.
pub(crate) fn probe() -> Vec<KernelFeature> {
    if !rustix::process::geteuid().is_root() {
        return Vec::new();
    }
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("ringbeatd"));
    let daemon = beside.filter(|path| path.exists()).unwrap_or_else(|| PathBuf::from("ringbeatd"));
    let output = Command::new(daemon).arg("--probe").stdin(Stdio::null()).stderr(Stdio::null()).output();
    output.ok().and_then(|output| serde_json::from_slice(&output.stdout).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_feature_is_a_warning_with_its_cost_and_cause() {
        let feature = |name: &str, available| KernelFeature {
            name: name.to_owned(),
            available,
            detail: "refused".to_owned(),
            without: "sockets are used".to_owned(),
        };
        let found = findings(&[feature("xdp", true), feature("bpf_timer", false), feature(TCX, false)]);
        assert_eq!(
            found.iter().map(|it| it.health).collect::<Vec<_>>(),
            [Health::Good, Health::Warning, Health::Good]
        );
        assert_eq!(found[1].found, "bpf_timer: missing, so sockets are used");
        assert_eq!(found[1].advice, "the cause: refused");
    }
}
