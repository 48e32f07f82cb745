//! The UDP sockets of a link.
//!
//! `own` is bound to the node's address: probes, answers and the handshake go out and come in here. `everyone` is bound
//! to no address: it hears what is sent to all nodes of the link, by which two machines with one id find one another.
//! `routine` shares the address of `own`, and gets the messages that need not wake a thread. It also sends test probes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use arc_swap::ArcSwap;
use ipnet::IpNet;
use ringbeat_cluster::membership::envelope::{MAGIC, ROUTINE_AT};
use ringbeat_common::limits::{NODES_MAX, QUEUE_PRIORITY};
use rustix::net::sockopt::set_socket_send_buffer_size_force;
use rustix::net::{RecvFlags, SendFlags, recvfrom, sendto};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use thiserror::Error;

use crate::sys::socket::steer_flagged;

/// The interface that a link's sockets are bound to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundInterface {
    /// Its name.
    pub name: String,
    /// Its index.
    pub ifindex: u32,
}

/// The addresses of a link, as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkPath {
    /// The link.
    pub id: u8,
    /// None: the own address is on a loopback or dummy interface or on the ports of a mesh, and the routing table chooses the way.
    pub interface: Option<BoundInterface>,
    /// This node's address.
    pub own: IpAddr,
    /// The other nodes' slots and addresses.
    pub peers: Vec<(u8, IpAddr)>,
}

impl LinkPath {
    /// Whether this is a node's address.
    pub fn has(&self, address: IpAddr) -> bool {
        self.own == address || self.peers.iter().any(|(_, peer)| *peer == address)
    }
}

/// Bytes that a socket keeps for a loop that is late.
const RECEIVE_BYTES: usize = 1 << 20;
/// The default of `unres_qlen_bytes`: so much waits for each peer that does not answer ARP, and counts against the socket.
const UNRESOLVED_BYTES: usize = 212_992;
/// Far more than waits for all peers, or dead ones would block the heartbeats to the others. It allocates nothing, and the
/// kernel's queues have their own limits.
const SEND_BYTES: usize = 256 << 20;
/// Class selector 6, network control (RFC 4594).
const TOS: u32 = 0xc0;

/// Why a link has no sockets.
#[derive(Debug, Error)]
#[error("link {link}, {interface}, {address}: {what}: {source}{hint}")]
pub struct SocketError {
    link: u8,
    interface: String,
    address: SocketAddr,
    what: &'static str,
    source: io::Error,
    hint: &'static str,
}

impl SocketError {
    /// Whether the interface or the address is missing, or not ready yet.
    pub fn is_of_network(&self) -> bool {
        matches!(self.source.raw_os_error(), Some(libc::ENODEV | libc::EADDRNOTAVAIL))
    }
}

/// The sockets of a link, and where its peers are.
#[derive(Debug)]
pub struct LinkSockets {
    own: Socket,
    routine: Socket,
    everyone: Socket,
    peers: ArcSwap<Vec<Option<SocketAddr>>>,
    ifindex: u32,
    address: IpAddr,
    port: u16,
    broadcast: SocketAddr,
}

