//! A cluster with one service on n1, for the tests of commands that report.

use anyhow::{Context as _, Result};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply};

use super::{
    expect::{all_up, wait},
    resources::{report, runs_on},
};
use crate::Ctx;

/// A service that prefers n1.
pub(crate) const WEB: &str = "[cluster]\nstonith_enabled = false\n\
    [[resource]]\nname = \"web\"\nkind = \"service\"\nparameters = { command = [\"/bin/sleep\", \"infinity\"] }\n\
    [[location]]\nname = \"home\"\nresource = \"web\"\nnode = \"n1\"\nscore = 100\n";

/// A cluster with this configuration, once `web` runs on n1.
pub(crate) fn web_on_n1(ctx: &Ctx, configuration: &str) -> Result<Lab> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    apply(&lab.node("n2")?, configuration)?;
    web_runs(&lab, |node| node == "n1")?;
    Ok(lab)
}

pub(crate) fn web_runs(lab: &Lab, is_wanted: impl Fn(&str) -> bool) -> Result<String> {
    let n2 = lab.node("n2")?;
    // An instance on a lost node is still listed.
    let found = || runs_on(&n2, "web").map(|nodes| nodes.into_iter().find(|node| is_wanted(node)));
    wait("web runs where it should", || {
        Ok(report(&n2)?.0.standing == FailoverPhase::Idle && found()?.is_some())
    })?;
    found()?.context("web runs nowhere")
}
