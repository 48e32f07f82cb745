//! A client that pings one address through its own routes and neighbour cache, and measures the longest silence.

use std::net::{IpAddr, UdpSocket};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use crate::Node;
use crate::e2e::expect::PATIENCE;

const INTERVAL: Duration = Duration::from_millis(1);

/// It pings until it is dropped.
pub(super) struct Pinger {
    address: IpAddr,
    replies: Receiver<Instant>,
    first: Instant,
    _stop: mpsc::Sender<()>,
}

impl Pinger {
    /// Returns after the first reply.
    pub(super) fn start(client: &Node<'_>, address: IpAddr) -> Result<Self> {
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
        thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                let _ = socket.send_to(&[echo, 0, 0, 0, 0, 0, 0, 0], (address, 0));
                while socket.recv(&mut [0; 8]).is_ok() {
                    let _ = reply.send(Instant::now());
                }
            }
        });
        let first = replies.recv_timeout(PATIENCE).with_context(|| format!("{address} does not answer"))?;
        Ok(Self { address, replies, first, _stop: stop })
    }

    /// Waits for one more reply, and returns the longest time between two.
    pub(super) fn outage(self) -> Result<Duration> {
        let (now, mut last, mut longest) = (Instant::now(), self.first, Duration::ZERO);
        while last < now {
            let next = self
                .replies
                .recv_timeout(PATIENCE)
                .with_context(|| format!("{} stays silent", self.address))?;
            (last, longest) = (next, longest.max(next - last));
        }
        Ok(longest)
    }
}
