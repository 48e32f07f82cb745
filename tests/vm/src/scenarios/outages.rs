//! What only whole machines show: the cluster's stop and start, a power cut, no free memory, and a watchdog device.

use anyhow::{Context as _, Result, ensure};

use super::service::NGINX_PID;
use super::storage;
use crate::cluster::{NODES, TestCluster, other_than};
use crate::network::FLOATING_IP;

const FILL_MEMORY: &str =
    "systemd-run --wait --property OOMScoreAdjust=0 tail /dev/zero || :; dmesg | grep 'Killed process.*tail'";

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all(
        "modprobe i6300esb; echo i6300esb > /etc/modules-load.d/watchdog.conf
        SYSTEMCTL_SKIP_SYSV=1 systemctl disable --now nginx; hostname > /var/www/html/index.html",
    )?;
    storage::start_cluster_with(cluster, "watchdog = '/dev/watchdog'")?;
    // With `freeze`, an isolated node runs nginx until it is reset.
    let configuration = format!(
        "cluster = {{ no_quorum_policy = 'freeze', operation_timeout_ms = 180000, stonith_watchdog_timeout_ms = 60000 }}
        defaults = {{ resource_stickiness = 100 }}
        group = [{{ name = 'web', members = ['nginx', 'ip'] }}]
        resource = [
            {{ name = 'nginx', kind = 'systemd', agent = 'nginx' }},
            {{ name = 'ip', kind = 'address', parameters = {{ address = '{FLOATING_IP}/24' }} }},
        ]"
    );
    storage::apply(cluster, &configuration)?;
    cluster.wait_until_idle()?;
    cluster.run_all("grep -x active /sys/class/watchdog/watchdog0/state").map(drop)
}

fn ensure_stopped(cluster: &mut TestCluster) -> Result<()> {
    let left = cluster.run_all(&format!(
        "pgrep --list-name 'ringbeatd|nginx' || :; ip -oneline address show to {FLOATING_IP}; find /sys/fs/bpf -name 'ringbeat*'
        grep -vx inactive /sys/class/watchdog/watchdog0/state || :"
    ))?;
    ensure!(left.iter().all(String::is_empty), "left on the nodes: {left:?}");
    Ok(())
}

pub(super) fn stop_and_start(cluster: &mut TestCluster) -> Result<()> {
    let starts = "journalctl --unit nginx | grep -c Started || :";
    let before = cluster.run_all(starts)?;
    cluster.run(2, "ringbeat cluster stop --all")?;
    ensure_stopped(cluster)?;
    ensure!(cluster.run_all(starts)? == before, "nginx has failed over during the stop");
    cluster.run(3, "ringbeat cluster start --all; ringbeat fence history | grep 'no node'")?;
    cluster.holder().map(drop)
}

/// The last acknowledged change survives, and the service returns without a command.
pub(super) fn power_cut(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(2, "ringbeat property set batch_limit=17")?;
    NODES.into_iter().for_each(|node| cluster.guest(node).cut_power());
    cluster.power_on()?;
    cluster.wait_until_idle()?;
    cluster.run_all("ringbeat config show | grep 'batch_limit = 17'").map(drop)
}

pub(super) fn memory(cluster: &mut TestCluster) -> Result<()> {
    let holder = cluster.wait_until_idle()?;
    let processes =
        |cluster: &mut TestCluster| anyhow::Ok((cluster.daemon_pids()?, cluster.run(holder, NGINX_PID)?));
    let before = processes(cluster)?;
    cluster.run(holder, FILL_MEMORY)?;
    // Now no process is larger than the daemon.
    cluster.run(
        holder,
        "systemd-run --wait --property OOMScoreAdjust=0 --property TasksMax=infinity \
        bash -c 'while :; do { head -c 12M /dev/zero; exec sleep 600; } | tail & sleep 0.1; done' || :",
    )?;
    ensure!(
        cluster.wait_until_idle()? == holder && processes(cluster)? == before,
        "a daemon or nginx was replaced"
    );
    Ok(())
}

pub(super) fn watchdog(cluster: &mut TestCluster) -> Result<()> {
    let holder = cluster.wait_until_idle()?;
    cluster.run(holder, "sync")?;
    cluster.network.connect_heartbeat(holder, false)?;
    let others = [other_than(holder), other_than(other_than(holder))];
    cluster.wait_for_pacemaker(|cluster| {
        cluster
            .run_on(others, "pgrep nginx || :")?
            .into_iter()
            .find(|it| !it.is_empty())
            .context("no takeover")
    })?;
    let was_reset = cluster.guest(holder).ensure_off();
    cluster.network.connect_heartbeat(holder, true)?;
    was_reset?;
    cluster.power_on()?;
    cluster.wait_until_idle().map(drop)
}

pub(super) fn destroy(cluster: &mut TestCluster) -> Result<()> {
    cluster.run(1, "ringbeat cluster destroy --all --yes")?;
    ensure_stopped(cluster)?;
    cluster
        .run(
            1,
            "ringbeat cluster setup again n1 n2 n3 --timeout 2s --yes; ! ringbeat config show | grep nginx",
        )
        .map(drop)
}
