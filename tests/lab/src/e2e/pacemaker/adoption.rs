//! Runs docs/how-to/migrate-from-pacemaker.md: Ringbeat adopts the resources of a live cluster, and fails them over.

use std::{collections::BTreeSet, fs, path::Path, thread, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_core::policy::desired::Role;

use super::cluster::{Cluster, NODES, without};
use crate::{
    Engine,
    e2e::{Broken, Ctx, expect::wait_for, sheet::settled},
    pacemaker::TIMEOUT,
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
    for (who, line) in lines {
        ctx.step(&format!("{who}# {line}"));
        if line.contains("apply --check") {
            wait_running(&cluster, &NODES).context("in maintenance mode")?;
        }
        let output = run_line(&cluster, if who == "all" { &NODES } else { &NODES[..1] }, line)?;
        if line.contains("simulate") {
            let is_quiet =
                output.contains("no actions are needed") || output.contains("no resource is started");
            ensure!(is_quiet, "the simulation moves resources: {output}");
        }
    }
    ensure!(wait_running(&cluster, &NODES)? == holder, "the group has left {holder}");
    // A restart that the first monitors cause would begin in this time.
    thread::sleep(Duration::from_secs(2));
    let after = snapshot()?;
    ensure!(after == before, Broken(format!("resources changed: {before:?} became {after:?}")));
    cluster.ensure_not_fenced(&NODES)?;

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

/// Returns the last node's output. A lab has no systemd, so the lines for it are translated.
fn run_line(cluster: &Cluster, nodes: &[&str], line: &str) -> Result<String> {
    let lab = &cluster.lab;
    match line {
        "systemctl disable --now pacemaker" => {
            lab.nodes().try_for_each(|node| node.stop_pacemaker(TIMEOUT))?
        }
        "systemctl disable --now corosync" => {
            lab.nodes().try_for_each(|node| node.stop(TIMEOUT).map(drop))?
        }
        "systemctl start ringbeatd" => {
            lab.nodes().try_for_each(|node| node.set_engine(Engine::RingbeatToml))?;
            lab.start_all()?;
            wait_for(TIMEOUT, "quorum", || {
                Ok(shell(cluster, "n1", "ringbeat status && ringbeat node").is_ok())
            })?;
        }
        _ if line.ends_with("/etc/default/ringbeat") => {}
        _ if line.starts_with("systemctl") => bail!("the test cannot translate `{line}`"),
        _ => {
            let outputs = nodes.iter().map(|node| shell(cluster, node, &format!("cd /run && {line}")));
            return Ok(outputs.collect::<Result<Vec<_>>>()?.pop().unwrap_or_default());
        }
    }
    Ok(String::new())
}

fn shell(cluster: &Cluster, node: &str, line: &str) -> Result<String> {
    let output = cluster.lab.node(node)?.output("sh", &["-c", line])?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.success(), "{node}: `{line}`: {}: {text}", output.status);
    Ok(text)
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
