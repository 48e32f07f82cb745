//! Redis. A write counts as acknowledged once `WAIT` has confirmed it for both replicas.

use anyhow::{Result, ensure};

use super::{
    Cluster, Installation, NODES, Page,
    writer::{Dialect, Writer, numbers},
};
use crate::Ctx;

const REDIS: Installation = Installation {
    files: &["/usr/lib/ocf/resource.d/heartbeat/redis", "/usr/bin/redis-server", "/usr/bin/redis-cli"],
    directories: &["/etc/redis", "/var/lib/redis", "/var/log/redis"],
    user: "redis",
    runtime: "/run/redis",
};

const DIALECT: Dialect = Dialect {
    client: "redis-cli -h 10.78.0.50 -a secret --no-auth-warning",
    write: |number| format!("SADD written {number}\nWAIT 2 500\nECHO #{number}\n"),
    // One member was added, and two replicas have it.
    acknowledged: |output| {
        let rests = output.split("1\n2\n#").skip(1);
        rests.flat_map(|rest| numbers(rest.split_once('\n').unwrap_or_default().0)).collect()
    },
    read: "SMEMBERS written",
};

pub(super) fn fails_over(ctx: &mut Ctx) -> Result<()> {
    let cluster = Cluster::new(ctx, &REDIS, Page::read("redis.md")?)?;
    cluster.follow("Prepare the servers", NODES)?;
    cluster.configure(&["Configure the cluster"])?;
    let [primary, ..] = cluster.roles(3)?;
    let writer = Writer::start(&cluster.lab, DIALECT)?;

    cluster.crash(primary)?;
    let nodes = cluster.roles(2)?;
    cluster.start_daemons(&[primary])?;
    let after = cluster.roles(3)?;
    cluster.verify(&writer, "a crash of the primary")?;
    ensure!(after == nodes, "the primary has moved again");

    cluster.follow("Switch over", nodes)?;
    let [next, ..] = cluster.roles(3)?;
    cluster.verify(&writer, "a switch-over")?;
    ensure!(next != nodes[0], "{} is still the primary", nodes[0]);
    cluster.finish(writer)
}
