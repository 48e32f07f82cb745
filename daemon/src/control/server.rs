//! The control socket: one line a request, every answer from a copy that the main loop hands out.
//!
//! It has a thread of its own with normal scheduling. The main loop is asked through a bounded queue and answers with
//! values; encoding, slow readers and broken ones are this thread's business and cost the loop nothing.

use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringbeat_admin::snapshot::NodeSample;
use ringbeat_control::admin::{AdminAction, Operation, OperationReport};
use ringbeat_control::{
    DiscoveryReport, DiscoveryStep, ErrorReply, HandoverReport, InspectionReport, KeysReport, LinkReport,
    LiveReadings, PeerReport, QuorumReport, ReloadReport, Request, RequestLines, Response,
    SNAPSHOT_KEEPALIVE, Stats, Status, TestReport, UnchangedLine, WAIT_KEEPALIVE, WaitCondition, WaitReport,
    code, encode,
};
use ringbeat_core::failover::inspection::MemberRequest;
use ringbeat_core::node::messages::ToController;
use ringbeat_failover_node::members;
use ringbeat_mailbox::{Mailbox, Sender, TrySendError, Wake, mailbox};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{broadcast, oneshot};

use crate::configuration::keys::{KeySource, Keys};
use crate::configuration::reload::Reloader;
use crate::control::connections::{CONNECTIONS_MAX, ConnectionSlot, Connections, LastingUse};
use crate::control::departures;
use crate::control::read_only::{self, ReadOnlyAccess};
use crate::control::request::ClientRequest;
use crate::control::state;
use crate::control::state::validation::ProposalValidator;
use crate::frontend::events::{self, EventHub};
use crate::frontend::snapshot::{self, SnapshotPublisher, SnapshotReader};
use crate::messages::{FailoverDoor, StateDoor};
use crate::meter::{Meter, histograms};
use crate::plane::load::chain;
use crate::process::stop::SuccessorCheck;
use crate::sys::listener::listen;
use crate::sys::socket::peer_groups;

/// Requests that wait for the main loop. Read-only clients can fill half of it.
const QUEUE_MAX: usize = 2 * CONNECTIONS_MAX;
/// A client that takes no byte for so long is let go.
const PATIENCE: Duration = Duration::from_secs(10);
/// Clients wait 5 s for an answer.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(4);

/// What the main loop answers.
#[derive(Debug)]
pub enum Reply {
    /// To `status`.
    Status(Box<Status>),
    /// To `link`.
    Links(Vec<LinkReport>),
    /// To `peers`, with the names of those that have shut down and still count as heard.
    Peers(Vec<PeerReport>, Vec<String>),
    /// To `stats`.
    Stats(Box<Stats>),
    /// To `snapshot`: the main loop's part of it.
    Sample(Box<NodeSample>),
    /// To `handover`.
    Handover(HandoverReport),
    /// To both about quorum.
    Quorum(Box<QuorumReport>),
    /// To all about keys.
    Keys(Box<KeysReport>),
    /// To `test_session`.
    Test(TestReport),
    /// To what cannot be done.
    Error(ErrorReply),
}

/// A request on its way to the main loop.
pub struct Ask {
    /// What is asked.
    pub request: Request,
    /// What the key files say, for the request that asks for it: the main loop waits for no disk.
    pub keys: Option<Keys>,
    /// Where the answer goes.
    pub reply: oneshot::Sender<Reply>,
}

/// The main loop's end of the control socket.
pub struct Asks {
    /// The requests.
    pub queue: Mailbox<Ask>,
    /// The same requests for other threads.
    pub handle: ControlHandle,
    /// The snapshots that the control socket publishes, for other monitoring interfaces.
    pub snapshots: SnapshotReader,
}

/// Lets another part of the daemon act as a client of the control socket, on that socket's thread.
#[derive(Clone)]
pub struct ControlHandle {
    door: Arc<Door>,
    runtime: tokio::runtime::Handle,
}

