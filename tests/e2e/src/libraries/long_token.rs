//! Corosync's default token says when a node is lost. It must not delay a change of link, a rejoin, or another client's call.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Cut, library_clients::MEMBER, sys::ptrace::HeldThread};

use super::{GroupMember, output, prepare_with, shows};
use crate::Ctx;

/// Half the timeout, which leaves room for a loaded machine.
const LIMIT: Duration = Duration::from_millis(1800);

pub(super) fn delays_nothing_else(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare_with(ctx, 3, &[("rrp_mode", "passive"), ("consensus", "5000")], "")?;
    let n1 = lab.node("n1")?;
    lab.start_all()?;
    lab.nodes().try_for_each(|node| shows(&node, "corosync-quorumtool", &["Nodes: 3"]))?;
    let keys = [
        "rrp_mode (str) = passive",
        "totem.consensus (u32) = 5000",
        "1.mcastport (u16) = 5406",
        "to_syslog (str) = no",
    ];
    shows(&n1, "corosync-cmapctl", &keys)?;
    let mut members = GroupMember::join_all(&lab, &MEMBER.compile(&lab)?)?;
    let judge = |what: &str, time: Duration| {
        ctx.step(&format!("{what}: {} ms", time.as_millis()));
        ensure!(time < LIMIT, "{what} took {time:?}");
        Ok(())
    };
    // The longest time until a message of each member has reached the others.
    let mut size: usize = 100;
    let mut exchange = |members: &mut [GroupMember; 3]| -> Result<Duration> {
        let mut longest = Duration::ZERO;
        for sender in 0..members.len() {
            let start = Instant::now();
            size += 1;
            members[sender].client.send(&format!("send 1 {size}"))?;
            members.iter_mut().try_for_each(|it| it.client.expect(&format!("size={size}")).map(drop))?;
            longest = longest.max(start.elapsed());
        }
        Ok(longest)
    };

    let held = HeldThread::new(n1.daemon()?.context("no daemon")?.pid.to_string().parse()?)?;
    let start = Instant::now();
    output(
        &n1,
        "corosync-cmapctl -m stats >/dev/null 2>&1 & corosync-cfgtool -n >/dev/null 2>&1 & sleep 0.2",
    )?;
    exchange(&mut members)?;
    drop(held);
    judge("messages while other clients wait for the main loop", start.elapsed())?;

    for link in [0, 1] {
        lab.cut(&Cut::node("n2").link(link))?;
        judge(&format!("messages after the failure of link {link}"), exchange(&mut members)?)?;
        lab.heal(None)?;
    }

    lab.cut(&Cut::node("n3"))?;
    members.iter_mut().try_for_each(|member| member.client.expect(":nodedown").map(drop))?;
    shows(&lab.node("n3")?, "corosync-quorumtool", &["Nodes: 1"])?;
    lab.heal(None)?;
    let start = Instant::now();
    members[0].client.expect("quorum yes members=90,")?;
    judge("the rejoin", start.elapsed())?;
    drop(members);
    lab.down()
}
