//! The gate: packets of a leased address or service pass while this node's lease lasts, and not a moment longer.
//!
//! The clock is compared for every packet, so the gate holds when every process of the node is frozen, and the latch is
//! looked at first, so it closes with the death of the daemon. Answers to ARP and neighbour solicitation count as
//! packets of the address that they speak for. What is not leased pays for one look into a table. An address that fencing
//! keeps single needs the daemon alone.
//!
//! A neighbour solicitation to the group of the address comes in all the same: the group is that of every address with
//! the same end, the packet tells of its sender alone (RFC 4861, section 7.2.3), and its answer does not leave. One that
//! is sent to the address itself is a packet for it.
//!
//! Deliberately not there: VLAN tags inside the packet (the gate stands on the interface that has the address), and the
//! escapes that `docs/design/lease.md` names.

use core::mem;
use core::ptr::{addr_of, addr_of_mut};

use aya_ebpf::helpers::generated::{bpf_get_smp_processor_id, bpf_skb_load_bytes};
use aya_ebpf::programs::{SkBuffContext, TcContext};
use ringbeat_common::lease;
use ringbeat_common::limits::{GATES_MAX, PASS_ROWS, SERVICE_GATE};
use ringbeat_common::maps::{AddressKey, Desired, Latch, ipv4_key};

use crate::packet::skb;
use crate::service_queue::{self, PacketSender};
use crate::{atomic, clock, maps};

pub(crate) const ETHERNET_BYTES: u32 = 14;
pub(crate) const IPV4: u16 = 0x0800;
pub(crate) const ARP: u16 = 0x0806;
pub(crate) const IPV6: u16 = 0x86dd;
/// Offset of an IPv4 header's two addresses.
pub(crate) const IPV4_ADDRESSES: u32 = ETHERNET_BYTES + 12;
/// Offset of an IPv6 header's two addresses.
pub(crate) const IPV6_ADDRESSES: u32 = ETHERNET_BYTES + 8;
pub(crate) const IPV6_NEXT_HEADER: u32 = ETHERNET_BYTES + 6;
pub(crate) const IPV6_BYTES: u32 = 40;
pub(crate) const ICMPV6: u8 = 58;
/// Type of a neighbour advertisement (RFC 4861, section 4.4).
pub(crate) const ADVERTISEMENT: u8 = 136;
/// Where it names the address that it speaks for.
pub(crate) const ADVERTISED: u32 = ETHERNET_BYTES + IPV6_BYTES + 8;
/// Offset of an ARP packet's operation (RFC 826), of IPv4 over Ethernet.
pub(crate) const ARP_OPERATION: u32 = ETHERNET_BYTES + 6;
pub(crate) const ARP_REQUEST: u16 = 1;

/// An ARP packet from its operation on.
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct Arp {
    operation: u16,
    sender_hardware: [u8; 6],
    sender: u32,
    target_hardware: [u8; 6],
    target: u32,
}

/// Whether a packet may leave.
#[inline(always)]
pub(crate) fn passes_out(ctx: &TcContext) -> bool {
    if is_from_former_service(ctx) {
        return false;
    }
    if is_foreign(ctx, IPV4_ADDRESSES + 3, IPV6_ADDRESSES + 15) {
        return true;
    }
    let Some(source) = comes_from(ctx) else { return true };
    if !passes(&source, is_forwarded(ctx)) {
        return false;
    }
    match advertises(ctx) {
        // Mostly it speaks for its own source, and is counted once.
        Some(address) if address != source => passes(&address, is_forwarded(ctx)),
        _ => true,
    }
}

/// Whether the sender is a service that has been stopped, or has no lease.
#[inline(always)]
fn is_from_former_service(ctx: &TcContext) -> bool {
    match service_queue::sender(skb(ctx)) {
        PacketSender::Other => false,
        PacketSender::StoppedService => true,
        PacketSender::Service => {
            let now_ns: u64 = clock::now_ns();
            let has_daemon: bool = is_alive(now_ns);
            let has_lease: bool =
                maps::lease().is_some_and(|words| lease::is_open(&words, SERVICE_GATE, now_ns));
            !(has_daemon && has_lease)
        }
    }
}

/// Whether a packet may leave by an interface that is not the address's own. The kernel answers for an address on every
/// interface (the weak host model, RFC 1122, section 3.3.4.2), and such answers are this node's; what it forwards for
/// others, the address's present holder among them, is not.
#[inline(always)]
pub(crate) fn passes_local(ctx: &TcContext) -> bool {
    is_forwarded(ctx) || passes_out(ctx)
}

