//! The maps, each with its writers, and the reads that programs share.
//!
//! Flag 1024 is BPF_F_MMAPABLE: the daemon reads and writes these as memory. Maps that hold a lock or a timer cannot
//! be mapped; `docs/design/atomicity.md` says what keeps each of them whole.

use core::ptr::addr_of;

use aya_ebpf::btf_maps::{Array, HashMap, RingBuf};
use aya_ebpf::macros::btf_map;
use ringbeat_common::drops::{DROPS_MAX, Drop};
use ringbeat_common::event::{Event, LEASE_CELL};
use ringbeat_common::lease::Words;
use ringbeat_common::limits::{
    DESIRED_FIRST_MAX, DESIRED_MORE_MAX, EVENT_RING_BYTES, GATES_MAX, KEYS_MAX, LINKS_MAX, LOWER_MAX,
    PASS_ROWS, RESETTING_MAX, SEGMENT_RING_BYTES, SLOTS_MAX, VIRTUAL_MACS_MAX,
};
use ringbeat_common::maps::{
    AddressKey, Counters, Drops, GateLog, GatePasses, GatePast, Latch, LeaseTable, Link, Node, TcpSegment,
    Tick, Trips, Watches,
};
use ringbeat_common::slot::Slot;
use ringbeat_common::watch::Watch;

use crate::{atomic, clock};

pub(crate) const MAPPED: usize = 1024;
/// `BPF_F_NO_PREALLOC`.
const NO_PREALLOC: usize = 1;
/// The loopback interface's number in every network namespace (LOOPBACK_IFINDEX of linux's include/net/flow.h). A test run
/// has it too: that is how the daemon passes in the frames of a link that has no XDP.
pub(crate) const LOOPBACK: u32 = 1;

/// This node. Written by the daemon.
#[btf_map]
pub(crate) static NODE: Array<Node, 1, MAPPED> = Array::new();
/// The daemon's life. Written by the obituaries, by registration, and its beat by the daemon.
#[btf_map]
pub(crate) static LATCH: Array<Latch, 1, MAPPED> = Array::new();
/// The links. Written by the daemon.
#[btf_map]
pub(crate) static LINKS: Array<Link, LINKS_MAX, MAPPED> = Array::new();
/// This node's address on each link. Written by the daemon.
#[btf_map]
static OWN_ADDRESSES: Array<AddressKey, LINKS_MAX> = Array::new();
/// For each bond member, the interface of its link: native XDP runs on the member. Written by the daemon.
#[btf_map]
pub(crate) static LOWER: HashMap<u32, u32, LOWER_MAX> = HashMap::new();
/// The keys in force; a key of zeros is none. Written by the daemon, each before its id in `NODE` and emptied after it.
#[btf_map]
pub(crate) static KEYS: Array<[u64; 2], KEYS_MAX, 0> = Array::new();
/// What is known of each peer on each link, under its lock.
#[btf_map]
pub(crate) static SLOTS: Array<Slot, SLOTS_MAX, 0> = Array::new();
/// What the timer scans.
#[btf_map]
pub(crate) static WATCHES: Array<Watches, 1, MAPPED> = Array::new();
/// The timer's book. Written by the timer.
#[btf_map]
pub(crate) static TICK: Array<Tick, 1, MAPPED> = Array::new();
/// Counts of each cell; added to by both ends of the link.
#[btf_map]
pub(crate) static COUNTERS: Array<Counters, SLOTS_MAX, MAPPED> = Array::new();
/// Round trips and jitter of each cell. Written by the XDP program.
#[btf_map]
pub(crate) static TRIPS: Array<Trips, SLOTS_MAX, MAPPED> = Array::new();
/// Dropped frames of each link.
#[btf_map]
pub(crate) static DROPS: Array<Drops, LINKS_MAX, MAPPED> = Array::new();
/// The lease. Written by the daemon and by both ends of the links, word by word.
#[btf_map]
pub(crate) static LEASE: Array<LeaseTable, 1, MAPPED> = Array::new();
/// What has passed the gates. Added to by them.
#[btf_map]
pub(crate) static GATE_LOGS: Array<GateLog, GATES_MAX, MAPPED> = Array::new();
/// The words of those logs that every packet changes, by CPU. A per-CPU map could not be mapped.
#[btf_map]
pub(crate) static GATE_PASSES: Array<GatePasses, { PASS_ROWS * GATES_MAX }, MAPPED> = Array::new();
/// What those logs said before they were cleared. Written by the daemon; a map so that it outlives the daemon as they do.
#[btf_map]
static GATE_PASTS: Array<GatePast, GATES_MAX, MAPPED> = Array::new();
/// The gate of each leased address. Written by the daemon.
#[btf_map]
pub(crate) static ADDRESSES: HashMap<AddressKey, u64, GATES_MAX> = HashMap::new();
/// The gate of each address of the desired state that this node holds or has not got rid of yet, a `Desired`. Written
/// by the daemon.
#[btf_map]
pub(crate) static DESIRED: HashMap<AddressKey, u64, DESIRED_FIRST_MAX> = HashMap::new();
/// The same, once that is full. An entry never moves between the two.
#[btf_map]
pub(crate) static DESIRED_MORE: HashMap<AddressKey, u64, DESIRED_MORE_MAX> = HashMap::new();
/// Virtual MAC addresses: see `on_interface`.
#[btf_map]
pub(crate) static MACS: HashMap<[u32; 5], AddressKey, { 2 * VIRTUAL_MACS_MAX }> = HashMap::new();
/// When the last probe arrived from the node whose beat this node follows. Written by the XDP program.
#[btf_map]
static LEADER_BEAT: Array<u64, 1, MAPPED> = Array::new();
/// The ids of the cgroups that have the gate of services; 0 for a free place. Written by the daemon.
#[btf_map]
pub(crate) static GATED_CGROUPS: Array<[u64; 8], 1, MAPPED> = Array::new();
/// The ids of the cgroups in which services ran until their stop. Written by the daemon.
#[btf_map]
pub(crate) static STOPPED_CGROUPS: HashMap<u64, u8, 4096, NO_PREALLOC> = HashMap::new();
/// The end of a benchmark's silence; 0 for none. Written by the daemon.
#[btf_map]
static SILENCE: Array<u64, 1, MAPPED> = Array::new();
/// To the freezer of services: the times at which a daemon has exited. Its size is the largest page of arm64.
#[btf_map]
pub(crate) static DAEMON_EXITS: RingBuf<u64, 65536> = RingBuf::new();
/// The floating IPs whose TCP connections this node lists. Written by the daemon.
#[btf_map]
pub(crate) static RESETTING: HashMap<AddressKey, u8, RESETTING_MAX, NO_PREALLOC> = HashMap::new();
/// To the daemon: the segments that open and close those connections. A flood of them displaces no event.
#[btf_map]
pub(crate) static SEGMENTS: RingBuf<TcpSegment, SEGMENT_RING_BYTES> = RingBuf::new();
/// To the daemon.
#[btf_map]
pub(crate) static EVENTS: RingBuf<Event, EVENT_RING_BYTES> = RingBuf::new();