impl ControlHandle {
    /// Runs a task there.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(task);
    }

    /// Queues a request for the main loop, without waiting for room or for the answer. Returns whether it is queued.
    pub fn try_send(&self, request: Request) -> bool {
        self.door.queue.try_send(Ask { request, keys: None, reply: oneshot::channel().0 }).is_ok()
    }

    /// Asks the main loop.
    pub async fn ask(&self, request: Request) -> Reply {
        ask(&self.door, request).await
    }

    /// The status, unless the main loop does not answer.
    pub async fn status(&self) -> Option<Status> {
        if let Reply::Status(status) = self.ask(Request::Status).await { Some(*status) } else { None }
    }

    /// The quorum, unless the main loop does not answer.
    pub async fn quorum(&self) -> Option<QuorumReport> {
        if let Reply::Quorum(quorum) = self.ask(Request::Quorum).await { Some(*quorum) } else { None }
    }

    /// The nodes that have shut down and still count as heard; none if the main loop does not answer.
    pub async fn departing_nodes(&self) -> Vec<String> {
        departing_nodes(&self.door).await
    }

    /// The main loop's operations that are under way.
    pub async fn operations(&self) -> Result<Vec<OperationReport>, ErrorReply> {
        sample(&self.door).await.map(|it| it.operations)
    }

    /// Reloads the node configuration, or only checks it.
    pub async fn reload(&self, dry_run: bool) -> Result<ReloadReport, ErrorReply> {
        reload(&self.door, dry_run).await
    }

    /// The controller.
    pub fn failover(&self) -> &FailoverDoor {
        &self.door.failover
    }

    /// The recent events.
    pub fn events(&self) -> &EventHub {
        &self.door.events
    }
}

#[derive(Clone)]
struct Door {
    queue: Sender<Ask>,
    events: EventHub,
    keys: KeySource,
    state: StateDoor,
    validator: ProposalValidator,
    reloader: Option<Arc<Reloader>>,
    successor: SuccessorCheck,
    failover: FailoverDoor,
    meter: Meter,
    snapshots: SnapshotReader,
}

struct ClientStream {
    socket: UnixStream,
    /// None for root.
    read_only: Option<Arc<ReadOnlyAccess>>,
}

/// Opens the socket and starts the thread.
pub fn start(
    path: &Path,
    events: EventHub,
    keys: KeySource,
    state: StateDoor,
    (validator, reloader, successor): (ProposalValidator, Option<Reloader>, SuccessorCheck),
    (failover, meter): (FailoverDoor, Meter),
    wake: &Wake,
) -> io::Result<Asks> {
    let (queue, asked) = mailbox(QUEUE_MAX, Some(wake));
    let listener = listen(path)?;
    let group = read_only::share_socket(path);
    let (snapshots, readers) = snapshot::channel();
    let publisher = SnapshotPublisher::new(events.news().subscribe(), state.clone(), failover.clone());
    let reloader = reloader.map(Arc::new);
    let door = Door {
        queue,
        events,
        keys,
        state,
        validator,
        reloader,
        successor,
        failover,
        meter,
        snapshots: snapshots.clone(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = ControlHandle { door: Arc::new(door.clone()), runtime: runtime.handle().clone() };
    let sampled = door.clone();
    runtime.spawn(async move { publisher.run(readers, || sample(&sampled)).await });
    std::thread::Builder::new()
        .name("ringbeat-ctl".to_owned())
        .spawn(move || runtime.block_on(serve(listener, door, group)))?;
    Ok(Asks { queue: asked, handle, snapshots })
}

async fn serve(listener: std::os::unix::net::UnixListener, door: Door, group: Option<u32>) {
    let listener = match UnixListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!(%error, "cannot serve the control socket");
            return;
        }
    };
    tokio::spawn(door.events.clone().run());
    if let Some(reloader) = door.reloader.clone() {
        tokio::spawn(reloader.serve_triggers());
    }
    // Whoever changed the files of keys before there was a socket has told nobody.
    let first = door.clone();
    tokio::spawn(async move { ask(&first, Request::TakeKeys { without: 0 }).await });
    // Read-only clients have their own places, so that they cannot lock root out.
    let (places, read_only_places) = (Connections::default(), Connections::default());
    let access = Arc::new(ReadOnlyAccess::new(door.state.clone()));
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            // Out of descriptors: let some go first.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let door = door.clone();
        let (place, read_only) = if is_root(&socket) {
            (Some(places.admit()), None)
        } else if group.is_some_and(|gid| is_in_group(&socket, gid)) {
            (Some(read_only_places.admit()), Some(Arc::clone(&access)))
        } else {
            (None, None)
        };
        let mut stream = ClientStream { socket, read_only };
        tokio::spawn(async move {
            let refusal = match place {
                Some(Some(place)) => {
                    if let Err(error) = converse(&mut stream, &door, place).await {
                        tracing::debug!(%error, "a control client disconnected");
                    }
                    return;
                }
                Some(None) => too_many("control connections"),
                None => ErrorReply::new(code::DENIED, "permission denied"),
            };
            let _ = write(&mut stream, &Response::<()>::Error(refusal)).await;
        });
    }
}

