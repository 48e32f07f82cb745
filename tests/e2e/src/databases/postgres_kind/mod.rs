//! The resource kind `postgres`, by its page. No test repairs a server, and a client writes throughout.

mod adoption;
mod client;
mod costs;
mod guests;
pub(crate) mod installed;
mod mistakes;
mod outages;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::InstanceState;
use ringbeat_lab::StartOptions;

use self::client::TimedClient;
use super::{
    Cluster, HOURS, Installation, LONG, NODES, Page, SERIES, first,
    postgres::{CREATE_TABLE, programs},
};
use crate::{
    Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, client, wait_for},
        node_config::configure,
        resources::SERVER,
        systemd,
    },
};

pub(crate) const TESTS: &[Test] = &[
    Test { name: "postgres/page", needs: PACKAGES, timeout: LONG, run: by_the_page },
    Test { name: "postgres/pair", needs: PACKAGES, timeout: LONG, run: pair_with_witness },
    Test { name: "postgres/adoption", needs: PACKAGES, timeout: LONG, run: adoption::of_debian_cluster },
    Test { name: "postgres/stale_copies", needs: PACKAGES, timeout: LONG, run: stale_copies },
    Test { name: "postgres/mistakes", needs: PACKAGES, timeout: LONG, run: mistakes::are_survived },
    Test { name: "postgres/full_disks", needs: PACKAGES, timeout: LONG, run: full_disks },
    Test { name: "postgres/guests", needs: PACKAGES, timeout: LONG, run: guests::lose_no_write },
    Test { name: "postgres/switch_back", needs: PACKAGES, timeout: LONG, run: switch_back },
    Test { name: "postgres/asynchronous", needs: SERIES, timeout: LONG, run: asynchronous },
    Test { name: "postgres/drill", needs: SERIES, timeout: LONG, run: drill },
    Test { name: "postgres/from_paf", needs: SERIES, timeout: LONG, run: adoption::of_paf },
    Test { name: "postgres/from_patroni", needs: SERIES, timeout: LONG, run: adoption::of_patroni },
    Test { name: "postgres/red_hat_layout", needs: SERIES, timeout: LONG, run: adoption::of_red_hat_layout },
    Test { name: "comparison/postgres", needs: SERIES, timeout: HOURS, run: outages::measure },
    Test { name: "comparison/costs_of_postgres", needs: SERIES, timeout: LONG, run: costs::measure },
];

pub(super) const INSTALLATION: Installation = Installation {
    files: &["/usr/bin/psql"],
    directories: &["/var/lib/postgresql", "/var/log/postgresql", "/etc/postgresql"],
    user: "postgres",
    runtime: "/run/postgresql",
};
const ADD: &str = "ringbeat resource add db postgres address=10.78.0.50/24";
const KILL_PRIMARY: &str = "pkill -KILL -x postgres";

pub(super) fn page() -> Result<Page> {
    programs()?;
    Ok(Page::read("postgresql.md")?.replace("cluster db", "cluster lab"))
}

/// The command that adds the resource. `RINGBEAT_PGBIN` names the programs of another version.
pub(super) fn add_command() -> String {
    std::env::var("RINGBEAT_PGBIN")
        .map_or_else(|_| ADD.to_owned(), |directory| format!("{ADD} bindir={directory}"))
}

/// Waits until so many servers run, and each replica streams and could be promoted. Returns the primary, then the other nodes.
pub(super) fn healed(cluster: &Cluster, servers: usize) -> Result<[&'static str; 3]> {
    let roles = std::cell::Cell::new(NODES);
    let is_healed = || {
        let node = cluster.live_node()?;
        let snapshot = client(&node)?.snapshot()?;
        let mut resources = snapshot.failover.resources.iter();
        let instances = &resources.find(|it| it.name == "db").context("no resource")?.instances;
        let Some(primary) = instances.iter().find(|it| it.state == InstanceState::Promoted && it.ok) else {
            return Ok(false);
        };
        let status = cluster.status()?;
        let scores = status
            .instances
            .iter()
            .filter(|it| status.is_online(&it.node))
            .filter_map(|it| it.promotion_score);
        roles.set(first(primary.node.as_deref().unwrap_or_default()));
        let streams = format!("streams from {}", roles.get()[0]);
        anyhow::Ok(
            instances.iter().filter(|it| it.status == streams).count() == servers - 1
                && scores.filter(|score| score.value() > 0).count() == servers
                && cluster.roles(servers)? == roles.get(),
        )
    };
    wait_for(SERVER, &format!("{servers} servers replicate"), || {
        std::thread::sleep(Duration::from_millis(50));
        Ok(is_healed().unwrap_or(false))
    })
    .with_context(|| state(cluster))?;
    Ok(roles.get())
}

