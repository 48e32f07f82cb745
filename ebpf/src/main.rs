//! Ringbeat's kernel programs, and the only place that turns an outcome into a verdict.
//!
//! `heartbeat` (XDP) or `heartbeat_tc`, and `egress`, are the two ends of a link; `arm` starts the timer of `expiry`; `register` and
//! the two obituaries hold the latch; the gates stand on service interfaces and cgroups. The rules themselves are in `ringbeat-common`, shared with user space.
//! Deliberately not there: membership. The kernel says "seen", "late", "gone"; it decides nothing.
#![no_std]
#![no_main]
#![allow(internal_features, reason = "read-modify-write atomics have no other door on this target")]
#![feature(core_intrinsics)]
#![cfg_attr(feature = "no-atomics", allow(dead_code, unused_imports, reason = "it has no heartbeats"))]

mod atomic;
mod clock;
mod egress;
mod expiry;
mod fragments;
mod gate;
mod heartbeat;
mod ingress;
mod maps;
mod obituary;
mod ordered;
mod packet;
mod segments;
mod service_queue;
mod socket_options;
mod test_session;
mod trace;
mod virtual_mac;

use aya_ebpf::bindings::{TC_ACT_SHOT, xdp_action};
use aya_ebpf::helpers::generated::bpf_redirect;
use aya_ebpf::macros::{cgroup_skb, cgroup_sockopt, classifier, raw_tracepoint, xdp};
use aya_ebpf::programs::{RawTracePointContext, SkBuffContext, SockoptContext, TcContext, XdpContext};
use ringbeat_common::drops::Drop;
use ringbeat_common::limits::QUEUE_PRIORITY;
use ringbeat_common::trace::Verdict;

use crate::trace::FrameResult;

/// Passes a packet on to the next tcx program or tc filter, or to the wire.
const TCX_NEXT: i32 = -1;

/// What became of a packet.
pub enum Outcome {
    /// Not ours, or for user space: untouched.
    Pass,
    /// A probe, turned into its answer in place.
    Answered,
    /// An answer, taken in.
    Taken,
    /// Ours, and not good: the reason and the link on which to count it.
    Dropped(Drop, u32),
}

/// The receiving end of a link. Drivers take it at a jumbo MTU only with `frags`, and mlx5 then puts every packet in fragments.
#[cfg(not(feature = "no-atomics"))]
#[cfg_attr(feature = "no-frags", xdp)]
#[cfg_attr(not(feature = "no-frags"), xdp(frags))]
#[inline(always)]
pub(crate) fn heartbeat(ctx: XdpContext) -> u32 {
    let (action, result): (u32, FrameResult) = match heartbeat::receive(&ctx) {
        Outcome::Pass => (xdp_action::XDP_PASS, Verdict::Passed.into()),
        Outcome::Answered => (xdp_action::XDP_TX, Verdict::Answered.into()),
        Outcome::Taken => (xdp_action::XDP_DROP, Verdict::Accepted.into()),
        Outcome::Dropped(reason, link) => {
            maps::count_drop(link, reason);
            (xdp_action::XDP_DROP, FrameResult::refused(Verdict::Dropped, reason, link))
        }
    };
    trace::frame::<0>(&ctx, result);
    action
}

/// The same at tc ingress, for a NIC with other traffic. The daemon also runs it over frames from a socket.
#[cfg(not(feature = "no-atomics"))]
#[classifier]
#[inline(always)]
pub(crate) fn heartbeat_tc(ctx: TcContext) -> i32 {
    let (action, result): (i32, FrameResult) = match heartbeat::receive(&ctx) {
        Outcome::Pass => (TCX_NEXT, Verdict::Passed.into()),
        // SAFETY: the kernel keeps the context for the program's run.
        Outcome::Answered => unsafe {
            (*packet::skb(&ctx)).priority = QUEUE_PRIORITY;
            (bpf_redirect((*packet::skb(&ctx)).ifindex, 0) as i32, Verdict::Answered.into())
        },
        Outcome::Taken => (TC_ACT_SHOT, Verdict::Accepted.into()),
        Outcome::Dropped(reason, link) => {
            maps::count_drop(link, reason);
            (TC_ACT_SHOT, FrameResult::refused(Verdict::Dropped, reason, link))
        }
    };
    trace::frame::<1>(&ctx, result);
    action
}

