//! PostgreSQL with Debian's agent for it, which replicates: what the database has confirmed outlives the node that did.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{
    ALL, Broken, Ctx, Skip, Test,
    expect::{all_up, wait_for},
    promotion::{SERVER, promoted},
    sheet::AGENTS,
};
use crate::{Lab, LabSpec, Node, StartOptions, bench::failover::services::apply, web::ADDRESS};

pub(super) const TESTS: &[Test] = &[Test {
    name: "promotion/postgres_keeps_what_it_confirmed",
    needs: ALL,
    timeout: Duration::from_secs(480),
    run: keeps_what_it_confirmed,
}];

/// Where each node has the disk of its database.
const DISK: &str = "/run/pg";
/// Rows that a client has seen committed before a node dies.
const ROWS: usize = 20;

/// Three copies, one of them promoted and behind the address that the others follow.
fn desired(programs: &Path) -> String {
    format!(
        r#"[cluster]
grace_period_ms = 0
stonith_enabled = false

[[resource]]
name = "db"
kind = "ocf"
agent = "heartbeat:pgsql"
parameters = {{ pgctl = "{}/pg_ctl", psql = "/usr/bin/psql", pgdata = "{DISK}/data", socketdir = "{DISK}", tmpdir = "{DISK}/tmp", logfile = "{DISK}/log", rep_mode = "sync", node_list = "n1 n2 n3", master_ip = "{ADDRESS}" }}
operations = [
  {{ action = "monitor", role = "promoted", interval_ms = 500, timeout_ms = 20000 }},
  {{ action = "monitor", role = "unpromoted", interval_ms = 501, timeout_ms = 20000 }},
]

[[clone]]
name = "dbs"
of = "db"
promotable = true
notify = true

[[resource]]
name = "address"
kind = "address"
parameters = {{ address = "{ADDRESS}/24", interface = "svc0" }}

[[colocation]]
name = "address-at-primary"
resource = "address"
with = "dbs"
with_role = "promoted"

[[order]]
name = "address-after-primary"
first = "dbs"
first_action = "promote"
then = "address"
then_action = "start"
symmetrical = false
"#,
        programs.display()
    )
}

/// The newest that is installed.
fn programs() -> Result<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest =
        versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max();
    let agent = Path::new(AGENTS).join("heartbeat/pgsql");
    match newest.filter(|_| agent.exists() && Path::new("/usr/bin/psql").exists()) {
        Some(programs) => Ok(programs),
        None => Err(Skip("PostgreSQL or its agent is missing".to_owned()).into()),
    }
}

/// Does something on the node, as the database's own user.
fn act(node: &Node<'_>, line: &str) -> Result<()> {
    let as_owner = ["--reuid=postgres", "--regid=postgres", "--clear-groups", "sh", "-ec", line];
    let done = node.output("setpriv", &as_owner)?;
    ensure!(done.status.success(), "{}: {line}: {}", node.name(), String::from_utf8_lossy(&done.stderr));
    Ok(())
}

/// The node's disk outlives its crashes.
fn mount_disk(lab: &Lab, node: &Node<'_>) -> Result<()> {
    let disk = lab.dir().join("disks").join(node.name());
    fs::create_dir_all(&disk)?;
    let line = format!("mkdir -p {DISK} && mount --bind {} {DISK} && chown postgres: {DISK}", disk.display());
    let done = node.output("sh", &["-c", &line])?;
    ensure!(done.status.success(), "{done:?}");
    Ok(())
}

/// What a client is answered by the database behind the address.
fn ask(lab: &Lab, statement: &str) -> Result<Output> {
    let host = format!("host={ADDRESS} user=postgres dbname=template1 connect_timeout=2");
    let mut command = Command::new("/usr/bin/psql");
    command.args([&host, "-qAtc", statement]);
    Ok(lab.client().in_network(|| command.output())??)
}

