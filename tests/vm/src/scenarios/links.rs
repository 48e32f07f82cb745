//! Heartbeats over real drivers and topologies, in a cluster that has one link of each kind.
//!
//! A link can report `up` while its XDP program answers nothing. So a link counts as working only when the number
//! of answered probes rises, from every node to every other.

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use super::{package, tutorial};
use crate::cluster::{NODES, TestCluster};

/// The modes that a link may be in.
pub(super) type LinkModes = &'static [&'static str];
pub(super) const IN_KERNEL: LinkModes = &["native", "generic", "tc"];
pub(super) const TC: LinkModes = &["tc"];
const NATIVE: LinkModes = &["native"];
pub(super) const SOCKET: LinkModes = &["socket"];

/// The networks 10.77.0.0/24 and up that `guest/network` configures.
const LINK_COUNT: usize = 7;
/// More than can be in flight when a link stops working.
const ANSWERS_MIN: u64 = 5;
/// The guest whose network is changed.
const CHANGED: usize = 2;
const CONFIGURE: &str = "bash /usr/local/lib/vm-network";
const REALTIME_KERNEL: &str = "linux-image-6.12-rt-amd64";

/// The fields of `ringbeat link -o json` that are judged.
#[derive(Debug, Deserialize)]
struct LinkReport {
    interface: String,
    datapath: serde_json::Value,
    fallback: Option<String>,
    peers: Vec<PeerReport>,
}

#[derive(Debug, Deserialize)]
struct PeerReport {
    name: String,
    answered: u64,
}

/// Installs the package and sets up the cluster with all links.
pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    package::install(cluster)?;
    let links: String = (0..LINK_COUNT).map(|id| format!(" --link 10.77.{id}.0/24")).collect();
    cluster.run(1, &format!("ringbeat cluster setup links n1 n2 n3{links} --timeout 2s"))?;
    cluster.wait_for_members()
}

/// Each node's report of the link on `interface`, if all are in one of `modes`.
fn reports(cluster: &mut TestCluster, interface: &str, modes: LinkModes) -> Result<Vec<LinkReport>> {
    let report = |(node, json): (&usize, String)| {
        let links: Vec<LinkReport> = serde_json::from_str(&json).context("cannot parse `ringbeat link`")?;
        let link = links.into_iter().find(|link| link.interface == interface);
        let link = link.with_context(|| format!("n{node} has no link on {interface}"))?;
        let (mode, reason) = (
            link.datapath["hook"].as_str().unwrap_or_default(),
            link.fallback.as_deref().unwrap_or("no reason given"),
        );
        ensure!(modes.contains(&mode), "{interface} of n{node} is in mode {mode}, not {modes:?}: {reason}");
        ensure!(link.peers.len() == NODES.len() - 1, "{interface} of n{node} has {} peers", link.peers.len());
        Ok(link)
    };
    NODES.iter().zip(cluster.run_all("ringbeat link -o json")?).map(report).collect()
}

/// Waits until the link is in one of `modes` on all nodes, and each node answers the others' probes.
pub(super) fn wait_until_answered(
    cluster: &mut TestCluster,
    interface: &str,
    modes: LinkModes,
) -> Result<()> {
    let mut before = cluster.wait_until(|cluster| reports(cluster, interface, modes))?;
    cluster.wait_until(|cluster| {
        let now = reports(cluster, interface, modes)?;
        for ((node, now), before) in NODES.iter().zip(now).zip(&mut before) {
            for (peer, earlier) in now.peers.iter().zip(&mut before.peers) {
                // A link that is taken up again may count from zero.
                earlier.answered = earlier.answered.min(peer.answered);
                let risen = peer.answered >= earlier.answered + ANSWERS_MIN;
                ensure!(
                    risen,
                    "{} does not answer n{node} on {interface}: the count is {}",
                    peer.name,
                    peer.answered
                );
            }
        }
        Ok(())
    })
}

/// Changes the network of one guest, and checks that the link works again with the same daemons.
fn survives(cluster: &mut TestCluster, interface: &str, modes: LinkModes, change: &str) -> Result<()> {
    let pids = cluster.daemon_pids()?;
    cluster.run(CHANGED, change)?;
    wait_until_answered(cluster, interface, modes)?;
    ensure!(cluster.daemon_pids()? == pids, "a daemon was restarted");
    Ok(())
}

/// Native XDP from the Linux version on in which the driver gained it.
fn native_since(cluster: &TestCluster, version: [u32; 2], before: LinkModes) -> LinkModes {
    let release = cluster.boot.kernel.release.split('.').map_while(|number| number.parse::<u32>().ok());
    if release.ge(version) { NATIVE } else { before }
}

fn vmxnet3_modes(cluster: &TestCluster) -> LinkModes {
    native_since(cluster, [6, 6], TC)
}

