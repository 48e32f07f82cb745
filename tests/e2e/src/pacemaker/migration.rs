//! The steps of docs/how-to/migrate-from-corosync.md: the engine changes under running resources.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Engine, pacemaker::TIMEOUT};

use super::cluster::{Cluster, NODES};
use crate::{Broken, Ctx};

pub(super) fn there_and_back(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::with_resources(ctx, Engine::Corosync)?;
    for node in cluster.lab.nodes() {
        // The lab's shortcut for new nodes. A machine that comes from Corosync has no such file.
        fs::remove_file(node.var().join("views"))?;
    }
    let holder = cluster.settled(&NODES)?;
    let snapshot =
        || anyhow::Ok((cluster.address_holders()?, cluster.server_process(&holder)?, cluster.actions()?));
    let (before, ids) = (snapshot()?, cluster.status("n1")?.ids);
    let ensure_untouched = |when: &str| {
        let now = snapshot()?;
        if now != before {
            return Err(Broken(format!("resources changed {when}: {before:?} became {now:?}")).into());
        }
        cluster.ensure_not_fenced(&NODES)
    };

    for (engine, program) in [(Engine::Ringbeat, "ringbeatd"), (Engine::Corosync, "corosync")] {
        ctx.step(&format!("all nodes stop in maintenance mode, and start with {program}"));
        cluster.run("n1", "crm_attribute --name maintenance-mode --update true")?;
        cluster.run("n1", "crm_resource --wait")?;
        cluster.lab.nodes().try_for_each(|node| node.stop_pacemaker(TIMEOUT))?;
        for node in cluster.lab.nodes() {
            node.stop(TIMEOUT)?;
            node.set_engine(engine)?;
        }
        ensure_untouched("while no engine ran")?;
        cluster.lab.start_all()?;
        for node in cluster.lab.nodes() {
            node.start_pacemaker()?;
            cluster.run(node.name(), &format!("pidof {program}"))?;
        }
        ensure!(cluster.settled(&NODES)? == holder, "the probes did not find the group on {holder}");

        ctx.step("maintenance mode ends");
        cluster.run("n1", "crm_attribute --name maintenance-mode --delete")?;
        cluster.run("n1", "crm_resource --wait")?;
        cluster.settled(&NODES)?;
        ensure_untouched(&format!("under {program}"))?;
        let known = cluster.status("n1")?.ids;
        ensure!(known == ids, "the nodes {ids:?} became {known:?}");
    }
    cluster.down()
}
