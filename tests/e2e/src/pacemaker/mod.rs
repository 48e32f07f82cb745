//! Debian's unmodified Pacemaker on Ringbeat. An election takes seconds, so each test has several steps.

mod adoption;
mod cib;
mod cluster;
mod migration;
mod pcs;

use std::{thread, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{
    Cut, Engine, ProcessState,
    pacemaker::{self, TIMEOUT, wait_status},
};
use rustix::process::Signal;

use self::cluster::{Cluster, NODES, TOKEN_MS, engine_under_test, without};
use crate::{Broken, Ctx, PACKAGES, SWEEP, Test, support::expect::wait_for};

const LONG: Duration = Duration::from_secs(300);

pub(super) const TESTS: &[Test] = &[
    Test { name: "pacemaker/faults_and_fencing", needs: PACKAGES, timeout: LONG, run: faults_and_fencing },
    Test {
        name: "pacemaker/standby_blip_and_partition",
        needs: PACKAGES,
        timeout: LONG,
        run: without_fencing,
    },
    Test { name: "pacemaker/nodes_start_one_by_one", needs: PACKAGES, timeout: LONG, run: one_by_one },
    Test {
        name: "pacemaker/migration_and_back",
        needs: PACKAGES,
        timeout: LONG,
        run: migration::there_and_back,
    },
    Test { name: "pacemaker/adoption", needs: PACKAGES, timeout: LONG, run: adoption::adopts_and_fails_over },
    Test {
        name: "pacemaker/takeover_faults",
        needs: PACKAGES,
        timeout: LONG,
        run: adoption::survives_faults,
    },
    Test {
        name: "pacemaker/pcs_on_both_engines",
        needs: SWEEP,
        timeout: Duration::from_mins(40),
        run: pcs::same_on_both_engines,
    },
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
    ensure!(cluster.lab.node(target)?.is_crashed(), Broken(format!("{target} still runs")));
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
    // Not `crm_node --cluster-id`: Pacemaker 2.1.5 passes that through a signed integer.
    let list = cluster.run("n2", "crm_node --list")?;
    ensure!(ids.iter().all(|(name, id)| list.contains(&format!("{id} {name} member"))), "{list}");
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
    let requested = cluster.wait_fence_request(holder);
    thread::sleep(Duration::from_millis(500));
    if cluster.actions()? != actions {
        return Err(Broken(format!("resources changed before fencing: {:?}", cluster.actions()?)).into());
    }
    requested?;
    cluster.fence.let_go(holder)?;
    let next = cluster.settled(&survivors)?;
    cluster.power_on(holder)?;
    ensure!(cluster.settled(&NODES)? == next, "the group has left {next} when {holder} rejoined");
    cluster.ensure_not_fenced(&NODES)?;
    Ok(next)
}

/// A new cluster has no ring until all nodes have met. Pacemaker must work on the first node all the same.
fn one_by_one(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::stopped(ctx, engine_under_test()?)?;
    cluster.power_on("n1")?;
    let status = wait_status(&cluster.lab.node("n1")?, "n1 is its own DC", |status| status.online == ["n1"])?;
    ensure!(!status.is_quorate && status.active.is_empty(), Broken(format!("one node of three: {status:?}")));
    cluster.run("n1", "crm_attribute --name written-by --update first")?;

    ctx.step("n2 starts, and later n3");
    cluster.power_on("n2")?;
    wait_status(&cluster.lab.node("n2")?, "n2 has a DC", |status| status.dc.is_some())?;
    cluster.power_on("n3")?;
    cluster.settled(&NODES)?;
    let value = cluster.run("n3", "crm_attribute --name written-by --query --quiet")?;
    ensure!(value.trim() == "first", "the first node's change became {value:?}");
    let exits = cluster.log_lines("(pcmk_child_exit)")?;
    ensure!(exits.is_empty(), "daemons of Pacemaker have exited: {exits:?}");
    cluster.ensure_not_fenced(&NODES)?;
    cluster.down()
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
    if node.engine()? == Some(Engine::Corosync) {
        // ringbeatd does this by itself.
        node.stop_pacemaker(TIMEOUT)?;
    }
    // The signal of `systemctl restart ringbeatd`, which without Pacemaker begins a graceful restart.
    node.signal(Signal::INT)?;
    wait_for(TIMEOUT, "the daemon has ended", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    ensure!(node.pacemaker()?.is_none(), Broken("Pacemaker has outlived the daemon".to_owned()));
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
        // Two outages with no heartbeat between them count as one.
        thread::sleep(outage / 2);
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