pub(super) fn virtio(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "hb0", native_since(cluster, [6, 3], TC))
}

pub(super) fn e1000(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "e1000", TC)
}

pub(super) fn vmxnet3(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "vmxnet3", vmxnet3_modes(cluster))
}

/// vmxnet3 forgets its XDP program when it is reset, while the kernel still lists the program.
pub(super) fn vmxnet3_down_up(cluster: &mut TestCluster) -> Result<()> {
    let change: &str = "ip link set vmxnet3 down; ip link set vmxnet3 up; cat /sys/class/net/vmxnet3/carrier_down_count >/run/losses";
    survives(cluster, "vmxnet3", IN_KERNEL, change)?;
    cluster
        .run(CHANGED, "diff /run/losses /sys/class/net/vmxnet3/carrier_down_count")
        .map(drop)
        .context("the repair has reset the link")
}

pub(super) fn vmxnet3_mtu(cluster: &mut TestCluster) -> Result<()> {
    survives(cluster, "vmxnet3", IN_KERNEL, "ip link set vmxnet3 mtu 1400")?;
    survives(cluster, "vmxnet3", IN_KERNEL, "ip link set vmxnet3 mtu 1500")
}

/// vmxnet3 drops its carrier when an XDP program is attached or detached.
pub(super) fn vmxnet3_carrier(cluster: &mut TestCluster) -> Result<()> {
    const CHANGES: &str = "cat /sys/class/net/vmxnet3/carrier_changes";
    vmxnet3(cluster)?;
    let before = cluster.run(CHANGED, CHANGES)?;
    cluster.run(CHANGED, "systemctl stop ringbeatd; systemctl start ringbeatd")?;
    vmxnet3(cluster)?;
    let after = cluster.run(CHANGED, CHANGES)?;
    ensure!(before == after, "carrier_changes went from {before} to {after}");
    Ok(())
}

pub(super) fn bond(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "bond0", TC)
}

pub(super) fn bond_failover(cluster: &mut TestCluster) -> Result<()> {
    let change = "active=$(< /sys/class/net/bond0/bonding/active_slave)
        ip link set $active down
        until grep -qvx $active /sys/class/net/bond0/bonding/active_slave; do sleep 1; done
        ip link set $active up";
    survives(cluster, "bond0", TC, change)
}

pub(super) fn vlan(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "vlan7", TC)
}

pub(super) fn vlan_recreated(cluster: &mut TestCluster) -> Result<()> {
    survives(cluster, "vlan7", TC, &format!("ip link delete vlan7; sleep 3; {CONFIGURE} vlan7"))
}

/// virtio-net takes XDP programs for packets of several buffers since Linux 6.3.
pub(super) fn jumbo(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "jumbo", native_since(cluster, [6, 3], TC))
}

pub(super) fn rebind(cluster: &mut TestCluster) -> Result<()> {
    let change = format!(
        "device=$(basename $(readlink /sys/class/net/hb0/device))
        echo $device > /sys/bus/virtio/drivers/virtio_net/unbind
        sleep 3
        echo $device > /sys/bus/virtio/drivers/virtio_net/bind
        {CONFIGURE} names hb0"
    );
    survives(cluster, "hb0", native_since(cluster, [6, 3], TC), &change)
}

/// Only the tunnel falls back to sockets.
pub(super) fn tunnel(cluster: &mut TestCluster) -> Result<()> {
    wait_until_answered(cluster, "tunl0", SOCKET)?;
    reports(cluster, "hb0", IN_KERNEL).map(drop)
}

/// A PREEMPT_RT kernel may refuse `bpf_timer`. The node has to hold the floating IP with or without it.
pub(super) fn realtime_kernel(cluster: &mut TestCluster) -> Result<()> {
    const NODE: usize = 3;
    // Before the reboot, because the PREEMPT_RT kernel is much slower under emulation.
    cluster.run_all(&tutorial::command("systemctl disable")?)?;
    cluster.run_all(&tutorial::command("hostname")?)?;
    cluster.reboot_into(NODE, REALTIME_KERNEL)?;
    cluster.wait_for_members()?;
    let summary = "uname -r; ringbeat link 0 | awk '$1 == \"link\"' | tr -s ' '";
    cluster.run(NODE, summary)?.lines().for_each(|line| println!("      n{NODE}: {line}"));
    cluster.run(1, &tutorial::command("ringbeat resource add ip")?)?;
    cluster.run(1, &tutorial::command("ringbeat resource add nginx")?)?;
    cluster.run(1, &format!("ringbeat resource move web n{NODE} --wait"))?;
    let holder = cluster.wait_until_idle()?;
    ensure!(holder == NODE, "the page comes from n{holder}");
    Ok(())
}
