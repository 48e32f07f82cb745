//! Ringbeat beside Pacemaker and Patroni, with the same agents and operations. Each test prints a line for each engine, and fails only
//! if a service does not return or a write is lost. `RINGBEAT_RUNS` is the number of faults. The tests that kill a server allow four,
//! because Ringbeat moves it after the fifth; `--repeat` gives more.

mod cib;
mod engine;
pub(super) mod patroni;

use std::{
    env, fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};

use self::engine::Engine;
use super::{
    Cluster, NODES,
    postgres::{CREATE_TABLE, DIALECT, await_write, page, pgsql_configuration},
    writer::{FLOATING_IP, Writer},
};
use crate::{
    Ctx, Skip,
    support::{expect::wait_for, resources::SERVER},
};

/// The monitor interval of a tuned Pacemaker.
const SHORT_MONITOR_MS: u32 = 1000;
/// A resource has run at least so long before it is killed.
const REST: Duration = Duration::from_secs(3);

pub(super) fn runs() -> u32 {
    env::var("RINGBEAT_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(3).max(1)
}

pub(super) fn print_result(label: &str, mut outages: Vec<Duration>) {
    outages.sort();
    let all: Vec<String> = outages.iter().map(|outage| format!("{:.2}", outage.as_secs_f64())).collect();
    println!("- {label}: median {} s of {}", all[all.len() / 2], all.join(", "));
}

/// A server on n1 whose processes are killed.
struct Victim {
    /// The resource `server`, without a monitor.
    resource: String,
    /// As its agent advises.
    monitor_ms: u32,
    /// A command that prints the id of its main process.
    main_pid: &'static str,
    prepare: fn(&Cluster) -> Result<()>,
    serves: fn(&Cluster) -> Result<bool>,
}

pub(super) fn killed_nginx(ctx: &mut Ctx) -> Result<()> {
    if !Path::new("/usr/sbin/nginx").exists() {
        return Err(Skip("nginx is missing".to_owned()).into());
    }
    let prepare = |cluster: &Cluster| {
        let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|name| format!("{name}_temp_path /run/{name};"));
        let text: String = format!(
            "pid /run/nginx.pid;\nerror_log /run/nginx.log;\nevents {{}}\n\
             http {{\n{}\naccess_log off;\nserver {{\nlisten 80;\nreturn 204;\n}}\n}}\n",
            paths.concat()
        );
        for node in cluster.lab.nodes() {
            fs::write(node.root()?.join("run/nginx.conf"), &text)?;
        }
        Ok(())
    };
    let serves = |cluster: &Cluster| {
        let address: SocketAddr = format!("{}:80", cluster.lab.node("n1")?.service_address()?).parse()?;
        cluster.lab.client().in_network(|| TcpStream::connect_timeout(&address, REST).is_ok())
    };
    let resource: &str = "agent = 'heartbeat:nginx'\nparameters = { configfile = '/run/nginx.conf' }";
    let main_pid: &str = "cat /run/nginx.pid";
    compare_kills(
        ctx,
        &Victim { resource: resource.to_owned(), monitor_ms: 10_000, main_pid, prepare, serves },
    )
}

/// A single server: the pgsql agent refuses to restart a killed primary that has standbys.
pub(super) fn killed_pgsql(ctx: &mut Ctx) -> Result<()> {
    let replicated: toml::Table = toml::from_str(&page()?.blocks("With pgsql", "toml")?)?;
    let parameters = ["pgctl", "psql", "pgdata"]
        .map(|name| format!("{name} = {}", replicated["resource"][0]["parameters"][name]));
    let resource: String = format!("agent = 'heartbeat:pgsql'\nparameters = {{ {} }}", parameters.join(", "));
    let prepare = |cluster: &Cluster| cluster.follow("Prepare the database", NODES);
    let serves = |cluster: &Cluster| {
        let address: String = cluster.lab.node("n1")?.service_address()?;
        Ok(cluster.lab.client().output("pg_isready", &["-q", "-h", &address])?.status.success())
    };
    let main_pid: &str = "head -1 /var/lib/postgresql/ha/data/postmaster.pid";
    compare_kills(ctx, &Victim { resource, monitor_ms: 30_000, main_pid, prepare, serves })
}

fn compare_kills(ctx: &Ctx, victim: &Victim) -> Result<()> {
    let pacemaker = Engine::Pacemaker { token_ms: None };
    for (engine, monitor_ms) in
        [(Engine::Ringbeat, victim.monitor_ms), (pacemaker, victim.monitor_ms), (pacemaker, SHORT_MONITOR_MS)]
    {
        let outages: Vec<Duration> = kill_repeatedly(ctx, victim, engine, monitor_ms)?;
        print_result(&format!("{engine}, monitor every {monitor_ms} ms"), outages);
    }
    Ok(())
}

