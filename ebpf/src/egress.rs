//! tcx egress, the sending end of a link: completes the daemon's probes on their way out.
//!
//! The daemon's thread gives the beat, the kernel the content: sequence number, stamp, what came back, flags and tag
//! are of the moment of leaving, under the same rule as an answer's. XDP has no egress side, hence this program.

use core::ptr::{addr_of, addr_of_mut};

use aya_ebpf::helpers::generated::{bpf_spin_lock, bpf_spin_unlock};
use aya_ebpf::programs::TcContext;
use ringbeat_common::compose::{Address, Granting, compose, may_grant};
use ringbeat_common::drops::Drop;
use ringbeat_common::frame::{Frame, Kind};
use ringbeat_common::lease::{self, Whole};
use ringbeat_common::limits::cell;
use ringbeat_common::trace::Verdict;

use crate::heartbeat::{SOURCE, address, sum};
use crate::ingress::Ingress;
use crate::trace::FrameResult;
use crate::{atomic, clock, maps};

/// Completes a probe; everything else passes untouched.
#[inline(always)]
pub(crate) fn send(ctx: &TcContext) -> FrameResult {
    let sent: FrameResult = Verdict::Sent.into();
    let Some(place) = ctx.locate() else { return sent };
    let Some(link) = maps::LINKS.get(u32::from(place.link)) else { return sent };
    let is_own = ctx.ifindex() == maps::LOOPBACK
        || ctx.ifindex() == link.ifindex && address(ctx, place, SOURCE).is_some_and(maps::is_own_address);
    if !is_own || link.port != u32::from(place.port) {
        return sent;
    }
    let mut room = core::mem::MaybeUninit::uninit();
    let frame = crate::ingress::empty_frame(&mut room);
    if ctx.load_frame(place.udp + 8, frame).is_none() || frame.kind() != Kind::Probe as u8 {
        return sent;
    }
    let on_link = u32::from(place.link);
    let before = if place.ipv6 { sum(frame) } else { 0 };
    if complete(frame).is_none() {
        return unsent(Drop::Closed, on_link);
    }
    // Only now, so that the probe counts as unanswered, and this node's own timer finds its peers silent.
    if maps::is_silent() {
        return unsent(Drop::Silenced, on_link);
    }
    if place.ipv6 {
        ctx.update_checksum(place.udp + 6, before, sum(frame));
    }
    if ctx.store_frame(place.udp + 8, frame).is_none() {
        return unsent(Drop::Malformed, on_link);
    }
    sent
}

/// Counts a probe that does not leave.
#[inline(always)]
fn unsent(reason: Drop, link: u32) -> FrameResult {
    maps::count_drop(link, reason);
    FrameResult::refused(Verdict::Unsent, reason, link)
}

/// Makes the probe what it is as it leaves, and raises its cell's count; none while the plane is closed, or to a peer without an accepted
/// incarnation.
#[inline(always)]
fn complete(frame: &mut Frame) -> Option<()> {
    // The generation before everything that it guards.
    let lease = maps::lease()?;
    let serving = lease::serving(&lease);
    let node = maps::node()?;
    let key = maps::key(node.seals)?;
    let index = cell(frame.link(), frame.target());
    let slot = maps::SLOTS.get_ptr_mut(index as u32)?;
    let counters = maps::COUNTERS.get_ptr_mut(index as u32)?;
    // SAFETY: a valid map value, read under its lock.
    let peer = unsafe {
        bpf_spin_lock(addr_of_mut!((*slot).lock).cast());
        let peer = (*slot).snapshot();
        bpf_spin_unlock(addr_of_mut!((*slot).lock).cast());
        peer
    };
    if node.incarnation == 0 || peer.incarnation == 0 {
        return None;
    }
    // After all that the stamp speaks of; and before the latch, see `docs/design/lease.md`.
    let now_ns = clock::now_ns();
    let latch = maps::latch()?;
    let watch = maps::watch(index)?;
    // SAFETY: valid map values.
    let sequence = unsafe {
        if atomic::load(addr_of!((*watch).unanswered_ns)) == 0 {
            atomic::store(addr_of_mut!((*watch).unanswered_ns), now_ns);
        }
        atomic::add(addr_of_mut!((*counters).probes_sent), 1)
    };
    let to = Address { target: frame.target(), link: frame.link(), sequence };
    let grant = may_grant(&node, &latch, now_ns)
        && lease::grant::<Whole, _>(&lease, &serving, frame.target(), peer.received, now_ns);
    let granting = Granting { view: serving.view, grant };
    compose(frame, Kind::Probe, &node, &latch, to, peer, granting, now_ns);
    frame.seal(key);
    Some(())
}
