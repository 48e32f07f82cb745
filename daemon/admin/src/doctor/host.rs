//! The checks of `ringbeat doctor` that concern this host's security settings: SELinux and FIPS mode.

use std::fs;
use std::path::Path;

use super::{Finding, Health};

/// The problems of the host that this process runs on. An unreadable setting gives no finding.
pub(super) fn host_findings() -> Vec<Finding> {
    findings_below(Path::new("/"))
}

fn findings_below(root: &Path) -> Vec<Finding> {
    let is_on = |setting: &str| fs::read_to_string(root.join(setting)).is_ok_and(|it| it.trim() == "1");
    let mut findings = Vec::new();
    if is_on("sys/fs/selinux/enforce") {
        findings.extend(daemon_context(&root.join("proc")).as_deref().and_then(domain_finding));
    }
    if is_on("proc/sys/crypto/fips_enabled") {
        findings.push(Finding::new(
            "fips",
            Health::Warning,
            "the host is in FIPS mode, but Ringbeat's built-in cryptography is not FIPS-validated",
            "no setting changes that; check SECURITY.md against your compliance rules",
        ));
    }
    findings
}

/// The SELinux context of a ringbeatd that systemd has started, preferably this process.
fn daemon_context(processes: &Path) -> Option<String> {
    let context = |process: &Path| {
        fs::read_to_string(process.join("stat")).ok().filter(|stat| is_daemon(stat))?;
        fs::read_to_string(process.join("attr/current")).ok()
    };
    context(&processes.join("self"))
        .or_else(|| fs::read_dir(processes).ok()?.flatten().find_map(|entry| context(&entry.path())))
}

/// `/proc/PID/stat` starts with the PID, the name, the state and the parent's PID.
fn is_daemon(stat: &str) -> bool {
    stat.split_once(" (ringbeatd) ").is_some_and(|(_, rest)| rest.split(' ').nth(1) == Some("1"))
}

/// Reports only the domains of a service without a policy, because a site may have written its own.
fn domain_finding(context: &str) -> Option<Finding> {
    let domain = context.split(':').nth(2).filter(|it| matches!(*it, "unconfined_service_t" | "init_t"))?;
    Some(Finding::new(
        "selinux",
        Health::Warning,
        format!(
            "ringbeatd runs as {domain}, not cluster_t, so SELinux may keep sbd and dlm_controld from connecting"
        ),
        "load the policy module as docs/install.md describes under SELinux, then restart the daemon",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fips_mode_and_an_enforced_default_domain_are_reported() {
        let root = tempfile::tempdir().unwrap();
        let checks_after = |file: &str, text: &str| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            findings_below(root.path()).into_iter().map(|it| it.check).collect::<Vec<_>>()
        };
        assert!(checks_after("proc/7/stat", "7 (ringbeatd) S 1 7").is_empty());
        assert!(checks_after("proc/7/attr/current", "u:r:unconfined_service_t:s0\0").is_empty());
        assert!(checks_after("sys/fs/selinux/enforce", "0").is_empty());
        assert_eq!(checks_after("sys/fs/selinux/enforce", "1"), ["selinux"]);
        assert!(checks_after("proc/7/attr/current", "u:r:cluster_t:s0\0").is_empty());
        assert_eq!(checks_after("proc/sys/crypto/fips_enabled", "1\n"), ["fips"]);
    }

    #[test]
    fn commands_are_not_the_daemon() {
        assert!(!is_daemon("7 (ringbeatd) S 12 7"));
        assert!(!is_daemon("7 (ringbeat) S 1 7"));
    }
}
