//! The reset thread's loop: follows the connections of held addresses, publishes the changes, and sends tickle ACKs.
//!
//! Apart from a walk, a round works only on the addresses that have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringbeat_agents::sock_diag::TcpLookup;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Mailbox;
use tokio::io::unix::AsyncFd;
use tokio::time::sleep_until;

use super::Notice;
use super::activity::TcpActivity;
use super::addresses::{TrackedAddress, TrackedAddresses};
use super::group::{GroupEvent, ListGroup};
use super::lookups::PendingLookups;
use super::message::{Connection, ListUpdate, Operation};
use super::sockets::{self, SocketSource};
use super::tickle::{TickleSocket, lacks_local_route, timestamps};
use super::walks::WalkSchedule;
use crate::faults::FaultObserver;
use crate::network::InterfaceTable;
use crate::plane::segments::SegmentReports;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::{Courtesy, thread_cpu_ns};

/// Between two updates of the lists, so that changes share a message.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// An update waits so long after a takeover, while the clients reconnect, and after a report, while the handshake ends.
const UPDATE_DELAY: Duration = Duration::from_millis(4);
/// Tickle ACKs may follow an announcement for this long. In a planned move, the last changes of the list arrive after it.
const ANNOUNCEMENT_VALID: Duration = Duration::from_millis(250);
/// Between two checks for the local route of a new address.
const ROUTE_POLL: Duration = Duration::from_millis(1);
/// Tickle ACKs leave in bursts, with [`BURST_PAUSE`] between them. Heartbeats may share the interface's queue.
const BURST_TICKLES: usize = 512;
const BURST_PAUSE: Duration = Duration::from_millis(1);
/// Between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The connections that an update has added to each list that it has touched.
type Additions = BTreeMap<IpAddr, Vec<Connection>>;

/// An address whose connections this node lists.
struct HeldAddress {
    ifindex: u32,
    /// The gate reports its segments.
    is_reported: bool,
}

/// What the thread works on.
pub(super) struct ResetWorker {
    addresses: TrackedAddresses,
    /// The addresses that have `reset_connections` on this node.
    configured: BTreeSet<IpAddr>,
    /// Since the last join, this node has dropped a list that the holder may still have.
    has_dropped_list: bool,
    held: BTreeMap<IpAddr, HeldAddress>,
    /// Those of them that this node has given up. They get a last update.
    leaving: BTreeSet<IpAddr>,
    /// Those of them with an entry that will expire.
    expiring: BTreeSet<IpAddr>,
    /// An announcement or an update has come for these, so tickle ACKs may be due.
    to_tickle: BTreeSet<IpAddr>,
    /// The whole lists of these are to be sent.
    to_repeat: BTreeSet<IpAddr>,
    group: ListGroup,
    segments: AsyncFd<SegmentReports>,
    /// When the unread reports were noticed.
    reported_at: Option<Instant>,
    lookups: PendingLookups,
    walks: WalkSchedule,
    /// Reports are of no use, or incomplete, so each change takes a walk.
    needs_walks: bool,
    /// No periodic update comes before.
    paused_until: Instant,
    interfaces: InterfaceTable,
    courtesy: Courtesy,
    activity: TcpActivity,
    warned_at: Option<Instant>,
    listing: FaultObserver,
}

impl ResetWorker {
    pub(super) fn new(
        cpg_socket: PathBuf,
        segments: AsyncFd<SegmentReports>,
        interfaces: InterfaceTable,
        courtesy: Courtesy,
    ) -> Self {
        Self {
            addresses: TrackedAddresses::default(),
            configured: BTreeSet::new(),
            has_dropped_list: false,
            held: BTreeMap::new(),
            leaving: BTreeSet::new(),
            expiring: BTreeSet::new(),
            to_tickle: BTreeSet::new(),
            to_repeat: BTreeSet::new(),
            group: ListGroup::new(cpg_socket),
            segments,
            reported_at: None,
            lookups: PendingLookups::default(),
            walks: WalkSchedule::new(Instant::now()),
            needs_walks: false,
            paused_until: Instant::now(),
            interfaces,
            courtesy,
            activity: TcpActivity::default(),
            warned_at: None,
            listing: FaultObserver::default(),
        }
    }

