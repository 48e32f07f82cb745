//! The reset thread's loop: scans the connections of held addresses, publishes the changes, and sends tickle ACKs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringbeat_agents::sock_diag::tcp_connections;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Mailbox;
use tokio::time::sleep_until;

use super::Notice;
use super::activity::TcpActivity;
use super::group::{GroupEvent, ListGroup};
use super::list::{ConnectionList, limit_for};
use super::message::{Connection, ListUpdate, Operation};
use super::tickle::{TickleSocket, lacks_local_route, timestamps};
use crate::faults::FaultObserver;
use crate::network::InterfaceTable;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::{Courtesy, thread_cpu_ns};

/// Between two periodic scans, at least.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// The interval is at least this multiple of a scan's CPU time, so scans take at most 5 % of a core.
const SCAN_COST_FACTOR: u32 = 20;
/// A scan waits so long after a takeover, while the clients reconnect.
const SCAN_DELAY: Duration = Duration::from_millis(4);
/// Tickle ACKs may follow an announcement for this long. In a planned move, the last changes of the list arrive after it.
const ANNOUNCEMENT_VALID: Duration = Duration::from_millis(250);
/// Between two checks for the local route of a new address.
const ROUTE_POLL: Duration = Duration::from_millis(1);
/// Tickle ACKs leave in bursts, with [`BURST_PAUSE`] between them. Heartbeats may share the interface's queue.
const BURST_TICKLES: usize = 512;
const BURST_PAUSE: Duration = Duration::from_millis(1);
/// Between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// An address with `reset_connections`.
#[derive(Default)]
struct TrackedAddress {
    list: ConnectionList,
    /// The interface and the time of the last announcement, while this node holds the address.
    announced: Option<(u32, Instant)>,
    /// This node has given up the address, and has not made its last scan yet.
    is_leaving: bool,
    /// An announcement or an update has come, so tickle ACKs may be due.
    may_tickle: bool,
    /// The other node that changed the list last; none if this node did.
    author: Option<u8>,
    /// The whole list is to be sent.
    needs_repeat: bool,
}

impl TrackedAddress {
    /// Whether clients of another node wait for their first tickle ACK. All other rounds wait for a scan.
    fn is_taken_over(&self) -> bool {
        self.list.has_remote() && self.author.is_some()
    }

    const fn is_scanned(&self) -> bool {
        self.announced.is_some() || self.is_leaving
    }

    /// Whether this node sends the list to new members. Without a holder, the last author does, or else the lowest node.
    fn is_responsible(&self, own: u8, earlier: &[u8]) -> bool {
        let stand_in = |author| !earlier.contains(&author) && earlier.iter().min() == Some(&own);
        self.announced.is_some() || self.author.is_none_or(stand_in)
    }
}

/// What the thread works on.
pub(super) struct ResetWorker {
    addresses: BTreeMap<IpAddr, TrackedAddress>,
    group: ListGroup,
    interfaces: InterfaceTable,
    scan_at: Instant,
    courtesy: Courtesy,
    activity: TcpActivity,
    warned_at: Option<Instant>,
    listing: FaultObserver,
}

impl ResetWorker {
    pub(super) fn new(cpg_socket: PathBuf, interfaces: InterfaceTable, courtesy: Courtesy) -> Self {
        let group = ListGroup::new(cpg_socket);
        Self {
            addresses: BTreeMap::new(),
            group,
            courtesy,
            interfaces,
            activity: TcpActivity::default(),
            scan_at: Instant::now(),
            warned_at: None,
            listing: FaultObserver::default(),
        }
    }

    /// Runs until the address thread has ended.
    pub(super) async fn run(mut self, mut notices: Mailbox<Notice>) {
        loop {
            let due = self.due();
            tokio::select! {
                biased;
                notice = notices.recv() => match notice {
                    Some(notice) => self.take_notice(notice),
                    None => return,
                },
                event = self.group.next(), if !self.addresses.is_empty() => {
                    event.into_iter().for_each(|event| self.take_event(event));
                }
                () = sleep_until(due.unwrap_or(self.scan_at).into()), if due.is_some() => {}
            }
            // Addresses that move together share one scan.
            while let Some(notice) = notices.take() {
                self.take_notice(notice);
            }
            self.work();
        }
    }

    fn due(&self) -> Option<Instant> {
        let retry = self.addresses.values().any(|it| it.may_tickle).then(|| Instant::now() + ROUTE_POLL);
        retry.or(self.scans_periodically().then_some(self.scan_at))
    }

