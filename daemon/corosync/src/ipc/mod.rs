//! The server half of libqb's shared-memory IPC: accepts clients, and carries their requests, responses and events.

mod acceptor;
mod connection;
mod files;
mod listener;
mod ring;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringbeat_cluster::slab::Slab;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};

use self::acceptor::Acceptor;
pub(crate) use self::connection::Connection;
pub(crate) use self::listener::{Credentials, Service};
pub use self::listener::{ListenError, Listeners};
use crate::wire::{self, Outcome, Request, Violation};

/// Queued events of one client, in bytes, not counting its longest message.
const BACKLOG_MAX: usize = 32 << 20;
/// The same for all clients together.
const BACKLOGS_MAX: usize = 128 << 20;
/// libqb does not signal that a client has made room, so a full ring is polled: often while the client reads.
const POLL_READING: Duration = Duration::from_millis(1);
const POLL_STALLED: Duration = Duration::from_millis(50);
const TOO_SLOW: Violation = Violation("it does not read its events");
const WAKE_TOKEN: u64 = u64::MAX;

/// Names a connection. Ids are never reused.
pub(crate) type ClientId = u64;

/// All connections.
pub(crate) struct Clients {
    epoll: OwnedFd,
    acceptor: Acceptor,
    connections: BTreeMap<ClientId, Connection>,
    /// Those that may have requests.
    readable: BTreeSet<ClientId>,
    /// Those that have events to flush.
    unflushed: BTreeSet<ClientId>,
    closing: BTreeSet<ClientId>,
    slab: Slab,
    /// The time of this round.
    pub(crate) now: Instant,
}