    /// Runs until the address thread has ended.
    pub(super) async fn run(mut self, mut notices: Mailbox<Notice>) {
        loop {
            let retry = (!self.to_tickle.is_empty()).then(|| Instant::now() + ROUTE_POLL);
            let due: Option<Instant> = retry.or_else(|| self.update_due());
            tokio::select! {
                biased;
                notice = notices.recv() => match notice {
                    Some(notice) => self.take_notice(notice),
                    None => return,
                },
                event = self.group.next(), if !self.configured.is_empty() => {
                    event.into_iter().for_each(|event| self.take_event(event));
                }
                Ok(mut ready) = self.segments.readable(), if self.reported_at.is_none() => {
                    ready.clear_ready();
                    self.reported_at = Some(Instant::now());
                }
                () = sleep_until(due.unwrap_or(self.paused_until).into()), if due.is_some() => {}
            }
            // Addresses that move together share one update.
            while let Some(notice) = notices.take() {
                self.take_notice(notice);
            }
            self.work();
        }
    }

    /// Periodic updates pause while earlier changes wait for the ring, which bounds the backlog.
    fn update_due(&self) -> Option<Instant> {
        if self.held.is_empty() || self.group.has_backlog() {
            return None;
        }
        let expiry = (!self.expiring.is_empty()).then_some(self.paused_until);
        let times = [self.reported_at.map(|at| at + UPDATE_DELAY), self.lookups.next_due(), expiry];
        Some(times.into_iter().flatten().fold(self.walks.next_due(), Instant::min).max(self.paused_until))
    }

    fn take_notice(&mut self, notice: Notice) {
        match notice {
            Notice::Configured(addresses) => self.configure(addresses),
            Notice::Announced { address, ifindex, at } => {
                if self.leaving.contains(&address) {
                    self.release(address);
                }
                self.addresses.edit(address, |tracked| tracked.announced = Some((ifindex, at)));
                self.to_tickle.insert(address);
                if let Some(held) = self.held.get_mut(&address) {
                    held.ifindex = ifindex;
                    return;
                }
                // After a graceful restart, or if the address returns, this node has connections already.
                self.held.insert(address, HeldAddress { ifindex, is_reported: false });
                self.walks.force(at);
                self.paused_until = at + UPDATE_DELAY;
            }
            Notice::Released(address) => {
                if self.addresses.edit(address, |tracked| tracked.announced.take()).flatten().is_some() {
                    self.leaving.insert(address);
                    self.walks.request(Instant::now());
                }
            }
        }
    }

    fn configure(&mut self, addresses: BTreeSet<IpAddr>) {
        for address in &self.configured - &addresses {
            self.release(address);
            self.has_dropped_list |= self.addresses.get(address).is_some_and(|it| it.list.len() > 0);
            self.addresses.remove(address);
        }
        let added: BTreeSet<IpAddr> = &addresses - &self.configured;
        if addresses.is_empty() {
            self.addresses = TrackedAddresses::default();
        }
        // Joining again brings the whole lists, in case the dropped one is wanted again.
        if addresses.is_empty() || self.has_dropped_list && !added.is_empty() {
            self.group.leave();
            self.has_dropped_list = false;
        }
        for address in added {
            self.addresses.insert(address);
        }
        self.configured = addresses;
    }

    /// Stops listing the connections of an address.
    fn release(&mut self, address: IpAddr) {
        if self.held.remove(&address).is_none() {
            return;
        }
        self.leaving.remove(&address);
        self.expiring.remove(&address);
        self.segments.get_mut().unwatch(address);
        self.addresses.edit(address, |tracked| {
            tracked.list.release();
            tracked.has_warned = false;
        });
        if self.held.is_empty() {
            self.listing.report(None);
        }
    }

    fn take_event(&mut self, event: GroupEvent) {
        match event {
            GroupEvent::Update { node, update: ListUpdate { operation, address, connections } } => {
                // The update of a new address may come before the configuration does.
                self.addresses.insert(address);
                self.addresses.edit(address, |tracked| {
                    tracked.list.apply(operation, &connections);
                    tracked.author = Some(node);
                    tracing::debug!(%address, node, connections = tracked.list.len(), "connection list updated");
                });
                if self.held.contains_key(&address) {
                    self.to_tickle.insert(address);
                    self.walks.force(Instant::now());
                }
            }
            GroupEvent::Joined { own, earlier } => {
                self.to_repeat.extend(self.addresses.to_repeat(own, &earlier))
            }
        }
    }

