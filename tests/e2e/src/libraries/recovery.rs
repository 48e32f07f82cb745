//! The calls by which pcs and Proxmox say that the absent nodes are off.

use anyhow::{Result, ensure};
use ringbeat_control::PeerStanding;
use ringbeat_lab::{StartOptions, pacemaker::run};

use super::{cluster, is_refused, output, prepare, shows};
use crate::{
    Ctx,
    support::expect::{client, wait},
};

const CANCEL_WAIT: &str = "corosync-cmapctl -s quorum.cancel_wait_for_all u8 1";
const WAITING: &str = "corosync-cmapctl runtime.votequorum.wait_for_all_status";
const SETTLED: &str = "ringbeat -o json config show";

pub(super) fn unblock(ctx: &mut Ctx) -> Result<()> {
    for (nodes, option) in [(2, "two_node: 1"), (3, "wait_for_all: 1")] {
        ctx.step(&format!("{option}: all nodes lose power, and all but one return"));
        let lab = prepare(ctx, nodes, option)?;
        let n1 = lab.node("n1")?;
        lab.start_all()?;
        lab.nodes().try_for_each(|node| shows(&node, SETTLED, &["\"settled\""]))?;
        lab.nodes().try_for_each(|node| lab.crash(node.name()).map(drop))?;
        let returning = || lab.nodes().take(usize::from(nodes - 1));
        returning().try_for_each(|node| node.start(&StartOptions::default()).map(drop))?;
        shows(&n1, "corosync-quorumtool", &[&format!("Total votes: {}", nodes - 1), "Quorate: No"])?;
        shows(&n1, WAITING, &["= 1"])?;
        run(&n1, CANCEL_WAIT)?;
        returning().try_for_each(|node| shows(&node, "corosync-quorumtool", &["Quorate: Yes"]))?;
        shows(&n1, WAITING, &["= 0"])?;
        lab.down()?;
    }
    Ok(())
}

pub(super) fn expected_votes(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    shows(&n1, SETTLED, &["\"settled\""])?;
    run(&n1, "corosync-quorumtool -e 3")?;
    lab.crash("n3")?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 2"])?;
    is_refused(&n1, "corosync-quorumtool -e 2", "the members are a majority")?;

    ctx.step("`pcs cluster kill` leaves the machine on");
    run(&n2, "killall -9 corosync")?;
    shows(&n1, "corosync-quorumtool", &["Nodes: 1", "Quorate: No"])?;
    is_refused(&n1, "corosync-quorumtool -e 1", "n2 is not off")?;

    ctx.step("it is off");
    lab.crash("n2")?;
    wait("n2 is silent", || {
        Ok(client(&n1)?.peers()?.iter().any(|it| it.name == "n2" && it.state == PeerStanding::Down))
    })?;
    // There is no wait to cancel.
    run(&n1, CANCEL_WAIT)?;
    shows(&n1, "corosync-quorumtool", &["Quorate: No"])?;
    shows(&n1, "corosync-quorumtool -e 1 && echo lowered", &["lowered"])?;
    let quorum = output(&n1, "corosync-quorumtool")?;
    ensure!(quorum.contains("expected: 1 Total votes: 1 Quorum: 1 Flags: Quorate"), "{quorum}");
    n2.start(&StartOptions::default())?;
    n3.start(&StartOptions::default())?;
    shows(&n1, "corosync-quorumtool", &["expected: 3 Total votes: 3 Quorum: 2"])?;
    lab.down()
}