impl LinkSockets {
    /// Opens them, for no peer yet. `before` are the link's sockets so far, which other threads may still use.
    pub fn open(
        path: &LinkPath,
        network: IpNet,
        own: SocketAddr,
        before: Option<&Self>,
    ) -> Result<Self, SocketError> {
        let (link, port) = (path.id, own.port());
        let (interface, ifindex) =
            path.interface.as_ref().map_or(("", 0), |it| (it.name.as_str(), it.ifindex));
        let own = scoped(own.ip(), port, ifindex);
        let fail = |what, hint| {
            let interface = interface.to_owned();
            move |source| SocketError { link, interface, address: own, what, source, hint }
        };
        let make = |bound: SocketAddr| -> io::Result<Socket> {
            let socket = Socket::new(Domain::for_address(bound), Type::DGRAM, Some(Protocol::UDP))?;
            socket.set_nonblocking(true)?;
            socket.bind_device_by_index_v4(std::num::NonZero::new(ifindex))?;
            socket.set_recv_buffer_size(RECEIVE_BYTES)?;
            if bound.is_ipv4() {
                socket.set_broadcast(true)?;
            } else {
                socket.set_only_v6(true)?;
                socket.set_multicast_if_v6(ifindex)?;
                socket.set_multicast_loop_v6(false)?;
            }
            prioritize(&socket, bound.ip());
            Ok(socket)
        };
        // Daemons of several clusters may use one port, each on its own address. On one address they would take each other's
        // frames. So all sockets end up with SO_REUSEPORT, but only the wildcard sockets with SO_REUSEADDR: the first socket on
        // an address, which is bound with SO_REUSEADDR alone, then conflicts with nothing but a socket on that address.
        let bind = |bound: SocketAddr, is_first: bool| -> Result<Socket, SocketError> {
            let socket = make(bound).map_err(fail("cannot create a socket", ""))?;
            let bind = |socket: &Socket| {
                socket.set_reuse_address(is_first)?;
                socket.set_reuse_port(!is_first)?;
                socket.bind(&SockAddr::from(bound))?;
                socket.set_reuse_port(true)?;
                socket.set_reuse_address(bound.ip().is_unspecified())
            };
            bind(&socket).map_err(fail(
                "cannot bind",
                ". Check that the address is on the interface and that no other program uses the port. Each \
                 cluster on an interface needs its own address or its own port",
            ))?;
            Ok(socket)
        };
        let everyone = match before {
            Some(it) if (it.ifindex, it.port, it.broadcast.is_ipv4()) == (ifindex, port, own.is_ipv4()) => {
                it.everyone.try_clone().map_err(fail("cannot duplicate a socket", ""))?
            }
            _ => bind(scoped(unspecified(own.ip()), port, 0), false)?,
        };
        // The steering goes by the order of binding, so a second pair must not join the first.
        let [first, second] = match before.filter(|it| (it.port, it.address) == (port, own.ip())) {
            Some(it) if it.ifindex == ifindex => {
                [&it.own, &it.routine].map(|it| it.try_clone().map_err(fail("cannot duplicate a socket", "")))
            }
            // A socket without an interface overlaps with the link's previous one.
            Some(it) if it.ifindex == 0 || ifindex == 0 => [bind(own, false), bind(own, false)],
            _ => [bind(own, true), bind(own, false)],
        };
        let sockets = Self {
            own: first?,
            routine: second?,
            everyone,
            peers: ArcSwap::default(),
            ifindex,
            address: own.ip(),
            port,
            broadcast: scoped(broadcast(network), port, ifindex),
        };
        set_send_buffer(&sockets.own, SEND_BYTES);
        steer_flagged(sockets.own(), MAGIC.to_le_bytes(), ROUTINE_AT as u32)
            .map_err(fail("cannot attach a socket filter", ""))?;
        for socket in [&sockets.own, &sockets.routine] {
            without_checksum(socket, own).map_err(fail("cannot disable UDP checksums", ""))?;
            // Lets it send while the address is briefly gone. After binding, which has to fail without the address.
            let _ = socket.set_ip_transparent_v4(true);
        }
        Ok(sockets)
    }

