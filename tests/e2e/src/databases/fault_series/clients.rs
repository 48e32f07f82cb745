//! Clients that write all the time, and the check that every primary has every acknowledged write.
//!
//! Each client keeps one `psql` running, which costs far less CPU time than a login for each batch.

use std::{
    collections::HashSet,
    io::{BufRead as _, BufReader, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, Node};

use crate::{
    Broken,
    databases::{NODES, postgres::programs, writer::FLOATING_IP},
};

/// Prepares the primary for these clients.
pub(super) const CREATE_TABLE: &str =
    "psql -c \"ALTER ROLE postgres PASSWORD 'secret'; CREATE TABLE written (number bigint PRIMARY KEY)\"";

const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(400);
/// After this, the client of the floating IP connects again.
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The others keep their connections, to get any reply that has waited behind a gate.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);
/// Each write also reads back so many of the latest acknowledged ones.
const READ_BACK: usize = 8;

/// A running `psql`.
struct Session {
    child: Child,
    stream: BufReader<UnixStream>,
}

impl Session {
    fn open(node: &Node<'_>, address: &str, timeout: Duration) -> Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_read_timeout(Some(timeout))?;
        let server = format!(
            "host={address} user=postgres password=secret connect_timeout=2 keepalives_idle=1 keepalives_interval=1 \
             keepalives_count=30"
        );
        let mut command = Command::new(programs()?.join("bin/psql"));
        command.args(["-XqAt", &server]).stderr(Stdio::null());
        command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
        Ok(Self { child: node.spawn(&mut command)?, stream: BufReader::new(ours) })
    }

    /// The rows of a statement, or none if the server has refused it. An error means that the connection is lost.
    fn ask(&mut self, statement: &str) -> Result<Option<Vec<String>>> {
        self.stream.get_mut().write_all(format!("{statement};\n\\echo error :ERROR\n").as_bytes())?;
        let mut rows: Vec<String> = Vec::new();
        loop {
            let mut line = String::new();
            ensure!(self.stream.read_line(&mut line)? > 0, "psql has ended");
            match line.trim_end() {
                "error false" => return Ok(Some(rows)),
                "error true" => return Ok(None),
                row => rows.push(row.to_owned()),
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs one statement from the lab's client.
pub(super) fn query(lab: &Lab, address: &str, statement: &str) -> Result<Vec<String>> {
    let rows = Session::open(&lab.client(), address, LONG_TIMEOUT)?.ask(statement);
    rows.with_context(|| format!("{address}: {statement}"))?
        .with_context(|| format!("{address} refuses {statement}"))
}

/// Where a client runs, and which server it uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientPath {
    Floating,
    /// From the lab's client to a node's own address.
    Direct(&'static str),
    /// On the node itself, where the gate lets it pass.
    Local(&'static str),
}

#[derive(Clone, Copy, Debug)]
struct AcknowledgedWrite {
    number: u64,
    path: ClientPath,
    sent: Instant,
}

#[derive(Default)]
struct WriteLog {
    last_number: u64,
    writes: Vec<AcknowledgedWrite>,
    violation: Option<String>,
    is_over: bool,
}

#[derive(Clone, Default)]
struct SharedLog(Arc<Mutex<WriteLog>>);

impl SharedLog {
    fn lock(&self) -> MutexGuard<'_, WriteLog> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes until the connection is lost.
    fn write_through(&self, lab: &Lab, path: ClientPath) -> Result<()> {
        let mut session: Session = match path {
            ClientPath::Floating => Session::open(&lab.client(), FLOATING_IP, SHORT_TIMEOUT),
            ClientPath::Direct(node) => {
                Session::open(&lab.client(), &lab.node(node)?.service_address()?, LONG_TIMEOUT)
            }
            ClientPath::Local(node) => {
                Session::open(&lab.node(node)?, &lab.node(node)?.service_address()?, LONG_TIMEOUT)
            }
        }?;
        while !self.lock().is_over {
            let (number, earlier): (u64, Vec<String>) = {
                let mut log = self.lock();
                log.last_number += 1;
                let latest = log.writes.iter().rev().take(READ_BACK);
                (log.last_number, latest.map(|write| write.number.to_string()).collect())
            };

            // A server that acknowledges this write is a primary, however briefly, and must have the earlier ones.
            let statement = format!(
                "INSERT INTO written VALUES ({number}) RETURNING \
                 ARRAY(SELECT unnest('{{{}}}'::bigint[]) AS wanted EXCEPT \
                 SELECT number FROM written WHERE number = ANY ('{{{0}}}'))",
                earlier.join(",")
            );
            let sent: Instant = Instant::now();
            let Some(missing) = session.ask(&statement)? else {
                thread::sleep(RETRY_INTERVAL);
                continue;
            };
            let mut log = self.lock();
            log.writes.push(AcknowledgedWrite { number, path, sent });
            if missing != ["{}"] {
                log.violation.get_or_insert(format!("{path:?} has committed {number} without {missing:?}"));
            }
            drop(log);
            thread::sleep(WRITE_INTERVAL);
        }
        Ok(())
    }
}

/// One client of the floating IP, and two of each node.
pub(super) struct Clients(SharedLog);

impl Clients {
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        let log = SharedLog::default();
        let of_nodes = NODES.into_iter().flat_map(|node| [ClientPath::Direct(node), ClientPath::Local(node)]);
        for path in of_nodes.chain([ClientPath::Floating]) {
            let (lab, log) = (Lab::open(&lab.spec().name)?, log.clone());
            thread::spawn(move || {
                while !log.lock().is_over {
                    let _ = log.write_through(&lab, path);
                    thread::sleep(RETRY_INTERVAL);
                }
            });
        }
        Ok(Self(log))
    }

    /// Whether a write that was sent on this path after `since` is acknowledged.
    pub(super) fn has_written(&self, path: ClientPath, since: Instant) -> bool {
        self.0
            .lock()
            .writes
            .iter()
            .rev()
            .find(|write| write.path == path)
            .is_some_and(|write| write.sent > since)
    }

    /// Fails if a server has committed without an earlier write.
    pub(super) fn check(&self) -> Result<()> {
        self.0
            .lock()
            .violation
            .clone()
            .map_or(Ok(()), |text| Err(Broken(format!("a write is lost: {text}")).into()))
    }

    /// Checks that the primary has every acknowledged write, and returns their number.
    pub(super) fn verify(&self, lab: &Lab) -> Result<usize> {
        let writes: Vec<AcknowledgedWrite> = self.0.lock().writes.clone();
        let rows: Vec<String> = query(lab, FLOATING_IP, "SELECT number FROM written")?;
        let stored: HashSet<u64> = rows.iter().filter_map(|row| row.parse().ok()).collect();
        let lost: Vec<&AcknowledgedWrite> =
            writes.iter().filter(|write| !stored.contains(&write.number)).collect();
        if let Some((first, last)) = lost.first().zip(lost.last()) {
            return Err(Broken(format!(
                "{} acknowledged writes are lost, from {first:?} to {last:?}",
                lost.len()
            ))
            .into());
        }
        self.check().map(|()| writes.len())
    }
}

impl Drop for Clients {
    /// A thread that waits for a reply ends with the lab.
    fn drop(&mut self) {
        self.0.lock().is_over = true;
    }
}