fn too_many(what: &str) -> ErrorReply {
    ErrorReply::new(code::BUSY, format!("the limit of {CONNECTIONS_MAX} {what} is reached; try again later"))
}

/// Root, or whoever the daemon runs as.
fn is_root(stream: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == 0 || peer.uid() == own)
}

fn is_in_group(socket: &UnixStream, gid: u32) -> bool {
    socket.peer_cred().is_ok_and(|peer| peer.gid() == gid)
        || peer_groups(socket.as_fd()).is_ok_and(|groups| groups.contains(&gid))
}

/// Read-only clients take turns.
async fn ask_members(
    wanted: MemberRequest,
    stream: &ClientStream,
    door: &Door,
) -> Result<InspectionReport, ErrorReply> {
    let _turn = match &stream.read_only {
        Some(access) => Some(access.inspection.lock().await),
        None => None,
    };
    match wanted {
        MemberRequest::Measure(json) => {
            let request = serde_json::from_str(&json)
                .map_err(|error| ErrorReply::new(code::BAD_REQUEST, error.to_string()))?;
            door.meter.serve(request, &door.failover).await
        }
        wanted => door.failover.inspect(wanted).await,
    }
}

async fn converse(stream: &mut ClientStream, door: &Door, mut place: ConnectionSlot) -> io::Result<()> {
    let mut lines = RequestLines::new();
    let mut chunk = vec![0; 8192];
    loop {
        loop {
            let request = match lines.next_line() {
                Ok(None) => break,
                Ok(Some(line)) if stream.read_only.is_some() => {
                    ClientRequest::parse(line).and_then(read_only::permit)
                }
                Ok(Some(line)) => ClientRequest::parse(line),
                // The rest of an oversized line cannot be told from a request.
                Err(error) => return write(stream, &Response::<()>::Error(error)).await,
            };
            let request = match request {
                Ok(ClientRequest::Members(wanted)) => {
                    let report = ask_members(wanted, stream, door).await;
                    write(stream, &Response::from(report)).await?;
                    continue;
                }
                Ok(ClientRequest::MemberValues(wanted)) => {
                    let report = ask_members(wanted, stream, door).await;
                    write(stream, &Response::from(report.map(members::answers))).await?;
                    continue;
                }
                Ok(ClientRequest::Operation(action)) => {
                    if let AdminAction::Check { operation } | AdminAction::Begin { operation, .. } = &action
                        && matches!(operation, Operation::Recover { .. })
                    {
                        departures::wait(None, DEPARTURE_TIMEOUT, || departing_nodes(door)).await;
                    }
                    write(stream, &Response::from(door.failover.admin(action).await)).await?;
                    continue;
                }
                Ok(ClientRequest::Node(request)) => Ok(request),
                Err(error) => Err(error),
            };
            if let Ok(Request::Fence { node, confirmed: true, .. }) = &request {
                departures::wait(Some(node), DEPARTURE_TIMEOUT, || departing_nodes(door)).await;
            }
            match request {
                Err(error) => write(stream, &Response::<()>::Error(error)).await?,
                Ok(
                    Request::Events { follow: true, .. }
                    | Request::Snapshot { follow: true }
                    | Request::Updates,
                ) if !place.keep_for(LastingUse::Follower) => {
                    return write(stream, &Response::<()>::Error(too_many("followers"))).await;
                }
                Ok(Request::Events { follow: true, since, limit }) => {
                    return follow(stream, door, since, limit).await;
                }
                Ok(request @ (Request::Snapshot { follow: true } | Request::Updates)) => {
                    return follow_snapshots(stream, door, request == Request::Updates).await;
                }
                Ok(Request::Wait { .. }) if !place.keep_for(LastingUse::Waiter) => {
                    return write(stream, &Response::<()>::Error(too_many("waiting clients"))).await;
                }
                Ok(Request::Wait { until }) => return wait(stream, door, until).await,
                Ok(Request::Snapshot { follow: false }) => match door.snapshots.current().await {
                    Ok(published) => write_line(stream, published.line()).await?,
                    Err(error) => write(stream, &Response::<()>::Error(error)).await?,
                },
                Ok(Request::Events { follow: false, since, limit }) => {
                    let kept = door.events.kept(since, limit);
                    write(stream, &Response::Ok(events::fitting(&kept))).await?;
                }
                Ok(Request::Discovery { step }) => {
                    write(stream, &Response::from(discover(door, step).await)).await?
                }
                Ok(Request::Reload { dry_run }) => {
                    let answer = reload(door, dry_run).await;
                    write(stream, &Response::from(answer)).await?;
                }
                Ok(Request::EventLog) => write(stream, &Response::Ok(door.events.log_report())).await?,
                Ok(Request::State { at }) => {
                    let report = state::report(&door.state.now(), at.as_deref());
                    write(stream, &Response::from(report)).await?;
                }
                // The store needs only a majority of the listed nodes, and a provisional store is discarded.
                Ok(Request::Propose { .. }) if crate::discovery::is_provisional() => {
                    let text = "the node list is not confirmed; see `ringbeat cluster nodes`";
                    write(stream, &Response::<()>::Error(ErrorReply::new(code::WRONG_STATE, text))).await?;
                }
                Ok(Request::Propose { from, author, reason, value, whole }) => {
                    let answer = match door.validator.accept(value, whole, &door.state).await {
                        Ok(value) => {
                            state::propose(&door.state, state::Proposed { from, author, reason, value }).await
                        }
                        Err(error) => Err(error),
                    };
                    if whole && answer.is_ok() {
                        door.failover.send(ToController::Renew);
                    }
                    write(stream, &Response::from(answer)).await?;
                }
                Ok(
                    request @ (Request::Failover
                    | Request::Cleanup { .. }
                    | Request::Fence { .. }
                    | Request::TurnOn { .. }
                    | Request::SetAttribute { .. }),
                ) => write(stream, &Response::from(door.failover.ask(request).await)).await?,
                Ok(request) => answer(stream, ask(door, request).await).await?,
            }
        }
        let Some(length) = place.idle(stream.socket.read(&mut chunk)).await.transpose()? else {
            return write(stream, &Response::<()>::Error(too_many("control connections"))).await;
        };
        if length == 0 {
            return Ok(());
        }
        lines.push(&chunk[..length]);
    }
}

