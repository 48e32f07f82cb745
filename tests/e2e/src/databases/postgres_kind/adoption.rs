//! Databases that exist before the resource.

use anyhow::{Context as _, Result, ensure};

use super::{ADD, Database, INSTALLATION, healed, page, state};
use crate::{
    Ctx,
    databases::{Cluster, NODES, postgres},
    support::{expect::wait_for, resources::SERVER},
};

/// Debian's package has made a database on each node. Only n2's is in use.
pub(super) fn of_debian_cluster(ctx: &mut Ctx) -> Result<()> {
    let cluster: Cluster = Cluster::new(ctx, &INSTALLATION, page()?)?;
    let version: String =
        postgres::programs()?.file_name().context("no version")?.to_string_lossy().into_owned();
    let data: String = format!("/var/lib/postgresql/{version}/main");
    for node in NODES {
        let create: String = format!(
            "rm -rf /etc/postgresql/*; pg_createcluster {version} main --port 5432 -o work_mem=7MB -- --no-sync
             echo 'host all all 10.78.0.0/24 scram-sha-256' >> /etc/postgresql/{version}/main/pg_hba.conf"
        );
        cluster.shell(node, true, &create)?;
    }
    let control = format!("pg_ctlcluster {version} main --skip-systemctl-redirect");
    cluster.shell(
        "n2",
        false,
        &format!("{control} start; psql -c \"CREATE TABLE old AS SELECT 'kept'\"; {control} stop"),
    )?;

    let digests = || {
        NODES.map(|node| {
            cluster.shell(node, true, &format!("find {data} -type f | sort | xargs cksum | cksum")).ok()
        })
    };
    let before = digests();
    cluster.shell("n1", true, &format!("{ADD} data={data}"))?;
    wait_for(SERVER, "mon says why nothing starts", || {
        Ok(cluster
            .shell("n1", true, "ringbeat mon -1 || true")?
            .matches("n1, n2, n3 have different data")
            .count()
            == 3)
    })
    .with_context(|| state(&cluster))?;
    ensure!(digests() == before, "a database was changed");

    for node in ["n1", "n3"] {
        cluster.shell(node, true, &format!("mv {data} {data}.unused"))?;
    }
    ensure!(healed(&cluster, 3)?[0] == "n2", "the node with the data is not the primary");
    let database: Database = Database::of(cluster, 3)?;
    database.after("a switchover", 3, || {
        database.command("n1", "ringbeat resource move db n3 --promoted --wait")
    })?;
    let kept: String = database.cluster.shell("n3", false, "psql -At -c 'TABLE old' -c 'SHOW work_mem'")?;
    ensure!(kept == "kept\n7MB\n", "{kept}");
    database.finish()
}

/// The way over from PAF, whose servers all have a copy.
pub(super) fn of_paf(ctx: &mut Ctx) -> Result<()> {
    let mut cluster: Cluster = Cluster::new(ctx, &postgres::PAF, postgres::page()?)?;
    cluster.follow("Prepare the database", NODES)?;
    cluster.follow("With PAF", NODES)?;
    cluster.configure(&["Configure the cluster", "With PAF"])?;
    let [primary, ..] = cluster.roles(3)?;
    cluster.shell(primary, false, "psql -c \"CREATE TABLE old AS SELECT 'kept'\"")?;
    cluster.page = page()?;
    cluster.follow("From pgsql or PAF", NODES)?;
    let database: Database = Database::of(cluster, 3)?;
    for node in NODES {
        ensure!(
            database.cluster.shell(node, false, "psql -Atc 'TABLE old'")? == "kept\n",
            "{node} has lost a table"
        );
    }
    database.finish()
}