    /// Scans pause while earlier changes wait for the ring, which bounds the backlog.
    fn scans_periodically(&self) -> bool {
        !self.group.has_backlog() && self.addresses.values().any(TrackedAddress::is_scanned)
    }

    fn take_notice(&mut self, notice: Notice) {
        self.activity.forget();
        match notice {
            Notice::Configured(addresses) => self.configure(&addresses),
            Notice::Announced { address, ifindex, at } => {
                if let Some(tracked) = self.addresses.get_mut(&address) {
                    if std::mem::take(&mut tracked.is_leaving) {
                        tracked.list.release();
                    }
                    if tracked.announced.is_none() {
                        self.scan_at = at + SCAN_DELAY;
                    }
                    (tracked.announced, tracked.may_tickle) = (Some((ifindex, at)), true);
                }
            }
            Notice::Released(address) => {
                if let Some(tracked) = self.addresses.get_mut(&address) {
                    tracked.is_leaving |= tracked.announced.take().is_some();
                }
            }
        }
    }

    fn configure(&mut self, addresses: &BTreeSet<IpAddr>) {
        // Updates of a new address may have come before the configuration did.
        self.group.leave();
        self.addresses.retain(|address, _| addresses.contains(address));
        for address in addresses {
            self.addresses.entry(*address).or_default().list.limit = limit_for(addresses.len());
        }
    }

    fn take_event(&mut self, event: GroupEvent) {
        self.activity.forget();
        match event {
            GroupEvent::Update { node, update: ListUpdate { operation, address, connections } } => {
                let Some(tracked) = self.addresses.get_mut(&address) else { return };
                tracked.list.apply(operation, &connections);
                (tracked.author, tracked.may_tickle) = (Some(node), true);
                tracing::debug!(%address, node, connections = tracked.list.len(), "connection list updated");
            }
            GroupEvent::Joined { own, earlier } => {
                for tracked in self.addresses.values_mut() {
                    tracked.needs_repeat |= tracked.is_responsible(own, &earlier);
                }
            }
        }
    }

    fn work(&mut self) {
        let now = Instant::now();
        self.courtesy.look(boot_ns());
        if !self.addresses.values().any(TrackedAddress::is_scanned) {
            self.listing.report(None);
        }
        // The list may name a connection that this node has. Its tickle ACK only causes a duplicate ACK, and the scan corrects the entry.
        let mut has_scanned = false;
        for (address, ifindex) in self.ready_for_tickles(now) {
            if !self.addresses[&address].is_taken_over() && !std::mem::replace(&mut has_scanned, true) {
                self.scan(now);
            }
            self.tickle(address, ifindex, now);
        }
        let is_periodic = now >= self.scan_at && self.scans_periodically() && !self.skip_scan(now);
        let is_leaving = self.addresses.values().any(|it| it.is_leaving);
        // A new daemon has not scanned yet, and would replace the members' lists with an empty one.
        let is_replacing: bool = !self.group.has_backlog()
            && self.addresses.values().any(|tracked| tracked.needs_repeat && tracked.announced.is_some());
        if is_periodic || is_leaving || is_replacing {
            self.scan(now);
        }
        let has_backlog = self.group.has_backlog();
        for (address, tracked) in &mut self.addresses {
            if std::mem::take(&mut tracked.is_leaving) {
                tracked.list.release();
            }
            if !has_backlog && std::mem::take(&mut tracked.needs_repeat) {
                // Replacing drops the stale entries of a node that was away, but only the holder's list is complete.
                let operation = if tracked.announced.is_some() { Operation::Replace } else { Operation::Add };
                self.group.send(&ListUpdate::split(operation, *address, &tracked.list.connections()));
            }
        }
    }

    /// Postpones a periodic scan that would change nothing. Returns whether it did.
    fn skip_scan(&mut self, now: Instant) -> bool {
        self.scan_at = now + SCAN_INTERVAL;
        self.activity.is_unchanged(now)
            && self.addresses.values().filter(|it| it.is_scanned()).all(|it| it.list.is_steady())
    }

