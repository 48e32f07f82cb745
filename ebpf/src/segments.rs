//! Reports the TCP segments that open or close a connection of a floating IP, so that the daemon need not walk all sockets.
//!
//! A report is only a hint: the daemon asks the kernel for that connection's state. So a forged segment changes no list. Segments
//! behind IP options or extension headers are not reported, and the daemon finds their connections in its next walk.

use aya_ebpf::bindings::BPF_RB_AVAIL_DATA;
use aya_ebpf::helpers::generated::bpf_ringbuf_query;
use aya_ebpf::programs::TcContext;
use ringbeat_common::limits::SEGMENTS_UNREAD_MAX;
use ringbeat_common::maps::{AddressKey, TcpSegment, ipv4_key};

use crate::gate::{
    self, ETHERNET_BYTES, IPV4, IPV4_ADDRESSES, IPV6, IPV6_ADDRESSES, IPV6_BYTES, IPV6_NEXT_HEADER,
};
use crate::maps;
use crate::packet::{Bytes as _, Linear};

const TCP: u8 = 6;
const FIN: u8 = 1;
const SYN: u8 = 2;
const RST: u8 = 4;
/// Version 4, and a header without options.
const PLAIN_IPV4: u8 = 0x45;
/// Offsets in a packet.
const IPV4_PROTOCOL: u32 = ETHERNET_BYTES + 9;
const IPV4_TCP: u32 = ETHERNET_BYTES + 20;
const IPV6_TCP: u32 = ETHERNET_BYTES + IPV6_BYTES;
/// Offset in a TCP header.
const FLAGS: u32 = 13;
/// With the ring buffer's header.
const RECORD_BYTES: usize = size_of::<TcpSegment>() + 8;

/// Reports a leaving SYN, FIN or RST, unless it is forwarded.
#[inline(always)]
pub(crate) fn report_sent(ctx: &TcContext) {
    let flags: u8 = flags(ctx).unwrap_or(0);
    if flags & (SYN | FIN | RST) != 0
        && !gate::is_forwarded(ctx)
        && let Some(([local, remote], [local_port, remote_port])) = ends(ctx)
    {
        report(&TcpSegment {
            local,
            remote,
            local_port,
            remote_port,
            is_opening: u32::from(flags & SYN != 0),
        });
    }
}

/// Reports an arriving FIN or RST. A SYN opens nothing unless this node answers it.
#[inline(always)]
pub(crate) fn report_received(ctx: &TcContext) {
    if flags(ctx).unwrap_or(0) & (FIN | RST) != 0
        && let Some(([remote, local], [remote_port, local_port])) = ends(ctx)
    {
        report(&TcpSegment { local, remote, local_port, remote_port, is_opening: 0 });
    }
}

/// The flags of a TCP segment. Every packet pays for this, so it calls no helper.
#[inline(always)]
fn flags(ctx: &TcContext) -> Option<u8> {
    let packet: Linear = Linear(ctx.data(), ctx.data_end());
    let octet = |offset: u32| packet.read::<u8>(offset as usize);
    // The last octet comes first, so that one check of the length covers all.
    let (flags, is_tcp): (u8, bool) = match gate::ethertype(ctx) {
        IPV4 => {
            (octet(IPV4_TCP + FLAGS)?, octet(IPV4_PROTOCOL)? == TCP && octet(ETHERNET_BYTES)? == PLAIN_IPV4)
        }
        IPV6 => (octet(IPV6_TCP + FLAGS)?, octet(IPV6_NEXT_HEADER)? == TCP),
        _ => return None,
    };
    is_tcp.then_some(flags)
}

/// The addresses and the ports of a segment, those of its source first.
#[inline(always)]
fn ends(ctx: &TcContext) -> Option<([AddressKey; 2], [u16; 2])> {
    if gate::ethertype(ctx) == IPV4 {
        let [source, destination]: [u32; 2] = gate::read(ctx, IPV4_ADDRESSES)?;
        Some(([ipv4_key(source), ipv4_key(destination)], gate::read(ctx, IPV4_TCP)?))
    } else {
        Some((gate::read(ctx, IPV6_ADDRESSES)?, gate::read(ctx, IPV6_TCP)?))
    }
}

#[inline(always)]
fn report(segment: &TcpSegment) {
    if maps::RESETTING.get_ptr(&segment.local).is_none() {
        return;
    }
    // Asking takes no lock, so in a flood the CPUs do not wait for each other at a full buffer.
    // SAFETY: the map is a ring buffer.
    let unread_bytes: u64 =
        unsafe { bpf_ringbuf_query((&raw const maps::SEGMENTS).cast_mut().cast(), BPF_RB_AVAIL_DATA.into()) };
    if unread_bytes < (SEGMENTS_UNREAD_MAX * RECORD_BYTES) as u64 {
        let _ = maps::SEGMENTS.output(segment, 0);
    }
}