async fn ask(door: &Door, request: Request) -> Reply {
    let (reply, answered) = oneshot::channel();
    let keys = match request {
        Request::TakeKeys { .. } => match read_keys(door).await {
            Ok(keys) => Some(keys),
            Err(error) => return Reply::Error(error),
        },
        Request::Handover { .. } => match check_successor(door).await {
            Ok(keys) => Some(keys),
            Err(error) => return Reply::Error(error),
        },
        _ => None,
    };
    match door.queue.try_send(Ask { request, keys, reply }) {
        Err(TrySendError::Full(_)) => {
            return Reply::Error(ErrorReply::new(code::BUSY, "the daemon is busy; try again"));
        }
        Err(TrySendError::Closed(_)) => {
            return Reply::Error(ErrorReply::new(code::INTERNAL, "the daemon is stopping"));
        }
        Ok(()) => {}
    }
    match tokio::time::timeout(PATIENCE, answered).await {
        Ok(Ok(reply)) => reply,
        _ => Reply::Error(ErrorReply::new(code::INTERNAL, "the daemon's main loop does not respond")),
    }
}

async fn departing_nodes(door: &Door) -> Vec<String> {
    if let Reply::Peers(_, departing) = ask(door, Request::Peers).await { departing } else { Vec::new() }
}

