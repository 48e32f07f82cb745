//! The demo's TCP clients: one that opens a connection every millisecond, and one that is blocked in a read.
//!
//! No attempt waits for an earlier one. A SYN that is sent to a dead node is lost, and the client's kernel repeats it only after a
//! second, so a client that waits would measure its own timeout instead of the outage.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result};

use crate::{
    Lab, boottime_ns,
    web::{ADDRESS, HOLD, PORT},
};

/// Between two attempts.
const INTERVAL: Duration = Duration::from_millis(1);
/// It allows for one retransmission of a SYN.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(4);

/// A request on a connection of its own.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) started_ns: u64,
    pub(super) ended_ns: u64,
    /// The node that answered.
    pub(super) result: Result<String, io::ErrorKind>,
}

fn send_request(path: &str, timeout: Duration) -> io::Result<TcpStream> {
    let address = SocketAddr::new(ADDRESS.parse().map_err(io::Error::other)?, PORT);
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    Ok(stream)
}

fn attempt() -> Attempt {
    let started_ns = boottime_ns();
    let text = send_request("/", ATTEMPT_TIMEOUT).and_then(io::read_to_string).map_err(|error| error.kind());
    let result =
        text.and_then(|text| text.lines().last().map(str::to_owned).ok_or(io::ErrorKind::UnexpectedEof));
    Attempt { started_ns, ended_ns: boottime_ns(), result }
}

/// Makes attempts until it is finished or dropped.
pub(super) struct SteadyClient {
    stop: Arc<AtomicBool>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
    thread: Option<JoinHandle<()>>,
}

impl SteadyClient {
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        let (stop, attempts) = (Arc::new(AtomicBool::new(false)), Arc::<Mutex<Vec<Attempt>>>::default());
        let (ends, into) = (Arc::clone(&stop), Arc::clone(&attempts));
        let record = move || {
            let attempt = attempt();
            into.lock().unwrap_or_else(PoisonError::into_inner).push(attempt);
        };
        let run = move || {
            thread::scope(|scope| {
                while !ends.load(Ordering::Relaxed) {
                    scope.spawn(&record);
                    thread::sleep(INTERVAL);
                }
            });
        };
        // A thread stays in the network that it is started in.
        let thread = lab.client().in_network(move || thread::spawn(run))?;
        Ok(Self { stop, attempts, thread: Some(thread) })
    }

    /// Those that have ended.
    pub(super) fn attempts(&self) -> Vec<Attempt> {
        self.attempts.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes no more attempts, and waits for the open ones.
    pub(super) fn finish(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Drop for SteadyClient {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Waits for an answer that the server never gives.
pub(super) struct BlockedClient(JoinHandle<(u64, io::Result<usize>)>);

impl BlockedClient {
    pub(super) fn start(lab: &Lab) -> Result<Self> {
        let mut stream = lab.client().in_network(|| send_request(HOLD, BLOCKED_TIMEOUT))??;
        Ok(Self(thread::spawn(move || {
            let read = stream.read(&mut [0]);
            (boottime_ns(), read)
        })))
    }

    /// When the connection ended, and how.
    pub(super) fn end(self) -> Result<(u64, &'static str)> {
        match self.0.join().ok().context("the blocked client panicked")? {
            (at_ns, Ok(_)) => Ok((at_ns, "closed")),
            (at_ns, Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => Ok((at_ns, "reset")),
            (_, Err(error)) => Err(error).context("the blocked client was not reset"),
        }
    }
}