fn kill_repeatedly(ctx: &Ctx, victim: &Victim, engine: Engine, monitor_ms: u32) -> Result<Vec<Duration>> {
    let desired: String = format!(
        "location = [{{ name = 'home', resource = 'server', node = 'n1', score = 100 }}]
        [[resource]]
        name = 'server'
        kind = 'ocf'
        operations = [{{ action = 'monitor', interval_ms = {monitor_ms}, timeout_ms = 30000 }}]
        {}",
        victim.resource
    );
    let cluster: Cluster = engine.start(ctx, &desired, victim.prepare)?;
    wait_for(SERVER, "it serves", || (victim.serves)(&cluster))?;
    let (interval, mut outages) = (Duration::from_millis(monitor_ms.into()), Vec::new());
    for run in 0..runs() {
        // The monitor's period begins with the start, and the kills are spread evenly over it.
        let phase: Duration = interval * (2 * run + 1) / (2 * runs());
        let periods: u32 =
            REST.saturating_sub(phase).as_millis().div_ceil(interval.as_millis()).try_into()?;
        thread::sleep(phase + interval * periods);
        let kill: String =
            format!("pid=$({}); kill -STOP $pid; kill -KILL $(pgrep -P $pid) $pid", victim.main_pid);
        cluster.shell("n1", true, &kill)?;
        let began = Instant::now();
        // Until the processes have exited, their socket still accepts connections.
        thread::sleep(Duration::from_millis(20));
        wait_for(SERVER, "it serves again", || (victim.serves)(&cluster))?;
        outages.push(began.elapsed());
    }
    drop(cluster.fence);
    cluster.lab.down()?;
    Ok(outages)
}

/// Each engine and setting has a test of its own, because ten crashes take up to ten minutes.
pub(super) fn crash_under_ringbeat(ctx: &mut Ctx) -> Result<()> {
    compare_pgsql(ctx, Engine::Ringbeat, Some("With the lease"))?;
    compare_pgsql(ctx, Engine::Ringbeat, None)
}

pub(super) fn crash_under_pacemaker(ctx: &mut Ctx) -> Result<()> {
    compare_pgsql(ctx, Engine::Pacemaker { token_ms: None }, None)
}

pub(super) fn crash_under_tuned_pacemaker(ctx: &mut Ctx) -> Result<()> {
    compare_pgsql(ctx, Engine::Pacemaker { token_ms: Some(100) }, None)
}

pub(super) fn crash_under_patroni(ctx: &mut Ctx) -> Result<()> {
    compare_patroni(ctx, "Patroni", patroni::DEFAULT)
}

pub(super) fn crash_under_tuned_patroni(ctx: &mut Ctx) -> Result<()> {
    compare_patroni(ctx, "Patroni, ttl 7 s", patroni::TUNED)
}

/// Without a section of the page, the primary needs fencing. Each crash has a new cluster, because a former primary would have to be
/// rebuilt.
fn compare_pgsql(ctx: &Ctx, engine: Engine, section: Option<&str>) -> Result<()> {
    let desired: String = pgsql_configuration(section)?;
    let outages = (0..runs()).map(|_| crash_primary(ctx, engine, &desired));
    let label: String = format!("{engine}, {}", section.unwrap_or("with fencing").to_lowercase());
    print_result(&label, outages.collect::<Result<_>>()?);
    Ok(())
}

fn compare_patroni(ctx: &Ctx, label: &str, timing: &str) -> Result<()> {
    if patroni::is_installed() {
        let outages = (0..runs()).map(|_| patroni::crash_primary(ctx, timing));
        print_result(label, outages.collect::<Result<_>>()?);
    } else {
        println!("- Patroni: install patroni and etcd-server to compare with it");
    }
    Ok(())
}

fn crash_primary(ctx: &Ctx, engine: Engine, desired: &str) -> Result<Duration> {
    let cluster: Cluster =
        engine.start(ctx, desired, |cluster| cluster.follow("Prepare the database", NODES))?;
    let primary: &str = await_synchronous_standby(&cluster)?;
    cluster.shell(primary, false, CREATE_TABLE)?;
    let writer: Writer = Writer::start(&cluster.lab, DIALECT)?;
    let outage: Duration = time_to_first_write(&cluster, primary, &[FLOATING_IP])?;
    writer.verify(&cluster.lab)?;
    cluster.finish(writer)?;
    Ok(outage)
}

/// Returns the primary.
pub(super) fn await_synchronous_standby(cluster: &Cluster) -> Result<&'static str> {
    let query: &str =
        "psql -Atc \"SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming' ORDER BY 1\"";
    let find = || {
        let has_standbys =
            |node: &&str| cluster.shell(node, false, query).is_ok_and(|states| states == "async\nsync\n");
        NODES.into_iter().find(has_standbys)
    };
    wait_for(2 * SERVER, "two standbys follow a primary", || {
        thread::sleep(Duration::from_millis(500));
        Ok(find().is_some())
    })?;
    // The engine learns of it by its next monitors.
    thread::sleep(2 * REST);
    find().context("the standbys have stopped following")
}

/// Turns the primary's node off, and waits until a server on one of these addresses accepts a write.
fn time_to_first_write(cluster: &Cluster, primary: &str, addresses: &[&str]) -> Result<Duration> {
    let began = Instant::now();
    cluster.lab.turn_off(primary)?;
    await_write(&cluster.lab, addresses)?;
    Ok(began.elapsed())
}
