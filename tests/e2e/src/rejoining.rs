//! A daemon that starts costs the other nodes neither their lease nor their place in the view.

use std::{thread::sleep, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, StartOptions};

use crate::{
    ALL, Ctx, Test,
    support::{
        expect::{PATIENCE, client, quiet, status},
        floating_ip::{LONG, holder, patient},
        node_config::{AWAY_MS, all_quorate, configure, restart},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "rejoining/at_once", needs: ALL, timeout: LONG, run: |ctx| at_once(ctx, 3) },
    Test { name: "rejoining/at_once_in_a_pair", needs: ALL, timeout: LONG, run: |ctx| at_once(ctx, 2) },
    Test { name: "rejoining/during_a_restart", needs: ALL, timeout: LONG, run: during_a_restart },
];

/// A promise at a timeout of 1 s has ended by then.
const PROMISE: Duration = Duration::from_millis(1400);

/// The daemon of a standby is killed, and is back within a heartbeat interval.
fn at_once(ctx: &Ctx, nodes: u8) -> Result<()> {
    let lab = Lab::up(LabSpec { nodes, ..ctx.spec() })?;
    for node in lab.nodes() {
        configure(&node, |text| text.replace("profile = \"lan\"", "interval_us = 50000\ncount = 20"))?;
    }
    lab.start_all()?;
    all_quorate(&lab)?;
    let serving = lab.node(&holder(&lab)?)?;
    let standby = lab.nodes().find(|node| node.name() != serving.name()).context("no standby")?;
    quiet();
    for _ in 0..2 {
        restart(&standby)?;
        all_quorate(&lab)?;
        sleep(PROMISE);
    }
    let lease = status(&serving)?.lease;
    ensure!(lease.valid && lease.lapses == 0, "the holder has lost its lease: {lease:?}");
    lab.down()
}

/// n2 starts while n3 has no daemon that could meet it.
fn during_a_restart(ctx: &mut Ctx) -> Result<()> {
    let mut spec = LabSpec { profile: "wan".to_owned(), ..ctx.spec() };
    patient(&mut spec);
    let lab = ctx.running(spec)?;
    all_quorate(&lab)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    client(&n3)?.handover(AWAY_MS)?;
    n3.stop(PATIENCE)?;
    restart(&lab.node("n2")?)?;
    sleep(PROMISE);
    let members = status(&n1)?.view.context("no view")?.members;
    ensure!(members.iter().any(|name| name == "n3"), "n3 is left out of {members:?}");
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    all_quorate(&lab)?;
    let said = status(&n3)?;
    ensure!(said.adopted.is_some() && said.lease.lapses == 0, "{said:?}");
    lab.down()
}
