//! Tickle ACKs: empty TCP segments with sequence number 0, which a client answers with its own numbers (RFC 9293, section
//! 3.10.7.4).
//!
//! They leave through a raw IP socket, so the kernel routes them and the gate sees them like any packet of the address.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};

use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_agents::internet_checksum;
use rustix::net::sockopt::set_socket_send_buffer_size_force;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::message::{Connection, put_address};
use crate::netstack::netlink::{Netlink, read};

const TCP: u8 = 6;
const TCP_BYTES: u8 = 20;
/// Two no-operations, then kind and length of the timestamps option (RFC 7323, section 3.2).
const TIMESTAMPS: [u8; 4] = [1, 1, 8, 10];
const ACK: u8 = 0x10;
const HOP_LIMIT: u8 = 64;
/// Room for a full list, because packets that wait for a dead neighbour count against the socket.
const SEND_BUFFER_BYTES: usize = 16 << 20;

/// The timestamp of each tickle ACK that a connection gets in one round.
///
/// Most clients answer a bare one. Others drop a segment without a timestamp (RFC 7323, section 3.2), or with an older one than the
/// last (section 5.3). That value is unknown, but of two that are half the number space apart, one is not older.
pub(super) const fn timestamps(is_first: bool) -> &'static [Option<u32>] {
    if is_first { &[None] } else { &[Some(1), Some(1 + (1 << 31))] }
}

/// Sends the tickle ACKs of one floating IP.
pub(super) struct TickleSocket {
    socket: Socket,
    address: IpAddr,
    ifindex: u32,
}

impl TickleSocket {
    pub(super) fn open(address: IpAddr, ifindex: u32, vrf: Option<u32>) -> io::Result<Self> {
        let domain = if address.is_ipv4() { Domain::IPV4 } else { Domain::IPV6 };
        // This protocol receives nothing, and takes packets with their IP header.
        let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::from(libc::IPPROTO_RAW)))?;
        // The default size serves a few hundred connections.
        let _ = set_socket_send_buffer_size_force(&socket, SEND_BUFFER_BYTES);
        socket.bind_device_by_index_v4(vrf.and_then(std::num::NonZero::new))?;
        // Routing rules may select by source.
        socket.bind(&scoped(address, ifindex))?;
        Ok(Self { socket, address, ifindex })
    }

    pub(super) fn send(&self, connection: Connection, timestamp: Option<u32>) -> io::Result<()> {
        self.socket
            .send_to(&packet(self.address, connection, timestamp), &scoped(connection.client, self.ifindex))
            .map(drop)
    }
}

/// The kernel uses the scope only for a link-local address.
fn scoped(address: IpAddr, ifindex: u32) -> SockAddr {
    match address {
        IpAddr::V4(_) => SocketAddr::new(address, 0).into(),
        IpAddr::V6(address) => SocketAddrV6::new(address, 0, 0, ifindex).into(),
    }
}

/// Whether the kernel does not deliver packets for an address yet. It adds the local route of an IPv6 address from a work queue,
/// and a client whose answer is dropped before that does not answer again for 500 ms.
pub(super) fn lacks_local_route(address: IpAddr, ifindex: u32) -> bool {
    let Some(mut netlink) = address.is_ipv6().then(Netlink::open).and_then(Result::ok) else { return false };
    let mut request = RouteMessage::default();
    (request.header.address_family, request.header.destination_prefix_length) = (AddressFamily::Inet6, 128);
    request.attributes.extend([RouteAttribute::Destination(address.into()), RouteAttribute::Oif(ifindex)]);
    let mut is_local = false;
    // An error means that there is no route at all.
    let _ = netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, |bytes| {
        is_local =
            matches!(read(bytes)?, RouteNetlinkMessage::NewRoute(it) if it.header.kind == RouteType::Local);
        Ok(())
    });
    !is_local
}

/// The kernel fills in the identification and the checksum of an IPv4 header.
fn packet(address: IpAddr, connection: Connection, timestamp: Option<u32>) -> Vec<u8> {
    let mut addresses = Vec::new();
    put_address(&mut addresses, address);
    put_address(&mut addresses, connection.client);
    let mut segment = vec![0; TCP_BYTES.into()];
    if let Some(timestamp) = timestamp {
        segment.extend([TIMESTAMPS, timestamp.to_be_bytes(), [0; 4]].as_flattened());
    }
    let length = segment.len() as u8;
    segment[..2].copy_from_slice(&connection.port.to_be_bytes());
    segment[2..4].copy_from_slice(&connection.client_port.to_be_bytes());
    // Header length, flags, and a window of 1024.
    segment[12..16].copy_from_slice(&[(length / 4) << 4, ACK, 4, 0]);
    // The pseudo-headers of both families have the same sum.
    let checksum = internet_checksum(&[&addresses[..], &[0, TCP, 0, length], &segment].concat());
    segment[16..18].copy_from_slice(&checksum.to_be_bytes());
    let header: &[u8] = match address {
        IpAddr::V4(_) => &[0x45, 0, 0, 20 + length, 0, 0, 0, 0, HOP_LIMIT, TCP, 0, 0],
        IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, length, TCP, HOP_LIMIT],
    };
    [header, &addresses, &segment].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tickle_is_a_bare_ack() {
        let packet = packet(IpAddr::from([192, 0, 2, 1]), Connection::from_port(0x1234), None);
        assert_eq!(packet[12..20], [192, 0, 2, 1, 192, 0, 2, 9]);
        assert_eq!(packet[20..36], [0, 80, 0x12, 0x34, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x10, 4, 0]);
        assert_eq!(internet_checksum(&[&packet[12..], &[0, 6, 0, 20]].concat()), 0);
    }

    #[test]
    fn only_an_own_ipv6_address_has_a_local_route() {
        let lacks = |address: &str| lacks_local_route(address.parse().expect("an address"), 1);
        assert_eq!(["::1", "2001:db8::1"].map(lacks), [false, true]);
    }
}
