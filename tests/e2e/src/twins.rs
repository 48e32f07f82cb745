//! Somebody starts another machine with the id of the node that serves: the newcomer stands aside, and the node serves on.
//!
//! Deliberately not here: how they know of one another; that is in `hostile`.

use std::{fs, net::Ipv4Addr};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::DaemonState;
use ringbeat_lab::{
    LabSpec, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{ADDRESS, shop},
};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        disturbances::exchanged,
        expect::{all_up, status, wait},
        resources::{LONG, answers, cleared_away, double, stays},
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "services/twin_of_their_node", needs: ALL, timeout: LONG, run: twin_of_their_node }];

fn twin_of_their_node(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { nodes: 3, addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    apply(&lab.node("n1")?, &format!("{}\n[defaults]\nresource_stickiness = 1\n", shop()?))?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    let held = answers(&lab)?.context("somebody answers")?;
    let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
    wait("the client hears it", || Ok(!prober.answers().is_empty()))?;

    let holder = lab.node(&held)?;
    let twin = lab.nodes().find(|node| node.name() != held).context("another node")?;
    let path = twin.etc().join("ringbeat.toml");
    let config = fs::read_to_string(&path)?;
    let start_with = |config: &str| -> Result<()> {
        lab.crash(twin.name())?;
        fs::write(&path, config)?;
        twin.start(&StartOptions::default()).map(drop)
    };
    ctx.step(&format!("{} comes back as {held}", twin.name()));
    let named = config.replacen("[cluster]\n", &format!("[cluster]\nnode = \"{held}\"\n"), 1);
    start_with(&exchanged(&lab, &holder, &twin, named)?)?;
    wait("the newcomer stands aside", || Ok(status(&twin)?.state == DaemonState::Duplicate))?;
    let next = Some(held.clone());
    stays(&lab, &next)?;
    ensure!(status(&holder)?.state == DaemonState::Running, "{held} has yielded to a newcomer");

    ctx.step("each is itself again, and nothing moves");
    start_with(&config)?;
    all_up(&lab)?;
    cleared_away(&lab)?;
    stays(&lab, &next)?;
    let double = double(&prober.answers());
    ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
    drop(prober);
    lab.down()
}
