//! Debian's own agents, unchanged, that are promoted, hear of one another and migrate: on three nodes, by the whole daemon.
//!
//! What was promoted at one moment is read on the sheet on which the agents write down what they do.

use std::{fmt::Write as _, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{LabSpec, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, status, wait},
        resources::{WATCH, promoted, report},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "promotion/another_one_when_it_dies", needs: PACKAGES, timeout: LONG, run: dies },
    Test { name: "promotion/by_scores", needs: PACKAGES, timeout: LONG, run: by_scores },
    Test { name: "promotion/without_quorum", needs: PACKAGES, timeout: LONG, run: without_quorum },
    Test { name: "promotion/migrates", needs: PACKAGES, timeout: LONG, run: migrates },
];

const LONG: Duration = Duration::from_secs(180);

/// The desired state of a database, promoted on one node.
fn database(agent: &str) -> String {
    let mut text = format!(
        "[cluster]\ngrace_period_ms = 0\nstonith_enabled = false\n\
         [[resource]]\nname = \"db\"\nkind = \"ocf\"\nagent = \"{agent}\"\noperations = [\n"
    );
    for (role, interval_ms) in [("promoted", 300), ("unpromoted", 301)] {
        let _ = writeln!(
            text,
            "  {{ action = \"monitor\", role = \"{role}\", interval_ms = {interval_ms}, timeout_ms = 20000 }},"
        );
    }
    text + "]\n[[clone]]\nname = \"dbs\"\nof = \"db\"\npromotable = true\nnotify = true\n"
}

fn dies(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let sheet = Sheet::new(&lab, "db")?;
    let agent = sheet.agent(ctx, "pacemaker/Stateful")?;
    apply(&lab.node("n1")?, &database(&agent.name()))?;
    let held = promoted(&lab, "n1", 3)?;
    sheet.all_heard(0, &["n1", "n2", "n3"], &held)?;
    for _ in 0..2 {
        let held = promoted(&lab, "n1", 3)?;
        let other = lab.nodes().map(|node| node.name().to_owned()).find(|name| *name != held);
        let other = other.context("another node")?;
        let from = sheet.lines()?.len();
        sheet.write(&format!("{held} dies"))?;
        lab.crash(&held)?;
        let next = promoted(&lab, &other, 2)?;
        let left: Vec<&str> = ["n1", "n2", "n3"].into_iter().filter(|node| *node != held).collect();
        sheet.one_promoted()?;
        sheet.all_heard(from, &left, &next)?;
        ctx.step(&format!("{held}, then {next}"));
        lab.boot(&held)?;
        lab.node(&held)?.start(&StartOptions::default())?;
        all_up(&lab)?;
        let last = promoted(&lab, &held, 3);
        sheet.one_promoted()?;
        ensure!(last? == next, "it moved back for nothing");
    }
    ctx.step(&format!("{:#?}", sheet.lines()?));
    sheet.one_promoted()?;
    lab.down()
}

fn by_scores(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let sheet = Sheet::new(&lab, "db")?;
    let agent = sheet.agent(ctx, "pacemaker/Stateful")?;
    let is_promoted = |node: &str| Ok(promoted(&lab, "n1", 3)? == node);
    for (node, score) in [("n1", 10), ("n2", 30), ("n3", 20)] {
        sheet.score(node, score)?;
    }
    apply(&lab.node("n1")?, &database(&agent.name()))?;
    wait("n2 is promoted: it wants it most", || is_promoted("n2"))?;
    sheet.score("n3", 40)?;
    wait("n3 wants it more by now", || is_promoted("n3"))?;
    ctx.step(&format!("{:#?}", sheet.lines()?));
    sheet.one_promoted()?;
    lab.down()
}

/// What becomes of a copy whose node is left alone, by `no_quorum_policy`.
fn without_quorum(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let sheet = Sheet::new(&lab, "db")?;
    let agent = sheet.agent(ctx, "pacemaker/Stateful")?;
    let n1 = lab.node("n1")?;
    for (policy, role) in
        [("demote", Some(Role::Unpromoted)), ("ignore", Some(Role::Promoted)), ("stop", None)]
    {
        let desired = database(&agent.name());
        apply(
            &n1,
            &desired.replacen("[cluster]\n", &format!("[cluster]\nno_quorum_policy = \"{policy}\"\n"), 1),
        )?;
        let held = promoted(&lab, "n1", 3)?;
        let others: Vec<String> =
            lab.nodes().map(|node| node.name().to_owned()).filter(|name| *name != held).collect();
        others.iter().try_for_each(|name| lab.crash(name).map(drop))?;
        let node = lab.node(&held)?;
        let now = || -> Result<Option<Role>> {
            ensure!(report(&node)?.0.standing == FailoverPhase::Idle, "something is left to do");
            let is = |role: &Role| settled(&node, "db", *role).is_ok_and(|nodes| nodes == [held.clone()]);
            Ok([Role::Promoted, Role::Unpromoted].into_iter().find(is))
        };
        let reached = wait(&format!("{policy}: it is {role:?} on {held}"), || {
            Ok(!status(&node)?.quorate && now()? == role)
        });
        thread::sleep(WATCH);
        let is_promoted = matches!(now(), Ok(Some(Role::Promoted)));
        ensure!(!is_promoted || policy == "ignore", Broken(format!("{policy}: promoted without quorum")));
        reached?;
        ensure!(now()? == role, "{policy}: it did not stay {role:?}");
        ctx.step(policy);
        for name in &others {
            lab.boot(name)?;
            lab.node(name)?.start(&StartOptions::default())?;
        }
        all_up(&lab)?;
    }
    lab.down()
}

fn migrates(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let sheet = Sheet::new(&lab, "db")?;
    let agent = sheet.agent(ctx, "pacemaker/Dummy")?;
    let n1 = lab.node("n1")?;
    let desired = |nodes: &str| {
        format!(
            "[cluster]\nstonith_enabled = false\n{nodes}\n[[resource]]\nname = \"guest\"\nkind = \"ocf\"\n\
             agent = \"{}\"\nmeta = {{ allow_migrate = true }}\n",
            agent.name()
        )
    };
    let place = || -> Result<Option<String>> { Ok(settled(&n1, "guest", Role::Started)?.pop()) };
    apply(&n1, &desired(""))?;
    wait("it runs", || Ok(place()?.is_some()))?;
    let from = place()?.context("it runs")?;
    apply(&n1, &desired(&format!("[[node]]\nname = \"{from}\"\nstandby = true\n")))?;
    wait("it has moved", || Ok(place()?.is_some_and(|node| node != from)))?;
    let to = place()?.context("it has moved")?;
    let told = format!("source [{from}] target [{to}]");
    let wanted = [
        format!("{from} begins start"),
        format!("{from} ends start 0"),
        format!("{from} begins migrate_to {told}"),
        format!("{from} ends migrate_to 0"),
        format!("{to} begins migrate_from {told}"),
        format!("{to} ends migrate_from 0"),
        format!("{from} begins stop"),
        format!("{from} ends stop 0"),
    ];
    ensure!(sheet.lines()? == wanted, "{:#?}", sheet.lines()?);
    lab.down()
}
