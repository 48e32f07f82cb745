//! A lost PostgreSQL primary. After a crash it stays stopped until it is rebuilt, and its node is not fenced again. When it is cut off,
//! it commits nothing.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::StartOptions;

use super::{
    Cluster, Installation, NODES,
    elections::{Protection, with_meta},
    first,
    postgres::{CREATE_TABLE, DIALECT, PGSQL, page, replicating},
    writer::Writer,
};
use crate::{
    Broken, Ctx,
    support::{expect::wait_for, resources::SERVER},
};

const PAF: Installation =
    Installation { files: &["/usr/lib/ocf/resource.d/heartbeat/pgsqlms", "/usr/bin/psql"], ..PGSQL };

/// Starts the daemon of a former primary that has booted. Its server must not run, and `mon` must say how to go on.
pub(super) fn stays_stopped(cluster: &Cluster, node: &str, process: &str) -> Result<()> {
    let fencings =
        || -> Result<usize> { Ok(cluster.fence.asked()?.iter().filter(|it| it.ends_with(" off")).count()) };
    let before: usize = fencings()?;
    cluster.start_daemons(&[node])?;
    let mon = || cluster.shell(first(node)[1], true, "ringbeat mon -1 || true");
    wait_for(SERVER, &format!("{node} is refused"), || {
        let instances = cluster.status()?.instances;
        let is_refused =
            instances.iter().any(|it| it.node == node && it.start_failed && !it.role.is_active());
        Ok(is_refused || fencings()? > before)
    })
    .with_context(|| mon().unwrap_or_default())?;
    ensure!(fencings()? == before, Broken(format!("{node} was fenced again")));
    cluster.roles(1)?;
    let servers: String = cluster.shell(node, true, &format!("pgrep -r D,R,S -x {process} || true"))?;
    ensure!(servers.is_empty(), "{process} runs on {node}");
    let text: String = mon()?;
    ensure!(text.contains("\"Rebuild a node\"") && text.contains("`ringbeat resource cleanup db`"), "{text}");
    cluster.step(&format!("{node} stays stopped:\n{text}"));
    Ok(())
}

/// Returns the cluster with its writer, and the primary.
fn start(ctx: &Ctx, is_paf: bool, protection: Protection) -> Result<(Cluster, Writer, &'static str)> {
    let cluster = Cluster::new(ctx, if is_paf { &PAF } else { &PGSQL }, page()?)?;
    let agent: &str = if is_paf { "With PAF" } else { "With pgsql" };
    cluster.follow("Prepare the database", NODES)?;
    if is_paf {
        cluster.follow(agent, NODES)?;
    }
    if protection == Protection::Lease {
        let text: String =
            cluster.page.blocks("Configure the cluster", "toml")? + &cluster.page.blocks(agent, "toml")?;
        cluster.apply(&with_meta(&text, &cluster.page.blocks("With the lease", "toml")?)?)?;
    } else {
        cluster.configure(&["Configure the cluster", agent])?;
    }
    let [primary, ..] = replicating(&cluster, is_paf)?;
    cluster.shell(primary, false, CREATE_TABLE)?;
    let writer = Writer::start(&cluster.lab, DIALECT)?;
    Ok((cluster, writer, primary))
}

fn crash_and_rebuild(ctx: &Ctx, is_paf: bool, protection: Protection) -> Result<()> {
    let (cluster, writer, primary) = start(ctx, is_paf, protection)?;
    if protection == Protection::Lease {
        cluster.lab.crash(primary)?;
        writer.resumes()?;
        cluster.boot(primary)?;
    } else {
        cluster.crash(primary)?;
    }
    cluster.verify(&writer, "a crash of the primary")?;
    let successor: String = holder(&cluster, primary)?.context("no node has the floating IP")?;
    stays_stopped(&cluster, primary, "postgres")?;

    // A cleanup without a rebuild changes nothing, and neither does another boot.
    cluster.shell(primary, true, &format!("ringbeat resource cleanup db --node {primary}"))?;
    stays_stopped(&cluster, primary, "postgres")?;
    cluster.lab.node(primary)?.stop(SERVER)?;
    cluster.boot(primary)?;
    stays_stopped(&cluster, primary, "postgres")?;

    for instance in cluster.status()?.instances.into_iter().filter(|instance| instance.start_failed) {
        cluster.follow("Rebuild a node", first(&instance.node))?;
    }
    ensure!(replicating(&cluster, is_paf)?[0] == successor, "the primary has moved again");
    cluster.verify(&writer, "the rebuild")?;
    cluster.finish(writer)
}