/// The sending end of a link: completes probes.
#[cfg(not(feature = "no-atomics"))]
#[classifier]
#[inline(always)]
pub(crate) fn egress(ctx: TcContext) -> i32 {
    let result: FrameResult = egress::send(&ctx);
    trace::frame::<2>(&ctx, result);
    if result.is_refused { TC_ACT_SHOT } else { TCX_NEXT }
}

/// The gate of leased addresses, towards the wire.
#[classifier]
pub(crate) fn gate_out(ctx: TcContext) -> i32 {
    if !gate::passes_out(&ctx) {
        return TC_ACT_SHOT;
    }
    segments::report_sent(&ctx);
    virtual_mac::rewrite(&ctx);
    TCX_NEXT
}

/// The same gate, from the wire.
#[classifier]
pub(crate) fn gate_in(ctx: TcContext) -> i32 {
    virtual_mac::accept(&ctx);
    if !gate::passes_in(&ctx) {
        return TC_ACT_SHOT;
    }
    segments::report_received(&ctx);
    TCX_NEXT
}

/// The gate on interfaces that are not the address's own, for what this node itself sends.
#[classifier]
pub(crate) fn gate_local(ctx: TcContext) -> i32 {
    if !gate::passes_local(&ctx) {
        return TC_ACT_SHOT;
    }
    segments::report_sent(&ctx);
    TCX_NEXT
}

/// The gate of leased services, on the cgroup that they all are in: their packets, in and out.
#[cgroup_skb]
pub(crate) fn gate_cgroup(ctx: SkBuffContext) -> i32 {
    gate::passes_cgroup(&ctx) as i32
}

/// On the same cgroups: the socket options that would lead around the gates on interfaces.
#[cgroup_sockopt(setsockopt)]
pub(crate) fn gate_options(ctx: SockoptContext) -> i32 {
    socket_options::admit(&ctx) as i32
}

/// Starts the expiry timer, or hands it to this program after a replacement; run by the daemon, never attached.
#[cfg(not(feature = "no-atomics"))]
#[xdp]
pub(crate) fn arm(_ctx: XdpContext) -> u32 {
    expiry::arm()
}

/// One step of the timer, where the kernel has none; run by the daemon, never attached. Before Linux 5.16 each test run of an XDP
/// program would wait for RCU.
#[cfg(not(feature = "no-atomics"))]
#[classifier]
pub(crate) fn timer_step(ctx: TcContext) -> i32 {
    // Behind an Ethernet header.
    let Ok([step, now_ns, credit_ns]) = ctx.load::<[u64; 3]>(16) else { return 0 };
    expiry::single_step(step as usize, now_ns, credit_ns).saturating_sub(now_ns) as i32
}

/// Registers the calling process as the daemon; run by the daemon, never attached.
#[raw_tracepoint]
pub(crate) fn register(_ctx: RawTracePointContext) -> i32 {
    obituary::register()
}

/// A thread exits.
#[raw_tracepoint(tracepoint = "sched_process_exit")]
pub(crate) fn obituary(_ctx: RawTracePointContext) -> i32 {
    obituary::exited()
}

/// A process replaces its image: the daemon is no more.
#[raw_tracepoint(tracepoint = "sched_process_exec")]
pub(crate) fn obituary_exec(_ctx: RawTracePointContext) -> i32 {
    obituary::exited()
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

/// Lets the kernel lend the helpers that it keeps for free software.
#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";