    /// The socket of the own address.
    pub fn own(&self) -> BorrowedFd<'_> {
        self.own.as_fd()
    }

    /// All sockets. Routine messages come first, because they may be older than those of `own`.
    pub fn all(&self) -> [BorrowedFd<'_>; 3] {
        [self.routine.as_fd(), self.own.as_fd(), self.everyone.as_fd()]
    }

    /// Sets the other nodes' slots and addresses.
    pub fn set_peers(&self, peers: &[(u8, IpAddr)]) {
        let mut table = vec![None; NODES_MAX];
        for (slot, address) in peers {
            table[usize::from(*slot) % NODES_MAX] = Some(scoped(*address, self.port, self.ifindex));
        }
        if **self.peers.load() != table {
            self.peers.store(Arc::new(table));
            let needed = peers.len() * UNRESOLVED_BYTES;
            if self.own.send_buffer_size().is_ok_and(|size| size < needed) {
                tracing::warn!(
                    address = %self.address,
                    "the send buffer is too small: nodes that are off can block the heartbeats to the others. Give \
                     ringbeatd CAP_NET_ADMIN or set net.core.wmem_max to {needed}, and restart it"
                );
            }
        }
    }

    /// Whether this is this node's address on the link.
    pub fn is_own(&self, address: IpAddr) -> bool {
        self.address == address
    }

    /// Where a peer is.
    pub fn address_of(&self, slot: u8) -> Option<SocketAddr> {
        self.peers.load().get(usize::from(slot)).copied().flatten()
    }

    /// Sends to a peer.
    pub fn send(&self, slot: u8, bytes: &[u8]) -> io::Result<()> {
        let to = self.address_of(slot).ok_or(io::ErrorKind::NotFound)?;
        self.send_to(to, bytes)
    }

    /// Sends a test probe. Its socket has the default buffer, so a link that is too slow soon refuses it, and heartbeats still leave.
    pub fn send_test(&self, slot: u8, bytes: &[u8]) -> io::Result<()> {
        let to = self.address_of(slot).ok_or(io::ErrorKind::NotFound)?;
        sendto(&self.routine, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL, &to)?;
        Ok(())
    }

    /// Sends to a node, and tells the kernel that its neighbour entry for that node is still valid.
    pub fn send_confirmed(&self, slot: u8, bytes: &[u8]) -> io::Result<()> {
        let to = self.address_of(slot).ok_or(io::ErrorKind::NotFound)?;
        sendto(&self.own, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL | SendFlags::CONFIRM, &to)?;
        Ok(())
    }

    /// Sends to an address.
    pub fn send_to(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        sendto(&self.own, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL, &to)?;
        Ok(())
    }

    /// Sends to every node of the link.
    pub fn send_to_all(&self, bytes: &[u8]) -> io::Result<()> {
        self.send_to(self.broadcast, bytes)
    }

    /// Takes one datagram; its length is that of the buffer at most.
    pub fn receive(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (length, _, from) = recvfrom(socket, buffer, RecvFlags::DONTWAIT)?;
        let from = from.and_then(|from| SocketAddr::try_from(from).ok());
        from.map(|from| (length, from)).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

/// Without CAP_NET_ADMIN, `net.core.wmem_max` limits the size.
pub(crate) fn set_send_buffer(socket: &Socket, bytes: usize) {
    if set_socket_send_buffer_size_force(socket, bytes).is_err() {
        let _ = socket.set_send_buffer_size(bytes);
    }
}

/// Puts a socket's packets before ordinary traffic, in this host's queues and in switches.
pub(crate) fn prioritize(socket: &Socket, own: IpAddr) {
    let _ = if own.is_ipv4() { socket.set_tos_v4(TOS) } else { socket.set_tclass_v6(TOS) };
    // Last, because IP_TOS resets the priority.
    let _ = socket.set_priority(QUEUE_PRIORITY);
}

/// IPv4 frames go without: the tag covers more, and the kernel program rewrites the payload after the checksum's time.
fn without_checksum(socket: &Socket, own: SocketAddr) -> io::Result<()> {
    if own.is_ipv4() { crate::sys::socket::no_checksum(socket.as_fd()) } else { Ok(()) }
}

fn scoped(ip: IpAddr, port: u16, ifindex: u32) -> SocketAddr {
    match ip {
        IpAddr::V6(ip) if ip.is_unicast_link_local() || ip.is_multicast() => {
            std::net::SocketAddrV6::new(ip, port, 0, ifindex).into()
        }
        ip => SocketAddr::new(ip, port),
    }
}

const fn unspecified(like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}

/// Everyone's address: the network's broadcast address, or all nodes of the link (RFC 4291, section 2.7.1).
fn broadcast(network: IpNet) -> IpAddr {
    match network {
        IpNet::V4(network) => IpAddr::V4(network.broadcast()),
        IpNet::V6(_) => IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)),
    }
}
