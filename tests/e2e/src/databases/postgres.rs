//! PostgreSQL with the agents pgsql and PAF.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::Lab;
use ringbeat_policy::Score;

use super::{
    Cluster, Installation, NODES, Page, first,
    writer::{Dialect, FLOATING_IP, Writer, numbers},
};
use crate::{
    Ctx, Skip,
    support::{
        expect::{quiet, wait_for},
        resources::SERVER,
    },
};

pub(super) const PGSQL: Installation = Installation {
    files: &["/usr/lib/ocf/resource.d/heartbeat/pgsql", "/usr/bin/psql"],
    directories: &["/var/lib/postgresql"],
    user: "postgres",
    runtime: "/run/postgresql",
};
pub(super) const PAF: Installation =
    Installation { files: &["/usr/lib/ocf/resource.d/heartbeat/pgsqlms", "/usr/bin/psql"], ..PGSQL };

pub(super) const DIALECT: Dialect = Dialect {
    client: "psql -XqAt -v ON_ERROR_STOP=1 'host=10.78.0.50 user=postgres password=secret'",
    write: |number| format!("INSERT INTO written VALUES ({number});\nSELECT {number};\n"),
    acknowledged: numbers,
    read: "SELECT number FROM written;",
};

const POLL: Duration = Duration::from_millis(50);

/// Prepares the primary for that client.
pub(super) const CREATE_TABLE: &str =
    "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE written (number bigint)\"";

/// The directory of the newest installed version.
pub(super) fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|version| version.path()).filter(|path| path.join("bin/initdb").exists()).max();
    Ok(newest.ok_or_else(|| Skip("PostgreSQL is missing".to_owned()))?)
}

/// The how-to page, for that version.
pub(super) fn page() -> Result<Page> {
    Ok(Page::read("postgresql-agents.md")?.replace("/usr/lib/postgresql/15", &programs()?.to_string_lossy()))
}

/// The page's configuration for pgsql, with the `meta` line of this section.
pub(super) fn pgsql_configuration(protection: Option<&str>) -> Result<String> {
    let page: Page = page()?;
    let toml = |heading: &str| page.blocks(heading, "toml");
    let section: String = protection.map(toml).transpose()?.unwrap_or_default();
    let meta: &str = section.lines().find(|line| line.starts_with("meta = ")).unwrap_or_default();
    let resource: String =
        toml("With pgsql")?.replacen("operations = ", &format!("{meta}\noperations = "), 1);
    Ok(toml("Configure the cluster")? + &resource)
}

/// Waits until a server on one of these addresses accepts a write.
pub(super) fn await_write(lab: &Lab, addresses: &[&str]) -> Result<()> {
    let writes = |address: &str| -> Result<bool> {
        // A lost packet must not cost TCP's second, and a slow login must not be given up.
        let server = SocketAddr::new(address.parse()?, 5432);
        if lab.client().in_network(|| TcpStream::connect_timeout(&server, POLL).is_err())? {
            return Ok(false);
        }
        let client: String = DIALECT.client.replace(FLOATING_IP, address);
        let script: String = format!("timeout 5 {client} -c 'INSERT INTO written VALUES (-1)'");
        Ok(lab.client().output("sh", &["-c", &script])?.status.success())
    };
    wait_for(SERVER, "a write succeeds", || {
        thread::sleep(POLL);
        addresses.iter().try_fold(false, |is_done, address| Ok(is_done || writes(address)?))
    })
}

/// A running database with a writing client.
struct Postgres {
    writer: Writer,
    cluster: Cluster,
    is_paf: bool,
}

impl Postgres {
    fn new(ctx: &Ctx, is_paf: bool) -> Result<Self> {
        let cluster = Cluster::new(ctx, if is_paf { &PAF } else { &PGSQL }, page()?)?;
        cluster.follow("Prepare the database", NODES)?;
        if is_paf {
            cluster.follow("With PAF", NODES)?;
        }
        cluster.configure(&["Configure the cluster", if is_paf { "With PAF" } else { "With pgsql" }])?;
        let [primary, ..] = replicating(&cluster, is_paf)?;
        cluster.shell(primary, false, CREATE_TABLE)?;
        Ok(Self { writer: Writer::start(&cluster.lab, DIALECT)?, cluster, is_paf })
    }

