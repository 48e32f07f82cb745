//! Monitoring load for `bench failover --monitored`: on every node, ten `mon` connections and one scrape a second.

use std::fs::OpenOptions;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::Client;
use serde::Serialize;

use crate::{Lab, Node};

/// Inside the node's own network namespace.
const LISTEN: &str = "127.0.0.1:9664";
const FOLLOWERS: usize = 10;
/// As in `ringbeat mon`.
const RECONNECT: Duration = Duration::from_millis(250);
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);

/// A bench's result, with the load that ran beside it.
#[derive(Debug, Serialize)]
pub(in crate::bench) struct Monitored<T> {
    #[serde(flatten)]
    pub(super) result: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    monitoring: Option<MonitoringLoad>,
}

/// Totals over all nodes.
#[derive(Debug, Default, Serialize)]
struct MonitoringLoad {
    snapshots: AtomicU64,
    scrapes: AtomicU64,
    /// The most that any daemon reported.
    rss_max_kib: AtomicU64,
}

/// Turns the HTTP endpoint on, from the daemon's next start.
pub fn enable_http(node: &Node<'_>) -> Result<()> {
    let mut file = OpenOptions::new().append(true).open(node.etc().join("ringbeat.toml"))?;
    Ok(writeln!(file, "\n[http]\nlisten = \"{LISTEN}\"")?)
}

/// A connection to the node's HTTP endpoint.
pub fn connect_http(node: &Node<'_>) -> Result<TcpStream> {
    let stream = node.in_network(|| TcpStream::connect(LISTEN))??;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    Ok(stream)
}

/// Sends `request`, such as `GET /metrics`. Returns the status and the body.
pub fn http(node: &Node<'_>, request: &str) -> Result<(u16, String)> {
    let (mut stream, mut answer) = (connect_http(node)?, String::new());
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: node\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP answer")?;
    Ok((head.split(' ').nth(1).context("no HTTP status")?.parse()?, body.to_owned()))
}

/// Runs `measure`, under the load if that is wanted. The daemons must not be started yet.
pub(super) fn around<T>(
    is_wanted: bool,
    lab: &Lab,
    measure: impl FnOnce() -> Result<T>,
) -> Result<Monitored<T>> {
    if !is_wanted {
        return Ok(Monitored { result: measure()?, monitoring: None });
    }
    let nodes: Vec<Node<'_>> = lab.nodes().collect();
    nodes.iter().try_for_each(enable_http)?;
    let (load, is_over) = (MonitoringLoad::default(), AtomicBool::new(false));
    let result = thread::scope(|scope| {
        for node in &nodes {
            scope.spawn(|| scrape(node, &load, &is_over));
            for _ in 0..FOLLOWERS {
                scope.spawn(|| follow(node, &load, &is_over));
            }
        }
        let result = measure();
        is_over.store(true, Relaxed);
        result
    })?;
    ensure!(load.snapshots.load(Relaxed) > 0 && load.scrapes.load(Relaxed) > 0, "no load arrived: {load:?}");
    Ok(Monitored { result, monitoring: Some(load) })
}

/// Errors are expected: the bench kills daemons.
fn scrape(node: &Node<'_>, load: &MonitoringLoad, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        load.scrapes.fetch_add(u64::from(matches!(http(node, "GET /metrics"), Ok((200, _)))), Relaxed);
        thread::sleep(SCRAPE_INTERVAL);
    }
}

fn follow(node: &Node<'_>, load: &MonitoringLoad, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        let client = node.socket().ok().and_then(|socket| Client::connect(&socket).ok());
        let snapshots = client.into_iter().flat_map(Client::follow_snapshots).flatten();
        for snapshot in snapshots.take_while(|_| !is_over.load(Relaxed)) {
            load.snapshots.fetch_add(1, Relaxed);
            load.rss_max_kib.fetch_max(snapshot.stats.rss_kib, Relaxed);
        }
        thread::sleep(RECONNECT);
    }
}
