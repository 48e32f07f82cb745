//! `ringbeatd --export-routes`: a route for each floating IP on `lo` whose gate is open, for a routing daemon to announce.
//!
//! It is a process of its own and reads only the kernel's state, so it withdraws the routes of a daemon that is dead or hangs,
//! and keeps those of one that restarts gracefully.

mod table;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use ringbeat_mailbox::Wake;
use rustix::event::{PollFd, PollFlags, poll};

use self::table::ExportTable;
use crate::configuration::source;
use crate::netstack::carrier::LOOPBACK;
use crate::netstack::netlink::{GROUPS_ADDRESS, Netlink, NetlinkError, Subscription};
use crate::plane::gate_reader::GateReader;
use crate::process::exit::{Exit, Refusal};
use crate::process::stop::{Stop, notify_ready};
use crate::sys::clock::{boot_ns, timespec};

/// Between two readings of the gates. A gate closes by the clock, without a notification.
const POLL_NS: u64 = 5_000_000;
/// Each address stretches that interval to this much, which bounds the CPU time.
const POLL_EACH_NS: u64 = 50_000;
/// Between two repairs of routes that another program has deleted.
const REFRESH_NS: u64 = 1_000_000_000;
/// After a move the same members agree on a new view. For so long a new route takes the metric of such a view.
const RENEWAL_NS: u64 = 10_000_000_000;
/// The metric at epoch 0. Some routers take a MED for signed.
const METRIC_MAX: u32 = 2_000_000_000;

/// Refuses the tables that the kernel routes by.
pub(crate) fn parse_table(text: &str) -> Result<u32, &'static str> {
    let table = text.parse().ok().filter(|table| !matches!(table, 0 | 253..=255));
    table.ok_or("expected the number of an unused routing table, not 0, 253, 254 or 255")
}

/// Runs until a signal. The routes stay for the next process only in a graceful restart.
pub(crate) fn run(config: &Path, table: u32) -> Result<(), Refusal> {
    let failed = |error: &dyn std::error::Error| {
        Refusal::because(Exit::Failed, format!("cannot export routes to table {table}: {error}"))
    };
    let mut routes = ExportTable::open(table).map_err(|error| failed(&error))?;
    let ended = source::read_again(config)
        .map(|(config, ..)| config.cluster().name().to_owned())
        .and_then(|cluster| follow_gates(&cluster, &mut routes).map_err(|error| failed(&error)));
    if matches!(ended, Ok(Ending::Restart)) {
        return Ok(());
    }
    ended.and(routes.set(&BTreeSet::new(), 0).map(drop).map_err(|error| failed(&error)))
}

enum Ending {
    Stop,
    Restart,
}

fn follow_gates(cluster: &str, routes: &mut ExportTable) -> Result<Ending, NetlinkError> {
    let wake = Wake::new().map_err(NetlinkError::Gone)?;
    let stop = Stop::listen(wake.clone()).map_err(NetlinkError::Gone)?;
    stop.check_restarts_by(Arc::new(|| Ok(0)));
    let changes = Subscription::new(GROUPS_ADDRESS).map_err(NetlinkError::Gone)?;
    let (mut netlink, mut watched, mut refresh_ns) = (Netlink::open()?, WatchedAddresses::default(), 0);
    let mut recent: Vec<(IpAddr, u64, u64)> = Vec::new();
    let mut is_first: bool = true;
    notify_ready("exporting routes");
    loop {
        wake.clear();
        if stop.take() {
            return Ok(Ending::Stop);
        }
        if stop.take_restart().is_some() {
            return Ok(Ending::Restart);
        }
        let is_due = boot_ns() >= refresh_ns;
        if changes.drain() || is_due {
            watched.refresh(cluster, &mut netlink);
        }
        let open = watched.open();
        let (epoch, members) = watched.gates.as_ref().map_or((0, 0), |it| (it.epoch(), it.members()));
        let mut added = routes.set(&open, metric(epoch))?;
        if is_first {
            // A route that the previous process added in this view may still wait for the next one.
            added = routes.with_metric(metric(epoch)).collect();
            is_first = false;
        }
        recent.retain(|(_, until_ns, then)| boot_ns() < *until_ns && *then == members);
        recent.iter().try_for_each(|(address, ..)| routes.lower(*address, metric(epoch)))?;
        recent.extend(added.into_iter().map(|it| (it, boot_ns() + RENEWAL_NS, members)));
        if is_due {
            routes.repair()?;
            refresh_ns = boot_ns() + REFRESH_NS;
        }
        let pause_ns = match watched.addresses.len() as u64 {
            0 => REFRESH_NS,
            count => POLL_NS.max(count * POLL_EACH_NS),
        };
        let mut fds =
            [PollFd::new(&wake, PollFlags::IN), PollFd::from_borrowed_fd(changes.fd(), PollFlags::IN)];
        let _ = poll(&mut fds, Some(&timespec(pause_ns)));
    }
}

/// A crashed holder withdraws nothing. Its successor has a later view, and so the better route.
fn metric(epoch: u64) -> u32 {
    METRIC_MAX - (epoch % u64::from(METRIC_MAX)) as u32
}

/// The floating IPs on `lo`, and their gates.
#[derive(Default)]
struct WatchedAddresses {
    addresses: Vec<IpAddr>,
    gates: Option<GateReader>,
    /// The error that was logged last.
    error: Option<String>,
}

impl WatchedAddresses {
    /// The pins are opened anew, because a daemon that starts after a clean shutdown makes new ones. After an error, the
    /// previous maps still show whether their gates are open.
    fn refresh(&mut self, cluster: &str, netlink: &mut Netlink) {
        let listed = netlink.addresses().map(|found| {
            self.addresses = found
                .iter()
                .filter(|it| it.ifindex == LOOPBACK && it.is_marked)
                .map(|it| it.address)
                .collect();
        });
        let gates = if self.addresses.is_empty() { Ok(None) } else { GateReader::open(cluster) };
        let opened = gates.map(|gates| self.gates = gates);
        let error = listed.err().map(|it| it.to_string()).or_else(|| opened.err().map(|it| it.to_string()));
        if error.is_some() && error != self.error {
            tracing::warn!(error, "cannot read the floating IPs or their gates; retrying every second");
        }
        self.error = error;
    }

    fn open(&self) -> BTreeSet<IpAddr> {
        let is_open = |address: &IpAddr| self.gates.as_ref().is_some_and(|gates| gates.is_open(*address));
        self.addresses.iter().copied().filter(is_open).collect()
    }
}
