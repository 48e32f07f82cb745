//! MariaDB with semi-synchronous replication.

use anyhow::{Result, ensure};

use super::{
    Cluster, Installation, NODES, Page, first,
    writer::{Dialect, Writer, numbers},
};
use crate::{
    Ctx,
    support::{expect::wait_for, resources::SERVER},
};

const MARIADB: Installation = Installation {
    files: &[
        "/usr/lib/ocf/resource.d/heartbeat/mariadb",
        "/usr/sbin/mariadbd",
        "/var/lib/mysql",
        "/usr/bin/bc",
    ],
    directories: &["/etc/mysql", "/var/lib/mysql"],
    user: "mysql",
    runtime: "/run/mysqld",
};

const DIALECT: Dialect = Dialect {
    client: "mariadb --no-defaults --unbuffered --skip-column-names -h 10.78.0.50 -u writer app",
    write: |number| format!("INSERT INTO written VALUES ({number});\nSELECT {number};\n"),
    acknowledged: numbers,
    read: "SELECT number FROM written;",
};

/// What the package does when it is installed, with small files.
const INSTALL: &str = "printf '[mariadbd]\\ninnodb_log_file_size = 8M\\ninnodb_buffer_pool_size = 32M\\n' \
                       > /etc/mysql/mariadb.conf.d/80-small.cnf
                       mariadb-install-db --user=mysql --skip-test-db";

/// Waits until both replicas acknowledge commits. Returns the primary, then the others.
fn replicating(cluster: &Cluster) -> Result<[&'static str; 3]> {
    let nodes = cluster.roles(3)?;
    let query = "mariadb -Ne \"SHOW STATUS WHERE Variable_name IN ('Rpl_semi_sync_master_clients', 'Rpl_semi_sync_master_status')\"";
    wait_for(SERVER, &format!("two replicas follow {}", nodes[0]), || {
        let status = cluster.shell(nodes[0], true, query)?;
        Ok(status.contains("clients\t2\n") && status.contains("status\tON\n"))
    })?;
    cluster.step(&format!("{} is the primary", nodes[0]));
    Ok(nodes)
}

pub(super) fn fails_over(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::new(ctx, &MARIADB, Page::read("mariadb.md")?)?;
    for node in NODES {
        cluster.shell(node, true, INSTALL)?;
    }
    cluster.follow("Prepare the servers", NODES)?;
    cluster.configure(&["Configure the cluster"])?;
    let [primary, ..] = replicating(&cluster)?;
    let statements = "CREATE DATABASE app; CREATE TABLE app.written (number bigint PRIMARY KEY); \
                      CREATE USER writer; GRANT SELECT, INSERT ON app.* TO writer";
    cluster.shell(primary, true, &format!("mariadb -e '{statements}'"))?;
    let writer = Writer::start(&cluster.lab, DIALECT)?;

    cluster.crash(primary)?;
    cluster.verify(&writer, "a crash of the primary")?;
    cluster.follow("Rebuild a node", first(primary))?;
    let nodes = replicating(&cluster)?;
    ensure!(nodes[0] != primary, "the primary has moved back");

    cluster.follow("Switch over", nodes)?;
    cluster.verify(&writer, "a switch-over")?;
    ensure!(replicating(&cluster)?[0] != nodes[0], "{} is still the primary", nodes[0]);
    cluster.finish(writer)
}
