//! Administrative operations outlast their command and their coordinator, and a refused one changes nothing.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::admin::{AdminAction, Operation, OperationCause, OperationReport, OperationState};
use ringbeat_control::{FailoverPhase, StoreState};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions, bench::failover::services::apply};

use crate::{
    Ctx, Need, Test,
    support::{
        commands::ringbeat,
        expect::{PATIENCE, all_up, client, wait},
        floating_ip::LONG,
        resources::runs_on,
    },
};

const NEEDS: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon];

pub(super) const TESTS: &[Test] = &[
    Test { name: "operations/interrupted_restart", needs: NEEDS, timeout: LONG, run: interrupted_restart },
    Test { name: "operations/abandoned_stop", needs: NEEDS, timeout: LONG, run: abandoned_stop },
    Test { name: "operations/refused_recovery", needs: NEEDS, timeout: LONG, run: refused_recovery },
    Test { name: "operations/off_after_shutdown", needs: NEEDS, timeout: LONG, run: off_after_shutdown },
    Test { name: "operations/one_of_two_replaced", needs: NEEDS, timeout: LONG, run: one_of_two_replaced },
];

/// It logs its starts, and does not stop while the file `slow` exists.
const SERVICE: &str = "#!/bin/sh\ncd \"${0%/*}\"\ntrap 'while [ -e slow ]; do sleep 0.1; done; exit 0' TERM\n\
                       echo >> starts\nwhile :; do sleep 0.1; done\n";

fn start(ctx: &Ctx, nodes: u8) -> Result<Lab> {
    let lab = ctx.running(LabSpec { nodes, profile: "wan".to_owned(), ..ctx.spec() })?;
    let (n1, script) = (lab.node("n1")?, lab.dir().join("service"));
    fs::write(&script, SERVICE)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    all_up(&lab)?;
    wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
    let text = format!(
        "resource = [{{ name = 'app', kind = 'service', parameters = {{ command = [{script:?}] }} }}]\n\
         location = [{{ name = 'home', resource = 'app', node = 'n2', score = 100 }}]\n"
    );
    apply(&n1, &text)?;
    has_started(&lab, 1)?;
    Ok(lab)
}

fn has_started(lab: &Lab, times: usize) -> Result<()> {
    let (n2, starts) = (lab.node("n2")?, || fs::read(lab.dir().join("starts")).map_or(0, |it| it.len()));
    wait("the service runs", || {
        Ok(starts() >= times
            && client(&n2)?.failover()?.standing == FailoverPhase::Idle
            && runs_on(&n2, "app")? == ["n2"])
    })?;
    ensure!(starts() == times, "it was started {} times, and not {times}", starts());
    Ok(())
}

fn begin(node: &Node<'_>, operation: Operation) -> Result<u64> {
    let report: OperationReport = client(node)?.admin(&AdminAction::Begin {
        operation,
        author: "lab".into(),
        reason: "a test".into(),
    })?;
    report.id.with_context(|| report.line())
}

fn progress(node: &Node<'_>, id: u64) -> Result<OperationReport> {
    Ok(client(node)?.admin(&AdminAction::Progress { id })?)
}

fn mon_shows(node: &Node<'_>, text: &str) -> Result<()> {
    wait(text, || Ok(String::from_utf8(node.output("ringbeat", &["mon", "-1"])?.stdout)?.contains(text)))
}

fn interrupted_restart(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 3)?;
    let (n1, n3, slow) = (lab.node("n1")?, lab.node("n3")?, lab.dir().join("slow"));
    ringbeat(&n1, "resource restart app --reason certificate", 0)?;
    has_started(&lab, 2)?;
    ensure!(ringbeat(&n3, "config history", 0)?.contains("resource restart app: certificate"));

    ctx.step("the command, and then the coordinator, are lost during the stop");
    fs::write(&slow, "")?;
    let id = begin(&n1, Operation::RestartResource { name: "app".into() })?;
    mon_shows(&n3, "restart of app: waiting for the stop of app on n2")?;
    ringbeat(&n3, "property set batch_limit=7", 0)?;
    lab.crash("n1")?;
    fs::remove_file(&slow)?;
    wait("the restart is done", || Ok(progress(&n3, id)?.state == OperationState::Done))?;
    has_started(&lab, 3)?;
    let text = ringbeat(&n3, "config show", 0)?;
    ensure!(text.contains("batch_limit") && !text.contains("target_role"), "{text}");

    ringbeat(&n3, "resource unmanage app", 0)?;
    ensure!(ringbeat(&n3, "resource restart app", 1)?.contains("nothing was changed"));
    lab.down()
}

fn abandoned_stop(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 3)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let id = begin(&n1, Operation::StopCluster)?;
    mon_shows(&n2, "cluster stop: all resources have stopped")?;

    ctx.step("a graceful restart does not end it");
    client(&n1)?.handover(10_000)?;
    n1.stop(PATIENCE)?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    mon_shows(&n1, "cluster stop: all resources have stopped")?;
    ensure!(progress(&n2, id)?.cause == Some(OperationCause::StopDaemons) && runs_on(&n2, "app")?.is_empty());
    ensure!(ringbeat(&n2, "resources", 0)?.contains("cluster stop:"));
    ringbeat(&n2, "property unset stop_all_resources", 0)?;
    has_started(&lab, 2)?;
    lab.down()
}

fn refused_recovery(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 3)?;
    let n1 = lab.node("n1")?;
    lab.crash("n2")?;
    lab.node("n3")?.kill()?;
    wait("the majority is lost", || Ok(client(&n1)?.state(None)?.standing == StoreState::ShortOfVotes))?;
    wait("only n3 is heard", || Ok(ringbeat(&n1, "cluster recover --yes", 1)?.contains(": n3 is not off")))?;
    ensure!(client(&n1)?.failover()?.fencings.is_empty(), "the refused command has declared a node off");
    lab.down()
}

/// Each command comes within the heartbeat timeout of the shutdown before it.
fn off_after_shutdown(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 3)?;
    let n1 = lab.node("n1")?;
    lab.node("n3")?.stop(PATIENCE)?;
    ringbeat(&n1, "fence n3 --confirm --yes --reason off", 0)?;
    lab.node("n2")?.stop(PATIENCE)?;
    ringbeat(&n1, "cluster recover --yes", 0)?;
    wait("the service runs", || Ok(runs_on(&n1, "app")? == ["n1"]))?;
    lab.down()
}

fn one_of_two_replaced(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, 2)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let before = ringbeat(&n1, "config show", 0)?;
    ["n2", "n1"].iter().try_for_each(|name| lab.crash(name).map(drop))?;
    fs::rename(n2.var().join("state.redb"), n2.var().join("state.redb.former"))?;
    lab.start_all()?;
    mon_shows(&n2, "run `ringbeat cluster recover` on n1")?;
    ensure!(ringbeat(&n2, "cluster recover --yes", 1)?.contains("on n1"));
    ringbeat(&n1, "cluster recover --yes", 0)?;
    wait("the service runs", || Ok(runs_on(&n2, "app")? == ["n2"]))?;
    ensure!(ringbeat(&n2, "config show", 0)? == before, "the configuration has changed");
    lab.down()
}
