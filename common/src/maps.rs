//! The values of the shared maps, their layout asserted, and the ABI version that guards it.
//!
//! Who writes what is said at each; how it stays whole is in `docs/design/atomicity.md`.

use crate::drops::DROPS_MAX;
use crate::histogram::Histogram;
use crate::lease::LEASE_WORDS;
use crate::limits::{KEYS_MAX, SLOTS_MAX, TENURES_MAX};
use crate::slot::Slot;
use crate::watch::{Credit, Watch};

/// The version of everything in this file, part of the pins' path. A change of any layout or meaning raises it.
///
/// 2 added `LEASE`, `GATE_LOGS`, `ADDRESSES` and `CGROUPS`; the view moved from `NODE` to `LEASE`. All else is as in 1,
/// so its maps serve as they are. The words of that view are the cluster ids of further keys since: a build that knows
/// nothing of them writes none, and none is what it accepts. `DESIRED`, `DESIRED_MORE`, `GATE_PASTS`, `GATE_PASSES`, `LOWER`, `TESTS`, `RESETTING` and `SEGMENTS` came later: a daemon that finds
/// no pin of them makes one.
pub const ABI: u32 = 2;
/// The oldest version whose pins a daemon of this build adopts: one back.
pub const ABI_OLDEST: u32 = ABI - 1;

/// `NODE`: this node, as every frame needs it. Mapped by the daemon; `incarnation` is written last to open and first to
/// close.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Node {
    /// Our incarnation; 0 closes the plane: nothing is answered, nothing leaves.
    pub incarnation: u64,
    /// Our slot.
    pub slot: u64,
    /// The cluster's id under the key in place 0 of `KEYS`; 0 while there is none.
    pub cluster_id: u64,
    /// The config version that the daemon runs.
    pub config_version: u64,
    /// The same as `cluster_id` for the places behind it.
    pub further_ids: [u64; KEYS_MAX - 1],
    /// The slots that this node hears.
    pub heard: u64,
    /// Flags that the daemon sets on every frame (leaving, hand-over).
    pub flags: u64,
    /// The place of the key that seals outgoing frames. One word, so that a change of keys is one store.
    pub seals: u64,
    /// The longest deadline of any link: how long a credit is kept.
    pub deadline_max_ns: u64,
    /// The time between two runs of the timer at rest: the least [`grid_ns`](crate::tick::grid_ns) of any link.
    pub grid_ns: u64,
    /// The ABI that wrote this.
    pub abi: u64,
}

/// States of the obituary latch.
pub mod latch {
    /// Nobody is registered.
    pub const OPEN: u64 = 0;
    /// The registered process lives.
    pub const ALIVE: u64 = 1;
    /// It is gone. Only the registration of a new process, with a new incarnation, leaves this state.
    pub const GONE: u64 = 2;
    /// It went inside an announced hand-over, as it had said; gone once that has run out.
    pub const HANDED_OVER: u64 = 3;
    /// It lives, has done all that it had to do before a hand-over, and goes now. Whoever dies before this is gone, announced
    /// hand-over or not.
    pub const GOING: u64 = 4;
    /// A hand-over goes on only with so much of it left at the registration: what may lie between the look at the clock and
    /// the state, an interrupt or two, is shorter by far.
    pub const ADOPT_LEAST_NS: u64 = 5_000_000;
}

/// `LATCH`: the registered daemon. Set by the tracepoints, looked at before any frame is sealed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Latch {
    /// See [`latch`]; the tracepoints, and the daemon's last act, change it by compare-and-swap.
    pub state: u64,
    /// The registered thread group, in the numbering of the initial namespace.
    pub tgid: u64,
    /// When it was registered.
    pub registered_ns: u64,
    /// When it was seen to go.
    pub gone_ns: u64,
    /// Until when the going of the daemon is planned; 0 for never.
    pub handover_until_ns: u64,
    /// When the main loop last ran. The daemon writes it, the kernel sends its age.
    pub beat_ns: u64,
}

impl Latch {
    /// Whether frames must say "gone" now. The state has been read before the end.
    ///
    /// Registration clears the end and then writes the state: an end of 0 beside a hand-over is a registration under way,
    /// of a daemon that lives.
    #[inline(always)]
    pub const fn is_gone(state: u64, handover_until_ns: u64, now_ns: u64) -> bool {
        state == latch::GONE
            || (state == latch::HANDED_OVER && handover_until_ns != 0 && now_ns > handover_until_ns)
    }
}

