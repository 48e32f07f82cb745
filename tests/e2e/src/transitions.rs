//! The coordinator dies in each phase of a transition: the next one goes on from what is true. What is under way is waited for and
//! not begun again, and nothing that was wanted is forgotten.
//!
//! Agents wait until the test lets them go on, so that each phase is hit for certain.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{Client, FailoverPhase, FencingOutcome};
use ringbeat_lab::{Lab, LabSpec, Node, ProcessState, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;
use rustix::process::Signal;

use crate::{
    ALL, Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, wait},
        fence_device::Fence,
        resources::{Agent, LONG, is_at_rest, report},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "transitions/coordinator_killed", needs: ALL, timeout: LONG, run: coordinator_killed },
    Test {
        name: "transitions/killed_amid_a_promotion",
        needs: ALL,
        timeout: LONG,
        run: killed_amid_a_promotion,
    },
    Test {
        name: "transitions/killed_amid_a_demotion",
        needs: ALL,
        timeout: LONG,
        run: |ctx| killed_amid_a_demotion(ctx, "demote", &["n2 begins demote"]),
    },
    Test {
        name: "transitions/killed_while_copies_are_told",
        needs: ALL,
        timeout: LONG,
        run: |ctx| {
            let told = ["n1 waits notify", "n2 waits notify", "n3 waits notify"];
            killed_amid_a_demotion(ctx, "notify", &told)
        },
    },
    Test {
        name: "transitions/killed_amid_migrate_to",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| amid_a_migration(ctx, "n3", "migrate_to", coordinator_dies),
    },
    Test {
        name: "transitions/killed_amid_migrate_from",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| amid_a_migration(ctx, "n2", "migrate_from", coordinator_dies),
    },
    Test {
        name: "transitions/applied_amid_a_migration",
        needs: PACKAGES,
        timeout: LONG,
        run: |ctx| amid_a_migration(ctx, "n3", "migrate_to", text_is_replaced),
    },
    Test {
        name: "transitions/killed_amid_a_reload",
        needs: PACKAGES,
        timeout: LONG,
        run: killed_amid_a_reload,
    },
    Test {
        name: "transitions/promoted_between_views",
        needs: ALL,
        timeout: LONG,
        run: promoted_between_views,
    },
    Test { name: "transitions/killed_amid_a_fencing", needs: ALL, timeout: LONG, run: killed_amid_a_fencing },
    Test {
        name: "transitions/killed_before_a_release",
        needs: ALL,
        timeout: LONG,
        run: killed_before_a_release,
    },
    Test {
        name: "transitions/frozen_with_queued_starts",
        needs: ALL,
        timeout: LONG,
        run: frozen_with_queued_starts,
    },
];

/// This node coordinates, and has planned: what is under way is known to it.
fn takes_over(lab: &Lab, node: &str) -> Result<()> {
    wait(&format!("{node} coordinates, and has something to do"), || {
        let (report, _) = report(&lab.node(node)?)?;
        Ok(report.coordinator.as_deref() == Some(node) && report.standing == FailoverPhase::Working)
    })
}

/// The coordinator dies while this lasts. The next one knows of it, and then it may go on.
fn loses_coordinator(lab: &Lab, sheet: &Sheet, action: &str) -> Result<()> {
    coordinator_dies(lab)?;
    sheet.let_go(action)
}

fn coordinator_dies(lab: &Lab) -> Result<()> {
    lab.node("n1")?.kill()?;
    takes_over(lab, "n2")
}

/// The same desired state with a comment more, as `config apply` brings it: the view ends.
fn text_is_replaced(lab: &Lab) -> Result<()> {
    let socket = lab.node("n1")?.socket()?;
    let mut client = Client::connect(&socket)?;
    let (state, before) = (client.state(None)?, client.status()?.ring.epoch);
    let text = format!("{}# again\n", state.value.unwrap_or_default());
    client.replace(state.version.as_deref(), "test", "", &text)?;
    wait("there is another view", || Ok(Client::connect(&socket)?.status()?.ring.epoch > before))?;
    takes_over(lab, "n1")
}

