//! A client that pings one address through its own routes and neighbour cache, and measures the longest silence.

use std::{
    net::{IpAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
        mpsc::{self, Receiver},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Node, sys::sched::enter_fifo};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use super::expect::PATIENCE;

const INTERVAL: Duration = Duration::from_millis(1);
/// Above the load, so that a wait for a core is not taken for an outage, and below the daemons.
const PRIORITY: i32 = 20;
/// The longest silence that a loaded machine may cause without a fault.
const GAP_MAX: Duration = Duration::from_millis(500);

/// It pings until it is dropped.
pub(crate) struct Pinger {
    address: IpAddr,
    replies: Receiver<Instant>,
    last: Instant,
    /// Requests less replies.
    unanswered: Arc<AtomicI64>,
    _stop: mpsc::Sender<()>,
}

impl Pinger {
    /// Returns after the first reply.
    pub(crate) fn start(client: &Node<'_>, address: IpAddr) -> Result<Self> {
        let (family, protocol, echo) = match address {
            IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP, 8),
            IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6, 128),
        };
        let socket = client.in_network(|| -> Result<UdpSocket> {
            std::fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0")?;
            Ok(socket_with(
                family,
                SocketType::DGRAM,
                SocketFlags::NONBLOCK | SocketFlags::CLOEXEC,
                Some(protocol),
            )?
            .into())
        })??;
        let ((reply, replies), (stop, stopped)) = (mpsc::channel(), mpsc::channel());
        let unanswered: Arc<AtomicI64> = Arc::default();
        let count: Arc<AtomicI64> = Arc::clone(&unanswered);
        thread::spawn(move || {
            // Where real-time priorities are refused, the daemons run without them too.
            let _ = enter_fifo(PRIORITY);
            while stopped.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                let _ = socket.send_to(&[echo, 0, 0, 0, 0, 0, 0, 0], (address, 0));
                count.fetch_add(1, Ordering::Relaxed);
                while socket.recv(&mut [0; 8]).is_ok() {
                    count.fetch_sub(1, Ordering::Relaxed);
                    let _ = reply.send(Instant::now());
                }
            }
        });
        let last = replies.recv_timeout(PATIENCE).with_context(|| format!("{address} does not answer"))?;
        Ok(Self { address, replies, last, unanswered, _stop: stop })
    }

    /// Waits for one more reply, and returns the longest time between two since the previous call.
    pub(crate) fn outage(&mut self) -> Result<Duration> {
        let (now, mut longest) = (Instant::now(), Duration::ZERO);
        while self.last < now {
            let next = self
                .replies
                .recv_timeout(PATIENCE)
                .with_context(|| format!("{} stays silent", self.address))?;
            (self.last, longest) = (next, longest.max(next - self.last));
        }
        Ok(longest)
    }

    /// The pings without a reply since the previous call. One may still be on its way.
    pub(crate) fn take_lost(&self) -> i64 {
        self.unanswered.swap(0, Ordering::Relaxed).max(0)
    }

    /// Fails if the address has had an outage since the previous call of this or of [`Self::outage`].
    pub(crate) fn is_undisturbed(&mut self) -> Result<()> {
        let outage = self.outage()?;
        ensure!(outage < GAP_MAX, "{} was silent for {outage:?} without a fault", self.address);
        Ok(())
    }
}