/// `LEASE`: the table of [`crate::lease`]. Written by the daemon and by the programs at once; `docs/design/atomicity.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct LeaseTable {
    /// By the constants of [`crate::lease`].
    pub words: [u64; LEASE_WORDS],
}

/// `GATE_LOGS`: what has passed a gate, and what has not. Added to by the gate; cleared by the daemon when it opens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct GateLog {
    /// Packets that passed.
    pub passed: u64,
    /// Packets that were dropped.
    pub dropped: u64,
    /// When the first one passed since the daemon opened it; 0 for none.
    pub first_pass_ns: u64,
    /// When the last one did.
    pub last_pass_ns: u64,
}

/// `GATE_PASSES`: one CPU's part of a [`GateLog`], at `row * GATES_MAX + gate`, so that CPUs share no cache line. Programs of
/// older releases write these two words into the log itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct GatePasses {
    /// Packets that passed.
    pub passed: u64,
    /// When the last one did.
    pub last_pass_ns: u64,
}

/// `GATE_PASTS`: the last tenures of a gate before the one in its log. Written by the daemon before it clears the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct GatePast {
    /// How many there have been; written after the tenure.
    pub count: u64,
    /// First and last pass of tenure n, counted from 0, in place n modulo [`TENURES_MAX`].
    pub passes_ns: [[u64; 2]; TENURES_MAX],
}

/// The key of `ADDRESSES`: an IPv6 address, or an IPv4 one in its mapped form (RFC 4291, section 2.5.5.2), as four words
/// in network order.
pub type AddressKey = [u32; 4];

/// The key of an IPv4 address, given as it stands in a packet.
#[inline(always)]
pub const fn ipv4_key(network_order: u32) -> AddressKey {
    [0, 0, 0xffff_u32.to_be(), network_order]
}

/// A key of `MACS`, which has two entries for a floating IP with a virtual MAC address: from the one to the other, and back.
#[inline(always)]
pub const fn on_interface(key: AddressKey, ifindex: u32) -> [u32; 5] {
    [key[0], key[1], key[2], key[3], ifindex]
}

/// A MAC address in `MACS`, from its three halfwords in network order. It reads as an IPv6 multicast address, so no floating IP
/// equals it.
#[inline(always)]
pub const fn mac_key(mac: [u16; 3]) -> AddressKey {
    [u32::MAX, mac[0] as u32, mac[1] as u32, mac[2] as u32]
}

/// A record of `SEGMENTS`: a TCP segment with SYN, FIN or RST, from or to an address in `RESETTING`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct TcpSegment {
    /// The floating IP.
    pub local: AddressKey,
    /// The other end.
    pub remote: AddressKey,
    /// In network order.
    pub local_port: u16,
    /// In network order.
    pub remote_port: u16,
    /// 1 with SYN, else 0.
    pub is_opening: u32,
}

/// A value of `DESIRED`: the gate of an address of the desired state, and where the node holds it, so that a daemon
/// which takes over finds it there. The gate's number stands lowest, the prefix's length above it, the interface in the
/// upper half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Desired(pub u64);

/// Fencing keeps the address single, so it needs no lease. A build that knows nothing of this takes it for a leased one.
const FENCED: u64 = 1 << 16;
/// The address is on no interface of this node.
const RELEASED: u64 = 1 << 17;

impl Desired {
    /// An address that another node may hold. Its packets are forwarded, but none may leave from this node itself.
    pub const RELEASED: Self = Self(crate::limits::SHUT_GATE as u64 | RELEASED);

    /// Whether it is on no interface of this node.
    #[inline(always)]
    pub const fn is_released(self) -> bool {
        self.0 & RELEASED != 0
    }

    /// Of these parts.
    #[inline(always)]
    pub const fn new(gate: usize, prefix_len: u8, ifindex: u32) -> Self {
        Self(gate as u64 & 0xff | (prefix_len as u64) << 8 | (ifindex as u64) << 32)
    }

