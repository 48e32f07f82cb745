//! This node's address on each ring, and the sockets for announcements.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::num::NonZero;

use ipnet::IpNet;
use ringbeat_import::corosync::DiscoveryRing;
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, Socket, Type};

use crate::netstack::netlink::Found;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// The UDP port on all rings: the first above those of the heartbeats and the ring, whose sockets are not shared.
pub(super) fn port(rings: &[DiscoveryRing]) -> u16 {
    let used = || rings.iter().flat_map(|ring| [ring.port, ring.ring_port]);
    used()
        .max()
        .and_then(|port| port.checked_add(1))
        .unwrap_or_else(|| used().min().unwrap_or(0).saturating_sub(1))
}

/// The addresses that `bindnetaddr` may mean: itself, else the primary ones in its network. A floating IP is secondary
/// only in IPv4 and with the same prefix length, so several candidates leave the choice to the administrator.
pub(super) fn candidates(found: &[Found], bindnetaddr: IpAddr) -> Vec<IpAddr> {
    if found.iter().any(|it| it.address == bindnetaddr) {
        return vec![bindnetaddr];
    }
    let is_in_network = |it: &&Found| {
        !it.is_secondary && IpNet::new(it.address, it.prefix_len).is_ok_and(|net| net.contains(&bindnetaddr))
    };
    found.iter().filter(is_in_network).map(|it| it.address).collect()
}

/// The socket of one ring.
pub(super) struct RingSocket {
    pub(super) ifindex: u32,
    pub(super) socket: UdpSocket,
    /// The group, and broadcast for switches that drop multicast.
    targets: Vec<SocketAddr>,
}

impl RingSocket {
    pub(super) fn open(ring: &DiscoveryRing, ifindex: u32, port: u16) -> io::Result<Self> {
        let (any, everyone): (IpAddr, IpAddr) = match ring.bindnetaddr {
            IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::BROADCAST.into()),
            IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED.into(), ALL_NODES.into()),
        };
        let bound = SocketAddr::new(any, port);
        let socket = Socket::new(Domain::for_address(bound), Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_nonblocking(true)?;
        socket.set_reuse_address(true)?;
        socket.bind_device_by_index_v4(NonZero::new(ifindex))?;
        if any.is_ipv4() {
            socket.set_broadcast(true)?;
            socket.set_multicast_ttl_v4(ring.ttl.into())?;
        } else {
            socket.set_only_v6(true)?;
            socket.set_multicast_hops_v6(ring.ttl.into())?;
        }
        crate::netstack::sockets::prioritize(&socket, any);
        socket.bind(&bound.into())?;
        match ring.mcastaddr {
            Some(IpAddr::V4(group)) => {
                socket.join_multicast_v4_n(&group, &InterfaceIndexOrAddress::Index(ifindex))?
            }
            Some(IpAddr::V6(group)) => socket.join_multicast_v6(&group, ifindex)?,
            None => {}
        }
        let targets =
            ring.mcastaddr.into_iter().chain([everyone]).map(|ip| SocketAddr::new(ip, port)).collect();
        Ok(Self { ifindex, socket: socket.into(), targets })
    }

    pub(super) fn send(&self, bytes: &[u8]) {
        for target in &self.targets {
            if let Err(error) = self.socket.send_to(bytes, target) {
                tracing::trace!(%target, %error, "cannot send a discovery announcement");
            }
        }
    }
}
