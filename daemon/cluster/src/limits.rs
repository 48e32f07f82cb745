//! Every bound and every time of the core has its name here. What the kernel shares is in `ringbeat_common::limits`.

use ringbeat_common::lease::PROMISE_QUARTERS;
use ringbeat_common::limits::LEASE_MAX_NS;

/// Intervals for which a link that came back must be heard without a gap before it counts.
pub const DAMPING_INTERVALS: u64 = 10;
/// Deadlines for which it must be heard at the least: a state word that is old news runs out in one.
pub const DAMPING_DEADLINES: u64 = 2;
/// The shortest damping, in ns.
pub const DAMPING_MIN_NS: u64 = 10_000_000;
/// The longest damping, in ns, however often the link flaps.
pub const DAMPING_MAX_NS: u64 = 5_000_000_000;
/// The longest damping of a peer that was down. A long timeout says when a node is lost, and not when it is back.
pub const REJOIN_DAMPING_MAX_NS: u64 = 400_000_000;
/// With availability first, a node that was cut off listens for so long before it presumes its peer down, in ns. That covers one
/// repeated ARP request and [`REJOIN_DAMPING_MAX_NS`].
pub const LISTEN_NS: u64 = 2_000_000_000;
/// A new daemon listens for so long, in ns.
pub const PEER_WAIT_NS: u64 = 3_000_000_000;
/// Before that, it waits at most so long for a usable link, in ns.
pub const FIRST_LINK_WAIT_NS: u64 = 20_000_000_000;
/// A flap doubles the damping for this long, in ns.
pub const FLAP_MEMORY_NS: u64 = 60_000_000_000;
/// Flaps remembered for each edge: enough to double the shortest damping to the longest.
pub const FLAPS_KEPT: usize = 10;

/// Between two Hellos to a peer that is not heard, in ns, unless the configuration's `merge` is longer.
pub const HELLO_INTERVAL_NS: u64 = 200_000_000;
/// Before the second and the third Hello, in ns: at 0, 20 and 60 ms.
pub const HELLO_BURST_NS: [u64; 2] = [20_000_000, 40_000_000];
/// A joining node displaces a member only after this time, in ns. It covers four attempts at their handshake.
pub const NEWCOMER_WAIT_NS: u64 = 300_000_000;
/// Between two Hellos to the own slot, in ns.
pub const ANNOUNCE_INTERVAL_NS: u64 = 1_000_000_000;
/// Before the second and the third Hello to the own slot, in ns: at 0, 50 and 150 ms.
pub const ANNOUNCE_BURST_NS: [u64; 2] = [50_000_000, 100_000_000];
/// Welcomes to one slot in a window: eight links at the Hellos' fastest pace, and some.
pub const WELCOMES_MAX: u32 = 64;
/// The window of [`WELCOMES_MAX`], in ns.
pub const WELCOME_WINDOW_NS: u64 = 1_000_000_000;
/// An echo of a nonce older than this proves nothing any more, in ns: a bound on how long a frame can be held back.
pub const NONCE_AGE_MAX_NS: u64 = 10_000_000_000;
/// Nonces that the pool holds when it is full: one for each slot, and one more.
pub const NONCES_POOLED: usize = 128;
/// Superseded incarnations remembered for each peer.
pub const SUPERSEDED_KEPT: usize = 4;

/// Steps of the search for the best group of nodes, before it is given up for the best so far.
pub const MEMBERSHIP_STEPS: u32 = 4_000;
/// Intervals for which a choice that leaves out a node which this one hears waits for the news behind it.
pub const SETTLE_INTERVALS: u64 = 2;
/// Intervals for which a choice waits for agreement, before it yields to what others have announced.
pub const YIELD_INTERVALS: u64 = 3;
/// The least time for which a node waits for a member to miss the same peer, before it forms a minority, in ns. A stall of that
/// member's machine adds to its timeout.
pub const SLOWER_PEER_WAIT_NS: u64 = 250_000_000;
/// So often the time doubles after which a view that was yielded to, and installed, is thought of again.
pub const YIELDS_MAX: u32 = 4;
/// Epochs are on disk for so many views ahead; asked for anew when half of them are used.
pub const CEILING_AHEAD: u64 = 4_096;
/// Electorates that a node remembers.
pub const ELECTORATES_KEPT: usize = 8;
/// A confirmation counts so long after all nodes have run an electorate at an instant, if any of them has run another, in
/// ns: until then something may be promised under that one. 1.25 of the longest lease.
pub const CONFIRM_WAIT_NS: u64 = LEASE_MAX_NS / 4 * PROMISE_QUARTERS;
/// A node says which keys it holds when that changes, and after so long, in ns.
pub const KEYS_SAID_NS: u64 = 1_000_000_000;
/// News that a node tells all others at once in half an interval; more of them wait for its end, and go together.
pub const NEWS_BURST_MAX: u32 = 4;
/// The longest time between two messages when there is nothing new, in ns.
pub const GOSSIP_NS: u64 = 200_000_000;
/// The longest round of an idle main loop, and so the longest wait of a routine message, in ns.
pub const IDLE_ROUND_NS: u64 = 100_000_000;
/// The main loop has stood still if it took in nothing for so long, in ns: some times of the gossip.
pub const PAUSE_NS: u64 = 3 * GOSSIP_NS;
/// Intervals for which a node that starts waits for all others before it proposes a view without some of them.
pub const START_WAIT_INTERVALS: u64 = 20;
/// The shortest such wait, in ns.
pub const START_WAIT_MIN_NS: u64 = 100_000_000;
/// The longest, in ns.
pub const START_WAIT_MAX_NS: u64 = 1_000_000_000;

