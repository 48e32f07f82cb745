//! PostgreSQL without a fence device: partitions and crashes of its primary, `RINGBEAT_RUNS` in all.

use std::{
    env, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use super::{
    Cluster, NODES, first,
    postgres::{CREATE_TABLE, DIALECT, PGSQL, await_write, page, pgsql_configuration, replicating},
    writer::{FLOATING_IP, Route, Writer},
};
use crate::{Ctx, support::resources::SERVER};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The heartbeat links return right after the takeover, while the former primary is still promoted.
    ShortPartition,
    /// They return once it has missed its standbys, and has begun to stop for lack of quorum.
    LongPartition,
    Crash,
}

const FAULTS: [Fault; 3] = [Fault::ShortPartition, Fault::LongPartition, Fault::Crash];

/// Two more clients write to the primary's own address, which stays reachable in a partition.
pub(super) fn with_lease(ctx: &mut Ctx) -> Result<()> {
    run_series(ctx, "With the lease", true)
}

fn run_series(ctx: &Ctx, heading: &str, has_direct_clients: bool) -> Result<()> {
    let cluster = Cluster::new(ctx, &PGSQL, page()?)?;
    cluster.follow("Prepare the database", NODES)?;
    cluster.apply(&pgsql_configuration(Some(heading))?)?;
    cluster.shell(replicating(&cluster, false)?[0], false, CREATE_TABLE)?;

    let runs: usize =
        env::var("RINGBEAT_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(FAULTS.len());
    let (mut writes, mut outages): (usize, Vec<Duration>) = (0, Vec::new());
    for (run, fault) in FAULTS.into_iter().cycle().take(runs).enumerate() {
        let (acknowledged, outage) = fail_over(&cluster, fault, has_direct_clients)?;
        cluster.step(&format!(
            "run {}: {fault:?}, outage {outage:.1?}, all {acknowledged} writes are there",
            run + 1
        ));
        writes += acknowledged;
        outages.push(outage);
    }
    outages.sort();
    let (median, longest) = outages.get(runs / 2).zip(outages.last()).context("RINGBEAT_RUNS is 0")?;
    cluster.step(&format!("none of {writes} writes was lost; outage {median:.1?}, at most {longest:.1?}"));
    drop(cluster.fence);
    cluster.lab.down()
}

/// Returns the number of acknowledged writes, and the time from the fault to the first write on the new primary.
fn fail_over(cluster: &Cluster, fault: Fault, has_direct_clients: bool) -> Result<(usize, Duration)> {
    let ([primary, standby, third], lab) = (replicating(cluster, false)?, &cluster.lab);
    cluster.shell(primary, false, "psql -c 'TRUNCATE written'")?;
    let floating = Writer::start(lab, DIALECT)?;
    let mut direct: Vec<Writer> = Vec::new();
    if has_direct_clients {
        // One keeps trying new connections. The other keeps its own, to get any reply that waited behind the gate.
        for (timeout_s, first_number) in [(1, 1 << 40), (12, 2 << 40)] {
            let address: String = lab.node(primary)?.service_address()?;
            direct.push(Writer::start_on(lab, DIALECT, Route { address, timeout_s, first_number })?);
        }
    }

    if fault == Fault::Crash {
        lab.crash(primary)?;
    } else {
        lab.partition(&[&[primary], &[standby, third]])?;
    }
    let began = Instant::now();
    await_write(lab, &[FLOATING_IP])?;
    let outage: Duration = began.elapsed();

    if fault == Fault::Crash {
        cluster.boot(primary)?;
    } else {
        if fault == Fault::LongPartition {
            thread::sleep(Duration::from_secs(7).saturating_sub(outage));
        }
        lab.heal(None)?;
        cluster.start_daemons(&NODES)?;
        cluster.roles(2)?;
        lab.node(primary)?.stop(SERVER)?;
    }
    let mut acknowledged: usize = floating.verify(lab)?;
    drop(floating);
    for writer in direct {
        acknowledged += writer.end_and_verify(lab)?;
    }
    rebuild(cluster, primary)?;
    Ok((acknowledged, outage))
}

/// Rebuilds the former primary, and any standby that pgsql has banned because it was ahead of the new one.
fn rebuild(cluster: &Cluster, former: &str) -> Result<()> {
    let instances = cluster.status()?.instances.into_iter();
    let banned = instances.filter(|instance| instance.start_failed && instance.node != former);
    for node in [former.to_owned()].into_iter().chain(banned.map(|instance| instance.node)) {
        cluster.follow("Rebuild a node", first(&node))?;
        cluster.shell(&node, false, "rm -rf ha/data.*")?;
    }
    Ok(())
}
