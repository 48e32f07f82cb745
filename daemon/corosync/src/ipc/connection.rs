//! One client: three rings, the events that do not fit yet, and a socket that carries one byte per request and event.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringbeat_cluster::slab::Slab;
use rustix::io::Errno;
use rustix::net::SendFlags;

use super::files::RingDirectory;
use super::listener::{Credentials, Handshake, Service};
use super::ring::{CHUNK_MARGIN, ChunkRing};
use crate::wire::{Request, Violation};

/// Bounds of the message size that a client may ask for. Debian's libraries ask for the upper one.
const MESSAGE_BYTES_MIN: usize = 64 << 10;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// libqb rounds a ring up to its idea of a page, which is at most this.
const RING_ALIGNMENT: usize = 64 << 10;
/// A client that has not mapped its rings by then is dropped, so that the files do not stay.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer message has its own allocation, which queued events can share.
const SHARED_BYTES_MIN: usize = 128 << 10;

/// What the stats map shows of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ConnectionCounts {
    pub(crate) requests: u64,
    pub(crate) responses: u64,
    pub(crate) events: u64,
}

/// A client after its handshake.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) service: Service,
    pub(crate) peer: Credentials,
    pub(crate) program: String,
    pub(crate) counts: ConnectionCounts,
    /// The longest event that the client's buffer takes.
    pub(crate) event_max: usize,
    pub(super) socket: UnixStream,
    directory: Option<RingDirectory>,
    requests: ChunkRing,
    responses: ChunkRing,
    events: ChunkRing,
    backlog: VecDeque<[Bytes; 2]>,
    backlog_bytes: usize,
    /// The longest message that was queued since the backlog was last empty.
    longest_bytes: usize,
    /// The client's position in the event ring at the last flush.
    read_position: usize,
    /// When the client last took an event, or had room for all of them.
    progress_at: Instant,
    /// Events in the ring whose byte has not been sent.
    unsignalled: usize,
    /// A request that has to wait.
    pub(super) blocked: Option<Request>,
    pub(crate) has_hung_up: bool,
}

impl Connection {
    /// Creates the rings and completes the handshake, or refuses the client.
    pub(super) fn open(handshake: Handshake, asked: usize, now: Instant) -> io::Result<Self> {
        let event_max = asked.clamp(MESSAGE_BYTES_MIN, MESSAGE_BYTES_MAX);
        let size = (event_max + CHUNK_MARGIN).next_multiple_of(RING_ALIGNMENT);
        let create = || -> io::Result<_> {
            let directory = RingDirectory::create()?;
            let paths = ["request", "response", "event"].map(|name| directory.path().join(name));
            let ring = |index: usize| ChunkRing::create(&paths[index], size, handshake.peer.uid);
            Ok(([ring(0)?, ring(1)?, ring(2)?], paths, directory))
        };
        let ([requests, responses, events], paths, directory) = create()
            .inspect_err(|error| handshake.refuse(Errno::from_io_error(error).unwrap_or(Errno::IO)))?;
        handshake.accept(size - CHUNK_MARGIN, &paths)?;
        Ok(Self {
            service: handshake.service,
            peer: handshake.peer,
            program: handshake.peer.program(),
            counts: ConnectionCounts::default(),
            event_max,
            socket: handshake.socket,
            directory: Some(directory),
            requests,
            responses,
            events,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            longest_bytes: 0,
            read_position: 0,
            progress_at: now,
            unsignalled: 0,
            blocked: None,
            has_hung_up: false,
        })
    }

    /// Empties the socket. The library spins while it is full, so this is done even if the requests have to wait.
    pub(super) fn drain_socket(&mut self) {
        match self.socket.read(&mut [0; 1024]) {
            Ok(1..) => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Ok(0) | Err(_) => self.has_hung_up = true,
        }
    }

