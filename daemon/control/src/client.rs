//! The asking end of the control socket, blocking.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use socket2::{Domain, SockAddr, Socket, Type};
use thiserror::Error;

use crate::admin::{AdminAction, AdminLine};
use crate::{
    ClusterSnapshot, Committed, ErrorReply, EventRecord, FailoverReport, HandoverReport, InspectionReport,
    KeyStep, KeysReport, LinkReport, PeerReport, QuorumReport, RESPONSE_BYTES_MAX, Request, Response,
    SnapshotUpdate, StateReport, Stats, Status, TestReport, TestStep, UnchangedLine, WAIT_KEEPALIVE,
    WaitCondition, WaitReport, code,
};

/// How long a client waits for the daemon to accept, to read, and to answer, each by itself.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// How long the daemon waits for a majority to store a change.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(4);
/// How often it proposes a change anew, each time with that timeout, because the cluster has stored a note meanwhile.
pub const COMMIT_TRIES_MAX: u32 = 8;

/// A connection to the daemon.
#[derive(Debug)]
pub struct Client {
    stream: BufReader<UnixStream>,
}

impl Client {
    /// Connects, with [`PATIENCE`].
    pub fn connect(path: &Path) -> Result<Self, ClientError> {
        Self::connect_within(path, PATIENCE)
    }

    /// Connects, waiting for so long at each step from now on.
    pub fn connect_within(path: &Path, patience: Duration) -> Result<Self, ClientError> {
        // A daemon that is stopped accepts nothing once its queue is full; std would wait for it forever. The timeout
        // for sending holds for connecting too, if it is set before.
        let explain = |source| ClientError::of_connect(path, source);
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(explain)?;
        socket.set_write_timeout(Some(patience)).map_err(explain)?;
        socket.set_read_timeout(Some(patience)).map_err(explain)?;
        SockAddr::unix(path).and_then(|address| socket.connect(&address)).map_err(explain)?;
        Ok(Self { stream: BufReader::new(socket.into()) })
    }

    /// The daemon on one page.
    pub fn status(&mut self) -> Result<Status, ClientError> {
        self.ask(Request::Status)
    }

    /// The links.
    pub fn link(&mut self) -> Result<Vec<LinkReport>, ClientError> {
        self.ask(Request::Link)
    }

    /// The nodes.
    pub fn peers(&mut self) -> Result<Vec<PeerReport>, ClientError> {
        self.ask(Request::Peers)
    }

    /// The counters.
    pub fn stats(&mut self) -> Result<Stats, ClientError> {
        self.ask(Request::Stats)
    }

    /// The newest `limit` of the kept events after number `since`, oldest first.
    pub fn events(
        &mut self,
        since: Option<u64>,
        limit: Option<u32>,
    ) -> Result<Vec<EventRecord>, ClientError> {
        self.ask(Request::Events { follow: false, since, limit })
    }

    /// The same, then every event as it is told, until the daemon closes. There is no bound on the wait between two.
    pub fn follow(mut self, since: Option<u64>, limit: Option<u32>) -> Result<Follow, ClientError> {
        self.send(Request::Events { follow: true, since, limit })?;
        self.stream.get_ref().set_read_timeout(None).map_err(ClientError::of_transfer)?;
        Ok(Follow { client: self, over: false })
    }

    /// The whole cluster at one moment.
    pub fn snapshot(&mut self) -> Result<ClusterSnapshot, ClientError> {
        self.ask(Request::Snapshot { follow: false })
    }

    /// A snapshot now and after each change. The last item is always an error.
    pub fn follow_snapshots(mut self) -> impl Iterator<Item = Result<ClusterSnapshot, ClientError>> {
        let first = self.ask(Request::Snapshot { follow: true });
        self.follow_lines(first, parse_response)
    }

    /// The same, with small updates while nothing changes. A daemon of release 0.5.0 sends whole snapshots instead.
    pub fn follow_updates(mut self) -> impl Iterator<Item = Result<SnapshotUpdate, ClientError>> {
        let first = match self.ask(Request::Updates) {
            Err(error) if error.code() == code::BAD_REQUEST => self.ask(Request::Snapshot { follow: true }),
            answer => answer,
        };
        // A snapshot fails the first parser at its first field.
        self.follow_lines(first.map(SnapshotUpdate::Changed), |line| match parse_response(line) {
            Ok(UnchangedLine { unchanged }) => Ok(SnapshotUpdate::Unchanged(Box::new(unchanged))),
            Err(_) => parse_response(line).map(SnapshotUpdate::Changed),
        })
    }

