//! Sends probes without waking a thread. `daemon/src/plane/pacer_loop.rs` describes the loop that drives it.
//!
//! The egress program completes each copy, so a frame says no more about the daemon than an answer does.

use core::ffi::c_void;
use core::ptr::{self, addr_of, addr_of_mut};

use aya_ebpf::btf_maps::Array;
use aya_ebpf::helpers::generated::{
    bpf_clone_redirect, bpf_csum_diff, bpf_loop, bpf_skb_change_tail, bpf_skb_load_bytes, bpf_skb_store_bytes,
};
use aya_ebpf::macros::btf_map;
use aya_ebpf::programs::TcContext;
use ringbeat_common::event::Event;
use ringbeat_common::frame::FRAME_BYTES;
use ringbeat_common::limits::{NODES_MAX, QUEUE_PRIORITY, SLOTS_MAX};
use ringbeat_common::pacing::{
    HOLD_NS, PACER_CELL, PACKET_BYTES, PacerState, ProbeTemplate, ProbeTurn, TEMPLATE_FRESH_NS,
    TEMPLATE_LIFE_NS,
};

use crate::ingress::{Ingress, folded};
use crate::maps::{self, MAPPED};
use crate::{atomic, clock, gate};

/// BPF_F_INVALIDATE_HASH: bonds and queues choose by each copy's own addresses.
const NEW_FLOW: u64 = 2;
/// In an IPv6 packet: the addresses and the UDP checksum, in words of 16 bits.
const ADDRESSES_AT: usize = 11;
const CHECKSUM_AT: usize = 30;
const UDP_BYTES: u16 = 8 + FRAME_BYTES as u16;
const UDP: u16 = 17;

#[btf_map]
static PACER: Array<PacerState, 1, MAPPED> = Array::new();
#[btf_map]
static TEMPLATES: Array<ProbeTemplate, SLOTS_MAX, MAPPED> = Array::new();

/// A probe of the node that this one follows has arrived.
#[inline(always)]
pub(crate) fn note_leader(now_ns: u64) {
    if let Some(pacer) = PACER.get_ptr_mut(0) {
        // SAFETY: a valid map value.
        unsafe { atomic::store(addr_of_mut!((*pacer).leader_ns), now_ns) };
    }
}

/// Keeps a probe of the thread as the cell's template. A copy that is made meanwhile may be lost.
#[inline(always)]
pub(crate) fn learn(ctx: &TcContext, cell: usize) -> Option<()> {
    let (pacer, template) = (PACER.get(0)?, TEMPLATES.get_ptr_mut(cell as u32)?);
    let length: u32 = packet_bytes(pacer);
    if pacer.generation == 0
        || gate::is_forwarded(ctx)
        || ctx.ifindex() == maps::LOOPBACK
        || ctx.len() != length
    {
        return None;
    }
    // SAFETY: a valid map value, whose packet has room for either length.
    unsafe {
        let packet = &mut (*template).packet;
        bpf_skb_load_bytes(ctx.skb.skb.cast(), 0, packet.as_mut_ptr().cast(), length);
        if pacer.family != 0 {
            // The thread's checksum may have been left to the NIC. This is the rest of the pseudo-header.
            packet[CHECKSUM_AT] = (UDP_BYTES + UDP).to_be();
            let start: *mut u32 = addr_of_mut!(packet[ADDRESSES_AT]).cast();
            packet[CHECKSUM_AT] =
                folded(u64::from(
                    bpf_csum_diff(ptr::null_mut(), 0, start, 32 + u32::from(UDP_BYTES), 0) as u32
                ));
        }
        atomic::store(addr_of_mut!((*template).learned_ns), clock::now_ns());
    }
    Some(())
}

/// Wakes the daemon once if a beat that was due before `planned_ns` has not come.
#[inline(always)]
pub(crate) fn report_missed_beat(planned_ns: u64) {
    // SAFETY: a valid map value.
    let Some(pacer) = PACER.get_ptr_mut(0).map(|it| unsafe { &mut *it }) else { return };
    let beat_ns: u64 = pacer.beat_ns;
    if pacer.generation != 0 && planned_ns > beat_ns + 2 * pacer.interval_ns && pacer.reported_ns != beat_ns {
        pacer.reported_ns = beat_ns;
        wake_thread();
    }
}

