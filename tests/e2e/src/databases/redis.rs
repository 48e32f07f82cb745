//! Redis. A write counts as acknowledged once `WAIT` has confirmed it for one replica.

use anyhow::{Result, ensure};
use ringbeat_lab::LabSpec;
use ringbeat_policy::desired::Role;

use super::{
    Cluster, Installation, Page,
    elections::{Database, Protection, Recipe, with_meta},
    writer::{Dialect, numbers},
};
use crate::{
    Broken, Ctx,
    support::{
        expect::{client, wait_for},
        resources::SERVER,
        systemd,
    },
};

const REDIS: Recipe = Recipe {
    page: "redis.md",
    installation: Installation {
        files: &["/usr/lib/ocf/resource.d/heartbeat/redis", "/usr/bin/redis-server", "/usr/bin/redis-cli"],
        directories: &["/etc/redis", "/var/lib/redis", "/var/log/redis"],
        user: "redis",
        runtime: "/run/redis",
    },
    dialect: Dialect {
        client: "redis-cli -h 10.78.0.50 -a secret --no-auth-warning",
        // redis-cli reconnects by itself, and `WAIT` counts only for the writes of its own connection.
        write: |number| format!("CLIENT ID\nSADD written {number}\nWAIT 1 500\nCLIENT ID\nECHO #{number}\n"),
        acknowledged,
        read: "SMEMBERS written",
    },
    port: 6379,
    install: "true",
    create: "true",
    count_replicas: "REDISCLI_AUTH=secret redis-cli info replication | grep -c state=online || true",
};

