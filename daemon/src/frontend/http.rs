//! The read-only HTTP endpoint: `/metrics`, `/healthz`, `/readyz`, and whether a resource is here.
//!
//! It has no authentication, so it serves only names, states and counters. It has a thread of its own, so that its clients cannot
//! delay the control socket.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ringbeat_admin::presence::{Presence, WantedRole, presence};
use ringbeat_admin::snapshot::metrics;
use ringbeat_control::{DaemonState, ErrorReply, RingState, Status};
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::snapshot::SnapshotReader;

/// Connections that are served at a time. A further one closes the oldest, so that idle ones delay nobody.
const CONNECTIONS_MAX: usize = 64;
const BACKLOG: i32 = 64;
/// The request line and headers together. This is the smallest limit that hyper accepts.
const HEADER_BYTES_MAX: usize = 8192;
const HEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection serves one request and is closed after this time, however slowly its client reads.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// A main loop that takes longer renews no lease.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the main loop for its status.
pub type StatusSource = Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Option<Status>> + Send>> + Send + Sync>;

/// Listens on `address` and starts the thread.
///
/// # Errors
/// The port is in use, or there are no resources for the thread.
pub fn start(address: SocketAddr, snapshots: SnapshotReader, status: StatusSource) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    // At boot the address may not be on its interface yet.
    if address.is_ipv4() { socket.set_freebind_v4(true) } else { socket.set_freebind_v6(true) }?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _context = runtime.enter();
        TcpListener::from_std(socket.into())?
    };
    let here = |role: WantedRole| {
        let status: StatusSource = Arc::clone(&status);
        get(move |State(snapshots), Path(name)| is_here(snapshots, Arc::clone(&status), name, role))
    };
    let routes = Router::new()
        .route("/resources/{name}", here(WantedRole::Any))
        .route("/resources/{name}/promoted", here(WantedRole::Promoted))
        .route("/resources/{name}/unpromoted", here(WantedRole::Unpromoted))
        .route("/metrics", get(scrape))
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .fallback(async || {
            (StatusCode::NOT_FOUND, "not found; try /metrics, /healthz, /readyz or /resources/NAME\n")
        })
        .with_state(snapshots);
    let thread = std::thread::Builder::new().name("ringbeat-http".to_owned());
    thread.spawn(move || runtime.block_on(serve(listener, routes))).map(drop)
}

async fn serve(listener: TcpListener, routes: Router) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    http.keep_alive(false).half_close(true);
    let mut open: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // Probably out of descriptors.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let connection =
            http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes.clone()));
        open.retain(|task| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX {
            open.pop_front().inspect(JoinHandle::abort);
        }
        open.push_back(tokio::spawn(async move {
            // Not logged: anyone on the network could fill the log.
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
        }));
        // A request that has arrived is read before further connections can close it.
        tokio::task::yield_now().await;
    }
}

fn unavailable(reason: &str) -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

fn failed(error: ErrorReply) -> Response {
    unavailable(&error.message)
}

async fn scrape(State(snapshots): State<SnapshotReader>) -> Response {
    let respond = |text| ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response();
    snapshots.current().await.map_or_else(failed, |published| respond(published.metrics()))
}

/// 200 while the main loop and the failover thread answer.
async fn health(State(snapshots): State<SnapshotReader>) -> Response {
    snapshots.current_state().await.map_or_else(failed, |_| "ok\n".into_response())
}

/// 200 while a resource serves on this node, in that role.
async fn is_here(
    snapshots: SnapshotReader,
    status: StatusSource,
    name: String,
    role: WantedRole,
) -> Response {
    let published = match snapshots.current_state().await {
        Ok(published) => published,
        Err(error) => return failed(error),
    };
    let Ok(Some(now)) = tokio::time::timeout(STATUS_TIMEOUT, status()).await else {
        return unavailable("the daemon's main loop does not answer");
    };
    match presence(&published.snapshot, &now, &name, role) {
        Presence::Here(text) => format!("{text}\n").into_response(),
        Presence::NotHere(text) => unavailable(&text),
        Presence::UnknownName => (StatusCode::NOT_FOUND, "there is no such resource\n").into_response(),
    }
}

/// 200 while this node is a working member of a quorate view.
async fn readiness(State(snapshots): State<SnapshotReader>) -> Response {
    snapshots.current_state().await.map_or_else(failed, |published| {
        let snapshot = &published.snapshot;
        let status = &snapshot.status;
        if !status.quorate {
            unavailable("no quorum")
        } else if status.state != DaemonState::Running {
            unavailable(&format!("the daemon's state is {}", status.state))
        } else if status.ring.state != RingState::Operational {
            unavailable("the ring is not operational")
        } else if snapshot.nodes.iter().any(|node| node.id == status.node_id && node.leaving) {
            unavailable("shutting down")
        } else {
            "ok\n".into_response()
        }
    })
}