    fn replicating(&self) -> Result<[&'static str; 3]> {
        replicating(&self.cluster, self.is_paf)
    }

    /// Rebuilds the former primary, and any node that pgsql has banned.
    fn rebuild(&self, former: &str) -> Result<()> {
        let status = self.cluster.status()?;
        self.cluster.follow("Rebuild a node", first(former))?;
        for instance in status.instances.iter().filter(|it| it.start_failed && it.node != former) {
            ensure!(!self.is_paf, "{instance:?}");
            self.cluster.follow("Rebuild a node", first(&instance.node))?;
        }
        Ok(())
    }

    /// pgsql refuses to start a former primary.
    fn wait_until_locked_out(&self, former: &str) -> Result<()> {
        wait_for(SERVER, &format!("{former} is refused"), || {
            let instances = self.cluster.status()?.instances;
            Ok(instances.iter().any(|it| it.node == former && it.start_failed && !it.role.is_active()))
        })
    }

    /// A replica's server runs on, but takes no more of the log. `mon` has to say so for as long as that lasts.
    fn detach_replica(&self) -> Result<()> {
        let [primary, _, replica] = self.replicating()?;
        for (signal, is_detached) in [("STOP", true), ("CONT", false)] {
            self.cluster.shell(replica, true, &format!("pkill -{signal} -f '^postgres: .*walreceiver'"))?;
            wait_for(SERVER, &format!("mon follows SIG{signal} of the receiver on {replica}"), || {
                let text: String = self.cluster.shell(primary, true, "ringbeat mon -1 || true")?;
                Ok(text.contains(&format!("replica does not replicate: db on {replica}")) == is_detached)
            })?;
        }
        Ok(())
    }

    fn crash(&self) -> Result<()> {
        let [primary, ..] = self.replicating()?;
        self.crash_primary(primary)
    }

    /// The floating IP leaves while the standbys wait for the answer to a login, as a demoted node does by chance. Only
    /// the page's keepalives end that wait.
    fn crash_during_logins(&self) -> Result<()> {
        let [primary, standbys @ ..] = self.replicating()?;
        // The backends stop too, or a monitor in progress would find no standby, and would take their scores away.
        let hang = "kill -STOP $(head -1 ha/data/postmaster.pid); pkill -STOP -x postgres; \
                    pkill -KILL -f '^postgres: walsender'";
        self.cluster.shell(primary, false, hang)?;
        for standby in standbys {
            // The first message of a login has 8 bytes.
            let unread = format!("ss -Htn state established sport 5432 dst {standby} | grep '^8 '");
            wait_for(SERVER, "a standby logs in", || {
                self.cluster.shell(primary, true, &unread).map(|_| true)
            })?;
        }
        // Until it is acknowledged, a retransmission would end the wait.
        quiet();
        self.crash_primary(primary)
    }

    fn crash_primary(&self, primary: &str) -> Result<()> {
        self.cluster.crash(primary)?;
        self.cluster
            .verify(&self.writer, "a crash of the primary")
            .with_context(|| connections(&self.cluster))?;
        let [next, ..] = self.cluster.roles(1)?;
        self.rebuild(primary)?;
        ensure!(self.replicating()?[0] == next, "the primary has moved again");
        Ok(())
    }

    fn switch_over(&self) -> Result<()> {
        let nodes @ [primary, standby, _] = self.replicating()?;
        self.cluster.follow("Switch over", nodes)?;
        self.cluster.verify(&self.writer, "a switch-over")?;
        if !self.is_paf {
            self.wait_until_locked_out(primary)?;
            self.rebuild(primary)?;
        }
        ensure!(self.replicating()?[0] == standby, "{standby} is not the primary");
        Ok(())
    }

