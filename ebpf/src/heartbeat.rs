//! XDP or tc ingress, the receiving end of a link: filter, authenticate, take in, answer.
//!
//! Cheap checks come first; no map but the drop counters changes before the tag has been checked.

use core::ptr;
use core::ptr::addr_of;
use core::ptr::addr_of_mut;

use aya_ebpf::helpers::generated::{bpf_csum_diff, bpf_spin_lock, bpf_spin_unlock};
use ringbeat_common::compose::{Address, Granting, compose, may_grant};
use ringbeat_common::drops::Drop;
use ringbeat_common::event::Event;
use ringbeat_common::frame::{FRAME_BYTES, Frame, Kind, VERSION};
use ringbeat_common::histogram::{self, BUCKETS, Histogram};
use ringbeat_common::lease::{self, Counted, Serving, Whole};
use ringbeat_common::limits::{LINKS_MAX, NODES_MAX, cell};
use ringbeat_common::maps::{AddressKey, Link, Node, ipv4_key};
use ringbeat_common::pacing::BeatAlignment;
use ringbeat_common::slot::{Local, Snapshot};
use ringbeat_common::test_session;
use ringbeat_common::watch::{after_proof, state};

use crate::ingress::Ingress;
use crate::packet::Place;
use crate::test_session::TestMap;
use crate::{Outcome, atomic, clock, maps};

/// Offsets in the IPv4 and the IPv6 header.
pub(crate) const SOURCE: [usize; 2] = [12, 8];
pub(crate) const DESTINATION: [usize; 2] = [16, 24];

/// Takes a packet from the wire.
#[inline(always)]
pub(crate) fn receive(ctx: &impl Ingress) -> Outcome {
    let Some(place) = ctx.locate() else { return Outcome::Pass };
    let ifindex = ctx.ifindex();
    if ifindex != maps::LOOPBACK && !address(ctx, place, DESTINATION).is_some_and(maps::is_own_address) {
        return Outcome::Pass;
    }
    let Some(node) = maps::node() else { return Outcome::Pass };
    let link = match link_of(place, ifindex) {
        Ok(Some(link)) => link,
        Ok(None) => return Outcome::Pass,
        Err(arrived_on) => return Outcome::Dropped(Drop::WrongLink, arrived_on),
    };
    let mut room = core::mem::MaybeUninit::uninit();
    let frame = crate::ingress::empty_frame(&mut room);
    if ctx.load_frame(place.udp + 8, frame).is_none() || u64::from(frame.target()) != node.slot {
        return Outcome::Pass;
    }
    let place: Place = place.opaque();
    let on_link = u32::from(place.link);
    if maps::is_silent() {
        return Outcome::Dropped(Drop::Silenced, on_link);
    }
    match authentic(frame, &node) {
        Err(reason) => return Outcome::Dropped(reason, on_link),
        Ok(Kind::TestProbe | Kind::TestAnswer) => return take_test(ctx, place, frame, &node),
        // The handshake is user space's.
        Ok(kind) if kind != Kind::Probe && kind != Kind::Answer => return Outcome::Pass,
        Ok(_) => {}
    }
    let Some(lease) = maps::lease() else { return Outcome::Pass };
    // The generation before everything that it guards.
    let serving = lease::serving(&lease);
    match take_in(frame, &node, &link, &lease, &serving) {
        Err(reason) => Outcome::Dropped(reason, on_link),
        Ok(now_ns) if frame.kind() == Kind::Probe as u8 => {
            answer(ctx, place, frame, &node, &lease, &serving, now_ns)
        }
        Ok(_) => Outcome::Taken,
    }
}

/// An IP address of the packet. The frames of containers and guests pass this interface too.
#[inline(always)]
pub(crate) fn address(ctx: &impl Ingress, place: Place, offsets: [usize; 2]) -> Option<AddressKey> {
    if place.ipv6 { ctx.read(place.ip + offsets[1]) } else { ctx.read(place.ip + offsets[0]).map(ipv4_key) }
}