#[inline(always)]
fn wake_thread() {
    let _ = maps::EVENTS.output(Event { cell: PACER_CELL, ..Event::default() }, 0);
}

/// The generation, if this is the frame that should be circling.
#[inline(always)]
pub(crate) fn generation(ctx: &TcContext) -> Option<u64> {
    let wanted: u64 = PACER.get(0)?.generation;
    ctx.read::<u64>(0).filter(|found| *found == wanted && wanted != 0)
}

#[repr(C)]
struct Beat {
    skb: *mut aya_ebpf::bindings::__sk_buff,
    now_ns: u64,
}

/// Sends one beat's probes, and prepares the frame for its next round.
#[inline(always)]
pub(crate) fn beat(ctx: &TcContext) -> Option<()> {
    let (generation, pacer) = (generation(ctx)?, PACER.get_ptr_mut(0)?);
    let (skb, now_ns) = (ctx.skb.skb, clock::now_ns());
    // SAFETY: a valid map value and context. Only one frame circles, so this is the only writer of its fields.
    unsafe {
        let (length, interval_ns) = (packet_bytes(&*pacer), (*pacer).interval_ns);
        if ctx.len() != length && bpf_skb_change_tail(skb, length, 0) != 0 {
            return None;
        }
        (*skb).priority = QUEUE_PRIORITY;
        let mut beat = Beat { skb, now_ns };
        bpf_loop((*pacer).count as u32, probe_step as *mut c_void, addr_of_mut!(beat).cast(), 0);
        (*pacer).skipped += now_ns.saturating_sub((*pacer).beat_ns + interval_ns).checked_div(interval_ns)?;
        atomic::store(addr_of_mut!((*pacer).beat_ns), now_ns);
        let shift_ns: u64 =
            (*pacer).alignment.shift_ns(now_ns, atomic::load(addr_of!((*pacer).leader_ns)), interval_ns);
        if shift_ns != 0 {
            // A shorter frame waits less for its tokens.
            bpf_skb_change_tail(
                skb,
                length - (u64::from(length) * shift_ns).checked_div(interval_ns)? as u32,
                0,
            );
        }
    }
    ctx.write(0, generation)
}

extern "C" fn probe_step(number: u64, beat: &Beat) -> i64 {
    probe(number as usize, beat);
    0
}

#[inline(always)]
fn probe(number: usize, &Beat { skb, now_ns }: &Beat) -> Option<()> {
    // SAFETY: valid map values; see `beat`.
    unsafe {
        let pacer = &mut *PACER.get_ptr_mut(0)?;
        let entry: u64 = pacer.cells[number % SLOTS_MAX];
        let (cell, is_own) = (entry as u32, entry & PacerState::OWN_TURN != 0);
        let (template, counters) = (&mut *TEMPLATES.get_ptr_mut(cell)?, maps::COUNTERS.get(cell)?);
        let turn = ProbeTurn { is_own, now_ns, interval_ns: pacer.interval_ns, hold_ns: HOLD_NS };
        if template.history.should_probe(turn, counters, &mut pacer.hold_until_ns[cell as usize % NODES_MAX])
            && now_ns < template.learned_ns + TEMPLATE_LIFE_NS
            && bpf_skb_store_bytes(skb, 0, template.packet.as_ptr().cast(), packet_bytes(pacer), NEW_FLOW)
                == 0
        {
            bpf_clone_redirect(skb, maps::LINKS.get(cell / NODES_MAX as u32)?.interface(), 0);
            if template.history.needs_template() {
                template.learned_ns = template.learned_ns.min(now_ns - TEMPLATE_FRESH_NS);
                wake_thread();
            }
        }
    }
    Some(())
}

#[inline(always)]
const fn packet_bytes(pacer: &PacerState) -> u32 {
    (if pacer.family == 0 { PACKET_BYTES[0] } else { PACKET_BYTES[1] }) as u32
}