const _: () = assert!(DROPS_MAX.is_power_of_two());

/// A probe of the node that this one follows has arrived.
#[inline(always)]
pub(crate) fn note_leader(now_ns: u64) {
    if let Some(beat_ns) = LEADER_BEAT.get_ptr_mut(0) {
        // SAFETY: a valid map value.
        unsafe { atomic::store(beat_ns, now_ns) };
    }
}

/// Whether a benchmark has silenced this node. Outside a silence no clock is read.
#[inline(always)]
pub(crate) fn is_silent() -> bool {
    let Some(word) = SILENCE.get_ptr(0) else { return false };
    // SAFETY: a valid map value.
    let until_ns: u64 = unsafe { atomic::load(word) };
    until_ns != 0 && clock::now_ns() < until_ns
}

/// A cell of `WATCHES`.
#[inline(always)]
pub(crate) fn watch(index: usize) -> Option<*mut Watch> {
    let cells = WATCHES.get_ptr_mut(0)?.cast::<Watch>();
    // The compiler would drop a mask that it knows to be idle, and verifiers before Linux 6.10 need it.
    // SAFETY: a valid map value; the mask keeps the index inside its array.
    unsafe { Some(cells.add(core::ptr::read_volatile(&raw const index) & (SLOTS_MAX - 1))) }
}

/// Whether a link of this node has the address.
#[inline(always)]
pub(crate) fn is_own_address(address: AddressKey) -> bool {
    let [a, b, c, d] = address;
    let is_same = |own: &AddressKey| (own[0] ^ a) | (own[1] ^ b) | (own[2] ^ c) | (own[3] ^ d) == 0;
    (0..LINKS_MAX as u32).any(|link| OWN_ADDRESSES.get(link).is_some_and(is_same))
}

/// Counts a dropped frame.
#[inline(always)]
pub(crate) fn count_drop(link: u32, reason: Drop) {
    if let Some(drops) = DROPS.get_ptr_mut(link) {
        // SAFETY: a valid map value; the index is masked to its length.
        unsafe {
            let counts = (&raw mut (*drops).counts).cast::<u64>();
            atomic::add(counts.add(reason as usize & (DROPS_MAX - 1)), 1);
        }
    }
}