fn said(lab: &Lab, statement: &str) -> Result<String> {
    let output = ask(lab, statement)?;
    ensure!(output.status.success(), "{statement}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// So many follow the primary, one of them has all that it confirms, and the agents know which: that one may be promoted.
fn replicates_to(primary: &Node<'_>, count: usize) -> Result<()> {
    wait_for(SERVER, &format!("{count} follow {}, one of them at once", primary.name()), || {
        let known = String::from_utf8(primary.output("ringbeat", &["attribute"])?.stdout)?;
        let have = |value: &str| known.lines().filter(|line| line.contains(value)).count();
        Ok(have("HS:sync") == 1 && have("STREAMING|SYNC") == 1 && have("STREAMING|") == count)
    })
}

fn keeps_what_it_confirmed(ctx: &mut Ctx) -> Result<()> {
    let programs = programs()?;
    let bin = programs.display();
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    lab.nodes().try_for_each(|node| mount_disk(&lab, &node))?;
    let n1 = lab.node("n1")?;
    act(
        &n1,
        &format!(
            "{bin}/initdb -N -A trust -D {DISK}/data --wal-segsize=1 > /dev/null
            echo \"listen_addresses = '*'
                unix_socket_directories = '{DISK}'
                wal_retrieve_retry_interval = 200ms
                wal_keep_size = 64MB
                shared_buffers = 8MB\" >> {DISK}/data/postgresql.conf
            echo 'host all,replication all 10.78.0.0/24 trust' >> {DISK}/data/pg_hba.conf"
        ),
    )?;
    // Copies of one database that has never run are as good as its backups.
    for node in lab.nodes().filter(|node| node.name() != "n1") {
        let disk = lab.dir().join("disks");
        let line = format!("cp -a {}/n1/. {}/{}", disk.display(), disk.display(), node.name());
        ensure!(Command::new("sh").args(["-c", &line]).status()?.success(), "{line}");
    }
    apply(&n1, &desired(&programs))?;
    let held = promoted(&lab, "n1", 3)?;
    replicates_to(&lab.node(&held)?, 2)?;
    ctx.step(&format!("{held} is the primary, two follow"));

    said(&lab, "create table promise (number int)")?;
    let (confirmed, is_over) = (Mutex::new(BTreeSet::new()), AtomicBool::new(false));
    let count = || confirmed.lock().unwrap_or_else(PoisonError::into_inner).len();
    let next = thread::scope(|scope| -> Result<String> {
        scope.spawn(|| {
            for number in 0.. {
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
                let output = ask(&lab, &format!("insert into promise values ({number})"));
                if output.is_ok_and(|output| output.status.success()) {
                    confirmed.lock().unwrap_or_else(PoisonError::into_inner).insert(number.to_string());
                }
            }
        });
        let next = || {
            wait_for(SERVER, "rows are confirmed", || Ok(count() >= ROWS))?;
            lab.crash(&held)?;
            let other = lab.nodes().map(|node| node.name().to_owned()).find(|name| *name != held);
            let next = promoted(&lab, &other.context("another node")?, 2)?;
            let before = count();
            wait_for(SERVER, "more rows are confirmed", || Ok(count() >= before + ROWS))?;
            Ok(next)
        };
        let next = next();
        is_over.store(true, Ordering::Relaxed);
        next
    })?;
    ctx.step(&format!("{held} has crashed, {next} is the primary"));
    let kept = |lab: &Lab| -> Result<()> {
        let rows = said(lab, "select number from promise")?;
        let rows: BTreeSet<&str> = rows.lines().collect();
        let confirmed = confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        let lost: Vec<_> = confirmed.iter().filter(|number| !rows.contains(number.as_str())).collect();
        ensure!(lost.is_empty(), Broken(format!("confirmed, and lost: {lost:?} of {}", confirmed.len())));
        Ok(())
    };
    kept(&lab)?;

    // The agent lets nobody who was the primary start again before an operator has given it the new one's data.
    lab.boot(&held)?;
    let old = lab.node(&held)?;
    mount_disk(&lab, &old)?;
    act(
        &old,
        &format!(
            "rm -r {DISK}/data {DISK}/tmp
            {bin}/pg_basebackup -h {ADDRESS} -U postgres -D {DISK}/data -X stream -c fast"
        ),
    )?;
    old.start(&StartOptions::default())?;
    all_up(&lab)?;
    ensure!(promoted(&lab, &held, 3)? == next, "it moved back for nothing");
    replicates_to(&lab.node(&next)?, 2)?;

    // A planned move loses nothing, either.
    apply(&old, &format!("{}\n[[node]]\nname = \"{next}\"\nstandby = true\n", desired(&programs)))?;
    let last = promoted(&lab, &held, 2)?;
    ensure!(last != next, "{next} is on standby");
    replicates_to(&lab.node(&last)?, 1)?;
    ctx.step(&format!("{next} is on standby, {last} is the primary"));
    kept(&lab)?;
    lab.down()
}
