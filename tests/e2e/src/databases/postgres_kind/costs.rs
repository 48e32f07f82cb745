//! What the cluster costs a database that has no fault: CPU time at rest, and commits under load.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use ringbeat_lab::LabSpec;

use super::{INSTALLATION, add_command, healed, page};
use crate::{
    Ctx,
    databases::{
        Cluster, NODES,
        comparison::runs,
        first,
        postgres::{CREATE_TABLE, programs},
    },
    support::{resources::SERVER, systemd},
};

const REST: Duration = Duration::from_secs(20);
const RUNTIME: &str = "/run/ringbeat-postgres/db";

pub(super) fn measure(ctx: &mut Ctx) -> Result<()> {
    let spec = LabSpec { profile: "lan".to_owned(), ..systemd::servers(ctx)? };
    let cluster: Cluster = Cluster::without_daemons(spec, &INSTALLATION, page()?)?;
    cluster.start_daemons(&NODES)?;
    cluster.shell("n1", true, &add_command())?;
    let [primary, ..] = healed(&cluster, 3)?;
    cluster.shell(primary, false, &format!("{CREATE_TABLE}; pgbench -iq -s 10; psql -c CHECKPOINT"))?;

    // Maintenance mode ends the monitors, and nothing else.
    let watched: f64 = percent_of_a_core(&cluster)?;
    cluster.shell("n1", true, "ringbeat node maintenance --all --wait")?;
    let unwatched: f64 = percent_of_a_core(&cluster)?;
    cluster.shell("n1", true, "ringbeat node unmaintenance --all --wait")?;
    println!("- all nodes at rest: {watched:.1} % of a core, and {unwatched:.1} % without monitors");

    // The machine's speed drifts, so the two take turns. By hand the servers have the same settings and roles.
    let pg_ctl: String = format!("{}/bin/pg_ctl -D db/data -l by-hand.log", programs()?.display());
    for _ in 0..runs() {
        let [primary, ..] = healed(&cluster, 3)?;
        let managed: f64 = commit_rate(&cluster, primary)?;
        for node in NODES {
            cluster.shell(node, false, &format!("cp {RUNTIME}/role.conf ."))?;
        }
        cluster.shell("n1", true, "ringbeat resource disable db --wait")?;
        for node in cluster.lab.nodes() {
            node.stop(SERVER)?;
        }
        let start: String =
            format!("cp role.conf {RUNTIME}; {pg_ctl} -o --config-file={RUNTIME}/postgresql.conf start");
        for node in NODES {
            cluster.shell(node, false, &start)?;
        }
        let by_hand: f64 = commit_rate(&cluster, primary)?;
        println!("- commits a second: {managed:.0}, and {by_hand:.0} without Ringbeat");
        for node in first(primary) {
            cluster.shell(node, false, &format!("{pg_ctl} stop"))?;
        }
        cluster.start_daemons(&NODES)?;
        cluster.shell("n1", true, "ringbeat resource enable db")?;
    }
    drop(cluster.fence);
    cluster.lab.down()
}

/// Of all processes on all nodes.
fn percent_of_a_core(cluster: &Cluster) -> Result<f64> {
    let used = || -> Result<Duration> {
        let mut sum: Duration = Duration::ZERO;
        for node in NODES {
            let micros: String =
                cluster.shell(node, true, "sed -n 's/^usage_usec //p' /sys/fs/cgroup/cpu.stat")?;
            sum += Duration::from_micros(micros.trim().parse()?);
        }
        Ok(sum)
    };
    let (before, began) = (used()?, Instant::now());
    thread::sleep(REST);
    Ok(100.0 * (used()? - before).div_duration_f64(began.elapsed()))
}

fn commit_rate(cluster: &Cluster, primary: &str) -> Result<f64> {
    let address: String = cluster.lab.node(primary)?.service_address()?;
    let script: String = format!("PGPASSWORD=secret pgbench -N -c 4 -T 10 -h {address} -U postgres postgres");
    let output = cluster.lab.client().output("sh", &["-c", &script])?;
    let text = String::from_utf8_lossy(&output.stdout);
    let rate: Option<f64> =
        text.split_once("tps = ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    rate.with_context(|| format!("pgbench has failed: {}", String::from_utf8_lossy(&output.stderr)))
}