/// A disk that wants to be there.
fn disk(agent: &str, node: &str) -> String {
    format!(
        "[cluster]\ngrace_period_ms = 0\nstonith_enabled = false\n[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{agent}\"\n\
         [[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"{node}\"\nscore = 100\n"
    )
}

/// The same with more said of it.
fn disk_with(more: &str, agent: &str, node: &str) -> String {
    disk(agent, node).replacen("kind = \"ocf\"\n", &format!("kind = \"ocf\"\n{more}\n"), 1)
}

/// One phase: what lasts, where the disk is to go, the sign that the phase is reached, and all that the agents are to do.
type Phase = (&'static str, &'static str, &'static str, &'static [&'static str]);

const PHASES: [Phase; 3] = [
    ("monitor", "n3", "n3 waits monitor", &["n3 begins start", "n3 ends start 0"]),
    (
        "stop",
        "n1",
        "n3 begins stop",
        &["n3 begins stop", "n3 ends stop 0", "n1 begins start", "n1 ends start 0"],
    ),
    (
        "start",
        "n3",
        "n3 begins start",
        &["n1 begins stop", "n1 ends stop 0", "n3 begins start", "n3 ends start 0"],
    ),
];

fn coordinator_killed(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n3 = lab.node("n3")?;
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    // Whoever comes back does not know yet what is wanted, so the other one goes on coordinating.
    for ((action, node, reached, wanted), (leads, next)) in
        PHASES.into_iter().zip([("n1", "n2"), ("n2", "n1"), ("n1", "n2")])
    {
        ctx.step(action);
        let from = sheet.lines()?.len();
        sheet.hold(action)?;
        apply(&n3, &disk(&agent.name(), node))?;
        sheet.wait(from, reached)?;
        let said = report(&n3)?.0.coordinator;
        ensure!(said.as_deref() == Some(leads), "{said:?} coordinates, and not {leads}");
        lab.node(leads)?.kill()?;
        takes_over(&lab, next)?;
        sheet.let_go(action)?;
        wait(&format!("it runs on {node}"), || Ok(settled(&n3, "disk", Role::Started)? == [node]))?;
        sheet.one_started()?;
        let (waits, lines): (Vec<String>, Vec<String>) =
            sheet.since(from)?.into_iter().partition(|line| line.contains(" waits "));
        let asked: BTreeSet<&String> = waits.iter().collect();
        ensure!(asked.len() == waits.len(), "looked for twice: {waits:#?}");
        ensure!(lines == wanted, "{action}: {lines:#?}");
        lab.node(leads)?.start(&StartOptions::default())?;
        all_up(&lab)?;
        wait("all are there, and nothing is left to do", || is_at_rest(&n3))?;
        sheet.one_started()?;
        ensure!(sheet.since(from)?.len() == waits.len() + lines.len(), "it moved: {:#?}", sheet.since(from)?);
    }
    lab.down()
}

/// A copy of a database on each node.
fn databases(agent: &Agent) -> String {
    format!(
        "[cluster]\ngrace_period_ms = 0\nstonith_enabled = false\n\
         [[resource]]\nname = \"db\"\nkind = \"ocf\"\nagent = \"{}\"\n\
         [[clone]]\nname = \"dbs\"\nof = \"db\"\npromotable = true\nnotify = true\n",
        agent.name()
    )
}

/// A lab in which n2 is being promoted, and lasts at it.
fn promoting(ctx: &Ctx) -> Result<(Lab, Sheet, Agent)> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let sheet = Sheet::new(&lab, "db")?;
    let agent = sheet.plain_agent(ctx)?;
    for (node, score) in [("n1", 5), ("n2", 10), ("n3", 5)] {
        sheet.score(node, score)?;
    }
    sheet.hold("promote")?;
    apply(&lab.node("n3")?, &databases(&agent))?;
    sheet.wait(0, "n2 begins promote")?;
    Ok((lab, sheet, agent))
}

/// Both that are left know who was promoted, and have been told once.
fn all_know(lab: &Lab, sheet: &Sheet) -> Result<()> {
    let n3 = lab.node("n3")?;
    wait("n2 is promoted", || Ok(settled(&n3, "db", Role::Promoted)? == ["n2"]))?;
    sheet.one_promoted()?;
    let lines = sheet.lines()?;
    for node in ["n2", "n3"] {
        let told = format!("{node} post-promote start [] stop [] promote [n2] demote [] ");
        let count = lines.iter().filter(|line| line.starts_with(&told)).count();
        ensure!(count == 1, "{node} was told {count} times that n2 is promoted: {lines:#?}");
    }
    Ok(())
}

fn killed_amid_a_promotion(ctx: &mut Ctx) -> Result<()> {
    let (lab, sheet, _agent) = promoting(ctx)?;
    loses_coordinator(&lab, &sheet, "promote")?;
    all_know(&lab, &sheet)?;
    lab.down()
}

/// Who was promoted has to leave its node, and this lasts. It is demoted once, when all that are left have been told, and nobody else
/// is promoted before.
fn killed_amid_a_demotion(ctx: &Ctx, action: &str, reached: &[&str]) -> Result<()> {
    let (lab, sheet, agent) = promoting(ctx)?;
    let n3 = lab.node("n3")?;
    sheet.let_go("promote")?;
    wait("n2 is promoted", || Ok(settled(&n3, "db", Role::Promoted)? == ["n2"]))?;
    let from = sheet.lines()?.len();
    sheet.hold(action)?;
    apply(&n3, &format!("{}[[node]]\nname = \"n2\"\nstandby = true\n", databases(&agent)))?;
    reached.iter().try_for_each(|line| sheet.wait(from, line))?;
    loses_coordinator(&lab, &sheet, action)?;
    wait("n3 is promoted", || Ok(settled(&n3, "db", Role::Promoted)? == ["n3"]))?;
    sheet.one_promoted()?;
    let mut lines = sheet.since(from)?;
    let first = |start: &str| lines.iter().position(|line| line.starts_with(start));
    let told = ["n2 pre-demote ", "n3 pre-demote "].map(first);
    let is_early = |at: &Option<usize>| at.is_some() && *at < first("n2 begins demote");
    ensure!(told.iter().all(is_early), "not all were told before: {lines:#?}");
    lines.retain(|line| line.contains(" begins ") || line.contains(" ends "));
    lines.sort_unstable();
    let wanted = [
        "n2 begins demote",
        "n2 begins stop",
        "n2 ends demote 0",
        "n2 ends stop 0",
        "n3 begins promote",
        "n3 ends promote 0",
    ];
    ensure!(lines == wanted, "{:#?}", sheet.since(from)?);
    lab.down()
}

/// A disk is on its way from n3 to n2, alive, and this lasts at one of them. It arrives alive, whatever happens meanwhile.
fn amid_a_migration(ctx: &Ctx, node: &str, action: &str, happen: fn(&Lab) -> Result<()>) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n2 = lab.node("n2")?;
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.agent(ctx, "pacemaker/Dummy")?;
    let more = "meta = { allow_migrate = true }\nparameters = { state = \"/run/disk\" }";
    apply(&n2, &disk_with(more, &agent.name(), "n3"))?;
    wait("it runs on n3", || Ok(settled(&n2, "disk", Role::Started)? == ["n3"]))?;
    let from = sheet.lines()?.len();
    sheet.hold(action)?;
    apply(&n2, &disk_with(more, &agent.name(), "n2"))?;
    sheet.wait(from, &format!("{node} begins {action} source [n3] target [n2]"))?;
    happen(&lab)?;
    sheet.let_go(action)?;
    wait("it runs on n2", || Ok(settled(&n2, "disk", Role::Started)? == ["n2"]))?;
    let lines = sheet.since(from)?;
    ctx.step(&format!("{lines:#?}"));
    let begun: Vec<&String> = lines.iter().filter(|line| line.contains(" begins ")).collect();
    let wanted = [
        "n3 begins migrate_to source [n3] target [n2]",
        "n2 begins migrate_from source [n3] target [n2]",
        "n3 begins stop",
    ];
    sheet.one_started()?;
    // What the agent itself goes by.
    let is_there = |node: &Node<'_>| node.root().is_ok_and(|root| root.join("run/disk").exists());
    let found: Vec<String> = lab.nodes().filter(is_there).map(|node| node.name().to_owned()).collect();
    ensure!(found == ["n2"], Broken(format!("it runs on {found:?}: {lines:#?}")));
    ensure!(begun == wanted, "it has not moved alive: {lines:#?}");
    lab.down()
}

