//! Lists and destroys the kernel's TCP sockets (sock_diag(7)).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use netlink_packet_core::{Emitable as _, NetlinkBuffer, NetlinkHeader};
use rustix::net::netlink::SOCK_DIAG;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

/// Requests of linux/sock_diag.h.
const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
/// The states in which the peer may be waiting: `ESTABLISHED`, `FIN_WAIT1`, `FIN_WAIT2`, `CLOSE_WAIT`, `LAST_ACK`, `CLOSING`.
const CONNECTED: u32 = 1 << 1 | 1 << 4 | 1 << 5 | 1 << 8 | 1 << 9 | 1 << 11;
/// Bytes of `inet_diag_sockid` and `inet_diag_msg`.
const ID: usize = 48;
const MESSAGE: usize = 72;
/// The place of `nlmsg_type` in a header.
const KIND_AT: usize = 4;
/// The place of `idiag_inode`.
const INODE_AT: usize = 68;
/// States of linux/tcp_states.h.
const ESTABLISHED: u8 = 1;
const SYN_SENT: u8 = 2;
const SYN_RECV: u8 = 3;
const CLOSE_WAIT: u8 = 8;
/// The bytes of `unix_diag_msg`, `UDIAG_SHOW_PEER` and `UNIX_DIAG_PEER` of linux/unix_diag.h.
const UNIX_MESSAGE: usize = 16;
const SHOW_PEER: u32 = 4;
const UNIX_PEER: u16 = 2;
/// `INET_DIAG_CGROUP_ID` of linux/inet_diag.h.
const CGROUP_ID: u16 = 21;
/// The largest datagram that the kernel makes of a dump.
const DATAGRAM_BYTES: usize = 32 * 1024;

/// `INET_DIAG_REQ_BYTECODE`, and two of its operations.
const BYTECODE: u16 = 1;
const JUMP: u8 = 1;
const LOCAL_IS: u8 = 7;
/// The kernel compares each socket with every address.
const FILTER_ADDRESSES_MAX: usize = 64;

/// A socket: its family, and what the kernel knows it by.
pub(crate) type Socket = (u8, [u8; ID]);

/// Calls `take` with the local and the remote end of each TCP connection. IPv4 connections of dual-stack sockets have IPv4
/// addresses. The kernel leaves out those of other local addresses than `locals`, unless these are too many.
///
/// # Errors
/// The kernel lacks `CONFIG_INET_DIAG`.
pub fn tcp_connections(locals: &[IpAddr], mut take: impl FnMut(SocketAddr, SocketAddr)) -> io::Result<()> {
    dump(CONNECTED, &local_filter(locals), |message| {
        if let Some((local, remote)) = endpoint(message, 4, 8).zip(endpoint(message, 6, 24)) {
            take(local, remote);
        }
    })
}

/// A socket passes if a jump lands exactly at the end.
fn local_filter(locals: &[IpAddr]) -> Vec<u8> {
    if locals.is_empty() || locals.len() > FILTER_ADDRESSES_MAX {
        return Vec::new();
    }
    let operation = |code: u8, yes: usize, no: usize| [[code, yes as u8], (no as u16).to_ne_bytes()].concat();
    let mut code: Vec<u8> = Vec::new();
    for address in locals {
        let (family, octets) = match address {
            IpAddr::V4(it) => (libc::AF_INET as u8, it.octets().to_vec()),
            IpAddr::V6(it) => (libc::AF_INET6 as u8, it.octets().to_vec()),
        };
        // The prefix length, and any port.
        let condition = [&[family, 8 * octets.len() as u8, 0, 0][..], &[0xff; 4], &octets].concat();
        let accept = if code.is_empty() { Vec::new() } else { operation(JUMP, 4, code.len() + 4) };
        code =
            [operation(LOCAL_IS, condition.len() + 4, condition.len() + 8), condition, accept, code].concat();
    }
    [&(code.len() as u16 + 4).to_ne_bytes()[..], &BYTECODE.to_ne_bytes(), &code].concat()
}

pub(crate) fn endpoint(message: &[u8], port_at: usize, address_at: usize) -> Option<SocketAddr> {
    let address = match i32::from(*message.first()?) {
        libc::AF_INET => IpAddr::from(field::<4>(message, address_at)?),
        _ => IpAddr::from(field::<16>(message, address_at)?).to_canonical(),
    };
    Some(SocketAddr::new(address, u16::from_be_bytes(field(message, port_at)?)))
}

/// Calls `take` with the `inet_diag_msg` of each socket in one of the `states`, a bit for each.
pub(crate) fn dump(states: u32, filter: &[u8], take: impl FnMut(&[u8])) -> io::Result<()> {
    dump_protocol(libc::IPPROTO_TCP, states, filter, take)
}

