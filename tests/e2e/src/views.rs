//! Views across configurations: nodes that run with other addresses never serve beside one another.

use anyhow::{Context as _, Result, ensure};

use crate::{
    ALL, Broken, Ctx, TIMEOUT, Test,
    support::{
        expect::{Ear, PATIENCE, all_up, quiet, status},
        node_config::{all_quorate, configure, is_done, restart},
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "views/other_content", needs: ALL, timeout: TIMEOUT, run: other_content }];

/// Under one version two nodes have other lists of addresses: that is told, and all go on by the list in force.
fn other_content(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    is_done(&lab, &["n1", "n2", "n3"], 3)?;
    let n1 = lab.node("n1")?;
    let mut ear = Ear::on(&lab.node("n2")?)?;
    configure(&n1, |text| {
        let first = "[[address]]\naddress = \"10.78.0.101/24\"\ninterface = \"svc0\"\n\n[[address]]";
        text.replacen("[[address]]", first, 1)
    })?;
    restart(&n1)?;
    let told = ear.hears("config_differs n1")?;
    let text = told.text.context("no text")?;
    ensure!(text.contains("version 1") && text.contains("differ"), "{text}");
    all_up(&lab)?;
    all_quorate(&lab)?;
    ensure!(status(&n1)?.addresses.len() == 1, Broken(format!("{:?}", status(&n1)?)));
    ctx.step("a node that does not know that list shares no view with the others");
    n1.stop(PATIENCE)?;
    std::fs::write(n1.var().join("electorate"), "confirmed 1:1 2:1 3:1\n")?;
    n1.start(&ringbeat_lab::StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    all_up(&lab)?;
    quiet();
    ensure!(!status(&n1)?.quorate, Broken(format!("{:?}", status(&n1)?)));
    for name in ["n2", "n3"] {
        let said = status(&lab.node(name)?)?;
        ensure!(said.quorate && said.view.is_some_and(|view| view.members.len() == 2), "{name}");
    }
    lab.down()
}
