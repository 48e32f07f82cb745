//! Virtual MAC addresses, without an interface of their own.
//!
//! The MAC address is written only into ARP and neighbour discovery packets that have passed the gate of their floating IP. So a
//! node without the lease sends no frame from it.

use core::mem::size_of;

use aya_ebpf::helpers::generated::{bpf_l4_csum_replace, bpf_skb_change_type, bpf_skb_store_bytes};
use aya_ebpf::programs::TcContext;
use ringbeat_common::maps::{AddressKey, ipv4_key, mac_key, on_interface};

use crate::gate::{
    ADVERTISED, ADVERTISEMENT, ARP, ARP_OPERATION, ARP_REQUEST, ETHERNET_BYTES, ICMPV6, IPV6, IPV6_ADDRESSES,
    IPV6_BYTES, IPV6_NEXT_HEADER, ethertype, is_forwarded, read, serves,
};
use crate::maps;
use crate::packet::skb;

type Mac = [u16; 3];

/// Packet types of linux/if_packet.h.
const PACKET_HOST: u32 = 0;
const PACKET_OTHERHOST: u32 = 3;
const ETHERNET_SOURCE: u32 = 6;
/// Each is followed by its IP address.
const ARP_SENDER: u32 = ARP_OPERATION + 2;
const ARP_TARGET: u32 = ARP_SENDER + 10;
const ICMP: u32 = ETHERNET_BYTES + IPV6_BYTES;
const SOLICITATION: u8 = 135;
/// The first option, where Linux puts the link-layer address (RFC 4861, section 4.6.1).
const OPTION: u32 = ADVERTISED + 16;

/// Takes a frame to a virtual MAC address as this host's, while the gate is open.
#[inline(always)]
pub(crate) fn accept(ctx: &TcContext) {
    // SAFETY: the kernel keeps the context for the program's run.
    if unsafe { (*skb(ctx)).pkt_type } == PACKET_OTHERHOST
        && let Some(mac) = read::<Mac>(ctx, 0)
        && let Some(address) = find(ctx, mac_key(mac))
        && serves(&address)
    {
        // SAFETY: as above.
        unsafe { bpf_skb_change_type(skb(ctx), PACKET_HOST) };
    }
}

/// Rewrites a leaving packet that gives neighbours the MAC address of a floating IP.
#[inline(always)]
pub(crate) fn rewrite(ctx: &TcContext) -> Option<()> {
    let mac = match ethertype(ctx) {
        ARP if !is_forwarded(ctx) => rewrite_arp(ctx)?,
        IPV6 if !is_forwarded(ctx) => rewrite_discovery(ctx)?,
        _ => return None,
    };
    store(ctx, ETHERNET_SOURCE, mac);
    Some(())
}

#[inline(always)]
fn rewrite_arp(ctx: &TcContext) -> Option<Mac> {
    let sender: u32 = read(ctx, ARP_SENDER + 6)?;
    let mac = mac_of(ctx, ipv4_key(sender))?;
    // A gratuitous reply names it twice.
    if u16::from_be(read(ctx, ARP_OPERATION)?) != ARP_REQUEST && read::<u32>(ctx, ARP_TARGET + 6)? == sender {
        store(ctx, ARP_TARGET, mac);
    }
    store(ctx, ARP_SENDER, mac);
    Some(mac)
}

#[inline(always)]
fn rewrite_discovery(ctx: &TcContext) -> Option<Mac> {
    read::<u8>(ctx, IPV6_NEXT_HEADER).filter(|next| *next == ICMPV6)?;
    let subject = match read::<u8>(ctx, ICMP)? {
        SOLICITATION => IPV6_ADDRESSES,
        ADVERTISEMENT => ADVERTISED,
        _ => return None,
    };
    let mac = mac_of(ctx, read(ctx, subject)?)?;
    if let Some([1 | 2, 1]) = read::<[u8; 2]>(ctx, OPTION) {
        let old: Mac = read(ctx, OPTION + 2)?;
        let sum = |mac: Mac| u64::from(mac[0]) + u64::from(mac[1]) + u64::from(mac[2]);
        // SAFETY: the helper checks the offset.
        unsafe { bpf_l4_csum_replace(skb(ctx), ICMP + 2, sum(old), sum(mac), 4) };
        store(ctx, OPTION + 2, mac);
    }
    Some(mac)
}

/// An entry may outlive its floating IP, which then has no gate to pass.
#[inline(always)]
fn mac_of(ctx: &TcContext, address: AddressKey) -> Option<Mac> {
    let key = find(ctx, address).filter(|_| serves(&address))?;
    Some([key[1] as u16, key[2] as u16, key[3] as u16])
}

#[inline(always)]
fn find(ctx: &TcContext, key: AddressKey) -> Option<AddressKey> {
    // SAFETY: the kernel keeps the context for the program's run, and the value is copied at once.
    unsafe { maps::MACS.get(&on_interface(key, (*skb(ctx)).ifindex)).copied() }
}

#[inline(always)]
fn store(ctx: &TcContext, offset: u32, mac: Mac) {
    // SAFETY: the helper reads exactly the address, and checks the offset.
    unsafe { bpf_skb_store_bytes(skb(ctx), offset, mac.as_ptr().cast(), size_of::<Mac>() as u32, 0) };
}