/// Whether a leaving packet has come from another host.
#[inline(always)]
pub(crate) fn is_forwarded(ctx: &TcContext) -> bool {
    // SAFETY: the kernel keeps the context for the program's run.
    unsafe { (*skb(ctx)).ingress_ifindex != 0 }
}

/// Whether a packet may come in.
#[inline(always)]
pub(crate) fn passes_in(ctx: &TcContext) -> bool {
    if is_foreign(ctx, IPV4_ADDRESSES + 7, IPV6_ADDRESSES + 31) {
        return true;
    }
    match spoken_to(ctx) {
        None => true,
        Some(address) => passes(&address, true),
    }
}

/// Whether the last octet of a packet's address, at these offsets, tells that it is not leased. Most packets are done with
/// that. Of ARP and ICMPv6, which may speak for another address, and of what cannot be read in place, nothing is told.
#[inline(always)]
fn is_foreign(ctx: &TcContext, ipv4: u32, ipv6: u32) -> bool {
    let start = ctx.data();
    let octet = match ethertype(ctx) {
        IPV4 => start + ipv4 as usize,
        IPV6 => {
            let kind = start + IPV6_NEXT_HEADER as usize;
            // SAFETY: inside the packet.
            if kind + 1 > ctx.data_end() || unsafe { *(kind as *const u8) } == ICMPV6 {
                return false;
            }
            start + ipv6 as usize
        }
        _ => return false,
    };
    if octet + 1 > ctx.data_end() {
        return false;
    }
    let Some(words) = maps::lease() else { return false };
    // SAFETY: inside the packet.
    !lease::may_be_leased(&words, unsafe { *(octet as *const u8) })
}

/// Whether a packet of a leased service may pass. What stays on this node does: local checks want to know whether a
/// service is well before anybody else may reach it.
#[inline(always)]
pub(crate) fn passes_cgroup(ctx: &SkBuffContext) -> bool {
    // SAFETY: the kernel keeps the context for the program's run.
    let ifindex = unsafe { (*skb(ctx)).ifindex };
    if ifindex == maps::LOOPBACK {
        return true;
    }
    passes_gate(SERVICE_GATE, clock::now_ns(), None)
}

/// The address that a leaving packet is from; of ARP, the one that it speaks for.
#[inline(always)]
fn comes_from(ctx: &TcContext) -> Option<AddressKey> {
    match ethertype(ctx) {
        IPV4 => read::<u32>(ctx, IPV4_ADDRESSES).map(ipv4_key),
        ARP => read::<Arp>(ctx, ARP_OPERATION).map(|arp| ipv4_key(arp.sender)),
        IPV6 => read::<AddressKey>(ctx, IPV6_ADDRESSES),
        _ => None,
    }
}

/// The address that a leaving neighbour advertisement speaks for, beside the one that it is from.
#[inline(always)]
fn advertises(ctx: &TcContext) -> Option<AddressKey> {
    let is_advertisement = ethertype(ctx) == IPV6
        && read::<u8>(ctx, IPV6_NEXT_HEADER)? == ICMPV6
        && read::<u8>(ctx, ETHERNET_BYTES + IPV6_BYTES)? == ADVERTISEMENT;
    if is_advertisement { read::<AddressKey>(ctx, ADVERTISED) } else { None }
}

/// The address that a packet is for. Of ARP only questions: the news of others, who has it now, must come in.
#[inline(always)]
fn spoken_to(ctx: &TcContext) -> Option<AddressKey> {
    match ethertype(ctx) {
        IPV4 => read::<u32>(ctx, IPV4_ADDRESSES + 4).map(ipv4_key),
        ARP => {
            let arp = read::<Arp>(ctx, ARP_OPERATION)?;
            let asks = u16::from_be(arp.operation) == ARP_REQUEST && arp.sender != arp.target;
            if asks { Some(ipv4_key(arp.target)) } else { None }
        }
        IPV6 => read::<AddressKey>(ctx, IPV6_ADDRESSES + 16),
        _ => None,
    }
}

#[inline(always)]
pub(crate) fn ethertype(ctx: &TcContext) -> u16 {
    // SAFETY: the kernel keeps the context for the program's run.
    u16::from_be(unsafe { (*skb(ctx)).protocol } as u16)
}

/// A value of the packet; none if it ends before.
#[inline(always)]
pub(crate) fn read<T: Copy>(ctx: &TcContext, offset: u32) -> Option<T> {
    let mut value = mem::MaybeUninit::<T>::zeroed();
    // SAFETY: the helper fills the value whole, or nothing of it.
    unsafe {
        let size = mem::size_of::<T>() as u32;
        if bpf_skb_load_bytes(skb(ctx).cast(), offset, value.as_mut_ptr().cast(), size) != 0 {
            return None;
        }
        Some(value.assume_init())
    }
}