/// The link that the frame names, if it arrived there; none if the packet is not on a port of ours; the link that it
/// did arrive on if that is another one.
#[inline(always)]
fn link_of(place: Place, ifindex: u32) -> Result<Option<Link>, u32> {
    if let Some(link) = maps::LINKS.get(u32::from(place.link))
        && link.port == u32::from(place.port)
        && (link.ifindex == ifindex || ifindex == maps::LOOPBACK || link.ifindex == upper(ifindex))
    {
        return Ok(Some(*link));
    }
    let ifindex = upper(ifindex);
    let mut at = 0;
    while at < LINKS_MAX as u32 {
        if let Some(link) = maps::LINKS.get(at)
            && (link.ifindex == ifindex || ifindex == maps::LOOPBACK)
            && link.port == u32::from(place.port)
        {
            return Err(at);
        }
        at += 1;
    }
    Ok(None)
}

/// The bond that an interface is a member of, if that is a link's; else the interface itself.
#[inline(always)]
fn upper(ifindex: u32) -> u32 {
    // SAFETY: a copy of one word.
    unsafe { maps::LOWER.get(&ifindex) }.copied().unwrap_or(ifindex)
}

/// Whether the frame is of this cluster, in a version that we read, and sealed with a key in force.
#[inline(always)]
fn authentic(frame: &Frame, node: &Node) -> Result<Kind, Drop> {
    if frame.min_version() > VERSION {
        return Err(Drop::Version);
    }
    let Some(kind) = Kind::from_u8(frame.kind()) else { return Err(Drop::Malformed) };
    if frame.sender() as usize >= NODES_MAX {
        return Err(Drop::Malformed);
    }
    let place = if frame.cluster_id() == node.cluster_id {
        node.seals
    } else {
        // Another key in force, while one is rolled to the next.
        let Some(place) = maps::place_of(frame.cluster_id()) else { return Err(Drop::Foreign) };
        place
    };
    if frame.key_id() != 0 {
        return Err(Drop::UnknownKey);
    }
    let Some(key) = maps::key(place) else { return Err(Drop::UnknownKey) };
    if frame.computed_tag(key) != frame.tag() {
        return Err(Drop::Forged);
    }
    if u64::from(frame.sender()) == node.slot && (kind == Kind::Probe || kind == Kind::Answer) {
        return Err(Drop::SelfSent);
    }
    Ok(kind)
}

/// Takes an authentic frame into its cell; gives the time of receipt.
#[inline(always)]
fn take_in(
    frame: &Frame,
    node: &Node,
    link: &Link,
    lease: &maps::LeaseWords,
    serving: &Serving,
) -> Result<u64, Drop> {
    if node.incarnation == 0 {
        return Err(Drop::Closed);
    }
    let index = cell(frame.link(), frame.sender());
    let Some(slot) = maps::SLOTS.get_ptr_mut(index as u32) else { return Err(Drop::Malformed) };
    let Some(counters) = maps::COUNTERS.get_ptr_mut(index as u32) else { return Err(Drop::Malformed) };
    let now_ns = clock::now_ns();
    let local = Local {
        incarnation: node.incarnation,
        view: [serving.view.epoch, serving.view.members, serving.view.rest],
        freshness_ns: link.deadline_ns,
        now_ns,
    };
    // SAFETY: a valid map value, changed under its lock only.
    let proves = unsafe {
        bpf_spin_lock(addr_of_mut!((*slot).lock).cast());
        let accepted = (*slot).accept(frame, &local);
        bpf_spin_unlock(addr_of_mut!((*slot).lock).cast());
        accepted?
    };
    let answer = frame.kind() == Kind::Answer as u8;
    // SAFETY: a valid map value; the adds are atomic.
    unsafe {
        if answer {
            atomic::add(addr_of_mut!((*counters).answers), 1);
        } else {
            atomic::add(addr_of_mut!((*counters).probes_answered), 1);
        }
    }
    if proves {
        if lease::take_frame(lease, serving, frame, now_ns) == Counted::Gained {
            maps::tell_lease(1, now_ns, lease::until_us(lease) * 1000, serving.generation);
        }
        seen(frame, index, now_ns);
        if !answer {
            test_session::overheard(&TestMap, index, now_ns);
            if BeatAlignment::follows(node.slot as u8, node.heard, frame.sender()) {
                maps::note_leader(now_ns);
            }
        }
    } else {
        // SAFETY: as above.
        unsafe { atomic::add(addr_of_mut!((*counters).unproven), 1) };
    }
    if answer {
        measure(frame, index, now_ns);
    }
    Ok(now_ns)
}