    /// The addresses whose tickle ACKs are due and can be answered, each with its interface.
    fn ready_for_tickles(&mut self, now: Instant) -> Vec<(IpAddr, u32)> {
        let mut ready = Vec::new();
        for (address, tracked) in &mut self.addresses {
            if std::mem::take(&mut tracked.may_tickle)
                && let Some((ifindex, at)) = tracked.announced
                && now < at + ANNOUNCEMENT_VALID
                && tracked.list.needs_tickles(now)
            {
                tracked.may_tickle = lacks_local_route(*address, ifindex);
                ready.extend((!tracked.may_tickle).then_some((*address, ifindex)));
            }
        }
        // Repeats come last, and a short list does not wait for a long one.
        ready.sort_by_cached_key(|(address, _)| {
            self.addresses.get(address).map(|it| (!it.is_taken_over(), it.list.len()))
        });
        ready
    }

    /// Compares the lists of held addresses with the kernel's sockets, and publishes the changes.
    fn scan(&mut self, now: Instant) {
        let _normal = self.courtesy.suspend();
        let cpu_before_ns = thread_cpu_ns();
        self.addresses.values_mut().filter(|it| it.is_scanned()).for_each(|it| it.list.begin_scan(now));
        let mut added: BTreeMap<IpAddr, Vec<Connection>> = BTreeMap::new();
        let held: Vec<IpAddr> =
            self.addresses.iter().filter(|(_, it)| it.is_scanned()).map(|(address, _)| *address).collect();
        let result = tcp_connections(&held, |local, remote| {
            let Some(tracked) = self.addresses.get_mut(&local.ip()) else { return };
            let connection =
                Connection { client_port: remote.port(), client: remote.ip(), port: local.port() };
            // The node's own connections to the address have that address at both ends.
            if tracked.is_scanned() && remote.ip() != local.ip() && tracked.list.found(connection) {
                added.entry(local.ip()).or_default().push(connection);
            }
        });
        for (address, tracked) in self.addresses.iter_mut().filter(|(_, it)| it.is_scanned()) {
            let removed = if tracked.is_leaving { Vec::new() } else { tracked.list.expire(now) };
            let added = added.remove(address).unwrap_or_default();
            for (operation, connections) in [(Operation::Remove, &removed), (Operation::Add, &added)] {
                self.group.send(&ListUpdate::split(operation, *address, connections));
                tracked.author = tracked.author.filter(|_| connections.is_empty());
            }
            if tracked.list.has_overflowed && removed.is_empty() && may_warn(&mut self.warned_at) {
                let limit = tracked.list.limit;
                tracing::warn!(%address, limit, "too many TCP connections: a failover will not reset those beyond the limit");
            }
        }
        let cost = Duration::from_nanos(thread_cpu_ns() - cpu_before_ns);
        self.scan_at = now + SCAN_INTERVAL.max(cost * SCAN_COST_FACTOR);
        self.listing.report(result.err().map(|error| Fault::new(FaultKind::ResetsFailing).with(error)));
    }

    fn tickle(&mut self, address: IpAddr, ifindex: u32, now: Instant) {
        let Some(tracked) = self.addresses.get_mut(&address) else { return };
        let due = tracked.list.take_tickles(now);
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
            self.scan_at = now + SCAN_DELAY;
            tracing::info!(%address, connections, "resetting the TCP connections of the previous holder");
        }
        if let Err(error) = result
            && may_warn(&mut self.warned_at)
        {
            tracing::warn!(%address, %error, "cannot reset a TCP connection; check the routes and firewall rules for the floating IP");
        }
    }
}

fn may_warn(warned_at: &mut Option<Instant>) -> bool {
    warned_at.take_if(|at| at.elapsed() >= WARNING_INTERVAL);
    let is_due = warned_at.is_none();
    warned_at.get_or_insert_with(Instant::now);
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_sends_the_list_to_a_new_member() {
        let responsible = |author: u8, earlier: &[u8]| -> Vec<u8> {
            let tracked = |own| TrackedAddress {
                author: Some(author).filter(|it| *it != own),
                ..TrackedAddress::default()
            };
            earlier.iter().copied().filter(|own| tracked(*own).is_responsible(*own, earlier)).collect()
        };
        assert_eq!(responsible(3, &[2, 3, 4]), [3]);
        assert_eq!(responsible(1, &[2, 3, 4]), [2], "the author has gone");
        let holder = TrackedAddress {
            author: Some(3),
            announced: Some((1, Instant::now())),
            ..TrackedAddress::default()
        };
        assert!(holder.is_responsible(4, &[2, 3, 4]));
    }
}
