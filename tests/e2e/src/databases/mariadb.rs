//! MariaDB with semi-synchronous replication.

use std::{thread, time::Duration};

use anyhow::{Result, ensure};

use super::{
    Installation,
    crashed_primary::stays_stopped,
    elections::{Database, Protection, Recipe},
    first,
    writer::{Dialect, FLOATING_IP, Route, Writer, numbers},
};
use crate::{Broken, Ctx};

const MARIADB: Recipe = Recipe {
    page: "mariadb.md",
    installation: Installation {
        files: &[
            "/usr/lib/ocf/resource.d/heartbeat/mariadb",
            "/usr/sbin/mariadbd",
            "/var/lib/mysql",
            "/usr/bin/bc",
        ],
        directories: &["/etc/mysql", "/var/lib/mysql"],
        user: "mysql",
        runtime: "/run/mysqld",
    },
    dialect: Dialect {
        client: "mariadb --no-defaults --unbuffered --skip-column-names -h 10.78.0.50 -u writer app",
        write: |number| format!("INSERT INTO written VALUES ({number});\nSELECT {number};\n"),
        acknowledged: numbers,
        read: "SELECT number FROM written;",
    },
    port: 3306,
    // The nodes share the usual directory, and the names of temporary tables have only the process id.
    install: "printf '[mariadbd]\\ntmpdir = /dev/shm\\ninnodb_log_file_size = 8M\\ninnodb_buffer_pool_size = 32M\\n' \
              > /etc/mysql/mariadb.conf.d/80-small.cnf
              mariadb-install-db --user=mysql --skip-test-db",
    create: "mariadb -e 'CREATE DATABASE app; CREATE TABLE app.written (number bigint PRIMARY KEY); \
             CREATE USER writer; GRANT SELECT, INSERT ON app.* TO writer'",
    count_replicas: "mariadb -Ne \"SHOW STATUS LIKE 'Rpl_semi_sync_master_clients'\" | cut -f 2",
};

/// Longer than the server's default timeout for an acknowledgement.
const NO_REPLICA: Duration = Duration::from_secs(12);

/// The resource with the agent of resource-agents, and what that agent needs of each server.
const PACKAGED_AGENT: &str = r#"
[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:mariadb"
operations = [
    { action = "monitor", role = "promoted", interval_ms = 1000 },
    { action = "monitor", role = "unpromoted", interval_ms = 2000 },
    { action = "start", timeout_ms = 120000 },
    { action = "stop", timeout_ms = 120000 },
    { action = "notify", timeout_ms = 120000 },
]

[resource.parameters]
binary = "/usr/sbin/mariadbd"
log = "/var/lib/mysql/error.log"
node_list = "n1 n2 n3"
replication_user = "cluster"
replication_passwd = "secret"
test_user = "cluster"
test_passwd = "secret"
"#;
const PACKAGED_SETUP: &str = "mariadbd --user=mysql --skip-networking > /dev/null 2>&1 &
    until mariadb-admin --silent ping; do sleep 0.2; done
    mariadb -e \"SET sql_log_bin = 0; GRANT ALL ON *.* TO cluster@localhost IDENTIFIED BY 'secret';
                 SET GLOBAL gtid_slave_pos = '0-1-1'\"
    mariadb-admin shutdown";

/// The primary crashes with a transaction that no replica has. It stays stopped until it is rebuilt.
fn crash_diverged(database: &Database) -> Result<()> {
    let ([primary, replicas @ ..], cluster) = (database.replicating()?, &database.cluster);
    replicas.iter().try_for_each(|node| database.block(node))?;
    // The rule takes effect with a replica's next packet, so the replicas may still receive one transaction.
    // Ending their connections here makes sure that they do not.
    let commit = "mariadb -Ne \"SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump'\" | xargs -rn 1 mariadb-admin kill
                  timeout 1 mariadb app -e 'INSERT INTO written VALUES (-1)' && echo done || true";
    let output: String = cluster.shell(primary, true, commit)?;
    ensure!(output.is_empty(), Broken("a commit was acknowledged without a replica".to_owned()));
    database.lose_node(primary, || replicas.iter().try_for_each(|node| database.unblock(node)))?;
    let successor: &str = database.successor(primary)?;
    cluster.verify(&database.writer, "a crash of the primary")?;
    stays_stopped(cluster, primary, "mariadbd")?;
    cluster.follow("Rebuild a node", first(primary))?;
    ensure!(database.replicating()?[0] == successor, "the primary has moved again");
    Ok(())
}

/// A patient client's commit waits for a replica. Neither the time nor the primary's demotion and stop may acknowledge it.
fn stop_during_commit(database: &Database) -> Result<()> {
    let ([primary, replicas @ ..], cluster) = (database.replicating()?, &database.cluster);
    let route = Route { address: FLOATING_IP.to_owned(), timeout_s: 25, first_number: 2 << 40 };
    let patient = Writer::start_on(&cluster.lab, MARIADB.dialect, route)?;
    replicas.iter().try_for_each(|node| database.block(node))?;
    thread::sleep(NO_REPLICA);
    cluster.shell(primary, true, &format!("ringbeat node standby {primary} --wait || true"))?;
    replicas.iter().try_for_each(|node| database.unblock(node))?;
    cluster.verify(&database.writer, "a stop of the primary without replicas")?;
    patient.end_and_verify(&cluster.lab)?;
    cluster.shell(primary, true, &format!("ringbeat node unstandby {primary}"))?;
    database.rejoin(primary)
}

/// One replica has received all transactions and has applied few, because a local lock holds up its SQL thread.
fn crash_with_unapplied_commits(database: &Database) -> Result<()> {
    let ([primary, stale, slow], cluster) = (database.replicating()?, &database.cluster);
    cluster.shell(
        slow,
        true,
        "mariadb app -e 'LOCK TABLES written READ; DO SLEEP(12)' > /dev/null 2>&1 &",
    )?;
    database.writer.resumes()?;
    database.block(stale)?;
    database.writer.resumes()?;
    database.lose_node(primary, || database.unblock(stale))?;
    cluster.verify(&database.writer, "a crash of the primary beside a slow replica")?;
    database.rejoin(primary)
}

pub(super) fn fails_over(ctx: &mut Ctx) -> Result<()> {
    Database::new(ctx, &MARIADB, Protection::Fencing)?.run(&[crash_diverged, Database::switch_over])
}

pub(super) fn double_faults(ctx: &mut Ctx) -> Result<()> {
    Database::new(ctx, &MARIADB, Protection::Fencing)?.run(&[
        crash_with_unapplied_commits,
        stop_during_commit,
        Database::crash_beside_stopped_replica,
        Database::wait_for_last_primary,
        Database::lose_power,
    ])
}

pub(super) fn with_lease(ctx: &mut Ctx) -> Result<()> {
    let events = [Database::crash_with_stale_replica, Database::cut_off_primary, Database::hang_primary];
    Database::new(ctx, &MARIADB, Protection::Lease)?.run(&events)
}

pub(super) fn changes_agent(ctx: &mut Ctx) -> Result<()> {
    Database::with_resource(ctx, &MARIADB, PACKAGED_SETUP, PACKAGED_AGENT)?.run(&[Database::change_agent])
}