/// The peer has proven life: the timer's cell starts anew, and a change of state is told.
#[inline(always)]
fn seen(frame: &Frame, index: usize, now_ns: u64) {
    let Some(watch) = maps::watch(index) else { return };
    // SAFETY: a valid map value.
    unsafe {
        // Read before anything is written: a cell of another life is not ours to touch, and should the life change
        // from here on, the swap below fails.
        let from = atomic::load(addr_of!((*watch).state));
        if !state::is_of(from, frame.incarnation()) {
            return;
        }
        let heard_ns = atomic::load(addr_of!((*watch).heard_ns));
        let unanswered_ns = atomic::load(addr_of!((*watch).unanswered_ns));
        atomic::store(addr_of_mut!((*watch).heard_ns), now_ns);
        atomic::store(addr_of_mut!((*watch).unanswered_ns), 0);
        if heard_ns != 0
            && let Some(trips) = maps::TRIPS.get_ptr_mut(index as u32)
        {
            record(addr_of_mut!((*trips).silence), now_ns.wrapping_sub(heard_ns));
        }
        let to = after_proof(from, frame.flags(), frame.daemon_age_us());
        if to != from && atomic::swap(addr_of_mut!((*watch).state), from, to) {
            let event = Event {
                stamp_ns: now_ns,
                cell: index as u32,
                by_timer: 0,
                from,
                to,
                heard_ns,
                unanswered_ns,
                credit_ns: 0,
                incarnation: frame.incarnation(),
                daemon_age_us: frame.daemon_age_us(),
                flags: u32::from(frame.flags()),
            };
            let _ = maps::EVENTS.output(&event, 0);
        }
    }
}

/// t1 our stamp that came back, t2 its receipt there, t3 the answer's stamp, t4 now: round trip and jitter.
#[inline(always)]
fn measure(frame: &Frame, index: usize, now_ns: u64) {
    let (Some(trips), Some(counters)) =
        (maps::TRIPS.get_ptr_mut(index as u32), maps::COUNTERS.get_ptr_mut(index as u32))
    else {
        return;
    };
    let there = frame.stamp().wrapping_sub(frame.received());
    let round_trip = now_ns.wrapping_sub(frame.returned()).wrapping_sub(there);
    let transit = now_ns.wrapping_sub(frame.stamp());
    // SAFETY: valid map values; `record` keeps its index inside the array.
    unsafe {
        let before = atomic::load(addr_of!((*counters).transit_ns));
        atomic::store(addr_of_mut!((*counters).transit_ns), transit);
        record(addr_of_mut!((*trips).round_trip), round_trip);
        if before != 0 {
            let difference = transit.cast_signed().wrapping_sub(before.cast_signed());
            record(addr_of_mut!((*trips).jitter), difference.unsigned_abs());
        }
    }
}

/// Counts a sample.
///
/// # Safety
/// `histogram` lies in a valid map value.
#[inline(always)]
unsafe fn record(histogram: *mut Histogram, ns: u64) {
    let bucket = histogram::bucket(ns);
    // SAFETY: the caller's; the index is bounded by `bucket`, and once more for the verifier.
    unsafe {
        if bucket < BUCKETS {
            atomic::add(addr_of_mut!((*histogram).counts).cast::<u64>().add(bucket), 1);
        }
        if ns > atomic::load(addr_of!((*histogram).max_ns)) {
            atomic::store(addr_of_mut!((*histogram).max_ns), ns);
        }
    }
}

