//! Probes of routers and other nodes on the client networks, by ARP and neighbour discovery. No host can serve or route IP without
//! answering these, whatever its firewall does to pings.
//!
//! The main loop uses the sockets itself, and they never block. A thread that waited for the RTNL lock would look like a dead port.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::net::{RecvFlags, recvfrom};
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};

use super::wire::{self, Station};
use crate::sys::packet::PacketSocket;

/// The most packets that one call reads from each socket.
const READS_MAX: usize = 512;
/// The most targets that are remembered. The table is emptied when it is full, which costs some broadcasts.
const TARGETS_MAX: usize = 8192;
const PACKET_BYTES: usize = 128;

/// The sockets for all interfaces, and the targets that have been probed.
#[derive(Debug)]
pub struct NeighbourProber {
    /// It sends both kinds of probes, and receives ARP replies.
    frames: PacketSocket,
    /// None on a kernel without IPv6.
    advertisements: Option<Socket>,
    /// By address and interface.
    targets: BTreeMap<(IpAddr, u32), Target>,
}

/// Only a target whose last probe went unanswered needs a broadcast.
#[derive(Clone, Copy, Debug, Default)]
struct Target {
    mac: Option<[u8; 6]>,
    has_answered: bool,
}

impl NeighbourProber {
    /// # Errors
    /// The daemon lacks CAP_NET_RAW.
    pub fn open() -> io::Result<Self> {
        let frames = PacketSocket::open(0, wire::ARP)?;
        SockRef::from(&frames).attach_filter(&only_unicast())?;
        let advertisements = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6)).ok();
        if let Some(socket) = &advertisements {
            socket.set_nonblocking(true)?;
            socket.attach_filter(&only_solicited())?;
        }
        Ok(Self { frames, advertisements, targets: BTreeMap::new() })
    }

    /// A probe that cannot be sent is one that gets no answer.
    pub fn probe(&mut self, ifindex: u32, own: Station<[u8; 6], Option<IpAddr>>, target: IpAddr) {
        if self.targets.len() >= TARGETS_MAX {
            self.targets.clear();
        }
        let known = self.targets.entry((target, ifindex)).or_default();
        let mac = known.mac.filter(|_| std::mem::take(&mut known.has_answered));
        if let Some(frame) = wire::solicitation(own, Station { mac, address: target }) {
            let _ = self.frames.send_on(ifindex, &frame);
        }
    }

    /// The targets that have answered, each with its interface.
    pub fn take_answers(&mut self) -> Vec<(u32, IpAddr)> {
        let (mut packet, mut answers) = ([0; PACKET_BYTES], Vec::new());
        for _ in 0..READS_MAX {
            let Ok((length, ifindex)) = self.frames.receive_from(&mut packet) else { break };
            if let Some(claim) = wire::arp_claim(&packet[..length])
                && let Some(target) = self.targets.get_mut(&(claim.address, ifindex))
            {
                *target = Target { mac: Some(claim.mac), has_answered: true };
                answers.push((ifindex, claim.address));
            }
        }
        for socket in self.advertisements.iter().cycle().take(READS_MAX) {
            let Ok((length, _, from)) = recvfrom(socket, &mut packet[..], RecvFlags::empty()) else { break };
            let Some(SocketAddr::V6(from)) = from.and_then(|from| SocketAddr::try_from(from).ok()) else {
                continue;
            };
            let Some(Station { mac, address }) = wire::advertised(&packet[..length]) else { continue };
            // A link-local sender comes with its interface. Any other address is on one interface only.
            let probed = self.targets.range_mut((address, 0)..=(address, u32::MAX));
            for ((_, ifindex), target) in probed.filter(|((_, it), _)| [0, *it].contains(&from.scope_id())) {
                // The answer to a unicast solicitation need not repeat the MAC address.
                *target = Target { mac: mac.or(target.mac), has_answered: true };
                answers.push((*ifindex, address));
            }
        }
        answers
    }
}

const LOAD_BYTE: u16 = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
const IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
const IF_SET: u16 = (libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K) as u16;
const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

/// Passes the ARP replies to this host. The broadcasts of a large network would crowd them out of the socket's buffer.
fn only_unicast() -> [SockFilter; 6] {
    const OPERATION_AT: u32 = 21;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE).cast_unsigned()),
        SockFilter::new(IF_EQUAL, 0, 3, libc::PACKET_HOST.into()),
        SockFilter::new(LOAD_BYTE, 0, 0, OPERATION_AT),
        SockFilter::new(IF_EQUAL, 0, 1, wire::REPLY.into()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}

/// Passes the neighbour advertisements that answer a solicitation.
fn only_solicited() -> [SockFilter; 6] {
    const FLAGS_AT: u32 = 4;
    const SOLICITED: u32 = 0x40;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, 0),
        SockFilter::new(IF_EQUAL, 0, 3, wire::ADVERTISEMENT.into()),
        SockFilter::new(LOAD_BYTE, 0, 0, FLAGS_AT),
        SockFilter::new(IF_SET, 0, 1, SOLICITED),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ]
}