fn is_ok(cluster: &Cluster) -> Result<()> {
    wait_for(SERVER, "mon says OK", || Ok(cluster.shell("n1", true, "ringbeat mon -1").is_ok()))
        .with_context(|| state(cluster))
}

/// For the report of a failure.
pub(super) fn state(cluster: &Cluster) -> String {
    let script: &str = "set +e; exec 2>&1; ringbeat mon -1; grep -hv 'STATEMENT\\|system is' /var/log/postgresql/ringbeat-*.log | tail -20";
    NODES.map(|node| format!("{node}:\n{}", cluster.shell(node, true, script).unwrap_or_default())).concat()
}

/// A running database with a writing client.
struct Database {
    client: TimedClient,
    cluster: Cluster,
}

impl Database {
    fn new(ctx: &Ctx, parameters: &str) -> Result<Self> {
        let cluster: Cluster = Cluster::new(ctx, &INSTALLATION, page()?)?;
        cluster.shell("n1", true, &format!("{} {parameters}", add_command()))?;
        Self::of(cluster, 3)
    }

    fn of(cluster: Cluster, servers: usize) -> Result<Self> {
        cluster.shell(healed(&cluster, servers)?[0], false, CREATE_TABLE)?;
        Ok(Self { client: TimedClient::start(&cluster.lab)?, cluster })
    }

    /// Does something, and waits until so many servers replicate again with all writes. Returns the longest outage.
    fn after(&self, what: &str, servers: usize, act: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let began: Instant = Instant::now();
        act().with_context(|| format!("{what}: {}", state(&self.cluster)))?;
        self.client.resumes().with_context(|| format!("after {what}: {}", state(&self.cluster)))?;
        healed(&self.cluster, servers).with_context(|| format!("after {what}"))?;
        let (count, outage) = (self.client.verify(&self.cluster.lab)?, self.client.longest_gap(began));
        self.cluster.step(&format!(
            "{what}: writes stopped for {} ms, and all {count} are there",
            outage.as_millis()
        ));
        Ok(outage)
    }

    fn command(&self, node: &str, script: &str) -> Result<()> {
        self.cluster.shell(node, true, script).map(drop)
    }