    pub(super) fn next_request(&mut self, slab: &mut Slab) -> Result<Option<Request>, Violation> {
        if let Some(request) = self.blocked.take() {
            return Ok(Some(request));
        }
        let Some(bytes) = self.requests.pop(slab)? else { return Ok(None) };
        self.directory = None;
        self.counts.requests += 1;
        Request::parse(bytes).map(Some)
    }

    pub(super) fn respond(&mut self, response: &[u8]) -> Result<(), Violation> {
        if !self.responses.push([response, &[]])? {
            return Err(Violation("it does not read its responses"));
        }
        self.counts.responses += 1;
        // A call's own events are there when it returns.
        self.signal_events()?;
        self.responses.publish().map(drop)
    }

    /// Sends the events of one message.
    pub(super) fn send_events<'e>(
        &mut self,
        events: impl IntoIterator<Item = (&'e [u8], &'e Bytes)>,
        now: Instant,
    ) -> Result<(), Violation> {
        let before = self.backlog_bytes;
        events.into_iter().try_for_each(|(head, body)| self.send_event(head, body, now))?;
        self.longest_bytes =
            if before == 0 { 0 } else { self.longest_bytes }.max(self.backlog_bytes - before);
        Ok(())
    }

    fn send_event(&mut self, head: &[u8], body: &Bytes, now: Instant) -> Result<(), Violation> {
        if self.has_hung_up {
            return Ok(());
        }
        self.counts.events += 1;
        if self.backlog.is_empty() {
            self.progress_at = now;
            if self.events.push([head, body])? {
                return Ok(());
            }
        }
        // A short slice would keep the whole buffer in which it arrived.
        let body = if body.len() < SHARED_BYTES_MIN { Bytes::copy_from_slice(body) } else { body.clone() };
        self.backlog_bytes += head.len() + body.len();
        self.backlog.push_back([Bytes::copy_from_slice(head), body]);
        Ok(())
    }

    /// Moves queued events into the ring and signals them. Returns whether to call again without a cause.
    pub(super) fn flush(&mut self, now: Instant) -> Result<bool, Violation> {
        if self.has_hung_up {
            (self.backlog, self.backlog_bytes) = (VecDeque::new(), 0);
            return Ok(false);
        }
        if self.directory.is_some() {
            // The client maps this ring last.
            if self.events.is_attached()? {
                self.directory = None;
            } else if now > self.progress_at + ATTACH_TIMEOUT {
                return Err(Violation("it did not map its shared memory"));
            }
        }
        let position = self.events.read_position()?;
        if std::mem::replace(&mut self.read_position, position) != position {
            self.progress_at = now;
        }
        while let Some([head, body]) = self.backlog.front()
            && self.events.push([head, body])?
        {
            self.backlog_bytes -= head.len() + body.len();
            self.backlog.pop_front();
            self.progress_at = now;
            if self.backlog.is_empty() {
                self.backlog.shrink_to_fit();
            }
        }
        self.signal_events()?;
        Ok(self.directory.is_some() || !self.backlog.is_empty() || self.unsignalled > 0)
    }

    fn signal_events(&mut self) -> Result<(), Violation> {
        static SIGNALS: [u8; 4096] = [1; 4096];
        self.unsignalled += self.events.publish()? as usize;
        while self.unsignalled > 0 {
            let signals = &SIGNALS[..self.unsignalled.min(SIGNALS.len())];
            // A closed socket shows when it is read.
            let Ok(sent) = rustix::net::send(&self.socket, signals, SendFlags::NOSIGNAL) else { break };
            self.unsignalled -= sent;
        }
        Ok(())
    }

    /// Bytes of events that wait for room in the ring.
    pub(crate) const fn backlog_bytes(&self) -> usize {
        self.backlog_bytes
    }

    /// The same without the longest message, which a client cannot be blamed for.
    pub(super) const fn excess_bytes(&self) -> usize {
        self.backlog_bytes.saturating_sub(self.longest_bytes)
    }

    pub(crate) fn backlog_count(&self) -> usize {
        self.backlog.len()
    }

    /// For how long the client has taken none of its queued events.
    pub(crate) fn stalled_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.progress_at)
    }
}
