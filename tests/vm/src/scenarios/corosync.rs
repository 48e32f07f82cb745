//! The package in place of Corosync, under Debian's Pacemaker.

use anyhow::{Result, ensure};

use crate::cluster::{NODES, TestCluster};
use crate::network::FLOATING_IP;

/// Undoes an earlier group, and enables the units as their packages do.
const FRESH: &str = "systemctl stop corosync
    rm -rf /var/lib/pacemaker/cib/* /etc/corosync/authkey /etc/corosync.conf
    [ -e sample.conf ] || cp /etc/corosync/corosync.conf sample.conf
    sed -i /^START=/d /etc/default/corosync
    SYSTEMCTL_SKIP_SYSV=1 systemctl enable --no-reload corosync pacemaker
    dpkg --install ringbeat_*.deb";
/// pacemakerd kills a subdaemon that takes 30 s to start, as happens when three emulated guests start theirs at once.
const STAGGER: &str = r"mkdir -p /etc/systemd/system/pacemaker.service.d
    printf '[Service]\nTimeoutStartSec=5min\nExecStartPre=/bin/sleep %s\n' $(( (${HOSTNAME#n} - 1) * 30 )) \
        > /etc/systemd/system/pacemaker.service.d/stagger.conf";
/// Prints every running engine. The main process of corosync.service comes first.
const ENGINES: &str = "cat /proc/$(systemctl show --value --property MainPID corosync)/comm
    for pid in $(pgrep -x 'corosync|ringbeatd'); do basename $(readlink /proc/$pid/exe | cut -d' ' -f1); done | grep -v dash";
const PIDS: &str = "systemctl show --value --property MainPID corosync pacemaker";
/// Fails if the last daemon to leave did not wait for Pacemaker.
const LEFT_AFTER_PACEMAKER: &str = r#"journalctl --sync
    journalctl --merge --output cat --identifier pacemakerd --identifier ringbeatd |
        grep -oE 'Starting Pacemaker|Shutdown complete|leaving the cluster' |
        grep -B1 leaving | tail -n 2 | grep 'Shutdown complete'"#;

/// The classic recipe, up to the start of the service.
pub(super) fn prepare(cluster: &mut TestCluster, conf: &str) -> Result<()> {
    cluster.run_all(STAGGER)?;
    cluster.run_all(FRESH)?;
    cluster
        .run(1, "corosync-keygen; for n in n2 n3; do scp -p /etc/corosync/authkey $n:/etc/corosync; done")?;
    cluster.run_all(&format!("cat > /etc/corosync/corosync.conf <<'EOF'\n{conf}EOF"))?;
    cluster.run_all("echo START=yes >> /etc/default/corosync").map(drop)
}

pub(super) fn recipe_3(cluster: &mut TestCluster) -> Result<()> {
    prepare(cluster, include_str!("../../guest/corosync-3.conf"))?;
    // Installing has changed nothing, and a running Corosync is not replaced.
    cluster.run(
        1,
        "systemctl start corosync; pgrep -x corosync
        ringbeat-corosync enable 2>&1 | grep 'systemctl stop corosync'
        [ $(ringbeat-corosync status) = disabled ]; systemctl stop corosync",
    )?;
    cluster.run_all("ringbeat-corosync enable; systemctl start pacemaker")?;
    wait_online(cluster, "ringbeatd")?;
    add_address(cluster)
}

/// As old guides have it: the file is /etc/corosync.conf. The daemon finds the nodes, and starts Pacemaker.
pub(super) fn recipe_1(cluster: &mut TestCluster) -> Result<()> {
    prepare(cluster, include_str!("../../guest/corosync-1.conf"))?;
    cluster.run_all(
        "mv /etc/corosync/corosync.conf /etc/corosync.conf; cp sample.conf /etc/corosync/corosync.conf
        grep 'cluster_name: debian' sample.conf; ringbeat-corosync enable
        service corosync start 2>&1 | grep 'run `ringbeat cluster confirm`'
        systemctl status --full corosync | grep 'Status: .*ringbeat cluster confirm.*(/etc/corosync.conf)'",
    )?;
    cluster.wait_for_pacemaker(|cluster| {
        cluster.run(1, "crm_mon --one-shot | grep -F 'Online: [ n1 n2 n3 ]'")
    })?;
    cluster.wait_for_pacemaker(|cluster| cluster.run(1, "ringbeat cluster confirm --nodes 3"))?;
    wait_online(cluster, "ringbeatd")?;
    cluster.run_all("systemctl status corosync | grep 'Status: .quorate, 3 of 3 votes'")?;
    // The log's advice works without a restart.
    cluster.run(1, "mv /etc/corosync.conf /etc/corosync/; systemctl reload corosync")?;
    add_address(cluster)
}

/// Waits until each node's Pacemaker shows all three online with quorum, and checks the engine below.
pub(super) fn wait_online(cluster: &mut TestCluster, engine: &str) -> Result<()> {
    for node in NODES {
        cluster.wait_for_pacemaker(|cluster| {
            let status = cluster.run(node, "systemctl is-active pacemaker; crm_mon --one-shot")?;
            let is_up = status.contains("Online: [ n1 n2 n3 ]") && status.contains("partition with quorum");
            ensure!(is_up, "n{node} does not show three nodes with quorum:\n{status}");
            Ok(())
        })?;
    }
    let engines = cluster.run_all(ENGINES)?;
    ensure!(engines.iter().all(|names| names.lines().eq([engine; 2])), "not {engine} alone: {engines:?}");
    Ok(())
}

pub(super) fn add_address(cluster: &mut TestCluster) -> Result<()> {
    let nvpair = |name: &str, value: &str| format!(r#"<nvpair id="{name}" name="{name}" value="{value}"/>"#);
    let (ip, timeout) = (nvpair("ip", FLOATING_IP), nvpair("timeout", "120s"));
    let (no_fencing, sticky) = (nvpair("stonith-enabled", "false"), nvpair("resource-stickiness", "100"));
    let xml = format!(
        r#"<configuration>
        <crm_config><cluster_property_set id="options">{no_fencing}</cluster_property_set></crm_config>
        <resources><primitive id="address" class="ocf" provider="heartbeat" type="IPaddr2">
            <instance_attributes id="parameters">{ip}</instance_attributes>
            <meta_attributes id="meta">{sticky}</meta_attributes></primitive></resources>
        <op_defaults><meta_attributes id="operations">{timeout}</meta_attributes></op_defaults></configuration>"#
    );
    cluster.run(1, &format!("cibadmin --modify --allow-create --scope configuration --xml-text '{xml}'"))?;
    holder(cluster).map(drop)
}

/// Waits until exactly one node has Pacemaker's address.
fn holder(cluster: &mut TestCluster) -> Result<usize> {
    cluster.wait_for_pacemaker(|cluster| {
        let found = cluster.run_all(&format!("ip -oneline address show to {FLOATING_IP}"))?;
        let holders = NODES.into_iter().zip(found).filter(|(_, line)| !line.is_empty());
        let holders: Vec<usize> = holders.map(|(node, _)| node).collect();
        ensure!(holders.len() == 1, "the address is on {holders:?}");
        Ok(holders[0])
    })
}

/// Takes the holder out of the cluster and brings it back. Pacemaker must have stopped first, and moved the address.
fn holder_returns(
    cluster: &mut TestCluster,
    out_and_back: impl FnOnce(&mut TestCluster, usize) -> Result<()>,
) -> Result<()> {
    let before = holder(cluster)?;
    out_and_back(cluster, before)?;
    wait_online(cluster, "ringbeatd")?;
    cluster.run(before, LEFT_AFTER_PACEMAKER)?;
    ensure!(holder(cluster)? != before, "the address has stayed on n{before}");
    Ok(())
}

/// The units that require corosync.service follow it, and ringbeatd.service stays idle.
pub(super) fn units(cluster: &mut TestCluster) -> Result<()> {
    const STEPS: &str = r#"
        for verb in start stop restart; do systemctl $verb ringbeatd 2>&1 | grep refuse; done
        ringbeat handover 2>&1 | grep Corosync
        ringbeat-corosync disable 2>&1 | grep 'systemctl stop corosync'
        systemctl start corosync-notifyd
        systemctl stop corosync
        [ "$(systemctl is-active corosync pacemaker corosync-notifyd | sort -u)" = inactive ]
        SYSTEMCTL_SKIP_SYSV=1 systemctl reenable corosync
        systemctl start pacemaker"#;
    holder_returns(cluster, |cluster, node| cluster.run(node, STEPS).map(drop))
}

/// An upgrade of Ringbeat restarts nothing. One of Corosync restarts its unit, and Pacemaker with it.
pub(super) fn upgrade(cluster: &mut TestCluster) -> Result<()> {
    holder_returns(cluster, |cluster, node| {
        let before = cluster.run(node, PIDS)?;
        cluster.run(node, "apt-get install -y ./upgrade.deb 2>&1 | grep 'systemctl restart corosync'")?;
        ensure!(cluster.run(node, PIDS)? == before, "the upgrade has restarted a daemon");
        cluster.run(node, "dpkg-reconfigure corosync").map(drop)
    })
}

pub(super) fn reboot(cluster: &mut TestCluster) -> Result<()> {
    holder_returns(cluster, |cluster, node| {
        cluster.guest(node).power_off_by("systemctl poweroff; sleep infinity")?;
        cluster.power_on()
    })
}

/// Pacemaker that the daemon has started is restarted after a crash, and its resource stays.
pub(super) fn pacemaker_crash(cluster: &mut TestCluster) -> Result<()> {
    let node = holder(cluster)?;
    let before = cluster.run(node, PIDS)?;
    cluster.run(node, "systemctl kill --kill-whom main --signal KILL pacemaker")?;
    wait_online(cluster, "ringbeatd")?;
    let after = cluster.run(node, PIDS)?;
    ensure!(after != before && after.lines().next() == before.lines().next(), "{before:?} became {after:?}");
    ensure!(holder(cluster)? == node, "the address has left n{node}");
    Ok(())
}

/// Corosync runs the same cluster again.
pub(super) fn way_back(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all("systemctl stop corosync; ringbeat-corosync disable")?;
    ensure_undone(cluster)?;
    cluster.run_all("systemctl start pacemaker")?;
    wait_online(cluster, "corosync")?;
    holder(cluster).map(drop)
}

/// Removing the package stops Pacemaker cleanly, and gives the unit back to Corosync.
pub(super) fn remove(cluster: &mut TestCluster) -> Result<()> {
    cluster.run_all("apt-get remove -y ringbeat")?;
    cluster.run_all(LEFT_AFTER_PACEMAKER)?;
    ensure_undone(cluster)
}

fn ensure_undone(cluster: &mut TestCluster) -> Result<()> {
    let left = cluster.run_all(&format!(
        "systemctl show --value --property ExecStart corosync | grep -v /usr/sbin/corosync || true
        pgrep --list-full ringbeatd || true; pgrep --list-full pacemaker || true
        find /sys/fs/bpf -name 'ringbeat*'; find /etc/systemd/system -path '*.d/*ringbeat*'
        ip -oneline address show to {FLOATING_IP}; ip -oneline link | grep xdp || true"
    ))?;
    ensure!(left.iter().all(String::is_empty), "left on the nodes: {left:?}");
    Ok(())
}
