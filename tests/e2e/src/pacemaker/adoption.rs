//! Runs docs/how-to/migrate-from-pacemaker.md: Ringbeat adopts the resources of a live cluster, gives them back, and fails them over.

use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_core::policy::desired::Role;
use ringbeat_lab::{Engine, pacemaker::TIMEOUT};

use super::cluster::{Cluster, NODES, without};
use crate::{
    Broken, Ctx,
    support::{
        expect::wait_for,
        host_tools::{self, expect},
        sheet::settled,
    },
};

const PAGE: &str = "../../docs/how-to/migrate-from-pacemaker.md";

pub(super) fn adopts_and_fails_over(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::with_resources(ctx, Engine::Corosync)?;
    for node in cluster.lab.nodes() {
        // The lab's shortcut for new nodes. A machine that comes from Corosync has no such file.
        fs::remove_file(node.var().join("views"))?;
    }
    let holder = cluster.settled(&NODES)?;
    // Stateful rewrites its file at each start, promotion and demotion.
    let roles = || NODES.iter().map(|node| shell(&cluster, node, "stat -c '%n %i %y' /run/Stateful-*"));
    let snapshot = || {
        anyhow::Ok((
            cluster.address_holders()?,
            cluster.server_process(&holder)?,
            roles().collect::<Result<Vec<_>>>()?,
        ))
    };
    let before = snapshot()?;

    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE))?;
    let lines =
        page.lines().filter_map(|line| line.split_once("# ").filter(|(who, _)| ["n1", "all"].contains(who)));
    let lab = &cluster.lab;
    host_tools::install(lab)?;
    for (who, line) in lines.filter(|it| !it.1.ends_with("/etc/default/ringbeat")) {
        if line.contains("cluster takeover") {
            ctx.step("Pacemaker's configuration changes during the trial");
            let policy = "crm_attribute --name no-quorum-policy";
            expect(lab, "n1", &format!("{policy} --update freeze; {line}"), 1, "another no-quorum-policy")?;
            expect(lab, "n1", &format!("{policy} --delete"), 0, "")?;
            ctx.step("a step fails after Pacemaker has stopped");
            expect(
                lab,
                "n1",
                &format!("echo stop corosync >../n3/fail; {line}"),
                1,
                "pacemaker runs the resources as before",
            )?;
            ensure!(cluster.settled(&NODES)? == holder, "the group has left {holder}");
            wait_for(TIMEOUT, "the engines agree", || {
                shell(&cluster, "n1", "ringbeat cluster trial").map(|_| true)
            })?;
        } else if line.contains("cluster trial") {
            wait_for(TIMEOUT, "quorum", || {
                shell(&cluster, "n1", "ringbeat status && ringbeat node").map(|_| true)
            })?;
        }
        for node in if who == "all" { &NODES } else { &NODES[..1] } {
            ctx.step(&format!(
                "{node}# {line}\n{}",
                shell(&cluster, node, &line.replace("enable --now", "start"))?
            ));
        }
    }
    ensure!(wait_running(&cluster, &NODES)? == holder, "the group has left {holder}");
    // A restart that the first monitors cause would begin in this time.
    thread::sleep(Duration::from_secs(2));
    let after = snapshot()?;
    ensure!(after == before, Broken(format!("resources changed: {before:?} became {after:?}")));
    cluster.ensure_not_fenced(&NODES)?;

    ctx.step(&expect(lab, "n1", "ringbeat cluster drill --yes", 0, "passed")?);
    ctx.step("Pacemaker gets what Ringbeat has started, and keeps it through a restart of ringbeatd");
    let before = snapshot()?;
    shell(&cluster, "n2", "systemctl start corosync pacemaker")?;
    wait_for(TIMEOUT, "the retired Pacemaker has no resources", || {
        Ok(!shell(&cluster, "n2", "cibadmin --query")?.contains("<primitive"))
    })?;
    shell(&cluster, "n1", "ringbeat cluster takeover --undo --yes")?;
    shell(&cluster, "n1", "ringbeat cluster trial --stop")?;
    shell(&cluster, &holder, "systemctl stop ringbeatd; systemctl start ringbeatd")?;
    wait_for(TIMEOUT, "it has joined", || {
        shell(&cluster, &holder, "ringbeat status && ringbeat node").map(|_| true)
    })?;
    ensure!(cluster.settled(&NODES)? == holder, "the group has left {holder}");
    shell(
        &cluster,
        "n1",
        "ringbeat cluster trial converted/cluster.toml && ringbeat cluster takeover --yes",
    )?;
    let after = snapshot()?;
    ensure!(after == before, Broken(format!("resources changed: {before:?} became {after:?}")));

    ctx.step(&format!("{holder} crashes, and the imported device fences it before the takeover"));
    cluster.fence.hold(&holder)?;
    cluster.lab.turn_off(&holder)?;
    let requested = cluster.wait_fence_request(&holder);
    ensure!(cluster.address_holders()?.is_empty(), Broken("the address moved before fencing".into()));
    requested?;
    cluster.fence.let_go(&holder)?;
    let next = wait_running(&cluster, &without(&holder))?;
    cluster.ensure_not_fenced(&without(&holder))?;
    let holders = cluster.address_holders()?;
    ensure!(holders.len() < 2, Broken(format!("the address is on {holders:?}")));
    ensure!(holders == [next.clone()], "the address is not on {next}");
    cluster.server_process(&next)?;
    cluster.down()
}

fn shell(cluster: &Cluster, node: &str, line: &str) -> Result<String> {
    host_tools::run(&cluster.lab, node, line)
}

/// Waits until Ringbeat is idle with the clone on these nodes, and returns the one with the group and the promoted role.
fn wait_running(cluster: &Cluster, online: &[&str]) -> Result<String> {
    let node = cluster.lab.node(online[0])?;
    wait_for(TIMEOUT, "Ringbeat runs all resources", || {
        let promoted = settled(&node, "db", Role::Promoted)?;
        let instances: BTreeSet<String> = settled(&node, "db", Role::Unpromoted)?.into_iter().collect();
        let (ip, server) = (settled(&node, "ip", Role::Started)?, settled(&node, "server", Role::Started)?);
        Ok(promoted.len() == 1 && instances.iter().eq(online) && ip == promoted && server == promoted)
    })?;
    settled(&node, "db", Role::Promoted)?.pop().context("the promoted instance is gone")
}
