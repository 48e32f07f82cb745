//! Every bound of the kernel plane has its name here.
//!
//! A bound that two parts share and that changes must change in one place; tables in the kernel are sized by these
//! at compile time, so a larger value needs a new [`ABI`](crate::maps::ABI).

/// The priority of heartbeats and ring frames in an interface's queue: TC_PRIO_INTERACTIVE.
pub const QUEUE_PRIORITY: u32 = 6;
/// Configured node slots; the hearing sets are 64-bit words.
pub const NODES_MAX: usize = 64;
/// Heartbeat networks of one cluster.
pub const LINKS_MAX: usize = 8;
/// Peer state cells: one for each peer on each link, `link * NODES_MAX + slot`.
pub const SLOTS_MAX: usize = NODES_MAX * LINKS_MAX;
/// Bond members and other lower interfaces of all links together.
pub const LOWER_MAX: usize = 256;
/// Keys that may be in force at once, while one is rolled to the next.
pub const KEYS_MAX: usize = 4;
/// Gates of leased resources: the sets of what a node owns are 64-bit words.
pub const GATES_MAX: usize = 64;
/// Rows of `GATE_PASSES`. CPUs whose numbers differ by a multiple of this share one.
pub const PASS_ROWS: usize = 64;
/// Former tenures that a gate remembers.
pub const TENURES_MAX: usize = 32;
/// The gate of all that the desired state runs under a lease: each node opens its own, whoever else may have one open.
pub const SERVICE_GATE: usize = GATES_MAX - 1;
/// A gate that never opens: an address of the desired state is behind it on each node that does not run it.
pub const SHUT_GATE: usize = GATES_MAX - 2;
/// Service addresses of the configuration file: they have a gate each.
pub const ADDRESSES_MAX: usize = SHUT_GATE;
/// Addresses of the desired state that one node holds, or has not got rid of yet: one for each resource that there can be.
pub const DESIRED_MAX: usize = 4096;
/// Those of them in the map `DESIRED`, whose size is part of the ABI.
pub const DESIRED_FIRST_MAX: usize = 256;
/// The others, in `DESIRED_MORE`.
pub const DESIRED_MORE_MAX: usize = DESIRED_MAX - DESIRED_FIRST_MAX;
/// The longest lease, interval × count of the slowest link, in ns. A node that does not know what it promised before
/// it started waits 1.25 of it.
pub const LEASE_MAX_NS: u64 = 2_000_000_000;
/// Bytes of the ring buffer from kernel to daemon: 2,048 events of 128 bytes with their headers.
pub const EVENT_RING_BYTES: usize = 1 << 18;
/// Floating IPs whose TCP connections one node lists.
pub const RESETTING_MAX: usize = DESIRED_MAX + ADDRESSES_MAX;
/// Bytes of the ring buffer of TCP segments: 2,730 records of 48 bytes with their headers.
pub const SEGMENT_RING_BYTES: usize = 1 << 17;
/// The gate reports no segment while so many records are unread. A reader that finds as many may have missed some.
pub const SEGMENTS_UNREAD_MAX: usize = 2560;
/// The shortest time between two runs of the expiry timer, in ns: what a scan may cost stays bounded.
pub const TICK_MIN_NS: u64 = 100_000;
/// The longest time between two runs of the expiry timer, in ns: a stall must be noticed.
pub const TICK_MAX_NS: u64 = 50_000_000;
/// The same for short timeouts and for test sessions. The end of a lease is reported within this time, too.
pub const TICK_FINE_NS: u64 = 10_000_000;
/// A tick later than this counts as a stall of this node's own CPU, in ns.
pub const TICK_LATE_NS: u64 = 500_000;
/// The most that a node's own stalls widen its deadlines, in ns: a bound on how long a death can hide behind them.
pub const CREDIT_MAX_NS: u64 = 2_000_000_000;
/// How often the deadline may pass once more before a node that hears nobody at all accuses its peers: what it takes for a
/// stall of its own receiving side is no longer one then.
pub const SILENCE_DEADLINES: u64 = 2;
/// A daemon whose main loop has not run for this long is told as stalled, in µs.
pub const STALL_TOLD_US: u32 = 100_000;

/// The cell of a peer on a link.
#[inline(always)]
pub const fn cell(link: u8, slot: u8) -> usize {
    ((link as usize) & (LINKS_MAX - 1)) * NODES_MAX + ((slot as usize) & (NODES_MAX - 1))
}
/// Floating IPs with a virtual MAC address in one cluster.
pub const VIRTUAL_MACS_MAX: usize = 512;
