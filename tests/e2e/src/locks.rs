//! `shutdown_lock`: what ran on a node that was stopped in order waits for it, for as long as is said. Who waits is in the nodes'
//! memory alone.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringbeat_lab::{LabSpec, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Ctx, Test,
    support::{
        expect::{all_up, quiet, wait},
        resources::LONG,
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] =
    &[Test { name: "services/waits_for_its_node", needs: ALL, timeout: LONG, run: waits_for_its_node }];

/// For so long, where it is not for ever. It is counted in whole seconds.
const LIMIT: Duration = Duration::from_secs(4);
const SECOND: Duration = Duration::from_secs(1);

fn waits_for_its_node(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    // A limit of 0 is none.
    let lock = |limit: Duration| {
        let desired = format!(
            "[cluster]\nstonith_enabled = false\nshutdown_lock = true\nshutdown_lock_limit_ms = {}\n\
             [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}\"\n\
             [[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"n3\"\nscore = 100\n",
            limit.as_millis(),
            agent.name()
        );
        apply(&n1, &desired).map(drop)
    };
    let runs_on_n3 = || wait("it runs on n3", || Ok(settled(&n1, "disk", Role::Started)? == ["n3"]));
    let runs_elsewhere = || wait("it runs elsewhere", || Ok(settled(&n1, "disk", Role::Started)?.len() == 1));
    let waits = || -> Result<()> {
        n3.stop(LONG)?;
        quiet();
        let lines = sheet.lines()?;
        ensure!(lines.last().is_some_and(|line| line == "n3 ends stop 0"), "it does not wait: {lines:#?}");
        Ok(())
    };
    let comes_back = || -> Result<()> {
        n3.start(&StartOptions::default())?;
        all_up(&lab)?;
        runs_on_n3()
    };
    lock(Duration::ZERO)?;
    runs_on_n3()?;
    waits()?;
    comes_back()?;
    let lines = sheet.lines()?;
    ensure!(lines.iter().all(|line| line.starts_with("n3 ")), "it was elsewhere meanwhile: {lines:#?}");

    ctx.step("somebody says that it need not wait");
    waits()?;
    let cleaned = n1.output("ringbeat", &["resource", "cleanup", "disk", "--node", "n3"])?;
    ensure!(cleaned.status.success(), "{cleaned:?}");
    runs_elsewhere()?;
    comes_back()?;

    ctx.step("another one takes it after a while");
    lock(LIMIT)?;
    let began = Instant::now();
    n3.stop(LONG)?;
    runs_elsewhere()?;
    ensure!(began.elapsed() >= LIMIT - SECOND, "it waited for {:?} only", began.elapsed());
    comes_back()?;

    ctx.step("both that know of it die");
    lock(Duration::ZERO)?;
    waits()?;
    let both = [&n1, &n2];
    both.iter().try_for_each(|node| node.kill().map(drop))?;
    both.iter().try_for_each(|node| node.start(&StartOptions::default()).map(drop))?;
    runs_elsewhere()?;
    sheet.one_started()?;
    lab.down()
}
