//! The checks of `ringbeat doctor` that concern the kernel: one finding for each feature.

use ringbeat_control::KernelFeature;

use super::{Finding, Health};

/// The feature that has a full substitute.
const TCX: &str = "tcx";

/// One finding for each feature that the daemon reports.
pub fn kernel_findings(features: &[KernelFeature]) -> Vec<Finding> {
    let has_xdp_restart = features.iter().any(|it| it.name == "graceful_restart" && it.available);
    let finding = |KernelFeature { name, available, detail, without }: &KernelFeature| {
        let (health, found, advice) = match (available, name.as_str()) {
            (true, _) => (Health::Good, format!("{name}: available"), String::new()),
            (false, TCX) => (
                Health::Good,
                format!("{name}: missing, so tc filters are used"),
                "do not delete the clsact qdisc of an interface".to_owned(),
            ),
            (false, "bpf_timer" | "xdp_frags") if has_xdp_restart => {
                (Health::Good, format!("{name}: missing, so {without}"), String::new())
            }
            (false, _) => {
                (Health::Warning, format!("{name}: missing, so {without}"), format!("the cause: {detail}"))
            }
        };
        Finding::new("kernel", health, found, advice)
    };
    features.iter().map(finding).collect()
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
        let found =
            kernel_findings(&[feature("xdp", true), feature("bpf_timer", false), feature(TCX, false)]);
        assert_eq!(
            found.iter().map(|it| it.health).collect::<Vec<_>>(),
            [Health::Good, Health::Warning, Health::Good]
        );
        assert_eq!(found[1].found, "bpf_timer: missing, so sockets are used");
        assert_eq!(found[1].advice, "the cause: refused");
    }
}