async fn reload(door: &Door, dry_run: bool) -> Result<ReloadReport, ErrorReply> {
    match door.reloader.clone() {
        Some(reloader) => reloader.reload(dry_run).await,
        None => Err(ErrorReply::new(code::WRONG_STATE, "there is no file to reload")),
    }
}

async fn discover(door: &Door, step: DiscoveryStep) -> Result<DiscoveryReport, ErrorReply> {
    let quorum =
        if let Reply::Quorum(quorum) = ask(door, Request::Quorum).await { Some(quorum) } else { None };
    let answer =
        tokio::task::spawn_blocking(move || crate::discovery::answer(&step, quorum.as_deref())).await;
    answer.map_err(|error| ErrorReply::new(code::INTERNAL, error.to_string()))?
}

/// The keys of the next daemon, if that could start.
async fn check_successor(door: &Door) -> Result<Keys, ErrorReply> {
    let check = Arc::clone(&door.successor);
    let checked = tokio::task::spawn_blocking(move || check()).await;
    let checked = checked.map_err(|error| ErrorReply::new(code::INTERNAL, error.to_string()))?;
    checked.map_err(|why| ErrorReply::new(code::WRONG_STATE, why))?;
    read_keys(door).await
}

/// On a thread of its own: other clients do not wait for the disk.
async fn read_keys(door: &Door) -> Result<Keys, ErrorReply> {
    let source = door.keys.clone();
    let read = tokio::task::spawn_blocking(move || source.read()).await;
    let read = read.map_err(|error| ErrorReply::new(code::INTERNAL, error.to_string()))?;
    read.map_err(|error| ErrorReply::new(code::WRONG_STATE, format!("{}; {}", chain(&error), error.help())))
}

async fn answer(stream: &mut ClientStream, reply: Reply) -> io::Result<()> {
    match reply {
        Reply::Status(value) => write(stream, &Response::Ok(value)).await,
        Reply::Links(value) => write(stream, &Response::Ok(value)).await,
        Reply::Peers(value, _) => write(stream, &Response::Ok(value)).await,
        Reply::Stats(value) => write(stream, &Response::Ok(value)).await,
        Reply::Sample(_) => Err(io::Error::other("a sample is only for the snapshot publisher")),
        Reply::Handover(value) => write(stream, &Response::Ok(value)).await,
        Reply::Quorum(value) => write(stream, &Response::Ok(value)).await,
        Reply::Test(value) => write(stream, &Response::Ok(value)).await,
        Reply::Keys(value) => write(stream, &Response::Ok(value)).await,
        Reply::Error(error) => write(stream, &Response::<()>::Error(error)).await,
    }
}