/// The resource with the agent of resource-agents.
const PACKAGED_AGENT: &str = r#"
[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:redis"
parameters = { config = "/etc/redis/redis.conf" }
operations = [
    { action = "monitor", role = "promoted", interval_ms = 1000 },
    { action = "monitor", role = "unpromoted", interval_ms = 2000 },
    { action = "start", timeout_ms = 120000 },
    { action = "stop", timeout_ms = 120000 },
    { action = "notify", timeout_ms = 120000 },
]
"#;

/// On one connection a member was added, and at least one replica has it.
fn acknowledged(output: &str) -> Vec<u64> {
    let lines: Vec<&str> = output.lines().collect();
    let confirmed = lines.windows(5).filter_map(|replies| match replies {
        [before, "1", "1" | "2", after, echo] if before == after => echo.strip_prefix('#'),
        _ => None,
    });
    confirmed.flat_map(numbers).collect()
}

/// The last primary returns without its data. It must not be promoted, because the replicas would copy it.
fn return_empty(database: &Database) -> Result<()> {
    let (nodes @ [primary, ..], cluster) = (database.lose_both_copies()?, &database.cluster);
    cluster.shell(primary, true, "rm -r /var/lib/redis/*")?;
    cluster.start_daemons(&[primary])?;
    wait_for(SERVER, "the empty server runs", || {
        Ok(cluster.status()?.instances.iter().any(|it| it.node == primary && it.role.is_active()))
    })?;
    database.stays_without_primary(primary)?;
    let is_promoted: bool = cluster.status()?.instances.iter().any(|it| it.role == Role::Promoted);
    ensure!(!is_promoted, Broken("the empty server was promoted".to_owned()));
    cluster.follow("If the last primary is lost for good", nodes)?;
    cluster.verify(&database.writer, "a forced promotion")?;
    database.replicating()?;
    ensure!(
        !cluster.shell(primary, true, "ringbeat attribute")?.contains("db-force"),
        "db-force is still set"
    );
    Ok(())
}

/// A write that has reached no replica forbids the failover.
fn write_without_replicas(database: &Database) -> Result<()> {
    let ([primary, replicas @ ..], cluster) = (database.replicating()?, &database.cluster);
    let redis = |node: &str, command: &str| {
        cluster.shell(node, true, &format!("REDISCLI_AUTH=secret redis-cli {command}"))
    };
    replicas.iter().try_for_each(|node| database.block(node))?;
    redis(primary, "client kill type replica")?;
    wait_for(SERVER, "the cluster knows of such writes", || {
        redis(primary, "set alone yes")?;
        Ok(cluster.shell(replicas[0], true, "ringbeat attribute")?.contains(" ? -"))
    })?;
    database.lose_node(primary, || replicas.iter().try_for_each(|node| database.unblock(node)))?;
    database.stays_without_primary(primary)?;
    cluster.start_daemons(&[primary])?;
    cluster.verify(&database.writer, "writes without a replica")?;
    ensure!(
        redis(database.replicating()?[0], "get alone")? == "yes\n",
        Broken("the write is lost".to_owned())
    );
    Ok(())
}

pub(super) fn fails_over(ctx: &mut Ctx) -> Result<()> {
    let events = [Database::crash_with_stale_replica, Database::kill_primary, Database::switch_over];
    Database::new(ctx, &REDIS, Protection::Fencing)?.run(&events)
}

pub(super) fn double_faults(ctx: &mut Ctx) -> Result<()> {
    Database::new(ctx, &REDIS, Protection::Fencing)?.run(&[
        Database::crash_beside_stopped_replica,
        Database::wait_for_last_primary,
        return_empty,
        write_without_replicas,
        Database::lose_power,
    ])
}

pub(super) fn with_lease(ctx: &mut Ctx) -> Result<()> {
    let events = [Database::crash_with_stale_replica, Database::cut_off_primary, Database::hang_primary];
    Database::new(ctx, &REDIS, Protection::Lease)?.run(&events)
}

/// The agent of resource-agents promotes the replica with the most data too.
pub(super) fn changes_agent(ctx: &mut Ctx) -> Result<()> {
    let events = [Database::crash_with_stale_replica, Database::switch_over, Database::change_agent];
    Database::with_resource(ctx, &REDIS, "true", PACKAGED_AGENT)?.run(&events)
}

/// One of two nodes cannot tell its peer that the replica is out of date, so its primary refuses writes until the peer is off.
pub(super) fn pair(ctx: &mut Ctx) -> Result<()> {
    let spec = LabSpec { nodes: 2, ..systemd::servers(ctx)? };
    let cluster = Cluster::without_daemons(spec, &REDIS.installation, Page::read(REDIS.page)?)?;
    cluster.start_daemons(&["n1", "n2"])?;
    // The data from before the cluster is only in a dump file.
    let fill: &str = "redis-server --port 7000 --dir /var/lib/redis --daemonize yes
        until redis-cli -p 7000 set old kept; do sleep 0.1; done; redis-cli -p 7000 shutdown save";
    cluster.shell("n2", false, fill)?;
    cluster.follow("Prepare the servers", ["n1", "n2", "n2"])?;
    let text = cluster.page.blocks("Configure the cluster", "toml")?;
    cluster.apply(&with_meta(&text, &cluster.page.blocks("Without a fence device", "text")?)?)?;
    let [primary, replica, _] = cluster.roles(2)?;
    let answers = |command: &str, wanted: &str| {
        let script = format!("REDISCLI_AUTH=secret redis-cli {command}");
        wait_for(SERVER, &format!("{command} gives {wanted}"), || {
            Ok(cluster.shell(primary, true, &script)?.contains(wanted))
        })
    };
    answers("info replication", "state=online")?;
    answers("get old", "kept")?;
    wait_for(SERVER, "the primary has the vote", || {
        Ok(client(&cluster.lab.node(primary)?)?.quorum()?.tie_breaker.as_deref() == Some(primary))
    })?;

    cluster.lab.crash(replica)?;
    // Redis itself would miss the replica only after a minute.
    cluster.shell(primary, true, "REDISCLI_AUTH=secret redis-cli client kill type replica")?;
    answers("set alone yes", "NOREPLICAS")?;
    answers("get alone", "yes")?;
    cluster.shell(primary, true, &format!("ringbeat fence {replica} --confirm --reason test --yes"))?;
    answers("set alone still", "OK")?;
    answers("config get min-replicas-to-write", "\n0")?;
    drop(cluster.fence);
    cluster.lab.down()
}