    fn work(&mut self) {
        let now = Instant::now();
        self.courtesy.look(boot_ns());
        // The list may name a connection that this node has. Its tickle ACK only causes a duplicate ACK, and an update corrects the entry.
        let mut has_updated = false;
        for (address, ifindex) in self.ready_for_tickles(now) {
            let is_taken_over: bool = self.addresses.get(address).is_some_and(TrackedAddress::is_taken_over);
            if !is_taken_over && !std::mem::replace(&mut has_updated, true) {
                self.update(now, true);
            }
            self.tickle(address, ifindex, now);
        }
        // A new daemon has not walked yet, and would replace the members' lists with incomplete ones.
        let is_replacing: bool =
            !self.group.has_backlog() && self.to_repeat.iter().any(|address| self.held.contains_key(address));
        let is_urgent: bool = is_replacing || !self.leaving.is_empty();
        if is_urgent || self.update_due().is_some_and(|due| now >= due) {
            self.update(now, is_urgent);
        }
        while let Some(address) = self.leaving.pop_first() {
            self.release(address);
        }
        if is_replacing || !self.group.has_backlog() {
            self.repeat_lists();
        }
    }

    fn repeat_lists(&mut self) {
        for address in std::mem::take(&mut self.to_repeat) {
            let Some(tracked) = self.addresses.get(address) else { continue };
            // Replacing drops the stale entries of a node that was away, but only the holder's list is complete.
            let operation = if tracked.announced.is_some() { Operation::Replace } else { Operation::Add };
            self.group.send(&ListUpdate::split(operation, address, &tracked.list.connections()));
        }
    }

    /// The addresses whose tickle ACKs are due and can be answered, each with its interface.
    fn ready_for_tickles(&mut self, now: Instant) -> Vec<(IpAddr, u32)> {
        let mut ready = Vec::new();
        for address in std::mem::take(&mut self.to_tickle) {
            if let Some(tracked) = self.addresses.get(address)
                && let Some((ifindex, at)) = tracked.announced
                && now < at + ANNOUNCEMENT_VALID
                && tracked.list.needs_tickles(now)
            {
                if lacks_local_route(address, ifindex) {
                    self.to_tickle.insert(address);
                } else {
                    ready.push((address, ifindex));
                }
            }
        }
        // Repeats come last, and a short list does not wait for a long one.
        ready.sort_by_cached_key(|(address, _)| {
            self.addresses.get(*address).map(|it| (!it.is_taken_over(), it.list.len()))
        });
        ready
    }

    /// Brings the lists of held addresses up to date, and publishes the changes. If it `is_urgent`, a gap is closed at any cost.
    fn update(&mut self, now: Instant, is_urgent: bool) {
        let _normal = self.courtesy.suspend();
        let mut additions: Additions = self.expiring.iter().map(|address| (*address, Vec::new())).collect();
        self.take_reports(now);
        if now >= self.walks.next_due() || is_urgent && self.walks.has_gap() {
            let cpu_before_ns = thread_cpu_ns();
            if !self.activity.is_unchanged(now) || self.walks.is_forced() {
                self.walk(now, &mut additions);
            }
            self.walks.note_walk(now, Duration::from_nanos(thread_cpu_ns() - cpu_before_ns));
        }
        if self.needs_walks {
            self.walks.note_gap(now);
        }
        // In a gap the lookups wait, so a flood costs no more than the walks.
        if !self.walks.has_gap() {
            self.look_up(now, &mut additions);
        }
        for (address, added) in additions {
            self.publish(address, &added, now);
        }
        self.paused_until = now + UPDATE_INTERVAL;
    }

    fn take_reports(&mut self, now: Instant) {
        self.reported_at = None;
        let mut has_room: bool = true;
        let is_complete: bool =
            self.segments.get_mut().drain(|report| has_room &= self.lookups.add(report, now));
        if !is_complete || !has_room {
            self.lookups.clear();
            self.walks.note_gap(now);
        }
    }

    /// Compares the lists of held addresses with all sockets.
    fn walk(&mut self, now: Instant, additions: &mut Additions) {
        // Reports begin before the walk, so that no connection falls between the two.
        for (address, held) in &mut self.held {
            if !held.is_reported {
                held.is_reported = self.segments.get_mut().watch(*address).is_ok();
                self.walks.note_gap(now);
            }
            self.addresses.edit(*address, |tracked| tracked.list.begin_scan(now));
            additions.entry(*address).or_default();
        }
        let held: Vec<IpAddr> = self.held.keys().copied().collect();
        let source = sockets::walk(&held, |local, remote| {
            if let Some(added) = additions.get_mut(&local.ip()) {
                added.extend(found(&mut self.addresses, local, remote));
            }
        });
        tracing::debug!(addresses = held.len(), "walked the host's TCP sockets");
        self.needs_walks =
            !matches!(source, Ok(SocketSource::Netlink)) || self.held.values().any(|held| !held.is_reported);
        self.listing.report(source.err().map(|error| Fault::new(FaultKind::ResetsFailing).with(error)));
    }