/// Whether a packet of this address may pass. One that `is_received` from another host is only forwarded if this node does
/// not have the address.
#[inline(always)]
fn passes(address: &AddressKey, is_received: bool) -> bool {
    // The clock before the table: a run held up between the two passes by the gate that the address had, and is not to be
    // logged as one that passed later.
    let now_ns = clock::now_ns();
    // SAFETY: a copy of one word. Entries are written while all gates are closed; in a hand-over none that stays is.
    let gate = match unsafe { maps::ADDRESSES.get(address) } {
        Some(gate) => *gate as usize,
        // The kernel replaces an entry by putting the new one at the head of its chain and taking the old one out: who is between
        // the two just then finds neither, and would let pass what is shut off.
        None => match desired(address).or_else(|| desired(address)) {
            Some(desired) if desired.is_fenced() => return is_fenced(address) && is_alive(now_ns),
            Some(desired) => desired.gate(),
            None => return true,
        },
    };
    passes_gate(gate, now_ns, is_received.then_some(address))
}

/// Whether this node holds an address resource, and its gate is open.
#[inline(always)]
pub(crate) fn serves(address: &AddressKey) -> bool {
    let now_ns = clock::now_ns();
    let Some(entry) = desired(address).filter(|_| is_alive(now_ns)) else { return false };
    entry.is_fenced() || maps::lease().is_some_and(|words| lease::is_open(&words, entry.gate(), now_ns))
}

/// Whether an address is one that needs no lease. Asked a second time, for the first place may have been given to another
/// address while this run was held up.
#[inline(always)]
fn is_fenced(address: &AddressKey) -> bool {
    desired(address).is_some_and(Desired::is_fenced)
}

/// What an address of the desired state is pointed at.
#[inline(always)]
fn desired(address: &AddressKey) -> Option<Desired> {
    // SAFETY: a copy of one word. A place that is given away while this run reads it says another gate, but only of
    // the two that such addresses have: it is then as if the run had come before the change, or after it.
    unsafe { maps::DESIRED.get(address).or_else(|| maps::DESIRED_MORE.get(address)) }
        .map(|word| Desired(*word))
}

/// Whether the node's daemon lives, or is being replaced in time. In a benchmark's silence it counts as dead.
#[inline(always)]
fn is_alive(now_ns: u64) -> bool {
    maps::latch().is_some_and(|latch| !Latch::is_gone(latch.state, latch.handover_until_ns, now_ns))
        && !maps::is_silent()
}

/// Whether the gate is open now; and its log. Without table or latch it is closed.
///
/// The clock was read before the latch is: a run held up between the two would else take a daemon that registered in time
/// for one that did not come. For the first pass of a log that time may be from before the gate was opened, so it is read
/// once more. Whether it is the first is asked before the gate is: the daemon clears the log, then opens, so who finds
/// it clear and the gate open passes by the new opening.
#[inline(always)]
fn passes_gate(gate: usize, now_ns: u64, received_for: Option<&AddressKey>) -> bool {
    let log = maps::GATE_LOGS.get_ptr_mut((gate & (GATES_MAX - 1)) as u32);
    // SAFETY: a valid map value.
    let is_first = log.is_some_and(|log| unsafe { atomic::load(addr_of!((*log).first_pass_ns)) } == 0);
    // Here the latch is read.
    let (Some(words), Some(latch)) = (maps::lease(), maps::latch()) else { return false };
    let open = !Latch::is_gone(latch.state, latch.handover_until_ns, now_ns)
        && lease::is_open(&words, gate, now_ns)
        && !maps::is_silent();
    if !open && received_for.and_then(desired).is_some_and(Desired::is_released) {
        return true;
    }
    if let Some(log) = log {
        // SAFETY: a valid map value; all writes are atomic.
        unsafe {
            if !open {
                atomic::add(addr_of_mut!((*log).dropped), 1);
                return false;
            }
            let pass_ns = if is_first { clock::now_ns() } else { now_ns };
            if is_first {
                // Of two first ones the other may have left by now, so its time stands.
                atomic::swap(addr_of_mut!((*log).first_pass_ns), 0, pass_ns);
            }
            let row = bpf_get_smp_processor_id() as usize & (PASS_ROWS - 1);
            let index = row * GATES_MAX + (gate & (GATES_MAX - 1));
            if let Some(passes) = maps::GATE_PASSES.get_ptr_mut(index as u32) {
                atomic::add(addr_of_mut!((*passes).passed), 1);
                // A run that was held up must not hide those that have overtaken it.
                atomic::raise(addr_of_mut!((*passes).last_pass_ns), pass_ns);
            }
        }
    }
    open
}
