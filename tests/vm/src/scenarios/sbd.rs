//! Follows the section "SBD" of docs/how-to/fencing.md, with the shared disk and QEMU's watchdog device.

use anyhow::{Context as _, Result, ensure};

use super::storage;
use crate::cluster::{NODES, TestCluster, other_than};
use crate::page::PageSection;

const PAGE: &str = include_str!("../../../../docs/how-to/fencing.md");
/// With `freeze`, an isolated node runs the resource until it is reset.
const RESOURCE: &str = r#"[cluster]
no_quorum_policy = "freeze"
operation_timeout_ms = 180000
stonith_timeout_ms = 180000

[[resource]]
name = "single"
kind = "ocf"
agent = "heartbeat:Dummy"
meta = { resource_stickiness = 100 }
"#;
const ISOLATE: &str = "ip link set hb0 down";
/// The kernel prints this when sbd resets the machine. The watchdog leaves no trace.
const RESET_BY_SBD: &str = "sysrq: Resetting";
const SBD_PID: &str = "systemctl is-active ringbeat-sbd; cat /run/sbd.pid";

fn section() -> Result<PageSection> {
    Ok(PageSection::find(PAGE, "SBD")?.replace("/dev/disk/by-id/SHARED", "/dev/vdd"))
}

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    storage::start_cluster(cluster)?;
    cluster.run_all("modprobe i6300esb; echo i6300esb > /etc/modules-load.d/watchdog.conf")?;
    // As the package leaves it.
    cluster.run_all("SYSTEMCTL_SKIP_SYSV=1 systemctl enable --no-reload sbd")?;
    section()?.follow(cluster)?;
    storage::apply(cluster, &format!("{RESOURCE}\n{}", section()?.blocks("toml")))?;
    wait_until_armed(cluster)?;
    holder(cluster, 1, "n[123]").map(drop)
}

fn wait_until_armed(cluster: &mut TestCluster) -> Result<()> {
    cluster.wait_for_members()?;
    cluster
        .run_all(
            r#"grep -x active /sys/class/watchdog/watchdog0/state
        sbd -d /dev/vdd list | grep -E "$HOSTNAME\s+clear"
        ! ps -C corosync,pacemakerd"#,
        )
        .map(drop)
}

/// Waits until the resource runs on a node whose name matches the pattern.
fn holder(cluster: &mut TestCluster, asked: usize, pattern: &str) -> Result<usize> {
    let row = cluster
        .wait_for_command(asked, &format!("ringbeat resources | grep -E '^single .* {pattern} +started'"))?;
    NODES.into_iter().find(|node| row.contains(&format!(" n{node} "))).context(row)
}

/// sbd outlasts ringbeatd and corosync.service, and cannot be stopped by hand.
pub(super) fn units(cluster: &mut TestCluster) -> Result<()> {
    let before = cluster.run(3, SBD_PID)?;
    cluster.run(3, "systemctl stop ringbeat-sbd 2>&1 | grep refuse")?;
    cluster.run(3, "systemctl stop corosync ringbeatd; systemctl start ringbeatd")?;
    ensure!(cluster.run(3, SBD_PID)? == before, "sbd was restarted");
    wait_until_armed(cluster)
}

/// After `fault`, the holder must be reset before the resource moves. Returns whether sbd itself reset it.
fn fail_holder(cluster: &mut TestCluster, fault: &str) -> Result<bool> {
    let victim = holder(cluster, 1, "n[123]")?;
    let resets = cluster.guest(victim).console()?.matches(RESET_BY_SBD).count();
    cluster.run(victim, fault)?;
    holder(cluster, other_than(victim), &format!("n[^{victim}]"))?;
    cluster.guest(victim).ensure_off()?;
    cluster.run(other_than(victim), &format!(r"sbd -d /dev/vdd list | grep -E 'n{victim}\s+reset'"))?;
    let is_by_sbd = cluster.guest(victim).console()?.matches(RESET_BY_SBD).count() > resets;
    cluster.power_on()?;
    wait_until_armed(cluster)?;
    Ok(is_by_sbd)
}

pub(super) fn poison_pill(cluster: &mut TestCluster) -> Result<()> {
    ensure!(fail_holder(cluster, ISOLATE)?, "the node was not reset by sbd");
    Ok(())
}

/// A node whose sbd hangs cannot read the pill.
pub(super) fn watchdog(cluster: &mut TestCluster) -> Result<()> {
    let fault = format!("kill -STOP $(< /run/sbd.pid); {ISOLATE}");
    ensure!(!fail_holder(cluster, &fault)?, "the node was reset by sbd, not by the watchdog");
    Ok(())
}

/// A node whose sbd cannot start does not join. A purge removes that dependency.
pub(super) fn required(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(3, "systemctl stop ringbeatd; kill $(< /run/sbd.pid)")?;
    cluster.wait_for_command(3, "! systemctl is-active ringbeat-sbd")?;
    cluster.run(
        3,
        "grep -x inactive /sys/class/watchdog/watchdog0/state
        echo SBD_WATCHDOG_DEV=/dev/missing >> /etc/default/sbd
        systemctl start ringbeatd 2>&1 | grep dependency
        ! pgrep ringbeatd",
    )?;
    cluster.run(3, "dpkg --purge ringbeat; ! find /etc/systemd -name '*ringbeat*' | grep .").map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_names_the_shared_disk() {
        let section = section().unwrap();
        assert!(section.commands().unwrap().iter().any(|shown| shown.script.contains("/dev/vdd")));
        assert!(section.blocks("toml").contains("/dev/vdd"));
    }
}
