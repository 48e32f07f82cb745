//! Follows docs/how-to/dedicated-nics.md on guests with two unconfigured e1000e NICs. `ethtool` and sysfs are the judges.

use anyhow::{Context as _, Result, ensure};

use super::links::{TC, wait_until_answered};
use super::package;
use crate::cluster::TestCluster;

pub(super) const GROUP: &str = "dedicated";
const PAGE: &str = include_str!("../../../../docs/how-to/dedicated-nics.md");
const QUALIFY: &str = "ringbeat cluster qualify --duration 3s";
const CONFIG: &str = "/etc/ringbeat/ringbeat.toml";
const CARRIER_LOSSES: &str = "cat /sys/class/net/eno?/carrier_down_count";

/// Runs the page's first command with this beginning on n1. It must succeed, and print what the page shows.
fn follow(cluster: &mut TestCluster, start: &str) -> Result<()> {
    let found = ringbeat_manual::commands(PAGE)?.into_iter().find(|shown| shown.script.starts_with(start));
    let shown = found.with_context(|| format!("the page has no `{start}`"))?;
    let printed: String = cluster.run(1, &shown.script)?;
    cluster.compare_output(&shown, &printed);
    Ok(())
}

fn both_links_work(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "eno1", TC)?;
    wait_until_answered(cluster, "eno2", TC)
}

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    const AFFINITY: &str = "grep Cpus_allowed_list /proc/$(systemctl show --value -p MainPID pinned)/status";
    cluster.run(1, "systemd-run --unit pinned taskset -c 1 sleep infinity")?;
    package::install(cluster)?;
    follow(cluster, "ringbeat cluster setup")?;
    follow(cluster, "ringbeat cluster qualify")?;
    let affinity: String = cluster.run(1, AFFINITY)?;
    ensure!(affinity.trim_end().ends_with("\t1"), "the daemon's start has unpinned a service: {affinity}");
    both_links_work(cluster)
}

pub(super) fn trace(cluster: &mut TestCluster) -> Result<()> {
    follow(cluster, "ringbeat trace")?;
    cluster.run(1, "{ runuser -u nobody -- ringbeat trace -c 1 2>&1 || :; } | grep 'needs root'").map(drop)
}

/// The advised command ends its finding.
pub(super) fn advice(cluster: &mut TestCluster) -> Result<()> {
    const FINDING: &str = "eno1 on n3 holds received frames back";
    cluster.run(3, "ethtool -C eno1 rx-usecs 80")?;
    let said: String = cluster.run(1, QUALIFY)?;
    let command: Option<&str> = said.split_once(FINDING).and_then(|(_, rest)| rest.split('`').nth(1));
    cluster.run(3, command.with_context(|| format!("no advice:\n{said}"))?)?;
    let said: String = cluster.run(1, QUALIFY)?;
    ensure!(!said.contains(FINDING), "{said}");
    Ok(())
}

/// Waits until a NIC of n2 is tuned, or has the settings that e1000e starts with.
fn expect_tuned(cluster: &mut TestCluster, nic: &str, is_tuned: bool) -> Result<()> {
    let (usecs, cpus): (u32, &str) = if is_tuned { (0, "[01]") } else { (3, "0-1") };
    let script: String = format!(
        "ethtool -c {nic} | grep -E '^rx-usecs:\\s+{usecs}$'
        for irq in $(ls /sys/class/net/{nic}/device/msi_irqs); do grep -x '{cpus}' /proc/irq/$irq/smp_affinity_list; done"
    );
    cluster.wait_until(|cluster| cluster.run(2, &script)).map(drop)
}

pub(super) fn tune(cluster: &mut TestCluster) -> Result<()> {
    let losses: String = cluster.run(2, CARRIER_LOSSES)?;
    expect_tuned(cluster, "eno1", true)?;
    for (change, nic, is_tuned) in [
        (format!("sed -i 's/tune = true/tune = false/' {CONFIG}; ringbeat reload").as_str(), "eno1", false),
        (&format!("sed -i 's/tune = false/tune = true/' {CONFIG}; ringbeat reload"), "eno1", true),
        ("systemctl restart ringbeatd", "eno2", true),
        // A NIC with other traffic gets its settings back.
        ("ip address add 192.0.2.2/24 dev eno2", "eno2", false),
        ("ip address del 192.0.2.2/24 dev eno2; systemctl stop ringbeatd", "eno1", false),
        ("systemctl start ringbeatd", "eno1", true),
    ] {
        cluster.run(2, change)?;
        expect_tuned(cluster, nic, is_tuned).with_context(|| format!("after `{change}`"))?;
    }
    ensure!(cluster.run(2, CARRIER_LOSSES)? == losses, "a link was reset");
    both_links_work(cluster)
}

/// One link of n3 gets the interval of `fast`, and keeps its timeout.
pub(super) fn idle_states(cluster: &mut TestCluster) -> Result<()> {
    let limit_is = |limit_us: u32| format!("od -An -td4 -N4 /dev/cpu_dma_latency | grep -w {limit_us}");
    let faster: String = format!(
        "sed -i.slow '0,/^interval_us.*/s//interval_us = 1000/; 0,/^count.*/s//count = 2000/' {CONFIG}; ringbeat reload"
    );
    for (change, limit_us) in
        [(faster, 10), (format!("mv {CONFIG}.slow {CONFIG}; ringbeat reload"), 2_000_000_000)]
    {
        cluster.run(3, &change)?;
        cluster.wait_until(|cluster| cluster.run(3, &limit_is(limit_us)))?;
    }
    Ok(())
}

pub(super) fn crossed_cables(cluster: &mut TestCluster) -> Result<()> {
    const FINDING: &str = "crossed cable: eno1 on n3 belongs to link 0, and leads to link 1 of n1, n2";
    cluster.network.plug_spare_nics(3, true)?;
    let said: Result<String> = cluster.run(1, &format!("{QUALIFY} || echo exit $?"));
    cluster.network.plug_spare_nics(3, false)?;
    let said: String = said?;
    ensure!(said.contains(FINDING) && said.contains("exit 5") && PAGE.contains(FINDING), "{said}");
    both_links_work(cluster)
}

/// No network configuration of the host knows the ports.
pub(super) fn reboot(cluster: &mut TestCluster) -> Result<()> {
    cluster.guest(2).power_off_by("systemctl poweroff; sleep infinity")?;
    cluster.power_on()?;
    both_links_work(cluster)?;
    expect_tuned(cluster, "eno1", true)
}