    fn follow_lines<T>(
        mut self,
        first: Result<T, ClientError>,
        parse: fn(&[u8]) -> Result<T, ClientError>,
    ) -> impl Iterator<Item = Result<T, ClientError>> {
        let (mut first, mut has_failed) = (Some(first), false);
        std::iter::from_fn(move || {
            if has_failed {
                return None;
            }
            let next = first.take().unwrap_or_else(|| parse(&self.receive()?.ok_or(ClientError::Closed)?));
            has_failed = next.is_err();
            Some(next)
        })
    }

    /// Waits for a condition, and returns the revision at which it was met. None after the timeout, or if `goes_on` says no; that is
    /// asked every [`WAIT_KEEPALIVE`].
    pub fn wait(
        mut self,
        until: WaitCondition,
        timeout: Duration,
        mut goes_on: impl FnMut() -> bool,
    ) -> Result<Option<u64>, ClientError> {
        let (began, mut request) = (Instant::now(), Some(Request::Wait { until }));
        loop {
            let remaining: Duration = timeout.saturating_sub(began.elapsed());
            if remaining.is_zero() {
                return Ok(None);
            }
            let patience: Duration = WAIT_KEEPALIVE + PATIENCE;
            let socket: &UnixStream = self.stream.get_ref();
            socket.set_read_timeout(Some(remaining.min(patience))).map_err(ClientError::of_transfer)?;
            let line: Result<WaitReport, ClientError> = match request.take() {
                Some(request) => self.ask(request),
                None => self.receive().and_then(|line| parse_response(&line.ok_or(ClientError::Closed)?)),
            };
            match line {
                Ok(WaitReport { revision: None }) if goes_on() => {}
                Ok(WaitReport { revision }) => return Ok(revision),
                Err(ClientError::Silent) if remaining <= patience => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Announces that the daemon is about to be restarted, and will be away for so long at most.
    pub fn handover(&mut self, ms: u32) -> Result<HandoverReport, ClientError> {
        self.ask(Request::Handover { ms })
    }

    /// The votes, the rule in force, and what follows from them.
    pub fn quorum(&mut self) -> Result<QuorumReport, ClientError> {
        self.ask(Request::Quorum)
    }

    /// Tells the daemon what the quorum device says of a view; see [`Request::QuorumDevice`].
    pub fn quorum_device(&mut self, epoch: u64, votes: bool) -> Result<QuorumReport, ClientError> {
        self.ask(Request::QuorumDevice { epoch, votes })
    }

    /// Starts, polls or stops a test session.
    pub fn test_session(&mut self, step: TestStep) -> Result<TestReport, ClientError> {
        self.ask(Request::TestSession { step })
    }

    /// Shows or changes the node list that discovery keeps.
    pub fn discovery(&mut self, step: crate::DiscoveryStep) -> Result<crate::DiscoveryReport, ClientError> {
        self.ask(Request::Discovery { step })
    }

    /// Reloads the node configuration, or only reports what that would change.
    pub fn reload(&mut self, dry_run: bool) -> Result<crate::ReloadReport, ClientError> {
        self.ask(Request::Reload { dry_run })
    }

    /// The keys that nodes hold.
    pub fn keys(&mut self) -> Result<KeysReport, ClientError> {
        self.ask(Request::Keys)
    }

    /// Whether a step of a key change may be made; see [`Request::MayChangeKeys`].
    pub fn may_change_keys(&mut self, step: KeyStep, without: u64) -> Result<KeysReport, ClientError> {
        self.ask(Request::MayChangeKeys { step, without })
    }

    /// The cluster's state, with the value of a version that is remembered, or of the last one.
    pub fn state(&mut self, at: Option<&str>) -> Result<StateReport, ClientError> {
        self.ask(Request::State { at: at.map(str::to_owned) })
    }

    /// Changes the cluster's state; see [`Request::Propose`].
    pub fn propose(
        &mut self,
        from: Option<&str>,
        author: &str,
        reason: &str,
        value: &str,
    ) -> Result<Committed, ClientError> {
        self.change((from, author, reason), value, false)
    }

    /// The same with a text of its own, and no edit: the view ends with it.
    pub fn replace(
        &mut self,
        from: Option<&str>,
        author: &str,
        reason: &str,
        value: &str,
    ) -> Result<Committed, ClientError> {
        self.change((from, author, reason), value, true)
    }

    fn change(
        &mut self,
        (from, author, reason): (Option<&str>, &str, &str),
        value: &str,
        whole: bool,
    ) -> Result<Committed, ClientError> {
        let from = from.map(str::to_owned);
        let (author, reason, value) = (author.to_owned(), reason.to_owned(), value.to_owned());
        // The daemon says why a change is slow, so the client must not give up first.
        let usual: Option<Duration> =
            self.stream.get_ref().read_timeout().map_err(ClientError::of_transfer)?;
        let longer: Option<Duration> = usual.map(|usual| usual + COMMIT_TIMEOUT * COMMIT_TRIES_MAX);
        self.stream.get_ref().set_read_timeout(longer).map_err(ClientError::of_transfer)?;
        let answer = self.ask(Request::Propose { from, author, reason, value, whole });
        self.stream.get_ref().set_read_timeout(usual).map_err(ClientError::of_transfer)?;
        answer
    }

    /// Whether all nodes could carry out a state; see [`Request::Inspect`].
    pub fn inspect(&mut self, wanted: &str) -> Result<InspectionReport, ClientError> {
        self.ask(Request::Inspect { wanted: wanted.to_owned() })
    }

    /// What runs where, and what is being done about it.
    pub fn failover(&mut self) -> Result<FailoverReport, ClientError> {
        self.ask(Request::Failover)
    }

    /// Forgets failures; see [`Request::Cleanup`].
    pub fn cleanup(
        &mut self,
        resource: Option<&str>,
        node: Option<&str>,
    ) -> Result<FailoverReport, ClientError> {
        self.ask(Request::Cleanup { resource: resource.map(str::to_owned), node: node.map(str::to_owned) })
    }

    /// Lets this node fence another one, or itself; see [`Request::Fence`].
    pub fn fence(
        &mut self,
        node: &str,
        reason: &str,
        stays_off: Option<bool>,
    ) -> Result<FailoverReport, ClientError> {
        let (node, reason) = (node.to_owned(), reason.to_owned());
        self.ask(Request::Fence { node, reason, confirmed: false, stays_off })
    }

    /// Says that a node is off, as if its fence devices had; see [`Request::Fence`].
    pub fn confirm_off(&mut self, node: &str, reason: &str) -> Result<FailoverReport, ClientError> {
        let (node, reason) = (node.to_owned(), reason.to_owned());
        self.ask(Request::Fence { node, reason, confirmed: true, stays_off: None })
    }

    /// Lets this node have another one turned on; see [`Request::TurnOn`].
    pub fn turn_on(&mut self, node: &str, reason: &str) -> Result<FailoverReport, ClientError> {
        self.ask(Request::TurnOn { node: node.to_owned(), reason: reason.to_owned() })
    }

    /// Sets an attribute of the node that is asked; see [`Request::SetAttribute`].
    pub fn set_attribute(&mut self, name: &str, value: Option<&str>) -> Result<FailoverReport, ClientError> {
        self.ask(Request::SetAttribute { name: name.to_owned(), value: value.map(str::to_owned) })
    }

    /// Lets the daemon read its key files anew; see [`Request::TakeKeys`].
    pub fn take_keys(&mut self, without: u64) -> Result<KeysReport, ClientError> {
        self.ask(Request::TakeKeys { without })
    }

    /// Sends any request whose answer is one line. `T` must be what the request is answered by.
    pub fn ask<T: DeserializeOwned>(&mut self, request: Request) -> Result<T, ClientError> {
        self.exchange(request)
    }

    /// Sends the request `admin`. Each action names the type of its answer.
    ///
    /// # Errors
    /// The daemon does not answer, or refuses.
    pub fn admin<T: DeserializeOwned>(&mut self, action: &AdminAction) -> Result<T, ClientError> {
        self.exchange(AdminLine::Admin(action))
    }

    fn exchange<T: DeserializeOwned>(&mut self, request: impl serde::Serialize) -> Result<T, ClientError> {
        // A daemon that turns a client away says why and closes at once: its word may be there though ours was not read.
        let sent = self.send(request);
        match (self.receive(), sent) {
            (Ok(Some(line)), _) => parse_response(&line),
            (_, Err(error)) | (Err(error), Ok(())) => Err(error),
            (Ok(None), Ok(())) => Err(ClientError::Closed),
        }
    }

    fn send(&mut self, request: impl serde::Serialize) -> Result<(), ClientError> {
        let mut line =
            serde_json::to_vec(&request).map_err(|source| ClientError::NotUnderstood { source })?;
        line.push(b'\n');
        self.stream.get_mut().write_all(&line).map_err(ClientError::of_transfer)
    }

    /// The next line; none when the daemon has closed between two.
    fn receive(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        let mut line = Vec::new();
        let bound = RESPONSE_BYTES_MAX as u64;
        (&mut self.stream).take(bound).read_until(b'\n', &mut line).map_err(ClientError::of_transfer)?;
        match line.last() {
            None => Ok(None),
            Some(b'\n') => Ok(Some(line)),
            Some(_) if line.len() == RESPONSE_BYTES_MAX => Err(ClientError::TooLong),
            Some(_) => Err(ClientError::Closed),
        }
    }
}

fn parse_response<T: DeserializeOwned>(line: &[u8]) -> Result<T, ClientError> {
    let response: Response<T> =
        serde_json::from_slice(line).map_err(|source| ClientError::NotUnderstood { source })?;
    Result::from(response).map_err(ClientError::Refused)
}

/// Events as they are told, by [`Client::follow`]. It ends with the stream, and after the first error.
#[derive(Debug)]
pub struct Follow {
    client: Client,
    over: bool,
}

impl Iterator for Follow {
    type Item = Result<EventRecord, ClientError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.over {
            return None;
        }
        let event = self.client.receive().and_then(|line| line.map(|line| parse_response(&line)).transpose());
        self.over = !matches!(event, Ok(Some(_)));
        event.transpose()
    }
}

/// Why there is no answer.
#[derive(Debug, Error)]
pub enum ClientError {
    /// There is no socket.
    #[error("the daemon is not running: there is no control socket {}", path.display())]
    NoSocket {
        /// Where it was looked for.
        path: PathBuf,
    },
    /// There is a socket, and nobody behind it.
    #[error("the daemon is not running: no process listens on the control socket {}", path.display())]
    NobodyListens {
        /// The socket.
        path: PathBuf,
    },
    /// This user may not.
    #[error("permission denied on the control socket {}", path.display())]
    Denied {
        /// The socket.
        path: PathBuf,
    },
    /// The daemon does not accept, or does not answer.
    #[error("the daemon does not answer")]
    Silent,
    /// It cannot be connected to, for a reason that has no name of its own here.
    #[error("cannot connect to the control socket {}", path.display())]
    Unconnected {
        /// The socket.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The connection broke.
    #[error("the connection to the daemon was lost")]
    Broken {
        /// How.
        source: io::Error,
    },
    /// The daemon closed before it had answered.
    #[error("the daemon closed the connection without answering")]
    Closed,
    /// The answer is over its bound.
    #[error("the daemon's answer is longer than {RESPONSE_BYTES_MAX} bytes")]
    TooLong,
    /// The answer is not what this version expects.
    #[error("cannot parse the daemon's answer")]
    NotUnderstood {
        /// What is wrong with it.
        source: serde_json::Error,
    },
    /// The daemon says no.
    #[error("the daemon refused the request: {0}")]
    Refused(ErrorReply),
}

impl ClientError {
    /// Whether no daemon answered. A refusal is an answer, and a socket that is closed to the user is none of a dead
    /// daemon.
    pub const fn is_unreachable(&self) -> bool {
        match self {
            Self::NoSocket { .. } | Self::NobodyListens { .. } | Self::Silent | Self::Unconnected { .. } => {
                true
            }
            Self::Broken { .. } | Self::Closed => true,
            Self::Denied { .. } | Self::TooLong | Self::NotUnderstood { .. } | Self::Refused(_) => false,
        }
    }

    /// A stable word for it: the daemon's own where it refused.
    pub fn code(&self) -> &str {
        match self {
            Self::NoSocket { .. } => "client.no_socket",
            Self::NobodyListens { .. } => "client.nobody_listens",
            Self::Denied { .. } => "client.denied",
            Self::Silent => "client.silent",
            Self::Unconnected { .. } => "client.unconnected",
            Self::Broken { .. } => "client.broken",
            Self::Closed => "client.closed",
            Self::TooLong => "client.too_long",
            Self::NotUnderstood { .. } => "client.not_understood",
            Self::Refused(reply) => &reply.code,
        }
    }

    /// What to do about it.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Refused(reply) if reply.code == code::DENIED => Some("run this as root"),
            Self::NoSocket { .. } => {
                Some("start it with `systemctl start ringbeatd`, or name its socket with --socket")
            }
            Self::NobodyListens { .. } => {
                Some("it may have crashed: see `systemctl status ringbeatd` and `journalctl -u ringbeatd`")
            }
            Self::Denied { .. } => Some("run this as root"),
            Self::Silent => Some(
                "it may be stopped or overloaded: check `ps -C ringbeatd -o pid,stat,wchan` and \
                 the system load",
            ),
            Self::Closed | Self::Broken { .. } => Some("it may have exited: see `journalctl -u ringbeatd`"),
            Self::TooLong | Self::NotUnderstood { .. } => {
                Some("the versions may differ: compare `ringbeat --version` with `ringbeatd --version`")
            }
            Self::Unconnected { .. } | Self::Refused(_) => None,
        }
    }

    fn of_connect(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::NotFound => Self::NoSocket { path },
            io::ErrorKind::ConnectionRefused => Self::NobodyListens { path },
            io::ErrorKind::PermissionDenied => Self::Denied { path },
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Silent,
            _ => Self::Unconnected { path, source },
        }
    }

    fn of_transfer(source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Self::Silent,
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Self::Closed,
            _ => Self::Broken { source },
        }
    }
}