    fn power_on(&self, nodes: &[&str]) -> Result<()> {
        for node in nodes {
            self.cluster.boot(node)?;
            self.cluster.lab.node(node)?.start(&StartOptions::default())?;
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        drop((self.client, self.cluster.fence));
        self.cluster.lab.down()
    }
}

/// A primary that runs out of room need not end by itself. It gives way to a replica with room, and to no other.
fn full_disks(ctx: &mut Ctx) -> Result<()> {
    let mut cluster: Cluster = Cluster::without_daemons(systemd::servers(ctx)?, &INSTALLATION, page()?)?;
    cluster.add_data_disks()?;
    cluster.start_daemons(&NODES)?;
    cluster.shell("n1", true, &add_command())?;
    let database: Database = Database::of(cluster, 3)?;
    let cluster: &Cluster = &database.cluster;
    let shows = |line: String| {
        let mon = || cluster.shell("n1", true, "ringbeat mon -1 || true");
        wait_for(SERVER, &line, || Ok(mon()?.contains(&line))).with_context(|| state(cluster))
    };

    let [former, full, roomy] = healed(cluster, 3)?;
    for replica in [full, roomy] {
        cluster.narrow_data_disk(replica, 8)?;
        shows(format!("{replica}: replica, its disk is full; streams from {former}"))?;
    }
    cluster.narrow_data_disk(former, 8)?;
    shows(format!("{former}: primary, its disk is full"))?;
    // Long enough for several monitors.
    std::thread::sleep(Duration::from_secs(3));
    let mon: String = cluster.shell("n1", true, "ringbeat mon -1 || true")?;
    cluster.step(&mon);
    ensure!(mon.starts_with("WARNING") && mon.contains(&format!("promoted on {former};")), "{mon}");

    cluster.free_data_disk(roomy)?;
    // The others have no room for a segment of the new timeline.
    shows(format!("{roomy}: primary, commits without a replica"))?;
    database.client.resumes()?;
    database.after("room on all disks", 3, || {
        [former, full].iter().try_for_each(|node| cluster.free_data_disk(node))
    })?;
    database.finish()
}

fn by_the_page(ctx: &mut Ctx) -> Result<()> {
    let cluster: Cluster = Cluster::new(ctx, &INSTALLATION, page()?)?;
    cluster.follow("Create the database", NODES)?;
    is_ok(&cluster)?;
    cluster.follow("Check the result", healed(&cluster, 3)?)?;
    let database: Database = Database::of(cluster, 3)?;
    let (cluster, roles) = (&database.cluster, || healed(&database.cluster, 3));

    let before: [&str; 3] = roles()?;
    database.after("a switchover", 3, || cluster.follow("Switch over", before))?;
    ensure!(roles()?[0] == before[1], "the primary has not moved");
    database.after("a restart", 3, || cluster.follow("Change a setting", roles()?))?;
    ensure!(roles()?[0] == before[1], "the restart has moved the primary");
    for node in NODES {
        ensure!(
            cluster.shell(node, false, "psql -Atc 'SHOW max_connections'")? == "200\n",
            "{node} has not restarted"
        );
    }
    is_ok(cluster)?;

    let [primary, ..] = roles()?;
    database.after("a crash", 2, || cluster.lab.turn_off(primary).map(drop))?;
    database.after("the node's return", 3, || database.power_on(&[primary]))?;
    let [primary, ..] = roles()?;
    database.after("a reboot", 3, || {
        cluster.lab.node(primary)?.shut_down().and_then(|_| database.power_on(&[primary]))
    })?;
    database.after("a power failure", 3, || {
        NODES.iter().try_for_each(|node| cluster.lab.turn_off(node).map(drop))?;
        database.power_on(&NODES)
    })?;
    database.finish()
}

/// A primary that has committed alone is not replaced by the replica that has missed those writes.
fn pair_with_witness(ctx: &mut Ctx) -> Result<()> {
    let cluster: Cluster = Cluster::without_daemons(systemd::servers(ctx)?, &INSTALLATION, page()?)?;
    for node in cluster.lab.nodes() {
        configure(&node, |text| text.replace("name = \"n3\"", "name = \"n3\"\nwitness = true"))?;
    }
    cluster.lab.start_all()?;
    all_up(&cluster.lab)?;
    cluster.shell("n1", true, &add_command())?;
    let database: Database = Database::of(cluster, 2)?;
    let (cluster, lab) = (&database.cluster, &database.cluster.lab);

    let [former, successor, _] = healed(cluster, 2)?;
    database.after("the primary's crash", 1, || lab.turn_off(former).map(drop))?;
    database.after("its return", 2, || database.power_on(&[former]))?;
    database.after("the replica's crash", 1, || lab.turn_off(former).map(drop))?;

    lab.turn_off(successor)?;
    database.power_on(&[former])?;
    let refusal: String = format!("cannot be promoted: it may lack writes that {successor} has acknowledged");
    wait_for(SERVER, "the stale replica says why it waits", || {
        Ok(cluster.shell(former, true, "ringbeat mon -1 || true")?.contains(&refusal))
    })
    .with_context(|| state(cluster))?;
    database.after("the last primary's return", 2, || database.power_on(&[successor]))?;
    database.finish()
}

/// A primary that has diverged is rewound, and a node that has lost its data gets a copy. The primary is not restarted for either.
fn stale_copies(ctx: &mut Ctx) -> Result<()> {
    let database: Database = Database::new(ctx, "")?;
    let cluster: &Cluster = &database.cluster;
    let [former, ..] = healed(cluster, 3)?;
    database.after("a killed primary with a write of its own", 3, || {
        cluster.shell(
            former,
            false,
            &format!(
                "echo '# of {former}' >> db/data/postgresql.conf; pkill -STOP -f 'postgres: .*[w]alsender'
                 psql -qc \"SET synchronous_commit = local\" -c \"CREATE TABLE unshared AS SELECT 'only here'\"
                 {KILL_PRIMARY}"
            ),
        )?;
        wait_for(SERVER, "another node is promoted", || Ok(cluster.roles(2)?[0] != former))
    })?;
    cluster.shell(former, false, &format!("grep -q 'only here' db/data.ringbeat/discarded-wal-*/*; grep -q '# of {former}' db/data/postgresql.conf"))?;

    let [primary, replica, _] = healed(cluster, 3)?;
    let started = || cluster.shell(primary, false, "psql -Atc 'SELECT pg_postmaster_start_time()'");
    let before: String = started()?;
    database.after("a standby", 2, || {
        database.command(primary, &format!("ringbeat node standby {replica} --wait"))
    })?;
    database.after("a lost disk", 3, || {
        database.command(replica, &format!("rm -r ~postgres/db; ringbeat node unstandby {replica}"))
    })?;

    // The primary gives up the WAL of a replica that is too far behind.
    database.after("another standby", 2, || {
        database.command(primary, &format!("ringbeat node standby {replica} --wait"))
    })?;
    let outrun: &str = "psql -q -c 'ALTER SYSTEM SET wal_keep_size = 0' -c 'ALTER SYSTEM SET max_slot_wal_keep_size = 32' -c 'SELECT pg_reload_conf()'
        for round in 1 2 3 4 5; do psql -q -c \"SELECT pg_logical_emit_message(true, 'a', 'b')\" -c 'SELECT pg_switch_wal()' -c CHECKPOINT; done";
    cluster.shell(primary, false, outrun)?;
    database.after("an outrun replica", 3, || {
        database.command(primary, &format!("ringbeat node unstandby {replica}"))
    })?;
    cluster.shell(replica, false, "test -e db/data.ringbeat/stale-*/PG_VERSION")?;
    ensure!(started()? == before, "the primary was restarted");
    database.finish()
}

/// No replica is listed, and a clean switchover still loses nothing.
fn asynchronous(ctx: &mut Ctx) -> Result<()> {
    let database: Database = Database::new(ctx, "max_lag_bytes=16777216")?;
    let [primary, replica, _] = healed(&database.cluster, 3)?;
    let states: String =
        database.cluster.shell(primary, false, "psql -Atc 'SELECT sync_state FROM pg_stat_replication'")?;
    ensure!(states == "async\nasync\n", "{states}");
    database.after("a switchover", 3, || {
        database.command(primary, &format!("ringbeat resource move db {replica} --promoted --wait"))
    })?;
    database.cluster.lab.turn_off(replica)?;
    database.client.resumes()?;
    healed(&database.cluster, 2)?;
    database.finish()
}

/// Each second command comes before a replica can be promoted again.
fn switch_back(ctx: &mut Ctx) -> Result<()> {
    let database: Database = Database::new(ctx, "")?;
    for second in ["resource move db $primary --promoted", "resource move db", "node standby $replica"] {
        let [primary, replica, _] = healed(&database.cluster, 3)?;
        let script: String = format!(
            "primary={primary} replica={replica}
            ringbeat resource move db $replica --promoted --wait
            ringbeat {second} --wait
            ringbeat node unstandby $replica --wait"
        );
        database.after(second, 3, || database.command(primary, &script))?;
        let last: &str = healed(&database.cluster, 3)?[0];
        ensure!(last != replica && (last == primary || !second.contains("$primary")), "{second}: on {last}");
    }
    database.finish()
}

fn drill(ctx: &mut Ctx) -> Result<()> {
    let database: Database = Database::new(ctx, "")?;
    let [primary, ..] = healed(&database.cluster, 3)?;
    database.after("a drill", 3, || database.command(primary, "ringbeat cluster drill --yes"))?;
    ensure!(healed(&database.cluster, 3)?[0] == primary, "the primary has not returned");
    database.after("the primary's standby", 2, || {
        database.command(primary, &format!("ringbeat node standby {primary} --wait"))
    })?;
    database.after("its end", 3, || {
        database.command(primary, &format!("ringbeat node unstandby {primary} --wait"))
    })?;
    database.finish()
}
