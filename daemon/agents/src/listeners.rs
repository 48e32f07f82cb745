//! The sockets that listen on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::sock_diag::{attribute, cgroup_of, dump_protocol, endpoint, field};

/// The states `LISTEN`, and `CLOSE`, which is that of a UDP socket without a peer.
const TCP_LISTENING: u32 = 1 << 10;
const UDP_BOUND: u32 = 1 << 7;
/// `INET_DIAG_SKV6ONLY` of linux/inet_diag.h.
const V6_ONLY: u16 = 11;
/// The places of the bound interface and of the cookie in an `inet_diag_msg`.
const INTERFACE_AT: usize = 40;
const COOKIE_AT: usize = 44;
/// The place of `idiag_rqueue`.
const QUEUE_AT: usize = 56;

/// By resource.
pub type ServicePorts = BTreeMap<String, BTreeSet<ListenPort>>;

/// Where a socket listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListenPort {
    /// UDP, or else TCP.
    pub is_udp: bool,
    /// The address may be a wildcard.
    pub address: SocketAddr,
    /// The IPv6 wildcard covers IPv4 too.
    pub is_dual_stack: bool,
}

impl ListenPort {
    /// The port that answers a connection to `address`; none if that leads to another machine.
    pub fn answering(address: SocketAddr) -> Option<Self> {
        let any: IpAddr = if address.is_ipv4() { [0u8; 4].into() } else { [0u8; 16].into() };
        // Connecting a UDP socket sends nothing, and shows the route's source.
        let source = || -> io::Result<IpAddr> {
            let socket = UdpSocket::bind((any, 0))?;
            socket.connect(address)?;
            Ok(socket.local_addr()?.ip())
        };
        let is_local: bool = address.ip().is_loopback()
            || address.ip() == any
            || source().is_ok_and(|own| own == address.ip())
            || is_assigned(address.ip());
        is_local.then_some(Self { is_udp: false, address, is_dual_stack: false })
    }

    /// Whether two sockets cannot listen here and there at once.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let is_same_port: bool = self.is_udp == other.is_udp && self.address.port() == other.address.port();
        is_same_port && (self.covers(other.address.ip()) || other.covers(self.address.ip()))
    }

    fn covers(&self, address: IpAddr) -> bool {
        let own: IpAddr = self.address.ip();
        own == address || own.is_unspecified() && (self.is_dual_stack || own.is_ipv4() == address.is_ipv4())
    }
}

/// The route to a secondary IPv4 address has the primary one as its source. This option accepts only addresses of the host,
/// whatever `ip_nonlocal_bind` says.
fn is_assigned(address: IpAddr) -> bool {
    let IpAddr::V4(address) = address else { return false };
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None);
    socket.is_ok_and(|socket| socket.set_multicast_if_v4(&address).is_ok())
}

impl fmt::Display for ListenPort {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} port {}", if self.is_udp { "UDP" } else { "TCP" }, self.address.port())
    }
}

/// One listening socket.
#[derive(Clone, Copy, Debug)]
pub struct ListenSocket {
    /// Where it listens.
    pub port: ListenPort,
    /// The id of the cgroup in which it was made.
    pub cgroup: Option<u64>,
    /// It listens on one interface or VRF only.
    pub is_device_bound: bool,
    /// No other socket has it until the next boot.
    pub(crate) cookie: u64,
    /// Of TCP: the connections that wait to be accepted.
    pub(crate) queued: u32,
}

/// All those of one protocol; none if the kernel cannot list them.
pub fn listen_sockets(is_udp: bool) -> Vec<ListenSocket> {
    let (protocol, states): (i32, u32) =
        if is_udp { (libc::IPPROTO_UDP, UDP_BOUND) } else { (libc::IPPROTO_TCP, TCP_LISTENING) };
    let mut sockets: Vec<ListenSocket> = Vec::new();
    let listed: io::Result<()> = dump_protocol(protocol, states, &[], |message| {
        if let (Some(address), Some(cookie)) = (endpoint(message, 4, 8), field(message, COOKIE_AT)) {
            sockets.push(ListenSocket {
                port: ListenPort { is_udp, address, is_dual_stack: attribute(message, V6_ONLY) == Some([0]) },
                cgroup: cgroup_of(message),
                is_device_bound: field(message, INTERFACE_AT) != Some([0; 4]),
                cookie: u64::from_ne_bytes(cookie),
                queued: field(message, QUEUE_AT).map_or(0, u32::from_ne_bytes),
            });
        }
    });
    if let Err(error) = listed {
        tracing::debug!(%error, is_udp, "cannot list the listening sockets");
    }
    sockets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_conflict_within_their_families() {
        let port = |address: &str, is_dual_stack| ListenPort {
            is_udp: false,
            address: address.parse().expect("an address"),
            is_dual_stack,
        };
        for (one, is_dual_stack, other, conflicts) in [
            ("0.0.0.0:80", false, "127.0.0.1:80", true),
            ("0.0.0.0:80", false, "0.0.0.0:81", false),
            ("127.0.0.2:80", false, "127.0.0.1:80", false),
            ("[::]:80", false, "0.0.0.0:80", false),
            ("[::]:80", true, "127.0.0.1:80", true),
            ("0.0.0.0:80", false, "[::1]:80", false),
        ] {
            assert_eq!(
                port(other, false).conflicts_with(&port(one, is_dual_stack)),
                conflicts,
                "{one} {other}"
            );
        }
    }
}