/// An agent is taking over another parameter, and nobody has it do so again.
fn killed_amid_a_reload(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let n2 = lab.node("n2")?;
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.agent(ctx, "pacemaker/Dummy")?;
    let desired =
        |fake: &str| disk_with(&format!("parameters = {{ fake = \"{fake}\" }}"), &agent.name(), "n3");
    apply(&n2, &desired("one"))?;
    wait("it runs on n3", || Ok(settled(&n2, "disk", Role::Started)? == ["n3"]))?;
    let from = sheet.lines()?.len();
    sheet.hold("reload-agent")?;
    // The command has the agent say first what it can take over.
    fs::write(n2.etc().join("state.toml"), desired("two"))?;
    let changed = n2.output("ringbeat", &["config", "apply", "/etc/ringbeat/state.toml"])?;
    ensure!(changed.status.success(), "{changed:?}");
    sheet.wait(from, "n3 begins reload-agent")?;
    loses_coordinator(&lab, &sheet, "reload-agent")?;
    wait("nothing is left to do", || Ok(settled(&n2, "disk", Role::Started)? == ["n3"]))?;
    let lines = sheet.since(from)?;
    ensure!(lines == ["n3 begins reload-agent", "n3 ends reload-agent 0"], "{lines:#?}");
    lab.down()
}