    fn restart(&self) -> Result<()> {
        let nodes = self.replicating()?;
        if !self.is_paf {
            self.cluster.follow("Restart the whole cluster", nodes)?;
        }
        self.cluster.follow("With either agent", nodes)?;
        let [primary, ..] = self.replicating()?;
        self.cluster.verify(&self.writer, "a restart of the cluster")?;
        ensure!(primary == nodes[0], "{} is no longer the primary", nodes[0]);
        Ok(())
    }

    /// Without the page's `wal_sender_timeout`, pgsql's primary would wait for a minute.
    fn crash_standby(&self) -> Result<()> {
        let [_, standby, _] = self.replicating()?;
        let began = Instant::now();
        self.cluster.crash(standby)?;
        self.cluster.verify(&self.writer, "a crash of the synchronous standby")?;
        ensure!(began.elapsed() < Duration::from_secs(40), "writes stalled for {:?}", began.elapsed());
        self.cluster.start_daemons(&[standby])
    }

    fn lose_power(&self) -> Result<()> {
        let [primary, ..] = self.replicating()?;
        NODES.iter().try_for_each(|node| self.cluster.lab.crash(node).map(drop))?;
        NODES.iter().try_for_each(|node| self.cluster.boot(node))?;
        self.cluster.start_daemons(&NODES)?;
        self.cluster.verify(&self.writer, "a power failure of all nodes")?;
        if !self.is_paf {
            self.wait_until_locked_out(primary)?;
            self.rebuild(primary)?;
        }
        self.replicating().map(drop)
    }

    fn run(self, events: &[fn(&Self) -> Result<()>]) -> Result<()> {
        events.iter().try_for_each(|event| event(&self))?;
        self.cluster.finish(self.writer)
    }
}

/// Waits until both standbys stream and one can take over. Returns the primary, that standby, and the other one.
pub(super) fn replicating(cluster: &Cluster, is_paf: bool) -> Result<[&'static str; 3]> {
    let [primary, one, two] = cluster.roles(3)?;
    let candidates = || -> Result<Vec<String>> {
        let instances = cluster.status()?.instances.into_iter();
        let able = instances.filter(|it| it.node != primary && it.promotion_score > Some(Score::ZERO));
        Ok(able.map(|it| it.node).collect())
    };
    let query =
        "psql -Atc \"SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1\"";
    let (states, count) = if is_paf { ("quorum\nquorum\n", 2) } else { ("async\nsync\n", 1) };
    wait_for(SERVER, &format!("two standbys follow {primary}"), || {
        Ok(candidates()?.len() == count && cluster.shell(primary, false, query)? == states)
    })
    .with_context(|| connections(cluster))?;
    let standby = candidates()?.pop().context("no standby can be promoted")?;
    cluster.step(&format!("{primary} is the primary, and {standby} can take over"));
    Ok(if standby == one { [primary, one, two] } else { [primary, two, one] })
}

fn connections(cluster: &Cluster) -> String {
    let of_node = |node| {
        cluster.shell(node, true, "hostname; pgrep -af '^postgres: wal' || true; ss -Htnop dport 5432")
    };
    NODES.into_iter().flat_map(of_node).collect()
}

pub(super) fn pgsql(ctx: &mut Ctx) -> Result<()> {
    Postgres::new(ctx, false)?.run(&[
        Postgres::detach_replica,
        Postgres::crash,
        Postgres::switch_over,
        Postgres::restart,
    ])
}

pub(super) fn paf(ctx: &mut Ctx) -> Result<()> {
    Postgres::new(ctx, true)?.run(&[
        Postgres::detach_replica,
        Postgres::crash,
        Postgres::crash_during_logins,
        Postgres::switch_over,
        Postgres::restart,
    ])
}

pub(super) fn outages_of_pgsql(ctx: &mut Ctx) -> Result<()> {
    Postgres::new(ctx, false)?.run(&[Postgres::crash_standby, Postgres::lose_power])
}

pub(super) fn outages_of_paf(ctx: &mut Ctx) -> Result<()> {
    Postgres::new(ctx, true)?.run(&[Postgres::crash_standby, Postgres::lose_power])
}
