//! ICMP echo (RFC 792 and RFC 4443).

use std::io::Read as _;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, BorrowedFd};

use rustix::event::PollFlags;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use crate::{ProbeError, Transport, denied};

pub(crate) struct Ping {
    socket: Socket,
    peer: SockAddr,
    /// A raw socket gets every echo reply of this machine, and over IPv4 its IP header too.
    is_raw: bool,
    id: u16,
    sequence: u16,
}

impl Ping {
    pub(crate) fn open(peer: SocketAddr, interface: Option<&str>, id: u16) -> Result<Self, ProbeError> {
        let protocol: Protocol = if peer.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 };
        let open = |kind: Type| Socket::new(Domain::for_address(peer), kind, Some(protocol));
        // Where net.ipv4.ping_group_range allows it, any user may ping.
        let (socket, is_raw): (Socket, bool) = match open(Type::DGRAM) {
            Ok(socket) => (socket, false),
            Err(_) => (open(Type::RAW).map_err(|error| denied(error, "ping"))?, true),
        };
        socket.set_nonblocking(true)?;
        if let Some(interface) = interface {
            socket.bind_device(Some(interface.as_bytes()))?;
        }
        Ok(Self { socket, peer: peer.into(), is_raw, id, sequence: 0 })
    }

    fn is_answer(&self, packet: &[u8]) -> bool {
        let has_header: bool = self.is_raw && self.peer.is_ipv4();
        let header: usize =
            packet.first().filter(|_| has_header).map_or(0, |byte| usize::from(byte & 0xf) * 4);
        let Some([kind, _, _, _, high, low, ..]) = packet.get(header..) else { return false };
        let is_reply: bool = *kind == if self.peer.is_ipv4() { 0 } else { 129 };
        is_reply && (!self.is_raw || u16::from_be_bytes([*high, *low]) == self.id)
    }
}

impl Transport for Ping {
    fn send(&mut self) {
        self.sequence = self.sequence.wrapping_add(1);
        let kind: u16 = if self.peer.is_ipv4() { 8 << 8 } else { 128 << 8 };
        // Over IPv6 the kernel replaces the checksum.
        let sum: u32 = [kind, self.id, self.sequence].map(u32::from).iter().sum();
        let folded: u32 = (sum & 0xffff) + (sum >> 16);
        let checksum: u16 = !((folded + (folded >> 16)) as u16);
        let packet: Vec<u8> = [kind, checksum, self.id, self.sequence].map(u16::to_be_bytes).concat();
        _ = self.socket.send_to(&packet, &self.peer);
    }

    fn sockets(&self) -> Vec<(BorrowedFd<'_>, PollFlags)> {
        vec![(self.socket.as_fd(), PollFlags::IN)]
    }

    fn receive(&mut self) -> Vec<Option<[u8; 6]>> {
        let (mut buffer, mut answers): ([u8; 128], Vec<Option<[u8; 6]>>) = ([0; 128], Vec::new());
        while let Ok(length) = (&self.socket).read(&mut buffer) {
            if self.is_answer(&buffer[..length]) {
                answers.push(None);
            }
        }
        answers
    }
}