/// The same for TCP or UDP.
pub(crate) fn dump_protocol(
    protocol: i32,
    states: u32,
    filter: &[u8],
    mut take: impl FnMut(&[u8]),
) -> io::Result<()> {
    [libc::AF_INET as u8, libc::AF_INET6 as u8].into_iter().try_for_each(|family| {
        ask(BY_FAMILY, libc::NLM_F_DUMP, protocol, states, (family, [0; ID]), filter, &mut take)
    })
}

/// Aborts a connection.
pub(crate) fn destroy(socket: Socket) -> io::Result<()> {
    ask(DESTROY, libc::NLM_F_ACK, libc::IPPROTO_TCP, u32::MAX, socket, &[], |_| {})
}

/// The server's end of a connection on this machine.
pub(crate) enum ServerEnd {
    /// Or it is closed, or unknown.
    Accepted,
    /// It waits for accept(2).
    Queued,
    /// The server wants it only once it has data (`TCP_DEFER_ACCEPT`).
    Deferred,
}

/// The socket with these ends that is bound to this interface, or to none.
fn socket_between(local: SocketAddr, remote: SocketAddr, ifindex: u32) -> Socket {
    let (local_ip, remote_ip) = (local.ip().to_canonical(), remote.ip().to_canonical());
    let octets = |address: IpAddr| match address {
        IpAddr::V4(it) => [&it.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(it) => it.octets().to_vec(),
    };
    let ports = [local.port().to_be_bytes(), remote.port().to_be_bytes()].concat();
    // It has no cookie.
    let id =
        [ports, octets(local_ip), octets(remote_ip), ifindex.to_ne_bytes().to_vec(), vec![0xff; 8]].concat();
    let family = if local_ip.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 } as u8;
    (family, field(&id, 0).unwrap_or([0; ID]))
}

/// How far a TCP connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TcpPhase {
    /// Its handshake is under way.
    Opening,
    /// This end can send.
    Open,
    /// This end has sent its FIN, and waits for the other.
    Closing,
    /// It is over, or unknown.
    Closed,
}

impl TcpPhase {
    /// The phase of a state of linux/tcp_states.h.
    pub const fn of(state: u8) -> Self {
        match state {
            SYN_SENT | SYN_RECV => Self::Opening,
            ESTABLISHED | CLOSE_WAIT => Self::Open,
            ..32 if CONNECTED >> state & 1 != 0 => Self::Closing,
            _ => Self::Closed,
        }
    }

    /// Whether the peer may be waiting. [`tcp_connections`] lists these.
    pub const fn is_connected(self) -> bool {
        matches!(self, Self::Open | Self::Closing)
    }
}

/// Asks for single TCP connections. The cost of each does not depend on the number of sockets.
pub struct TcpLookup(OwnedFd);

impl TcpLookup {
    /// # Errors
    /// The kernel lacks sock_diag(7).
    pub fn open() -> io::Result<Self> {
        open().map(Self)
    }

    /// The phase of a connection that is bound to this interface, or to none. Without `tcp_diag`, all seem closed.
    ///
    /// # Errors
    /// The kernel does not answer.
    pub fn phase(&self, local: SocketAddr, remote: SocketAddr, ifindex: u32) -> io::Result<TcpPhase> {
        let body: Vec<u8> =
            request_body(libc::IPPROTO_TCP, u32::MAX, socket_between(local, remote, ifindex), &[]);
        send_request(&self.0, BY_FAMILY, 0, body)?;
        // The answer is one message, of which only the start is needed.
        let mut answer = [0; NetlinkHeader::LEN + MESSAGE];
        recv(&self.0, &mut answer[..], RecvFlags::DONTWAIT)?;
        let body: &[u8] = &answer[NetlinkHeader::LEN..];
        if field(&answer, KIND_AT) == Some(BY_FAMILY.to_ne_bytes()) {
            return Ok(TcpPhase::of(body[1]));
        }
        match -field(body, 0).map_or(0, i32::from_ne_bytes) {
            libc::ENOENT => Ok(TcpPhase::Closed),
            error => Err(io::Error::from_raw_os_error(error)),
        }
    }
}

pub(crate) fn tcp_server_end(server: SocketAddr, client: SocketAddr) -> ServerEnd {
    let mut end = ServerEnd::Accepted;
    let socket: Socket = socket_between(server, client, 0);
    let _ = ask(BY_FAMILY, libc::NLM_F_ACK, libc::IPPROTO_TCP, u32::MAX, socket, &[], |message| {
        end = match (message.get(1).copied(), field(message, INODE_AT)) {
            (Some(SYN_RECV), _) => ServerEnd::Deferred,
            (Some(ESTABLISHED | CLOSE_WAIT), Some([0, 0, 0, 0])) => ServerEnd::Queued,
            _ => ServerEnd::Accepted,
        };
    });
    end
}

