//! Corosync's own tools, and the libraries behind them.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut,
    library_clients::{CALLS, LineClient, MEMBER},
    pacemaker::run,
};

use super::{GroupMember, cluster, output, shows};
use crate::{Ctx, support::expect::wait};

pub(super) fn tell_the_truth(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, n2, calls) = (lab.node("n1")?, lab.node("n2")?, CALLS.compile(&lab)?);
    run(&n1, &format!("{calls} cmap"))?;
    run(&n1, &format!("{calls} votequorum"))?;
    for policy in ["quorum", "cmap"] {
        let restarted = run(&n1, &format!("{calls} sam-{policy}"))?;
        ensure!(restarted.trim() == "instance 3 has state", "libsam with {policy}: {restarted}");
    }

    ctx.step("a healthy cluster");
    n1.start_program("notifyd", &["corosync-notifyd", "-f", "-o", "-n"])?;
    let notified = |part: &str| {
        let log = || fs::read_to_string(lab.dir().join("log/n1.notifyd.log"));
        wait(part, || Ok(log()?.contains(part))).with_context(|| format!("{:?}", log()))
    };
    notified("is now quorate")?;
    let member = GroupMember::join(&n2, &MEMBER.compile(&lab)?, "test")?;
    let pid = member.id.split('/').nth(1).context("no pid")?;
    shows(&n1, "corosync-cpgtool", &[&format!("Node ID test {pid} 4000000000 (10.77.0.2 10.77.1.2)")])?;
    let votes =
        ["Node ID: 700", "Expected votes: 3", "Total votes: 3", "Quorum: 2", "90 1 n3 700 1 n1 (local) 4000"];
    shows(&n1, "corosync-quorumtool", &votes)?;
    shows(&n1, "corosync-cfgtool -a 90", &["10.77.0.3 10.77.1.3"])?;
    shows(&n1, "corosync-cfgtool -n", &["LINK: 1 udp (10.77.1.1->10.77.1.3) enabled connected mtu: 1500"])?;
    let keys = [
        "totem.cluster_name (str) = lab",
        "runtime.config.totem.token (u32) = 1000",
        "nodeid (u32) = 4000000000",
        "ring1_addr (str) = 10.77.1.2",
        "runtime.members.90.status (str) = joined",
    ];
    shows(&n1, "corosync-cmapctl", &keys)?;
    notified("corosync-cmapct is now connected")?;

    shows(&n1, "corosync-blackbox", &["peer_up(", "quorum_gained("])?;
    shows(&n1, "corosync-cmapctl -m stats", &["node90.link0.latency_min (u32)"])?;
    shows(
        &n1,
        "corosync-cmapctl -m stats -C totem; corosync-cmapctl -m stats",
        &["operational_entered (u64) = 0"],
    )?;

    ctx.step("what cannot take effect is refused");
    shows(&n1, "corosync-cmapctl -s totem.token u32 5", &["CS_ERR_ACCESS"])?;
    shows(&n1, "corosync-quorumtool -e 5", &["CS_ERR_NOT_SUPPORTED"])?;
    run(&n1, "corosync-cfgtool -L")?;

    ctx.step("one link to n3 fails, and recovers");
    lab.cut(&Cut::node("n3").link(1))?;
    let link = "addr = 10.77.1.1 status: nodeid: 90: disconnected nodeid: 700: localhost nodeid: 4000000000: connected";
    shows(&n1, "corosync-cfgtool -s", &["addr = 10.77.0.1 status: nodeid: 90: connected", link])?;
    notified("link 1 to node 90 is now disconnected")?;
    lab.heal(None)?;
    notified("link 1 to node 90 is now operational")?;
    shows(
        &n1,
        "corosync-cmapctl -m stats stats.knet.node90.link1",
        &["down_count (u32) = 1", "connected (u8) = 1"],
    )?;

    ctx.step("two nodes crash");
    drop(member);
    lab.crash("n3")?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 2", "Total votes: 2", "Quorate: Yes"])?;
    shows(&n1, "corosync-cmapctl runtime.members.90.status", &["= left"])?;
    notified("[90] ip:10.77.1.3 left")?;
    lab.crash("n2")?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 1", "Quorate: No", "Activity blocked"])?;
    notified("has lost quorum")?;
    lab.down()
}

pub(super) fn shutdown_and_kill(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let [d2, d3] = [n2.daemon()?.context("no daemon")?, n3.daemon()?.context("no daemon")?];

    ctx.step("a client vetoes a shutdown, but not a forced one");
    let mut veto = LineClient::start(&n3, &CALLS.compile(&lab)?, &["veto"])?;
    veto.expect("tracking")?;
    let refused = output(&n3, "corosync-cfgtool -H")?;
    ensure!(refused.contains("error = 10") && d3.is_alive(), "{refused}");
    veto.expect("asked 0")?;
    run(&n3, "corosync-cfgtool -H --force")?;
    veto.expect("disconnected")?;
    ensure!(d3.wait_dead(Duration::from_secs(15)), "n3 still runs");
    ensure!(n3.log_tail(20)?.contains("leaving the cluster"), "n3 did not shut down cleanly");
    shows(&n1, "corosync-quorumtool", &["Nodes: 2"])?;

    ctx.step("a member is killed from another node");
    ensure!(run(&n1, "corosync-cfgtool -k 90").is_err(), "a node that has left can be killed");
    run(&n1, "corosync-cfgtool -k 4000000000")?;
    ensure!(d2.wait_dead(Duration::from_secs(15)), "n2 still runs");
    let log = n2.log_tail(20)?;
    ensure!(log.contains("killed by a libcfg client on the node with id 700"), "{log}");
    shows(&n1, "corosync-quorumtool", &["Nodes: 1"])?;
    drop(veto);
    lab.down()
}