/// This node as it stands; each word whole. The daemon changes what belongs together only while the plane is closed, but
/// for the key that seals: that is the one word `seals`, read once, and the id here is that key's.
#[inline(always)]
pub(crate) fn node() -> Option<Node> {
    let node = NODE.get_ptr(0)?;
    // SAFETY: a valid map value.
    unsafe {
        let seals = atomic::load(addr_of!((*node).seals));
        Some(Node {
            incarnation: atomic::load(addr_of!((*node).incarnation)),
            slot: atomic::load(addr_of!((*node).slot)),
            cluster_id: id_at(node, seals),
            config_version: atomic::load(addr_of!((*node).config_version)),
            further_ids: [0; KEYS_MAX - 1],
            heard: atomic::load(addr_of!((*node).heard)),
            flags: atomic::load(addr_of!((*node).flags)),
            seals,
            deadline_max_ns: 0,
            grid_ns: 0,
            abi: 0,
        })
    }
}

/// The latch as it stands. The state is read first: what is set before it is seen with it.
#[inline(always)]
pub(crate) fn latch() -> Option<Latch> {
    let latch = LATCH.get_ptr(0)?;
    // SAFETY: a valid map value.
    unsafe {
        Some(Latch {
            state: atomic::load(addr_of!((*latch).state)),
            tgid: 0,
            registered_ns: 0,
            gone_ns: 0,
            handover_until_ns: atomic::load(addr_of!((*latch).handover_until_ns)),
            beat_ns: atomic::load(addr_of!((*latch).beat_ns)),
        })
    }
}

/// The lease's table, as its functions want it.
pub(crate) struct LeaseWords(pub(crate) *mut u64);

impl Words for LeaseWords {
    #[inline(always)]
    fn load(&self, at: usize) -> u64 {
        // SAFETY: a valid map value; its functions keep `at` inside, and the verifier checks it.
        unsafe { atomic::load(self.0.add(at)) }
    }

    #[inline(always)]
    fn store(&self, at: usize, value: u64) {
        // SAFETY: as above.
        unsafe { atomic::store(self.0.add(at), value) }
    }

    #[inline(always)]
    fn swap_if(&self, at: usize, old: u64, new: u64) -> bool {
        // SAFETY: as above.
        unsafe { atomic::swap(self.0.add(at), old, new) }
    }
}

/// The lease.
#[inline(always)]
pub(crate) fn lease() -> Option<LeaseWords> {
    LEASE.get_ptr_mut(0).map(|table| LeaseWords(table.cast()))
}

/// Tells that the lease is valid now (1) or has run out (0).
#[inline(always)]
pub(crate) fn tell_lease(to: u64, now_ns: u64, until_ns: u64, generation: u64) {
    let event = Event {
        stamp_ns: now_ns,
        cell: LEASE_CELL,
        by_timer: (to == 0) as u32,
        from: to ^ 1,
        to,
        heard_ns: until_ns,
        unanswered_ns: 0,
        credit_ns: 0,
        incarnation: generation,
        daemon_age_us: 0,
        flags: 0,
    };
    let _ = EVENTS.output(&event, 0);
}

/// The cluster's id under the key in a place.
///
/// # Safety
/// `node` is a valid map value.
#[inline(always)]
unsafe fn id_at(node: *const Node, place: u64) -> u64 {
    // SAFETY: the caller's.
    unsafe {
        match place {
            0 => atomic::load(addr_of!((*node).cluster_id)),
            1 => atomic::load(addr_of!((*node).further_ids[0])),
            2 => atomic::load(addr_of!((*node).further_ids[1])),
            _ => atomic::load(addr_of!((*node).further_ids[2])),
        }
    }
}

/// The place of the key that a cluster id follows from, if it is in force.
#[inline(always)]
pub(crate) fn place_of(cluster_id: u64) -> Option<u64> {
    let node = NODE.get_ptr(0)?;
    let mut place = 0;
    while place < KEYS_MAX as u64 {
        // SAFETY: a valid map value.
        if cluster_id != 0 && unsafe { id_at(node, place) } == cluster_id {
            return Some(place);
        }
        place += 1;
    }
    None
}

/// The key in a place, if there is one.
#[inline(always)]
pub(crate) fn key(place: u64) -> Option<[u64; 2]> {
    let key = *KEYS.get(place as u32)?;
    if key[0] | key[1] == 0 { None } else { Some(key) }
}