/// Turns the probe into its answer, in place. Receipt and answer share one reading of the clock: they lie 0.3 µs
/// apart, and a stamp that is too early only makes a lease shorter.
#[inline(always)]
fn answer(
    ctx: &impl Ingress,
    place: Place,
    frame: &mut Frame,
    node: &Node,
    lease: &maps::LeaseWords,
    serving: &Serving,
    now_ns: u64,
) -> Outcome {
    let on_link = u32::from(place.link);
    let Some(latch) = maps::latch() else { return Outcome::Pass };
    let Some(key) = maps::key(node.seals) else { return Outcome::Dropped(Drop::UnknownKey, on_link) };
    let before = if place.ipv6 { sum(frame) } else { 0 };
    let to = Address { target: frame.sender(), link: frame.link(), sequence: frame.sequence() };
    let peer = Snapshot { incarnation: frame.incarnation(), stamp: frame.stamp(), received: now_ns };
    let grant = may_grant(node, &latch, now_ns)
        && lease::grant::<Whole, _>(lease, serving, to.target, now_ns, now_ns);
    let granting = Granting { view: serving.view, grant };
    compose(frame, Kind::Answer, node, &latch, to, peer, granting, now_ns);
    send_back(ctx, place, frame, key, before)
}

/// Echoes an authentic test probe, or takes a test answer. No real cell or counter changes.
#[inline(always)]
fn take_test(ctx: &impl Ingress, place: Place, frame: &mut Frame, node: &Node) -> Outcome {
    let Some(watch) = maps::watch(cell(frame.link(), frame.sender())) else { return Outcome::Taken };
    // SAFETY: a valid map value.
    if !test_session::is_current(frame, node, unsafe { atomic::load(addr_of!((*watch).state)) }) {
        return Outcome::Taken;
    }
    if frame.kind() == Kind::TestAnswer as u8 {
        if let Some(event) = test_session::answered(&TestMap, frame, clock::now_ns()) {
            let _ = maps::EVENTS.output(&event, 0);
        }
        return Outcome::Taken;
    }
    let Some(key) = maps::key(node.seals) else { return Outcome::Taken };
    let before = if place.ipv6 { sum(frame) } else { 0 };
    if test_session::echo(&TestMap, frame, node) {
        send_back(ctx, place, frame, key, before)
    } else {
        Outcome::Taken
    }
}

/// Seals an answer and writes it over the packet. `before` is the sum of the frame that arrived.
#[inline(always)]
fn send_back(ctx: &impl Ingress, place: Place, frame: &mut Frame, key: [u64; 2], before: u32) -> Outcome {
    frame.seal(key);
    let after = if place.ipv6 { sum(frame) } else { 0 };
    if ctx.store_frame(place.udp + 8, frame).is_none() || turn_round(ctx, place, before, after).is_none() {
        return Outcome::Dropped(Drop::Malformed, u32::from(place.link));
    }
    Outcome::Answered
}

/// The ones-complement sum of a frame.
#[inline(always)]
pub(crate) fn sum(frame: &mut Frame) -> u32 {
    // SAFETY: the helper reads exactly the frame.
    unsafe { bpf_csum_diff(ptr::null_mut(), 0, addr_of_mut!(*frame).cast(), FRAME_BYTES as u32, 0) as u32 }
}

/// Swaps both ends in every header, and mends the UDP checksum: none over IPv4, where the tag is the better one, and
/// the difference of the two frames' sums over IPv6, where it must be there.
#[inline(always)]
fn turn_round(ctx: &impl Ingress, place: Place, before: u32, after: u32) -> Option<()> {
    swap::<[u16; 3]>(ctx, 0)?;
    if place.ipv6 {
        swap::<[u64; 2]>(ctx, place.ip + 8)?;
    } else {
        swap::<u32>(ctx, place.ip + 12)?;
    }
    swap::<u16>(ctx, place.udp)?;
    if place.ipv6 {
        ctx.update_checksum(place.udp + 6, before, after)
    } else {
        ctx.write(place.udp + 6, 0u16)
    }
}

/// Swaps the source field at `offset` and the destination field beside it.
#[inline(always)]
fn swap<T: Copy>(ctx: &impl Ingress, offset: usize) -> Option<()> {
    let [one, other] = ctx.read::<[T; 2]>(offset)?;
    ctx.write(offset, [other, one])
}