/// The node other than `former` that has the floating IP.
fn holder(cluster: &Cluster, former: &str) -> Result<Option<String>> {
    let mut instances = cluster.status()?.instances.into_iter();
    Ok(instances
        .find(|it| it.resource == "db-ip" && it.role.is_active() && it.node != former)
        .map(|it| it.node))
}

pub(super) fn of_paf(ctx: &mut Ctx) -> Result<()> {
    crash_and_rebuild(ctx, true, Protection::Fencing)
}

pub(super) fn of_leased_paf(ctx: &mut Ctx) -> Result<()> {
    crash_and_rebuild(ctx, true, Protection::Lease)
}

pub(super) fn of_pgsql(ctx: &mut Ctx) -> Result<()> {
    crash_and_rebuild(ctx, false, Protection::Fencing)
}

/// The gate does not stop a client on the primary's own node. Its commits must wait, because pgsql cannot record that the replicas
/// are gone. Their connections are ended, so that the agent misses them before its node stops for lack of quorum.
pub(super) fn cut_off_with_local_client(ctx: &mut Ctx) -> Result<()> {
    let (cluster, writer, primary) = start(ctx, false, Protection::Lease)?;
    let [_, one, two] = first(primary);
    let client: &str = "(number=-2
        while :; do psql -Xqc \"INSERT INTO written VALUES ($number)\" && echo $number; number=$((number - 1)); sleep 0.05; done
        ) > acknowledged 2> /dev/null &";
    cluster.shell(primary, false, client)?;
    let file: PathBuf = cluster.lab.dir().join(format!("disks/{primary}/var/lib/postgresql/acknowledged"));
    wait_for(SERVER, "the local client commits", || Ok(fs::read_to_string(&file)?.lines().count() > 5))?;

    cluster.lab.partition(&[&[primary], &[one, two]])?;
    let stop_senders: &str = "psql -c 'SELECT pg_terminate_backend(pid) FROM pg_stat_replication' || true";
    cluster.shell(primary, false, stop_senders)?;
    wait_for(SERVER, "the former primary has stopped", || {
        Ok(cluster.shell(primary, true, "pgrep -r D,R,S -x postgres || true")?.is_empty())
    })?;
    cluster.verify(&writer, "a partition")?;

    let stored: String =
        cluster.shell(one, false, "PGPASSWORD=secret psql -h 10.78.0.50 -Atc 'TABLE written'")?;
    let acknowledged: String = fs::read_to_string(&file)?;
    let lost: Vec<&str> =
        acknowledged.lines().filter(|number| !stored.lines().any(|it| it == *number)).collect();
    ensure!(lost.is_empty(), Broken(format!("acknowledged to a local client, and lost: {lost:?}")));
    cluster.step(&format!("all {} commits of the local client are there", acknowledged.lines().count()));
    cluster.finish(writer)
}

/// The successor crashes too, before the former primary returns with the highest score. PAF would recover and promote that one.
pub(super) fn of_paf_twice(ctx: &mut Ctx) -> Result<()> {
    let (cluster, writer, primary) = start(ctx, true, Protection::Fencing)?;
    cluster.crash(primary)?;
    cluster.verify(&writer, "a crash of the primary")?;
    let [successor, ..] = cluster.roles(2)?;
    wait_for(SERVER, "the successor has its score", || {
        Ok(cluster.shell(successor, true, &format!("ringbeat attribute list {successor}"))?.contains(" 1001"))
    })?;
    cluster.lab.crash(successor)?;
    cluster.lab.node(primary)?.start(&StartOptions::default())?;
    wait_for(SERVER, "another node is promoted", || Ok(holder(&cluster, successor)?.is_some()))?;
    ensure!(cluster.roles(1)?[0] != primary, Broken(format!("the former primary {primary} was promoted")));
    cluster.boot(successor)?;
    stays_stopped(&cluster, successor, "postgres")?;
    cluster.follow("Rebuild a node", first(primary))?;
    cluster.verify(&writer, "a crash of the successor")?;
    cluster.finish(writer)
}