/// The inode of a unix socket's peer, which is 0 until that is accepted.
pub(crate) fn unix_peer_inode(inode: u32) -> Option<u32> {
    // A `unix_diag_req` for all states, without a cookie.
    let words = [u32::MAX, inode, SHOW_PEER, u32::MAX, u32::MAX].map(u32::to_ne_bytes).concat();
    let body = [&[libc::AF_UNIX as u8, 0, 0, 0][..], &words].concat();
    let mut peer: Option<u32> = None;
    exchange(BY_FAMILY, libc::NLM_F_ACK, body, |message| {
        // The first attribute behind the `unix_diag_msg`.
        let is_peer = field(message, UNIX_MESSAGE + 2) == Some(UNIX_PEER.to_ne_bytes());
        peer = field(message, UNIX_MESSAGE + 4).filter(|_| is_peer).map(u32::from_ne_bytes);
    })
    .ok()?;
    peer
}

/// One `inet_diag_req_v2`; `take` gets each `inet_diag_msg` of the answer. The kernel answers within the calls.
fn ask(
    kind: u16,
    flags: i32,
    protocol: i32,
    states: u32,
    socket: Socket,
    filter: &[u8],
    take: impl FnMut(&[u8]),
) -> io::Result<()> {
    exchange(kind, flags, request_body(protocol, states, socket, filter), take)
}

fn request_body(protocol: i32, states: u32, (family, id): Socket, filter: &[u8]) -> Vec<u8> {
    [&[family, protocol as u8, 0, 0][..], &states.to_ne_bytes(), &id, filter].concat()
}

fn open() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(SOCK_DIAG))?)
}

fn send_request(line: &OwnedFd, kind: u16, flags: i32, body: Vec<u8>) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    (header.message_type, header.flags) = (kind, (libc::NLM_F_REQUEST | flags) as u16);
    header.length = (NetlinkHeader::LEN + body.len()) as u32;
    let mut request = Vec::new();
    header.emit(&mut request).map_err(io::Error::other)?;
    request.extend(body);
    send(line, &request, SendFlags::empty())?;
    Ok(())
}

fn exchange(kind: u16, flags: i32, body: Vec<u8>, mut take: impl FnMut(&[u8])) -> io::Result<()> {
    let line = open()?;
    send_request(&line, kind, flags, body)?;
    let mut datagram = vec![0; DATAGRAM_BYTES];
    loop {
        let (length, _) = recv(&line, &mut datagram[..], RecvFlags::DONTWAIT)?;
        let mut rest = &datagram[..length];
        while let Ok(message) = NetlinkBuffer::new(rest) {
            let body = message.payload();
            rest = rest.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
            if message.message_type() != BY_FAMILY {
                // The end of a dump and an acknowledgement both begin with their error.
                let error = field(body, 0).map_or(0, i32::from_ne_bytes);
                return if error == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-error)) };
            }
            take(body);
        }
    }
}

pub(crate) fn field<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<[u8; BYTES]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// The value of an attribute behind an `inet_diag_msg`.
pub(crate) fn attribute<const BYTES: usize>(message: &[u8], kind: u16) -> Option<[u8; BYTES]> {
    let mut at: usize = MESSAGE;
    while u16::from_ne_bytes(field(message, at + 2)?) != kind {
        at += usize::from(u16::from_ne_bytes(field(message, at)?)).max(1).next_multiple_of(4);
    }
    field(message, at + 4)
}

/// The cgroup in which a socket was made.
pub(crate) fn cgroup_of(message: &[u8]) -> Option<u64> {
    attribute(message, CGROUP_ID).map(u64::from_ne_bytes)
}
#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn connections_are_listed_with_their_plain_addresses() {
        for (listen, connect) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::ffff:127.0.0.1", "127.0.0.1")]
        {
            let listener = TcpListener::bind((listen, 0)).expect("a port");
            let port = listener.local_addr().expect("its address").port();
            let client = TcpStream::connect((connect, port)).expect("a connection");
            let _accepted = listener.accept().expect("the other end");
            let (server, mut found) = (client.peer_addr().expect("the server"), Vec::new());
            let [one, other]: [IpAddr; 2] = ["192.0.2.1", "2001:db8::1"].map(|it| it.parse().unwrap());
            tcp_connections(&[one, other], |local, _| panic!("{local} has passed the filter"))
                .expect("a dump");
            tcp_connections(&[one, server.ip(), other], |local, remote| {
                found.extend((local == server).then_some(remote))
            })
            .expect("a dump");
            assert_eq!(found, [client.local_addr().expect("the client")], "{listen}");
            let phase = |remote: SocketAddr| TcpLookup::open().unwrap().phase(server, remote, 1).unwrap();
            assert_eq!(
                [found[0], SocketAddr::new(server.ip(), 1)].map(phase),
                [TcpPhase::Open, TcpPhase::Closed]
            );
        }
    }
}
