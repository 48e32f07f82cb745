//! Debian's unmodified Pacemaker on Ringbeat. An election takes seconds, so each test has several steps.

mod cib;
mod cluster;
mod migration;

use std::{thread, time::Duration};

use anyhow::{Result, ensure};

use self::cluster::{Cluster, NODES, TOKEN_MS, engine_under_test, without};
use super::{ALL, Broken, Ctx, SWEEP, Test, expect::wait_for};
use crate::{
    Cut,
    pacemaker::{self, TIMEOUT, wait_status},
};

const LONG: Duration = Duration::from_secs(300);

pub(super) const TESTS: &[Test] = &[
    Test { name: "pacemaker/faults_and_fencing", needs: ALL, timeout: LONG, run: faults_and_fencing },
    Test { name: "pacemaker/standby_blip_and_partition", needs: ALL, timeout: LONG, run: without_fencing },
    Test { name: "pacemaker/migration_and_back", needs: ALL, timeout: LONG, run: migration::there_and_back },
    Test {
        name: "pacemaker/cib_never_diverges",
        needs: SWEEP,
        timeout: cib::TEST_TIMEOUT,
        run: cib::never_diverges,
    },
];

fn faults_and_fencing(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::with_resources(ctx, engine_under_test()?)?;
    let holder = cluster.settled(&NODES)?;
    tools_show_the_cluster(ctx, &cluster)?;

    ctx.step(&format!("{holder} crashes"));
    let holder = fenced_before_takeover(&cluster, &holder, || cluster.lab.turn_off(&holder))?;
    ctx.step(&format!("the daemon of {holder} is killed"));
    let holder = fenced_before_takeover(&cluster, &holder, || cluster.lab.node(&holder)?.kill())?;

    let target = without(&holder)[0];
    ctx.step(&format!("{target} is fenced by hand"));
    cluster.run(&holder, &format!("stonith_admin --fence {target}"))?;
    ensure!(cluster.lab.node(target)?.is_crashed(), "{target} still runs");
    ensure!(cluster.settled(&without(target))? == holder, "the group has left {holder}");
    cluster.ensure_not_fenced(&without(target))?;
    cluster.down()
}

fn tools_show_the_cluster(ctx: &Ctx, cluster: &Cluster) -> Result<()> {
    ctx.step("crm_mon, pcs and crm_node show three nodes");
    for line in ["crm_mon --one-shot", "pcs status"] {
        let text = cluster.run("n2", line)?;
        for part in ["Online: [ n1 n2 n3 ]", "partition with quorum", "Resource Group: web", "Promoted: [ n"]
        {
            ensure!(text.contains(part), "`{line}` does not show {part:?}: {text}");
        }
    }
    let nodeids = cluster.lab.spec().corosync.iter().flat_map(|corosync| &corosync.nodeids);
    let ids: Vec<_> =
        NODES.iter().zip(nodeids).map(|(name, id)| ((*name).to_owned(), id.to_string())).collect();
    let known = cluster.status("n1")?.ids;
    ensure!(known == ids, "Pacemaker knows the nodes as {known:?}");
    for (name, id) in ids {
        let own = cluster.run(&name, "crm_node --cluster-id")?;
        ensure!(own.trim() == id, "{name} has the id {own}");
    }
    let name = cluster.run("n3", "crm_attribute --name cluster-name --query --quiet")?;
    ensure!(name.trim() == "lab", "the cluster's name is {name:?}");
    Ok(())
}

/// After a fault of the holder, the group starts elsewhere only once the holder is fenced, and stays there when the
/// node rejoins. Returns the new holder.
fn fenced_before_takeover(
    cluster: &Cluster,
    holder: &str,
    fault: impl Fn() -> Result<u64>,
) -> Result<String> {
    let (survivors, actions) = (without(holder), cluster.actions()?);
    cluster.fence.hold(holder)?;
    fault()?;
    cluster.wait_fence_request(holder)?;
    thread::sleep(Duration::from_millis(500));
    if cluster.actions()? != actions {
        return Err(Broken(format!("resources changed before fencing: {:?}", cluster.actions()?)).into());
    }
    cluster.fence.let_go(holder)?;
    let next = cluster.settled(&survivors)?;
    cluster.power_on(holder)?;
    ensure!(cluster.settled(&NODES)? == next, "the group has left {next} when {holder} rejoined");
    cluster.ensure_not_fenced(&NODES)?;
    Ok(next)
}

