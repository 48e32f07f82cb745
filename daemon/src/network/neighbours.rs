//! Keeps the kernel's neighbour entries of peers valid.
//!
//! The kernel checks an unconfirmed entry about twice a minute. If a blip makes that check fail, nothing is sent until the
//! next ARP request, up to a second after the blip, and resources move meanwhile. An answered heartbeat cannot confirm an entry,
//! because XDP answers whatever the destination MAC address is. So the daemons exchange an echo on each link.

/// No message of membership begins like these, and earlier releases ignore them.
pub const ECHO_REQUEST: &[u8] = b"RBECHOQ1";
/// The answer, on the same link.
pub const ECHO_REPLY: &[u8] = b"RBECHOR1";
/// Less than half of the kernel's default `delay_first_probe_time`.
pub const ECHO_INTERVAL_NS: u64 = 2_000_000_000;
