//! For how long a client cannot write. It fails only if a write is lost, or a server does not return.
//!
//! `RINGBEAT_RUNS` is the number of each fault, `RINGBEAT_PROFILE` the links' profile, and `RINGBEAT_SCALE` adds pgbench's tables and load.

use std::{
    env,
    time::{Duration, Instant},
};

use anyhow::Result;
use ringbeat_lab::LabSpec;

use super::{Database, INSTALLATION, KILL_PRIMARY, add_command, healed, page};
use crate::{
    Ctx,
    databases::{
        Cluster, NODES,
        comparison::{print_result, runs},
    },
    series::setting,
    support::{expect::wait_for, resources::SERVER, systemd},
};

/// At 200 transactions a second, and again after each lost connection.
const PGBENCH: &str = "setsid -f sh -c 'while :; do PGPASSWORD=secret PGCONNECT_TIMEOUT=2 pgbench -n -c 4 -R 200 -T 3600 \
                       -h 10.78.0.50 -U postgres postgres; sleep 1; done' >/dev/null 2>&1";

pub(super) fn measure(ctx: &mut Ctx) -> Result<()> {
    let profile: String = env::var("RINGBEAT_PROFILE").unwrap_or_else(|_| "lan".to_owned());
    let cluster: Cluster =
        Cluster::without_daemons(LabSpec { profile, ..systemd::servers(ctx)? }, &INSTALLATION, page()?)?;
    cluster.start_daemons(&NODES)?;
    cluster.shell("n1", true, &add_command())?;
    let database: Database = Database::of(cluster, 3)?;
    let (cluster, lab) = (&database.cluster, &database.cluster.lab);
    if let Some(scale) = setting("RINGBEAT_SCALE")? {
        cluster.shell(
            healed(cluster, 3)?[0],
            false,
            &format!("pgbench -iq -s {scale}; psql -c CHECKPOINT"),
        )?;
        lab.client().output("sh", &["-c", PGBENCH])?;
        let (primary, count) = (healed(cluster, 3)?[0], "psql -Atc 'SELECT count(*) FROM pgbench_history'");
        wait_for(SERVER, "pgbench writes", || Ok(cluster.shell(primary, false, count)? != "0\n"))?;
    }

    let mut times: [Vec<Duration>; 5] = Default::default();
    for _ in 0..runs() {
        let [primary, ..] = healed(cluster, 3)?;
        times[0].push(database.after("the primary's crash", 2, || lab.turn_off(primary).map(drop))?);
        database.power_on(&[primary])?;
        let [primary, replica, _] = healed(cluster, 3)?;
        let switchover: String = format!("ringbeat resource move db {replica} --promoted --wait");
        times[1].push(database.after("a switchover", 3, || database.command(primary, &switchover))?);
        let ([primary, ..], began) = (healed(cluster, 3)?, Instant::now());
        times[2].push(database.after("a killed primary", 3, || database.command(primary, KILL_PRIMARY))?);
        times[3].push(began.elapsed());
        let [_, replica, _] = healed(cluster, 3)?;
        times[4].push(database.after("a replica's crash", 2, || lab.turn_off(replica).map(drop))?);
        database.power_on(&[replica])?;
    }
    let labels = [
        "the primary's node crashes",
        "a switchover",
        "the primary is killed",
        "it can be promoted again",
        "a replica's node crashes",
    ];
    for (label, outages) in labels.into_iter().zip(times) {
        print_result(label, outages);
    }
    database.finish()
}
