//! Admits new clients. Every local user can reach an abstract socket, so all that they can occupy is bounded.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::Errno;

use super::ClientId;
use super::connection::Connection;
use super::listener::{Credentials, Handshake, Listeners};

const CONNECTIONS_MAX: usize = 1024;
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Least time between two log lines about refused clients.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The listeners and the handshakes in progress. A listener's epoll token is its index, and client ids follow.
pub(super) struct Acceptor {
    listeners: Listeners,
    handshakes: BTreeMap<ClientId, Handshake>,
    next_id: ClientId,
    logged_at: Option<Instant>,
}

impl Acceptor {
    pub(super) fn new(listeners: Listeners, epoll: &OwnedFd) -> io::Result<Self> {
        for (token, (_, listener)) in (0..).zip(&listeners.0) {
            epoll::add(epoll, listener, EventData::new_u64(token), EventFlags::IN)?;
        }
        Ok(Self {
            next_id: listeners.0.len() as u64,
            listeners,
            handshakes: BTreeMap::new(),
            logged_at: None,
        })
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.handshakes.retain(|_, handshake| now < handshake.since + HANDSHAKE_TIMEOUT);
    }

    /// Serves a listener or handshake that is readable. `open` is the number of connections.
    pub(super) fn advance(
        &mut self,
        token: u64,
        epoll: &OwnedFd,
        open: usize,
        may_connect: &impl Fn(Credentials) -> bool,
        now: Instant,
    ) -> Option<Connection> {
        if token < self.listeners.0.len() as u64 {
            self.accept(token as usize, epoll, may_connect, now);
            return None;
        }
        let asked = self.handshakes.get_mut(&token)?.read().transpose()?;
        let handshake = self.handshakes.remove(&token)?;
        let (asked, peer, service) = (asked.ok()?, handshake.peer, handshake.service.name());
        let refusal = if !may_connect(peer) {
            handshake.refuse(Errno::ACCESS);
            let Credentials { uid, gid, .. } = peer;
            format!("uid {uid} and gid {gid} have no access; see uidgid in corosync.conf, or corosync.users")
        } else if open >= CONNECTIONS_MAX {
            handshake.refuse(Errno::MFILE);
            format!("the limit of {CONNECTIONS_MAX} connections is reached")
        } else {
            match Connection::open(handshake, asked, now) {
                Ok(connection) => return Some(connection),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return None,
                Err(error) => format!("cannot set up its memory in /dev/shm: {error}"),
            }
        };
        if self.may_log(now) {
            tracing::warn!("refused the {service} client {} (pid {}): {refusal}", peer.program(), peer.pid);
        }
        None
    }

    fn accept(
        &mut self,
        index: usize,
        epoll: &OwnedFd,
        may_connect: &impl Fn(Credentials) -> bool,
        now: Instant,
    ) {
        let (service, listener) = &self.listeners.0[index];
        let handshake = match listener.accept() {
            Ok((socket, _)) => Handshake::new(*service, socket, now),
            Err(error) => {
                if error.kind() != io::ErrorKind::WouldBlock {
                    if self.may_log(now) {
                        tracing::warn!(%error, "cannot accept a client of Corosync's libraries");
                    }
                    // Out of descriptors, the listener stays readable.
                    std::thread::sleep(Duration::from_millis(1));
                }
                return;
            }
        };
        let Ok(handshake) = handshake else { return };
        if epoll::add(epoll, &handshake.socket, EventData::new_u64(self.next_id), EventFlags::IN).is_err() {
            return;
        }
        self.handshakes.insert(self.next_id, handshake);
        self.next_id += 1;
        if self.handshakes.len() > HANDSHAKES_MAX {
            // The oldest goes, and users without access go first.
            let ranked = self.handshakes.iter().map(|(id, it)| (may_connect(it.peer), *id));
            if let Some((_, id)) = ranked.min() {
                self.handshakes.remove(&id);
            }
        }
    }

    fn may_log(&mut self, now: Instant) -> bool {
        let is_due = self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL);
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }
}
