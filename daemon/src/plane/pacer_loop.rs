//! The loop that drives the kernel's pacer, because a BPF timer cannot send packets.
//!
//! One frame circles through a veth pair. A TBF qdisc on one end releases it once an interval, and `pacer_beat` on the other end sends the probes
//! and returns it. The first end is in a network namespace that only this process holds, so the pair ends with the daemon, however that ends.

use std::error::Error;
use std::fs;
use std::os::fd::OwnedFd;

use netlink_packet_core::{DefaultNla, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcMessage, TcOption};
use ringbeat_common::pacing::PACKET_BYTES;

use super::attach::InterfaceProgram;
use crate::netlink::{Netlink, NetlinkError};
use crate::sys::bpf::Hook;
use crate::sys::packet::PacketSocket;
use crate::sys::socket::{interface_index, leave_network};

const QUEUE_END: &str = "queue";
/// Of linux/pkt_sched.h.
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_BURST: u16 = 6;
const LINKLAYER_ETHERNET: u8 = 1;

pub(super) type LoopError = Box<dyn Error + Send + Sync>;

/// What a loop is made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoopSettings {
    pub(super) interval_ns: u64,
    pub(super) is_ipv6: bool,
}

impl LoopSettings {
    const fn packet_bytes(self) -> usize {
        PACKET_BYTES[self.is_ipv6 as usize]
    }
}

/// Opening and dropping wait for the RTNL lock.
pub(super) struct PacerLoop {
    pub(super) settings: LoopSettings,
    socket: PacketSocket,
    _links: [Option<OwnedFd>; 2],
}

impl PacerLoop {
    pub(super) fn open(
        settings: LoopSettings,
        [beat, queue]: &[InterfaceProgram; 2],
    ) -> Result<Self, LoopError> {
        // The previous daemon's may not be gone yet.
        let name = format!("rbpace{:08x}", getrandom::u32().map_err(|error| error.to_string())?);
        let inside = || -> Result<_, LoopError> {
            leave_network()?;
            request(RouteNetlinkMessage::NewLink(veth_pair(&name)), NLM_F_CREATE | NLM_F_EXCL)?;
            let (ifindex, link) = set_up(QUEUE_END, queue)?;
            request(RouteNetlinkMessage::NewQueueDiscipline(token_bucket(ifindex, settings)), NLM_F_CREATE)?;
            Ok((PacketSocket::open(ifindex, 0)?, link))
        };
        let (socket, link) = std::thread::scope(|scope| -> Result<_, LoopError> {
            std::thread::Builder::new()
                .spawn_scoped(scope, inside)?
                .join()
                .map_err(|_| "a thread has panicked")?
        })?;
        Ok(Self { settings, socket, _links: [link, set_up(&name, beat)?.1] })
    }

    /// Starts a frame. The caller notices if it does not come round.
    pub(super) fn inject(&self, generation: u64) {
        let mut frame = [0; PACKET_BYTES[1]];
        let protocol = if self.settings.is_ipv6 { libc::ETH_P_IPV6 } else { libc::ETH_P_IP };
        frame[..8].copy_from_slice(&generation.to_ne_bytes());
        frame[12..14].copy_from_slice(&(protocol as u16).to_be_bytes());
        let _ = self.socket.send(&frame[..self.settings.packet_bytes()]);
    }
}

fn request(message: RouteNetlinkMessage, flags: u16) -> Result<bool, NetlinkError> {
    Netlink::open()?.exchange(message, NLM_F_ACK | flags, |_| Ok(()))
}

/// `name` is the end in the daemon's namespace.
fn veth_pair(name: &str) -> LinkMessage {
    let (mut pair, mut peer) = (LinkMessage::default(), LinkMessage::default());
    peer.attributes =
        vec![LinkAttribute::IfName(name.to_owned()), LinkAttribute::NetNsPid(std::process::id())];
    let info = vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer)))];
    pair.attributes = vec![LinkAttribute::IfName(QUEUE_END.to_owned()), LinkAttribute::LinkInfo(info)];
    pair
}

fn set_up(name: &str, program: &InterfaceProgram) -> Result<(u32, Option<OwnedFd>), LoopError> {
    // Router solicitations would take the frame's tokens.
    let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
    let (ifindex, mut message) = (interface_index(name)?, LinkMessage::default());
    let link: Option<OwnedFd> = program.try_on(ifindex, Hook::Ingress)?;
    (message.header.index, message.header.flags, message.header.change_mask) =
        (ifindex, LinkFlags::Up, LinkFlags::Up);
    request(RouteNetlinkMessage::SetLink(message), 0)?;
    Ok((ifindex, link))
}

/// The bucket's spare half makes up for a late timer, so that the beats do not drift.
fn token_bucket(ifindex: u32, settings: LoopSettings) -> TcMessage {
    let bytes = settings.packet_bytes() as u32;
    let rate = (u64::from(bytes) * 1_000_000_000).div_ceil(settings.interval_ns) as u32;
    // `struct tc_tbf_qopt`: the rate, no peak rate, and the queue's limit.
    let words: [u32; 9] =
        [u32::from_ne_bytes([0, LINKLAYER_ETHERNET, 0, 0]), 0, rate, 0, 0, 0, 2 * bytes, 0, 0];
    let option = |kind: u16, value: &[u8]| TcOption::Other(DefaultNla::new(kind, value.to_vec()));
    let options = vec![
        option(TCA_TBF_PARMS, words.map(u32::to_ne_bytes).as_flattened()),
        option(TCA_TBF_BURST, &(bytes * 3 / 2).to_ne_bytes()),
    ];
    let mut message = TcMessage::with_index(ifindex.cast_signed());
    message.header.parent = TcHandle::ROOT;
    message.attributes = vec![TcAttribute::Kind("tbf".to_owned()), TcAttribute::Options(options)];
    message
}