    /// Asks the kernel for each reported connection that is due.
    fn look_up(&mut self, now: Instant, additions: &mut Additions) {
        if self.lookups.next_due().is_none_or(|due| now < due) {
            return;
        }
        let (socket, interfaces) = (TcpLookup::open(), self.interfaces.snapshot());
        self.lookups.run(now, |local, remote| {
            let (ifindex, connection) =
                (self.held.get(&local.ip())?.ifindex, Connection::between(local, remote)?);
            let device: u32 = interfaces.vrf_of(ifindex).unwrap_or(ifindex);
            let Some(phase) = socket.as_ref().ok().and_then(|it| it.phase(local, remote, device).ok()) else {
                self.walks.note_gap(now);
                return None;
            };
            let added: &mut Vec<Connection> = additions.entry(local.ip()).or_default();
            if phase.is_connected() {
                added.extend(found(&mut self.addresses, local, remote));
            } else {
                self.addresses.edit(local.ip(), |tracked| tracked.list.missed(connection, now));
            }
            Some(phase)
        });
    }

    /// Removes the expired connections of an address, and sends all changes of its list.
    fn publish(&mut self, address: IpAddr, added: &[Connection], now: Instant) {
        self.addresses.edit(address, |tracked| {
            let removed = if self.leaving.contains(&address) { Vec::new() } else { tracked.list.expire(now) };
            for (operation, connections) in [(Operation::Remove, &removed[..]), (Operation::Add, added)] {
                self.group.send(&ListUpdate::split(operation, address, connections));
                tracked.author = tracked.author.filter(|_| connections.is_empty());
            }
            if tracked.list.has_closed() {
                self.expiring.insert(address);
            } else {
                self.expiring.remove(&address);
            }
            if tracked.list.has_overflowed && removed.is_empty() && !std::mem::replace(&mut tracked.has_warned, true) {
                let limit = tracked.list.limit;
                tracing::warn!(%address, limit, "too many TCP connections: a failover will not reset those beyond the limit");
            }
        });
    }

    fn tickle(&mut self, address: IpAddr, ifindex: u32, now: Instant) {
        let Some(due) = self.addresses.edit(address, |tracked| tracked.list.take_tickles(now)) else {
            return;
        };
        self.expiring.insert(address);
        let result = TickleSocket::open(address, ifindex, self.interfaces.snapshot().vrf_of(ifindex))
            .and_then(|socket| {
                let send = |(index, (connection, timestamp)): (usize, _)| {
                    if index > 0 && index % BURST_TICKLES == 0 {
                        std::thread::sleep(BURST_PAUSE);
                        self.courtesy.look(boot_ns());
                    }
                    socket.send(connection, timestamp)
                };
                let tickles = due.iter().flat_map(|(connection, is_first)| {
                    timestamps(*is_first).iter().map(|it| (*connection, *it))
                });
                // An unreachable client must not keep the others waiting.
                tickles.enumerate().map(send).fold(Ok(()), Result::and)
            });
        let connections = due.iter().filter(|(_, is_first)| *is_first).count();
        if connections > 0 {
            self.paused_until = now + UPDATE_DELAY;
            tracing::info!(%address, connections, "resetting the TCP connections of the previous holder");
        }
        if let Err(error) = result
            && may_warn(&mut self.warned_at)
        {
            tracing::warn!(%address, %error, "cannot reset a TCP connection; check the routes and firewall rules for the floating IP");
        }
    }
}

/// Notes that this node has a connection. Returns it if that has added it to its list.
fn found(addresses: &mut TrackedAddresses, local: SocketAddr, remote: SocketAddr) -> Option<Connection> {
    let connection: Connection = Connection::between(local, remote)?;
    addresses.edit(local.ip(), |tracked| tracked.list.found(connection))?.then_some(connection)
}

fn may_warn(warned_at: &mut Option<Instant>) -> bool {
    warned_at.take_if(|at| at.elapsed() >= WARNING_INTERVAL);
    let is_due = warned_at.is_none();
    warned_at.get_or_insert_with(Instant::now);
    is_due
}