impl Clients {
    /// `wake` also ends [`Self::wait`].
    pub(crate) fn new(listeners: Listeners, wake: BorrowedFd<'_>) -> io::Result<Self> {
        files::remove_stale();
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, wake, epoll::EventData::new_u64(WAKE_TOKEN), epoll::EventFlags::IN)?;
        Ok(Self {
            acceptor: Acceptor::new(listeners, &epoll)?,
            epoll,
            connections: BTreeMap::new(),
            readable: BTreeSet::new(),
            unflushed: BTreeSet::new(),
            closing: BTreeSet::new(),
            slab: Slab::default(),
            now: Instant::now(),
        })
    }

    /// Sleeps until there is work, and returns the new clients.
    pub(crate) fn wait(
        &mut self,
        timeout: Duration,
        may_connect: impl Fn(Credentials) -> bool,
    ) -> Vec<ClientId> {
        let timeout = Timespec::try_from(timeout.min(self.poll_interval())).unwrap_or_default();
        let mut ready = Vec::with_capacity(64);
        let _ = epoll::wait(&self.epoll, spare_capacity(&mut ready), Some(&timeout));
        self.now = Instant::now();
        self.acceptor.expire(self.now);
        let mut opened = Vec::new();
        for id in ready.iter().map(|event| { event.data }.u64()).filter(|token| *token != WAKE_TOKEN) {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.drain_socket();
                if connection.has_hung_up {
                    // Its last requests are still served.
                    let _ = epoll::delete(&self.epoll, &connection.socket);
                }
                self.readable.insert(id);
            } else if let Some(connection) =
                self.acceptor.advance(id, &self.epoll, self.connections.len(), &may_connect, self.now)
            {
                self.connections.insert(id, connection);
                self.unflushed.insert(id);
                opened.push(id);
            }
        }
        opened
    }

    fn poll_interval(&self) -> Duration {
        let has_requests = |id| self.connections.get(id).is_some_and(|it| it.blocked.is_none());
        if !self.closing.is_empty() || self.readable.iter().any(has_requests) {
            return Duration::ZERO;
        }
        let waiting = self.unflushed.iter().filter_map(|id| self.connections.get(id));
        match waiting.map(|it| it.stalled_for(self.now)).min() {
            Some(stalled) if stalled < POLL_STALLED => POLL_READING,
            Some(_) => POLL_STALLED,
            None => Duration::MAX,
        }
    }

    pub(crate) fn get(&self, id: ClientId) -> Option<&Connection> {
        self.connections.get(&id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ClientId, &Connection)> {
        self.connections.iter().map(|(id, connection)| (*id, connection))
    }

    /// The clients that may have requests, starting behind `last`.
    pub(crate) fn readable(&self, last: ClientId) -> Vec<ClientId> {
        self.readable.range(last + 1..).chain(self.readable.range(..=last)).copied().collect()
    }

    pub(crate) fn next_request(&mut self, id: ClientId) -> Option<(Service, Request)> {
        let connection = self.connections.get_mut(&id).filter(|_| !self.closing.contains(&id))?;
        match connection.next_request(&mut self.slab) {
            Ok(Some(request)) => return Some((connection.service, request)),
            Ok(None) if connection.has_hung_up => _ = self.closing.insert(id),
            Ok(None) => _ = self.readable.remove(&id),
            Err(violation) => self.disconnect(id, violation),
        }
        None
    }

    /// Keeps a request for the next round.
    pub(crate) fn block(&mut self, id: ClientId, request: Request) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.blocked = Some(request);
        }
    }

    pub(crate) fn respond(&mut self, id: ClientId, response_id: u32, outcome: Outcome) {
        let response = wire::response(response_id, outcome);
        if let Some(Err(violation)) = self.connections.get_mut(&id).map(|it| it.respond(&response)) {
            self.disconnect(id, violation);
        }
    }

    pub(crate) fn notify(&mut self, id: ClientId, event: &[u8]) {
        self.send_events(id, [(event, &Bytes::new())]);
    }

    /// Sends events that belong together, each as a head and a body.
    pub(crate) fn send_events<'e>(
        &mut self,
        id: ClientId,
        events: impl IntoIterator<Item = (&'e [u8], &'e Bytes)>,
    ) {
        let Some(connection) = self.connections.get_mut(&id).filter(|_| !self.closing.contains(&id)) else {
            return;
        };
        let sent = connection.send_events(events, self.now);
        let sent = sent.and(if connection.excess_bytes() > BACKLOG_MAX { Err(TOO_SLOW) } else { Ok(()) });
        self.unflushed.insert(id);
        if let Err(violation) = sent {
            self.disconnect(id, violation);
        }
    }

    /// Hands the clients their events.
    pub(crate) fn flush(&mut self) {
        for id in std::mem::take(&mut self.unflushed) {
            match self.connections.get_mut(&id).map(|it| it.flush(self.now)) {
                Some(Ok(true)) => _ = self.unflushed.insert(id),
                Some(Err(violation)) => self.disconnect(id, violation),
                Some(Ok(false)) | None => {}
            }
        }
        let backlogs = self.backlogged().map(|(id, connection)| (connection.excess_bytes(), id));
        if backlogs.clone().map(|(bytes, _)| bytes).sum::<usize>() > BACKLOGS_MAX
            && let Some((_, id)) = backlogs.max()
        {
            self.disconnect(id, TOO_SLOW);
        }
    }

    /// The clients with queued events.
    pub(crate) fn backlogged(&self) -> impl Iterator<Item = (ClientId, &Connection)> + Clone {
        let open = self.unflushed.difference(&self.closing);
        open.filter_map(|id| Some((*id, self.connections.get(id).filter(|it| it.backlog_bytes() > 0)?)))
    }

    /// Closes a connection at the end of the round, and logs why.
    pub(crate) fn disconnect(&mut self, id: ClientId, Violation(reason): Violation) {
        if let Some(it) = self.connections.get(&id)
            && self.closing.insert(id)
        {
            let (service, pid) = (it.service.name(), it.peer.pid);
            tracing::warn!("disconnected the {service} client {} (pid {pid}): {reason}", it.program);
        }
    }

    /// Takes out one connection that has ended.
    pub(crate) fn take_closed(&mut self) -> Option<(ClientId, Connection)> {
        let id = self.closing.pop_first()?;
        self.readable.remove(&id);
        self.unflushed.remove(&id);
        let connection = self.connections.remove(&id)?;
        // A child process that is being started may still share the descriptor.
        let _ = epoll::delete(&self.epoll, &connection.socket);
        Some((id, connection))
    }
}