/// The coordinator stands still while the promotion ends, so nobody hears of that before there is a view without it.
fn promoted_between_views(ctx: &mut Ctx) -> Result<()> {
    let (lab, sheet, _agent) = promoting(ctx)?;
    let n1 = lab.node("n1")?;
    n1.pause()?;
    sheet.let_go("promote")?;
    sheet.wait(0, "n2 ends promote 0")?;
    all_know(&lab, &sheet)?;
    ctx.step("it wakes up, and coordinates by what is true now");
    let from = sheet.lines()?.len();
    n1.resume()?;
    all_up(&lab)?;
    wait("all are there", || Ok(settled(&n1, "db", Role::Unpromoted)?.len() == 3))?;
    let lines = sheet.since(from)?;
    sheet.one_promoted()?;
    ensure!(!lines.iter().any(|line| line.contains(" begins ")), "something was begun: {lines:#?}");
    lab.down()
}

/// Five nodes: one is gone, and the one that has it fenced dies over it.
fn killed_amid_a_fencing(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { nodes: 5, addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let (fence, sheet) = (Fence::new(&lab)?, Sheet::new(&lab, "disk")?);
    let agent = sheet.plain_agent(ctx)?;
    let desired = disk(&agent.name(), "n5").replace("stonith_enabled = false", "");
    let device = fence.agent();
    apply(&n1, &format!("{desired}[[fence_device]]\nname = \"power\"\nagent = {device:?}\n"))?;
    wait("it runs on n5", || Ok(settled(&n1, "disk", Role::Started)? == ["n5"]))?;
    fence.hold("n5")?;
    lab.crash("n5")?;
    let requested = wait("n5 is to be fenced", || Ok(fence.wants("n5")));
    sheet.one_started()?;
    requested?;
    for node in [&n1, &n2] {
        wait("all tell that n1 is at it", || {
            let mut told = report(node)?.0.fencings.into_iter();
            Ok(told.any(|it| it.node == "n5" && it.by == "n1" && it.outcome == FencingOutcome::Pending))
        })?;
    }
    ensure!(Client::connect(&n2.socket()?)?.turn_on("n5", "too early").is_err(), "it is turned on meanwhile");
    fence.hold("n5")?;
    n1.kill()?;
    let requested = wait("another one has it fenced", || Ok(fence.wants("n5")));
    ensure!(
        sheet.lines()? == ["n5 begins start", "n5 ends start 0"],
        Broken(format!("it was started before its node was off: {:#?}", sheet.lines()?))
    );
    requested?;
    ensure!(!fence.wants("n1"), "n1 is to be fenced, and has run nothing");
    fence.let_go("n5")?;
    wait("it runs elsewhere", || Ok(settled(&n2, "disk", Role::Started)?.len() == 1))?;
    let on = settled(&n2, "disk", Role::Started)?.pop().context("it ran just before")?;
    sheet.one_started()?;
    ensure!(on != "n5", "it runs on a node that is off");
    lab.down()
}

/// All that ran on a node that leaves has stopped, and the coordinator stands still and dies before it has let the node go.
fn killed_before_a_release(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { nodes: 5, addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let [n1, n2, n5] = [lab.node("n1")?, lab.node("n2")?, lab.node("n5")?];
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    apply(&n2, &disk(&agent.name(), "n5"))?;
    wait("it runs on n5", || Ok(settled(&n2, "disk", Role::Started)? == ["n5"]))?;
    sheet.hold("stop")?;
    n5.signal(Signal::TERM)?;
    sheet.wait(0, "n5 begins stop")?;
    n1.pause()?;
    sheet.let_go("stop")?;
    sheet.wait(0, "n5 ends stop 0")?;
    n1.kill()?;
    wait("the next one lets n5 go", || Ok(n5.daemon_state()? == ProcessState::Dead))?;
    wait("it runs elsewhere", || Ok(settled(&n2, "disk", Role::Started)?.len() == 1))?;
    sheet.one_started()?;
    lab.down()
}

/// A node has been ordered more starts than it has places for, and stands still until they are done elsewhere. Those that had waited
/// never begin there; on the next node, whose view stands, they do, however long they have waited.
fn frozen_with_queued_starts(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    let places = 2 * std::thread::available_parallelism()?.get();
    let all = places + 2;
    let desired = |node: &str, are_stopped: bool| {
        let disk = |number| {
            format!(
                "[[resource]]\nname = \"d{number}\"\nkind = \"ocf\"\nagent = \"{}\"\n\
                 [[location]]\nname = \"at{number}\"\nresource = \"d{number}\"\nnode = \"{node}\"\nscore = 100\n",
                agent.name()
            )
        };
        format!(
            "[cluster]\nstonith_enabled = false\nsymmetric_cluster = false\nnode_action_limit = {all}\n\
             stop_all_resources = {are_stopped}\n{}",
            (0..all).map(disk).collect::<String>()
        )
    };
    let count =
        |wanted: &str| Ok::<_, anyhow::Error>(sheet.lines()?.iter().filter(|line| *line == wanted).count());
    apply(&n1, &desired("n3", true))?;
    wait("all were looked for", || is_at_rest(&n1))?;
    sheet.hold("start")?;
    apply(&n1, &desired("n3", false))?;
    wait("all places are taken", || {
        Ok(count("n3 begins start")? == places && report(&n3)?.0.acts.len() == all)
    })?;
    n3.pause()?;
    apply(&n1, &desired("n2", false))?;
    wait("n2 takes over", || Ok(count("n2 begins start")? == places))?;
    // Longer than the leave of those that wait.
    std::thread::sleep(std::time::Duration::from_millis(200));
    sheet.let_go("start")?;
    wait("all run on n2", || Ok(count("n2 ends start 0")? == all))?;
    n3.resume()?;
    all_up(&lab)?;
    wait("all are there, and nothing is left to do", || is_at_rest(&n3))?;
    ensure!(
        count("n3 begins start")? == places,
        Broken(format!("started by an old order: {:#?}", sheet.lines()?))
    );
    lab.down()
}