    /// The same, but open as long as the node's daemon lives: nobody else has the address before this node is off.
    pub const fn fenced(self) -> Self {
        Self(self.0 | FENCED)
    }

    /// Whether it needs no lease.
    #[inline(always)]
    pub const fn is_fenced(self) -> bool {
        self.0 & FENCED != 0
    }

    /// The gate.
    #[inline(always)]
    pub const fn gate(self) -> usize {
        (self.0 & 0xff) as usize
    }

    /// The length of the address's prefix.
    pub const fn prefix_len(self) -> u8 {
        (self.0 >> 8) as u8
    }

    /// The interface that it is held on; 0 for none.
    pub const fn ifindex(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// `LINKS`: one for each link. Written by the daemon while the plane is closed; the interface at any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Link {
    /// The interface; 0 while there is none.
    pub ifindex: u32,
    /// The UDP port, in host order; 0 for no such link.
    pub port: u32,
    /// Interval × count: how old a returned stamp may be.
    pub deadline_ns: u64,
}

/// `TICK`: the timer's own book. Written by the timer alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Tick {
    /// When the next run is due; 0 when the timer is not armed.
    pub next_ns: u64,
    /// The point of the grid that the next run after this belongs to.
    pub grid_ns: u64,
    /// Runs so far.
    pub runs: u64,
    /// Runs that came later than a stall.
    pub stalls: u64,
    /// The latest that a run ever was.
    pub late_max_ns: u64,
    /// All stalls together.
    pub stalled_ns: u64,
    /// By how much deadlines are wider now.
    pub credit: Credit,
    /// What the last scan cost.
    pub scan_ns: u64,
}

/// `COUNTERS`: of one cell. Each is added to atomically.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Counters {
    /// Our probes that left; their sequence number.
    pub probes_sent: u64,
    /// Answers accepted.
    pub answers: u64,
    /// The peer's probes accepted and answered.
    pub probes_answered: u64,
    /// Accepted frames that proved nothing.
    pub unproven: u64,
    /// The last one-way difference, for the jitter.
    pub transit_ns: u64,
}

/// `TRIPS`: of one cell.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Trips {
    /// Round trips, less the time in the peer.
    pub round_trip: Histogram,
    /// Differences of successive one-way times (RFC 3550, section 6.4.1).
    pub jitter: Histogram,
    /// Times between two successive proofs of life: what a shorter deadline would have called late.
    pub silence: Histogram,
}

/// `WATCHES`: all cells, in one value.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Watches {
    /// By `limits::cell`.
    pub cells: [Watch; SLOTS_MAX],
}

/// `DROPS`: of one link, by [`Drop`](crate::drops::Drop).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Drops {
    /// Frames dropped.
    pub counts: [u64; DROPS_MAX],
}

const _: () = assert!(size_of::<Node>() == 104);
const _: () = assert!(size_of::<Latch>() == 48);
const _: () = assert!(size_of::<LeaseTable>() == LEASE_WORDS * 8);
const _: () = assert!(size_of::<GateLog>() == 32);
const _: () = assert!(size_of::<GatePasses>() == 16);
const _: () = assert!(size_of::<GatePast>() == 8 + TENURES_MAX * 16);
const _: () = assert!(size_of::<TcpSegment>() == 40);
const _: () = assert!(size_of::<Link>() == 16);
const _: () = assert!(size_of::<Tick>() == 72);
const _: () = assert!(size_of::<Counters>() == 40);
const _: () = assert!(size_of::<Trips>() == 3 * 808);
const _: () = assert!(size_of::<Watch>() == 32);
const _: () = assert!(size_of::<Watches>() == SLOTS_MAX * 32);
const _: () = assert!(size_of::<Slot>() == 120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_under_way_is_not_gone() {
        let gone = |state, until_ns| Latch::is_gone(state, until_ns, 60);
        assert!(gone(latch::GONE, 0) && gone(latch::GONE, 70));
        assert!(gone(latch::HANDED_OVER, 59) && !gone(latch::HANDED_OVER, 60));
        // What a program sees that runs between the two stores of `register`.
        assert!(!gone(latch::HANDED_OVER, 0));
        assert!(!gone(latch::ALIVE, 0) && !gone(latch::GOING, 0) && !gone(latch::OPEN, 0));
    }
}
