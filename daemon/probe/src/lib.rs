//! Measures the outages of an address as a client sees them, by ping, ARP or TCP. It knows nothing of clusters.

mod arp;
mod gaps;
mod ping;
mod sys;
mod tcp;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::BorrowedFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use thiserror::Error;

pub use self::gaps::{Gap, GapMeter};

const SECOND_NS: u64 = 1_000_000_000;

/// How an address is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeMethod {
    /// ICMP echo requests.
    Ping,
    /// Broadcast ARP requests. They find a new holder without its announcement.
    Arp,
    /// Connections to this port.
    Tcp(u16),
}

/// What is probed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeTarget {
    /// The address.
    pub address: IpAddr,
    /// The method.
    pub method: ProbeMethod,
    /// None leaves the choice to the routes.
    pub interface: Option<String>,
    /// The time between two probes.
    pub interval_ns: u64,
}

/// Why a probe cannot begin.
#[derive(Debug, Error)]
pub enum ProbeError {
    /// The method needs a right that this process lacks.
    #[error("{0} needs root or CAP_NET_RAW")]
    Denied(&'static str),
    /// ARP was asked for an IPv6 address.
    #[error("ARP is only for IPv4")]
    NotIpv4,
    /// No interface is on the address's network.
    #[error("{0} is on no network of this machine")]
    NotOnLink(IpAddr),
    /// The named interface does not exist.
    #[error("there is no interface {0:?}")]
    NoInterface(String),
    /// Any other failure.
    #[error("cannot open a socket: {0}")]
    Socket(#[from] io::Error),
}

/// The sockets of one method. Errors are lost probes.
trait Transport: Send {
    fn send(&mut self);
    /// The sockets on which an answer shows, and how.
    fn sockets(&self) -> Vec<(BorrowedFd<'_>, PollFlags)>;
    /// The answers that have arrived, each with its sender's MAC address if that is known.
    fn receive(&mut self) -> Vec<Option<[u8; 6]>>;
}

/// Sends probes, and feeds a [`GapMeter`].
pub struct Prober {
    transport: Box<dyn Transport>,
    interval_ns: u64,
    next_ns: u64,
    clock: fn() -> u64,
    /// The results so far.
    pub meter: GapMeter,
}

impl Prober {
    /// `clock` gives the time in ns.
    ///
    /// # Errors
    /// The method cannot be used here.
    pub fn open(target: &ProbeTarget, clock: fn() -> u64) -> Result<Self, ProbeError> {
        let interface: Option<&str> = target.interface.as_deref();
        let ifindex: u32 = interface.map(interface_index).transpose()?.unwrap_or(0);
        let peer = |port: u16| match target.address {
            IpAddr::V6(address) => std::net::SocketAddrV6::new(address, port, 0, ifindex).into(),
            address => SocketAddr::new(address, port),
        };
        let transport: Box<dyn Transport> = match (target.method, target.address) {
            (ProbeMethod::Ping, _) => Box::new(ping::Ping::open(peer(0), interface, clock() as u16)?),
            (ProbeMethod::Arp, IpAddr::V4(address)) => Box::new(arp::Arp::open(address, interface)?),
            (ProbeMethod::Arp, IpAddr::V6(_)) => return Err(ProbeError::NotIpv4),
            (ProbeMethod::Tcp(port), _) => Box::new(tcp::Tcp::new(peer(port), interface)),
        };
        let interval_ns: u64 = target.interval_ns.max(1);
        Ok(Self { transport, interval_ns, next_ns: clock(), clock, meter: GapMeter::new(interval_ns) })
    }

    /// Probes for this long. A probe that is missed is skipped.
    pub fn run_for(&mut self, length_ns: u64) {
        let until_ns: u64 = (self.clock)().saturating_add(length_ns);
        loop {
            // Answers first, so that a stall of this process does not look like a lost probe.
            for sender in self.transport.receive() {
                self.meter.answered((self.clock)(), sender);
            }
            let now_ns: u64 = (self.clock)();
            if now_ns >= until_ns {
                return;
            }
            if let Some(late_ns) = now_ns.checked_sub(self.next_ns) {
                self.transport.send();
                self.meter.sent(now_ns, late_ns);
                self.next_ns += (late_ns / self.interval_ns + 1) * self.interval_ns;
            }
            let wait_ns: u64 = self.next_ns.min(until_ns).saturating_sub((self.clock)());
            let timeout = Timespec {
                tv_sec: (wait_ns / SECOND_NS).cast_signed(),
                tv_nsec: (wait_ns % SECOND_NS).cast_signed(),
            };
            let sockets = self.transport.sockets().into_iter();
            let mut polled: Vec<PollFd<'_>> =
                sockets.map(|(fd, flags)| PollFd::from_borrowed_fd(fd, flags)).collect();
            _ = poll(&mut polled, Some(&timeout));
        }
    }
}

/// The address from which this machine would send to another. It is that address itself if this machine has it.
///
/// # Errors
/// There is no route.
pub fn source_for(address: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    // This sends nothing.
    socket.connect((address, 9))?;
    Ok(socket.local_addr()?.ip())
}

fn interface_index(name: &str) -> Result<u32, ProbeError> {
    let socket = socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::DGRAM, None)?;
    rustix::net::netdevice::name_to_index(&socket, name).map_err(|_| ProbeError::NoInterface(name.to_owned()))
}

fn denied(error: io::Error, method: &'static str) -> ProbeError {
    if error.kind() == io::ErrorKind::PermissionDenied { ProbeError::Denied(method) } else { error.into() }
}
