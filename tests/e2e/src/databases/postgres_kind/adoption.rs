//! Databases that exist before the resource.

use anyhow::{Context as _, Result, ensure};

use super::{ADD, Database, INSTALLATION, KILL_PRIMARY, healed, page, state};
use crate::{
    Ctx, Skip,
    databases::{
        Cluster, NODES,
        comparison::{await_synchronous_standby, patroni},
        first, postgres,
    },
    support::{expect::wait_for, resources::SERVER},
};

const CREATE_OLD_TABLE: &str = "psql -c \"CREATE TABLE old AS SELECT 'kept'\"";

/// Debian's package has made a database on each node. Only n2's is in use.
pub(super) fn of_debian_cluster(ctx: &mut Ctx) -> Result<()> {
    let cluster: Cluster = Cluster::new(ctx, &INSTALLATION, page()?)?;
    let version: String =
        postgres::programs()?.file_name().context("no version")?.to_string_lossy().into_owned();
    let data: String = format!("/var/lib/postgresql/{version}/main");
    for node in NODES {
        let create: String = format!(
            "rm -rf /etc/postgresql/*; pg_createcluster {version} main --port 5432 -o work_mem=7MB -o synchronous_commit=off -o fsync=off -- --no-sync
             echo 'host all all 10.78.0.0/24 scram-sha-256' >> /etc/postgresql/{version}/main/pg_hba.conf"
        );
        cluster.shell(node, true, &create)?;
    }
    let control = format!("pg_ctlcluster {version} main --skip-systemctl-redirect");
    cluster.shell("n2", false, &format!("{control} start; {CREATE_OLD_TABLE}; {control} stop"))?;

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
    let kept: String = database.cluster.shell(
        "n3",
        false,
        "psql -At -c 'TABLE old' -c 'SHOW work_mem' -c 'SHOW synchronous_commit' -c 'SHOW fsync'",
    )?;
    ensure!(kept == "kept\n7MB\non\non\n", "{kept}");
    database.finish()
}

/// The way over from PAF, whose servers all have a copy.
pub(super) fn of_paf(ctx: &mut Ctx) -> Result<()> {
    let mut cluster: Cluster = Cluster::new(ctx, &postgres::PAF, postgres::page()?)?;
    cluster.follow("Prepare the database", NODES)?;
    cluster.follow("With PAF", NODES)?;
    cluster.configure(&["Configure the cluster", "With PAF"])?;
    let [primary, ..] = cluster.roles(3)?;
    cluster.shell(primary, false, CREATE_OLD_TABLE)?;
    cluster.page = page()?;
    cluster.follow("From pgsql or PAF", NODES)?;
    check_adopted(cluster)
}

/// The way over from Patroni, whose settings stay in the data directories.
pub(super) fn of_patroni(ctx: &mut Ctx) -> Result<()> {
    if !patroni::is_installed() {
        return Err(Skip("patroni or etcd is missing".to_owned()).into());
    }
    let cluster: Cluster =
        Cluster::new(ctx, &INSTALLATION, page()?.replace("/var/lib/patroni", "/var/lib/postgresql"))?;
    for node in NODES {
        patroni::start(&cluster, node, patroni::TUNED)?;
    }
    let nodes: [&str; 3] = first(await_synchronous_standby(&cluster)?);
    cluster.shell(nodes[0], false, CREATE_OLD_TABLE)?;
    for node in nodes.into_iter().rev() {
        cluster.shell(
            node,
            true,
            "pkill -x patroni; while pgrep -x 'patroni|postgres'; do sleep 0.1; done",
        )?;
    }
    cluster.follow("From Patroni", nodes)?;
    healed(&cluster, 3)?;
    for node in NODES {
        let query: &str =
            "psql -Atc \"SELECT slot_name FROM pg_replication_slots WHERE slot_name !~ '^ringbeat_'\"";
        ensure!(cluster.shell(node, false, query)?.is_empty(), "{node} keeps WAL for Patroni");
    }
    check_adopted(cluster)
}

/// As Red Hat's `postgresql-setup` leaves it: the settings and the logs are in the data directory, and /var/log/postgresql is of no use.
pub(super) fn of_red_hat_layout(ctx: &mut Ctx) -> Result<()> {
    let cluster: Cluster = Cluster::new(ctx, &INSTALLATION, page()?)?;
    for node in NODES {
        cluster.shell(node, true, "chown root /var/log/postgresql; chmod 755 /var/log/postgresql")?;
        cluster.shell(node, false, "mkdir -m 700 data")?;
    }
    let create: String = format!(
        "PATH={}/bin:$PATH; set -e; initdb --no-sync --auth=ident data; mkdir data/log
         echo 'logging_collector = on' >> data/postgresql.conf
         echo 'host all all 10.78.0.0/24 scram-sha-256' >> data/pg_hba.conf
         pg_ctl -D data -l start.log start; {CREATE_OLD_TABLE}; pg_ctl -D data stop",
        postgres::programs()?.display()
    );
    cluster.shell("n3", false, &create)?;
    cluster.shell("n1", true, &format!("{ADD} data=/var/lib/postgresql/data"))?;
    check_adopted(cluster)
}

/// Every server has the table from before the adoption, also after a failover and a rewind.
fn check_adopted(cluster: Cluster) -> Result<()> {
    let database: Database = Database::of(cluster, 3)?;
    let [primary, ..] = healed(&database.cluster, 3)?;
    database.after("a killed primary", 3, || database.command(primary, KILL_PRIMARY))?;
    for node in NODES {
        ensure!(
            database.cluster.shell(node, false, "psql -Atc 'TABLE old'")? == "kept\n",
            "{node} has lost a table"
        );
    }
    database.finish()
}
