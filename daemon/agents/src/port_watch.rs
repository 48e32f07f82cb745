//! Notices that a server without a check has stopped serving: it has listened on a TCP port, and now accepts on none.
//!
//! Once it has accepted one connection of ours, a server is left alone as long as no connection waits for it, because many log or count
//! a connection that sends nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::check::Check;
use crate::home::Home;
use crate::listeners::{ListenSocket, listen_sockets};
use crate::order::Code;

/// All resources share one listing of the sockets for this long.
const LISTING_AGE_MAX: Duration = Duration::from_millis(100);
/// Many servers listen first, and accept only when they have loaded. They get as long as systemd gives a start.
const WARM_UP: Duration = Duration::from_secs(90);
/// A resource with an agent has failed once it has not served for this long.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The TCP listeners by their cgroups, and when they were listed.
type Listing = (Instant, BTreeMap<u64, Vec<ListenSocket>>);

thread_local! {
    static LISTING: RefCell<Option<Listing>> = const { RefCell::new(None) };
    static FIRST_ROUND: Instant = Instant::now();
}

/// When the ports are checked next. Services with the same interval share that moment, and so one wake-up and one listing.
pub(crate) fn next_round(interval: Duration) -> Instant {
    let first: Instant = FIRST_ROUND.with(|first| *first);
    let rounds: u128 = first.elapsed().as_nanos() / interval.as_nanos() + 1;
    first + Duration::from_nanos_u128(rounds * interval.as_nanos())
}

/// What is known of one run of a resource.
#[derive(Debug, Default)]
pub(crate) struct PortWatch {
    has_listened: Cell<bool>,
    /// The end of its warm-up, until it has accepted a connection.
    warm_by: Cell<Option<Instant>>,
}

impl PortWatch {
    /// A new run begins.
    pub(crate) fn reset(&self) {
        self.has_listened.set(false);
        self.warm_by.set(None);
    }

    /// Follows a run that has just begun in these cgroups until it accepts a connection. Until then, waiting connections are no failure.
    pub(crate) fn await_warm_up(home: &Rc<Home>, cgroups: Vec<u64>) {
        let (home, began) = (Rc::clone(home), Instant::now());
        let warm_by: Instant = began + WARM_UP;
        home.ports.warm_by.set(Some(warm_by));
        tokio::task::spawn_local(timeout_at(warm_by, async move {
            let is_this_run = || home.ports.warm_by.get() == Some(warm_by);
            while is_this_run() {
                let sockets: Vec<ListenSocket> = listeners_of(&cgroups);
                home.ports.has_listened.set(home.ports.has_listened.get() || !sockets.is_empty());
                if sockets.is_empty() {
                    // Some services never listen, and hundreds of them must not keep this thread busy.
                    sleep((began.elapsed() / 4).max(LISTING_AGE_MAX)).await;
                } else if accepts_any(&sockets, PATIENCE).await.is_ok() && is_this_run() {
                    home.ports.warm_by.set(None);
                }
            }
        }));
    }

    /// Checks the sockets of these cgroups once.
    pub(crate) async fn check(&self, cgroups: &[u64], timeout: Duration) -> Result<(), String> {
        let before: Vec<ListenSocket> = listeners_of(cgroups);
        if before.is_empty() {
            let has_udp =
                || listen_sockets(true).iter().any(|it| it.cgroup.is_some_and(|id| cgroups.contains(&id)));
            let is_lost: bool = self.has_listened.get() && !has_udp();
            return if is_lost { Err("it no longer listens on any port".to_owned()) } else { Ok(()) };
        }
        self.has_listened.set(true);
        let is_warming_up: bool = self.warm_by.get().is_some_and(|warm_by| Instant::now() < warm_by);
        if is_warming_up || before.iter().all(|socket| socket.queued == 0) {
            return Ok(());
        }

        // A busy server has a queue too, but that shrinks now and then, or reaches a connection of ours.
        let drains = async {
            let mut last: Vec<ListenSocket> = before.clone();
            loop {
                sleep(LISTING_AGE_MAX).await;
                let now: Vec<ListenSocket> = listeners_of(cgroups);
                let has_shrunk = |old: &ListenSocket| {
                    now.iter().any(|it| it.cookie == old.cookie && it.queued < old.queued)
                };
                if last.iter().any(has_shrunk) {
                    return;
                }
                last = now;
            }
        };
        tokio::select! {
                   () = drains => Ok(()),
                   result = async {
        sleep(4 * LISTING_AGE_MAX).await;
        accepts_any(&before, timeout).await } => result,
               }
    }

    /// The same for a monitor, which fails only if no check succeeds for a while.
    pub(crate) async fn confirm(&self, cgroups: &[u64]) -> Result<(), String> {
        let began = Instant::now();
        let mut result = self.check(cgroups, PATIENCE / 2).await;
        // One check says nothing, however long it took: this process may have been held up.
        while result.is_err() {
            sleep(RETRY_PAUSE).await;
            result = self.check(cgroups, PATIENCE / 2).await;
            if began.elapsed() >= PATIENCE {
                break;
            }
        }
        result
    }
}

fn listeners_of(cgroups: &[u64]) -> Vec<ListenSocket> {
    LISTING.with_borrow_mut(|listing| {
        listing.take_if(|(at, _)| at.elapsed() >= LISTING_AGE_MAX);
        let (_, sockets) = listing.get_or_insert_with(|| {
            let mut by_cgroup: BTreeMap<u64, Vec<ListenSocket>> = BTreeMap::new();
            for socket in listen_sockets(false) {
                by_cgroup.entry(socket.cgroup.unwrap_or(0)).or_default().push(socket);
            }
            (Instant::now(), by_cgroup)
        });
        cgroups.iter().filter(|id| **id != 0).filter_map(|id| sockets.get(id)).flatten().copied().collect()
    })
}

/// Only a timeout counts against the server. A firewall or a VRF may refuse our connection.
async fn accepts_any(sockets: &[ListenSocket], timeout: Duration) -> Result<(), String> {
    let mut checks: JoinSet<Code> = JoinSet::new();
    for address in sockets.iter().map(reachable_address) {
        checks.spawn_local(async move { Check::Tcp(address).look(timeout).await.code });
    }
    while let Some(code) = checks.join_next().await {
        if !matches!(code, Ok(Code::TimedOut)) {
            return Ok(());
        }
    }
    let port = sockets.iter().max_by_key(|socket| socket.queued).map(|socket| socket.port.to_string());
    Err(format!("it does not accept the connections that wait on {}", port.unwrap_or_default()))
}

fn reachable_address(socket: &ListenSocket) -> SocketAddr {
    let address: SocketAddr = socket.port.address;
    let loopback: IpAddr =
        if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    if address.ip().is_unspecified() { SocketAddr::new(loopback, address.port()) } else { address }
}
