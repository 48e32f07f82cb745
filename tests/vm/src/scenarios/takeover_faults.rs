//! The holder loses power, with the command, in the middle of a takeover or its way back.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::cluster::{NODES, TestCluster};
use crate::network::FLOATING_IP;

const PAIR: [usize; 2] = [1, 2];
/// Holds up the systemctl command that is in /run/trap.
const SYSTEMCTL: &str = r#"#!/bin/sh
if [ "$*" = "$(cat /run/trap 2>/dev/null)" ]; then touch /run/trapped; sleep infinity; fi
exec /usr/bin/systemctl "$@"
"#;
/// A node with an SBD disk has started sbd before the daemon.
const SBD_FIRST: &str = "! grep -qs ^SBD_DEVICE=/ /etc/default/sbd ||
    journalctl -b _PID=1 | grep -m 1 -E 'Started ringbeat(d|-sbd)' | grep ringbeat-sbd";

pub(super) fn keepalived_takeover(cluster: &mut TestCluster) -> Result<()> {
    survives(cluster, &PAIR, "", "stop keepalived")
}

pub(super) fn keepalived_way_back(cluster: &mut TestCluster) -> Result<()> {
    survives(cluster, &PAIR, "--undo", "start keepalived")
}

pub(super) fn pacemaker_takeover(cluster: &mut TestCluster) -> Result<()> {
    // A trial sees Pacemaker's last move late under emulation, and --force would accept the outdated placement.
    cluster.wait_for_command(1, "ringbeat cluster trial")?;
    // The guests have one SBD disk.
    survives(cluster, &NODES, "--force", "stop corosync")
}

pub(super) fn pacemaker_way_back(cluster: &mut TestCluster) -> Result<()> {
    survives(cluster, &NODES, "--undo", "start pacemaker")
}

/// Service returns while the holder is off. Once it is back, the same command succeeds, and the cluster fails over again.
fn survives(cluster: &mut TestCluster, nodes: &[usize], flags: &str, last_step: &str) -> Result<()> {
    let command = format!("ringbeat cluster takeover --yes {flags}");
    cluster.wait_for_command(1, &format!("{command} --check"))?;
    let holder: usize = sole_holder(cluster, nodes)?;
    cluster.run(holder, &format!("cat > /usr/local/bin/systemctl <<'EOF'\n{SYSTEMCTL}EOF\nchmod +x /usr/local/bin/systemctl; echo {last_step} > /run/trap; sync"))?;
    cluster.run(holder, &format!("systemd-run --collect {command}"))?;
    cluster.wait_for_command(holder, "[ -e /run/trapped ]")?;
    fail_over(cluster, nodes, holder)?;
    cluster.wait_for_command(holder, SBD_FIRST)?;
    for node in nodes {
        cluster.wait_for_command(*node, "grep ^ended /var/lib/ringbeat/former-*.stage")?;
    }
    cluster.wait_for_command(1, &format!("{command} --check"))?;
    cluster.run(1, &command)?;
    let holder: usize = sole_holder(cluster, nodes)?;
    fail_over(cluster, nodes, holder)
}

fn fail_over(cluster: &mut TestCluster, nodes: &[usize], holder: usize) -> Result<()> {
    cluster.guest(holder).cut_power();
    let began = Instant::now();
    let survivors: Vec<usize> = nodes.iter().copied().filter(|node| *node != holder).collect();
    let next: usize = sole_holder(cluster, &survivors)?;
    println!("      n{next} serves {} s after n{holder} has lost power", began.elapsed().as_secs());
    cluster.power_on()
}

/// Waits until the client gets its page, and returns the one node that has the address.
fn sole_holder(cluster: &mut TestCluster, nodes: &[usize]) -> Result<usize> {
    cluster.wait_for_pacemaker(|cluster| cluster.holder())?;
    let mut holders: Vec<usize> = Vec::new();
    for node in nodes {
        if !cluster.run(*node, &format!("ip -oneline address show to {FLOATING_IP}"))?.is_empty() {
            holders.push(*node);
        }
    }
    ensure!(holders.len() < 2, "the address is on {holders:?}");
    holders.pop().context("no node has the address")
}
