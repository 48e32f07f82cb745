//! Finds other processes that answer a service's check.
//!
//! A socket that listens before the service is launched is not the service's. This rule needs no cgroups, and it accepts the
//! socket that a container runtime opens for the service.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use tokio::net::UnixStream;

use crate::Code;
use crate::cgroup::started_at;
use crate::check::{Check, number_in};
use crate::listeners::{ListenPort, ListenSocket, listen_sockets};

/// For the request that tells a rival from a proxy.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The sockets or processes that answered one service's check at its last launch.
#[derive(Default)]
pub(crate) struct CheckRivals {
    rivals: RefCell<BTreeSet<u64>>,
    /// Those that were there right after the service had died, such as a container that has outlived its client.
    inherited: RefCell<BTreeSet<u64>>,
}

impl CheckRivals {
    /// To be called while no process of the service runs. `deaths` counts its exits in a row; the first is followed by a launch at once.
    pub(crate) async fn record(&self, check: Option<&Check>, deaths: u32) {
        let mut found: BTreeSet<u64> = match check {
            Some(check) => responders(check).await,
            None => BTreeSet::new(),
        };
        // A proxy in front of the service answers with an error while the service is down, or keeps trying its backend.
        if !found.is_empty()
            && let Some(check @ Check::Http { .. }) = check
            && check.look(TIMEOUT).await.code != Code::Success
        {
            found.clear();
        }
        let mut inherited = self.inherited.borrow_mut();
        match deaths {
            0 => inherited.clear(),
            1 => *inherited = &found - &self.rivals.borrow(),
            _ => {}
        }
        self.rivals.replace(&found - &inherited);
    }

    /// Whether one of them still answers.
    pub(crate) async fn remain(&self, check: &Check) -> bool {
        if self.is_empty() {
            return false;
        }
        let present: BTreeSet<u64> = responders(check).await;
        self.rivals.borrow_mut().retain(|rival| present.contains(rival));
        !self.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.rivals.borrow().is_empty()
    }

    /// The reason for a failure, with its likely cause.
    pub(crate) fn explain(&self, failure: String, check: Option<&Check>) -> String {
        match check {
            Some(check) if !self.is_empty() && !failure.contains(ANSWERED_BY_OTHER) => {
                format!("{failure}; check {check}: {ANSWERED_BY_OTHER}")
            }
            _ => failure,
        }
    }
}

pub(super) const ANSWERED_BY_OTHER: &str =
    "another process answers it, which was there before this service; stop that process";

/// The cookies of sockets, or the ids of processes.
async fn responders(check: &Check) -> BTreeSet<u64> {
    let pid: Option<i32> = match check {
        Check::Tcp(address) | Check::Http { address, .. } => {
            let Some(port) = ListenPort::answering(*address) else { return BTreeSet::new() };
            let mut sockets: Vec<ListenSocket> = listen_sockets(false);
            sockets.retain(|socket| socket.port.conflicts_with(&port) && !socket.is_device_bound);
            return sockets.iter().map(|socket| socket.cookie).collect();
        }
        Check::Unix(path) => UnixStream::connect(path)
            .await
            .and_then(|stream| stream.peer_cred())
            .ok()
            .and_then(|peer| peer.pid()),
        Check::Process { pid_file } => number_in(pid_file).ok().filter(|pid| started_at(*pid).is_some()),
        Check::Program(_) | Check::Reach { .. } => None,
    };
    pid.map(|pid| u64::from(pid.unsigned_abs())).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_server_that_passes_the_check_is_a_rival() {
        for (status, is_rival) in [(Some("200 OK"), true), (Some("503 Unavailable"), false), (None, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let check = Check::Http { address, path: "/".to_owned(), host: None, statuses: Vec::new() };
            let server = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
                if let Some(status) = status {
                    write!(stream, "HTTP/1.0 {status}\r\n\r\n").unwrap();
                }
                (listener, stream)
            });
            let rivals = CheckRivals::default();
            rivals.record(Some(&check), 0).await;
            let _sockets = server.join().unwrap();
            assert_eq!(rivals.remain(&check).await, is_rival, "{status:?}");
        }
    }
}
