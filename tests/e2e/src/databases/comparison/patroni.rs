//! Patroni in synchronous mode, with an etcd on each node. It has no floating IP, so the client asks both survivors.

use std::{fs, path::Path, time::Duration};

use anyhow::Result;

use super::{await_synchronous_standby, time_to_first_write};
use crate::{
    Ctx,
    databases::{
        Cluster, NODES,
        postgres::{CREATE_TABLE, DIALECT, PGSQL, page, programs},
        writer::{Route, Writer},
    },
};

pub(super) const DEFAULT: &str = "ttl: 30, loop_wait: 10, retry_timeout: 10";
/// Patroni asks for `ttl` ≥ `loop_wait` + 2 × `retry_timeout`, in whole seconds. With a `retry_timeout` of 1 s, no standby took over in the lab.
pub(crate) const TUNED: &str = "ttl: 7, loop_wait: 1, retry_timeout: 3";

const HOME: &str = "/var/lib/postgresql";

pub(crate) fn is_installed() -> bool {
    ["/usr/bin/patroni", "/usr/bin/etcd"].iter().all(|path| Path::new(path).exists())
}

pub(super) fn crash_primary(ctx: &Ctx, timing: &str) -> Result<Duration> {
    let cluster: Cluster = Cluster::without_daemons(ctx.spec(), &PGSQL, page()?)?;
    for node in NODES {
        start(&cluster, node, timing)?;
    }
    let primary: &str = await_synchronous_standby(&cluster)?;
    cluster.shell(primary, false, CREATE_TABLE)?;
    let route =
        Route { address: cluster.lab.node(primary)?.service_address()?, timeout_s: 2, first_number: 0 };
    let writer: Writer = Writer::start_on(&cluster.lab, DIALECT, route)?;
    let survivors = cluster.lab.nodes().filter(|node| node.name() != primary);
    let addresses: Vec<String> = survivors.map(|node| node.service_address()).collect::<Result<_>>()?;
    let outage: Duration = time_to_first_write(&cluster, primary, &[&addresses[0], &addresses[1]])?;
    cluster.finish(writer)?;
    Ok(outage)
}

pub(crate) fn start(cluster: &Cluster, name: &str, timing: &str) -> Result<()> {
    let node = cluster.lab.node(name)?;
    let address: String = node.service_address()?;
    let settings: String = format!(
        "scope: db
name: {name}
restapi: {{ listen: '{address}:8008', connect_address: '{address}:8008' }}
etcd3: {{ hosts: ['n1:2379', 'n2:2379', 'n3:2379'] }}
watchdog: {{ mode: 'off' }}
bootstrap:
  dcs: {{ {timing}, synchronous_mode: true }}
postgresql:
  listen: '0.0.0.0:5432'
  connect_address: '{address}:5432'
  data_dir: {HOME}/data
  bin_dir: {}
  pgpass: {HOME}/pgpass
  pg_hba: ['local all all peer', 'host all all all scram-sha-256', 'host replication all all scram-sha-256']
  authentication:
    superuser: {{ username: postgres, password: secret }}
    replication: {{ username: replicator, password: secret }}
",
        programs()?.join("bin").display()
    );
    fs::write(node.root()?.join("run/patroni.yml"), settings)?;
    let mut members: Vec<String> = Vec::new();
    for member in cluster.lab.nodes() {
        members.push(format!("{}=http://{}:2380", member.name(), member.service_address()?));
    }
    let (peers, clients) = (format!("http://{address}:2380"), format!("http://{address}:2379"));
    let script: String = format!(
        "setsid -f etcd --name {name} --data-dir etcd --initial-cluster {} --listen-peer-urls {peers} \
         --initial-advertise-peer-urls {peers} --listen-client-urls {clients} --advertise-client-urls {clients} > etcd.log 2>&1
         setsid -f patroni /run/patroni.yml > patroni.log 2>&1",
        members.join(",")
    );
    cluster.shell(name, false, &script).map(drop)
}
