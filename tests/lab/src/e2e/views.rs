//! Views across configurations: nodes that run with other addresses never serve beside one another.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{
    ALL, Broken, Ctx, TIMEOUT, Test,
    expect::{Ear, all_up, quiet, status, wait},
};
use crate::{Lab, Node, ProcessState, StartOptions};

pub(super) const TESTS: &[Test] =
    &[Test { name: "views/other_content", needs: ALL, timeout: TIMEOUT, run: other_content }];

/// Writes another configuration for a node; it takes effect at its next start.
pub(super) fn configure(node: &Node<'_>, change: impl Fn(&str) -> String) -> Result<()> {
    let path = node.etc().join("ringbeat.toml");
    let old = fs::read_to_string(&path)?;
    let new = change(&old);
    ensure!(old != new, "the configuration is as it was");
    Ok(fs::write(&path, new)?)
}

/// Kills the daemon and starts it again, as it is configured now.
pub(super) fn restart(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    node.start(&StartOptions::default())?;
    node.wait_ready(Duration::from_secs(10))
}

/// Waits until all nodes are in one view that is quorate.
pub(super) fn all_quorate(lab: &Lab) -> Result<()> {
    wait("all are quorate", || {
        let all = lab.nodes().map(|node| status(&node)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().all(|status| status.quorate && status.view == all[0].view))
    })
}

/// Under one version two nodes have other lists of addresses: that is told, and they share no view.
fn other_content(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    all_quorate(&lab)?;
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
    quiet();
    ensure!(!status(&n1)?.quorate, Broken(format!("{:?}", status(&n1)?)));
    for name in ["n2", "n3"] {
        let said = status(&lab.node(name)?)?;
        ensure!(said.quorate && said.view.is_some_and(|view| view.members.len() == 2), "{name}");
    }
    lab.down()
}