/// Packets of a ring that a node keeps, from the lowest that not all have.
pub const RING_STORE_MAX: u64 = 4_096;
/// The most bytes of a packet's payload: what UDP over IPv4 carries, without all headers.
pub const RING_PAYLOAD_MAX: usize = 65_400;
/// Requests for missing packets that a token carries.
pub const RING_REQUESTS_MAX: usize = 128;
/// The longest message, in bytes; longer ones are cut by those who send them.
pub const RING_MESSAGE_MAX: usize = 1 << 20;
/// Messages that wait to be sent.
pub const RING_QUEUE_MAX: usize = 4_096;
/// Bytes of them.
pub const RING_QUEUE_BYTES_MAX: usize = 4 << 20;

/// The fewest bytes of a packet's payload: every link of a ring carries as many.
pub const RING_PAYLOAD_MIN: usize = 400;
/// A message of so many bytes is in a frame on every link of a ring, or the link cannot be used: an MTU of 544 over IPv6.
pub const PATH_FLOOR: usize = 448;
/// One of so many is thought to pass until more is known: an MTU of 1280, the least of IPv6 (BASE_PLPMTU).
pub const PATH_BASE: usize = 1184;
/// A length has vanished so often in a row before a path is said not to carry it (MAX_PROBES).
pub const PATH_MISSES: u32 = 3;
/// While long messages are sent their length is tried again after so long, in ns.
pub const PATH_CONFIRM_NS: u64 = 100_000_000;
/// A probe without any answer is sent again after so long, in ns, and after twice as long each time that follows, up to 16 times.
pub const PATH_RETRY_NS: u64 = 100_000_000;
/// Whether peers get what is sent to a multicast group is asked again after so long, in ns, while it is being found out.
pub const PATH_GROUP_AGAIN_NS: u64 = 20_000_000;
/// What a path did not carry is tried again after so long, in ns (PMTU_RAISE_TIMER).
pub const PATH_RAISE_NS: u64 = 10_000_000_000;
/// Members whose ring was lost agree anew after so long, in ns, and after twice as long each time that follows.
pub const RING_AGAIN_MIN_NS: u64 = 200_000_000;
/// But not after longer than this.
pub const RING_AGAIN_MAX_NS: u64 = 10_000_000_000;

/// Bytes of a process group's name.
pub const GROUP_NAME_MAX: usize = 128;
/// Processes in a group.
pub const GROUP_MEMBERS_MAX: usize = 128;
/// Places that the processes of one node have in groups: so many fit one message of the ring, their names as long as can be.
pub const GROUP_PLACES_MAX: usize = 4_096;
/// Bytes of messages that wait until all nodes of a view have told of their processes.
pub const GROUP_HELD_MAX: usize = 16 << 20;
/// So many such messages.
pub const GROUP_HELD_COUNT_MAX: usize = 65_536;

/// Bytes of the cluster's state.
pub const STATE_VALUE_MAX: usize = 1 << 20;
/// Bytes of the name and of the reason that stand by a change.
pub const STATE_TEXT_MAX: usize = 256;
/// Changes that are remembered, with their values.
pub const STATE_HISTORY_MAX: usize = 64;
/// Bytes of them.
pub const STATE_HISTORY_BYTES_MAX: usize = 4 << 20;
/// Bytes of them on a witness, which may be a small machine. The last change is kept however long it is.
pub const STATE_HISTORY_BYTES_OF_WITNESS: usize = 256 << 10;
/// A change, or a history for those that lag, goes in pieces of so many bytes, so that other messages come between them.
pub const STATE_PIECE: usize = 64 << 10;
/// Pieces of one node that are on their way at once.
pub const STATE_PIECES_AHEAD: usize = 2;
/// Changes that a node has proposed and has no answer to yet.
pub const STATE_PROPOSALS_MAX: usize = 8;

/// Records of a resource on a node, attributes and open orders that a witness remembers, some 400 bytes each. While a view begins it holds as
/// many again.
pub const WITNESS_ENTRIES_MAX: usize = 2_048;