/// First what is kept, then what comes: subscribed before asking, so nothing falls in between.
async fn follow(
    stream: &mut ClientStream,
    door: &Door,
    since: Option<u64>,
    limit: Option<u32>,
) -> io::Result<()> {
    let mut news = door.events.news().subscribe();
    let mut last = 0;
    for event in door.events.kept(since, limit) {
        last = event.seq;
        write(stream, &Response::Ok(&*event)).await?;
    }
    let mut nothing = [0; 64];
    loop {
        tokio::select! {
            event = news.recv() => match event {
                Ok(event) if event.seq > last => write(stream, &Response::Ok(&*event)).await?,
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    let error = ErrorReply::new(code::LAGGED, format!("{missed} events were dropped because the client read too slowly"));
                    return write(stream, &Response::<()>::Error(error)).await;
                }
                Err(broadcast::error::RecvError::Closed) => return Ok(()),
            },
            // A follower says nothing more; its end of file is its farewell.
            length = stream.socket.read(&mut nothing) => if length? == 0 { return Ok(()) },
        }
    }
}

async fn sample(door: &Door) -> Result<NodeSample, ErrorReply> {
    match ask(door, Request::Snapshot { follow: false }).await {
        Reply::Sample(mut sample) => {
            histograms::add(&mut sample, door.meter.cells());
            Ok(*sample)
        }
        Reply::Error(error) => Err(error),
        _ => Err(ErrorReply::new(code::INTERNAL, "the main loop sent an unexpected reply")),
    }
}

/// Sends keepalives until the failover thread answers, or the client closes.
async fn wait(stream: &mut ClientStream, door: &Door, until: WaitCondition) -> io::Result<()> {
    let (mut met, mut ignored) = (std::pin::pin!(door.failover.wait(until)), [0; 64]);
    loop {
        tokio::select! {
            answer = &mut met => {
                let report = answer.map(|revision| WaitReport { revision: Some(revision) });
                return write(stream, &Response::from(report)).await;
            }
            () = tokio::time::sleep(WAIT_KEEPALIVE) => write(stream, &Response::Ok(WaitReport::default())).await?,
            length = stream.socket.read(&mut ignored) => if length? == 0 { return Ok(()) },
        }
    }
}

/// Sends a snapshot now and after each change. A slow reader skips snapshots. Between changes, a client that `takes_readings` gets
/// only those, and any other gets the whole snapshot again.
async fn follow_snapshots(stream: &mut ClientStream, door: &Door, takes_readings: bool) -> io::Result<()> {
    let mut answer = door.snapshots.current().await;
    let (mut sent, mut ignored) = (None::<(u64, Instant)>, [0; 64]);
    loop {
        let published = match answer {
            Ok(published) => published,
            Err(error) => return write(stream, &Response::<()>::Error(error)).await,
        };
        // Snapshots are a little over a second apart, so this sends every second one.
        if sent.is_none_or(|(revision, at)| {
            revision != published.revision || !takes_readings && at.elapsed() > SNAPSHOT_KEEPALIVE * 3 / 4
        }) {
            write_line(stream, published.line()).await?;
            sent = Some((published.revision, Instant::now()));
        } else if takes_readings {
            let unchanged = LiveReadings::of(&published.snapshot);
            write(stream, &Response::Ok(UnchangedLine { unchanged })).await?;
        }
        let mut next = std::pin::pin!(door.snapshots.next(&published));
        answer = loop {
            tokio::select! {
                answer = &mut next => break answer,
                length = stream.socket.read(&mut ignored) => if length? == 0 { return Ok(()) },
            }
        };
    }
}

async fn write<T: Serialize>(stream: &mut ClientStream, response: &Response<T>) -> io::Result<()> {
    write_line(stream, &encode(response)).await
}

async fn write_line(stream: &mut ClientStream, line: &[u8]) -> io::Result<()> {
    let line = match &stream.read_only {
        Some(access) => &access.redact(line.to_vec()).await?,
        None => line,
    };
    match tokio::time::timeout(PATIENCE, stream.socket.write_all(line)).await {
        Ok(written) => written,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}