/// Everything that must not lead to fencing.
fn without_fencing(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::with_resources(ctx, engine_under_test()?)?;
    let first = cluster.settled(&NODES)?;
    blips(ctx, &cluster, &first)?;

    ctx.step(&format!("{first} goes into standby and returns"));
    cluster.run(&first, "pcs node standby")?;
    let second = cluster.settled_with(&NODES, 2)?;
    ensure!(second != first, "the group runs on a node in standby");
    cluster.run(&second, &format!("crm_standby --node {first} --delete"))?;
    ensure!(cluster.settled(&NODES)? == second, "the group has left {second}");

    ctx.step(&format!("{second} shuts down cleanly and returns"));
    let node = cluster.lab.node(&second)?;
    node.stop_pacemaker(TIMEOUT)?;
    node.stop(TIMEOUT)?;
    let third = cluster.settled(&without(&second))?;
    pacemaker::start(&node)?;
    ensure!(cluster.settled(&NODES)? == third, "the group has left {third}");
    cluster.ensure_not_fenced(&NODES)?;

    partition(ctx, &cluster, &third)?;
    cluster.down()
}

/// Outages of half the token timeout go unnoticed.
fn blips(ctx: &Ctx, cluster: &Cluster, holder: &str) -> Result<()> {
    let (lab, actions) = (&cluster.lab, cluster.actions()?);
    let outage = Duration::from_millis(TOKEN_MS / 2);
    for isolated in [&[holder][..], &NODES] {
        ctx.step(&format!("{isolated:?} lose all links for {outage:?}"));
        for node in isolated {
            lab.cut(&Cut::node(node))?;
        }
        thread::sleep(outage);
        lab.heal(None)?;
        // Passes through the ring, and so returns only when that works again.
        cluster.run(holder, &format!("crm_attribute --name blip --update {}", isolated.len()))?;
    }
    // A timer that the outages started would expire in this time.
    thread::sleep(Duration::from_millis(TOKEN_MS));
    ensure!(cluster.settled(&NODES)? == holder, "the group has left {holder}");
    let lost = cluster.log_lines("state is now lost")?;
    ensure!(lost.is_empty(), "Pacemaker has lost a node: {lost:?}");
    ensure!(cluster.actions()? == actions, "resources changed: {:?}", cluster.actions()?);
    cluster.ensure_not_fenced(&NODES)
}

/// With fencing off, the minority lives to stop its resources, and both sides merge again.
fn partition(ctx: &Ctx, cluster: &Cluster, holder: &str) -> Result<()> {
    ctx.step(&format!("{holder} is cut off, and stops its resources"));
    let (lab, majority) = (&cluster.lab, without(holder));
    cluster.run(holder, "crm_attribute --name stonith-enabled --update false")?;
    cluster.settled(&NODES)?;
    lab.partition(&[&[holder], &majority])?;
    wait_status(&lab.node(holder)?, "the minority has no quorum and runs nothing", |status| {
        status.dc.as_deref() == Some(holder) && !status.is_quorate && status.active.is_empty()
    })?;
    let next = cluster.settled(&majority)?;

    ctx.step("the partition heals, and the majority's change reaches the minority");
    cluster.run(&next, "crm_attribute --name written-by --update majority")?;
    lab.heal(None)?;
    ensure!(cluster.settled(&NODES)? == next, "the group has left {next}");
    wait_for(TIMEOUT, "the change is in the minority's CIB", || {
        Ok(cluster
            .run(holder, "cibadmin --query --local --scope crm_config")?
            .contains(r#"value="majority""#))
    })
}
