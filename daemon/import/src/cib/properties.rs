//! `crm_config` to `[cluster]`.

use ringbeat_policy::desired::{FenceAction, NoQuorumPolicy, Properties};

use super::Converter;
use super::pairs::Pairs;
use super::values::{boolean, count, duration_ms, score, word};

/// Pacemaker writes these itself, so they are not settings.
const BOOKKEEPING: &str =
    "dc-version|cluster-infrastructure|last-lrm-refresh|have-watchdog|expected-quorum-votes|cluster-name";
const WATCHDOG: &str = "fencing-watchdog-timeout|stonith-watchdog-timeout";
const WITHOUT_EQUIVALENT: [(&str, &str); 6] = [
    ("cluster-recheck-interval", "rules and failure timeouts are checked without polling"),
    ("pe-error-series-max|pe-warn-series-max|pe-input-series-max", "Ringbeat does not save scheduler inputs"),
    (
        "dc-deadtime|election-timeout|join-integration-timeout|join-finalization-timeout|crmd-integration-timeout|\
         crmd-finalization-timeout",
        "Ringbeat elects no DC",
    ),
    ("enable-acl", "Ringbeat has no access control lists"),
    ("fence-reaction|fencing-reaction", "a node that learns of its own fencing has no setting for it"),
    ("load-threshold", "limit parallel actions with node_action_limit or batch_limit"),
];

pub(super) fn convert(pairs: &Pairs<'_>) -> Properties {
    let mut cluster = Properties::default();
    for (target, names) in [
        (&mut cluster.symmetric_cluster, "symmetric-cluster"),
        (&mut cluster.maintenance_mode, "maintenance-mode"),
        (&mut cluster.stop_all_resources, "stop-all-resources"),
        (&mut cluster.stop_orphan_resources, "stop-removed-resources|stop-orphan-resources"),
        (&mut cluster.stop_orphan_actions, "cancel-removed-actions|stop-orphan-actions"),
        (&mut cluster.start_failure_is_fatal, "start-failure-is-fatal"),
        (&mut cluster.enable_startup_probes, "enable-startup-probes"),
        (&mut cluster.stonith_enabled, "fencing-enabled|stonith-enabled"),
        (&mut cluster.concurrent_fencing, "concurrent-fencing"),
        (&mut cluster.startup_fencing, "startup-fencing"),
        (&mut cluster.shutdown_lock, "shutdown-lock"),
    ] {
        pairs.set(target, names, boolean);
    }
    for (target, names) in [
        (&mut cluster.stonith_watchdog_timeout_ms, WATCHDOG),
        (&mut cluster.priority_fencing_delay_ms, "priority-fencing-delay"),
        (&mut cluster.shutdown_lock_limit_ms, "shutdown-lock-limit"),
    ] {
        pairs.set(target, names, duration_ms);
    }
    for (target, names) in [
        (&mut cluster.stonith_max_attempts, "fencing-max-attempts|stonith-max-attempts"),
        (&mut cluster.batch_limit, "batch-limit"),
        (&mut cluster.node_action_limit, "node-action-limit"),
    ] {
        pairs.set(target, names, count);
    }
    for (target, names) in [
        (&mut cluster.node_health_base, "node-health-base"),
        (&mut cluster.node_health_green, "node-health-green"),
        (&mut cluster.node_health_yellow, "node-health-yellow"),
        (&mut cluster.node_health_red, "node-health-red"),
    ] {
        pairs.set(target, names, score);
    }
    pairs.set(&mut cluster.stonith_timeout_ms, "fencing-timeout|stonith-timeout", timeout_ms);
    cluster.operation_timeout_ms = pairs.get("default-action-timeout", timeout_ms);
    pairs.set(&mut cluster.placement_strategy, "placement-strategy", word);
    pairs.set(&mut cluster.node_health_strategy, "node-health-strategy", word);
    pairs.set(&mut cluster.no_quorum_policy, "no-quorum-policy", |text| {
        if text == "fence" { Some(NoQuorumPolicy::Suicide) } else { word(text) }
    });
    pairs.set(&mut cluster.stonith_action, "fencing-action|stonith-action", |text| {
        if text == "poweroff" { Some(FenceAction::Off) } else { word(text) }
    });
    // Negative means no limit.
    pairs.set(&mut cluster.migration_limit, "migration-limit", |text| {
        Some(u32::try_from(score(text)?.value()).ok().filter(|limit| *limit > 0))
    });
    if cluster.no_quorum_policy == NoQuorumPolicy::Suicide && !cluster.stonith_enabled {
        // As Pacemaker does.
        cluster.no_quorum_policy = NoQuorumPolicy::Stop;
    }
    pairs.pair(BOOKKEEPING);
    for (names, reason) in WITHOUT_EQUIVALENT {
        pairs.skip(names, reason);
    }
    cluster
}

impl<'a> Converter<'a> {
    /// Marks the properties whose conversion alone does not keep the cluster safe.
    pub(super) fn open_properties(&mut self, pairs: &Pairs<'a>) {
        if let Some(pair) = pairs.pair(WATCHDOG).filter(|pair| pair.value().and_then(duration_ms) != Some(0))
        {
            let help =
                "set `watchdog` in each ringbeat.toml, and stonith_watchdog_timeout_ms to a positive time";
            self.open_fencing(
                pair,
                "watchdog fencing relies on sbd, which stops together with Corosync",
                help,
            );
        }
        for name in pairs.names().filter(|name| name.ends_with("_REPL_INFO")) {
            let Some(pair) = pairs.pair(name) else { continue };
            let help = "switch the primary over once after the migration, before any replica restarts";
            self.leave_open(
                pair,
                format!("{name} names the primary, and only a promotion sets it again"),
                help,
            );
        }
    }
}

pub(super) fn timeout_ms(text: &str) -> Option<u64> {
    duration_ms(text).filter(|timeout_ms| *timeout_ms > 0)
}
