//! Keeps the gates attached at a clean shutdown while packets of resources may wait for address resolution.

use std::thread;
use std::time::Duration;

use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::RouteNetlinkMessage::{GetNeighbour, NewNeighbour};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};

use crate::netstack::netlink::{Netlink, NetlinkError, read};
use crate::sys::clock::boot_ns;

/// By default the kernel drops a neighbour's queue after three requests, a second apart. Its timers may be late.
const RESOLUTION_NS: u64 = 3_300_000_000;
const POLL: Duration = Duration::from_millis(50);

/// An interface index, and an address on that link.
type Neighbour = (u32, NeighbourAddress);

/// Returns once no packet that was sent until `last_pass_ns` is in a neighbour's queue. Deleting the entries would be quicker,
/// but would drop the packets of other programs too.
pub(super) fn await_neighbour_queues(last_pass_ns: u64) -> Result<(), NetlinkError> {
    let may_be_queued = || last_pass_ns != 0 && boot_ns() < last_pass_ns + RESOLUTION_NS;
    let mut waiting: Vec<Neighbour> = if may_be_queued() { unresolved()? } else { Vec::new() };
    while !waiting.is_empty() && may_be_queued() {
        thread::sleep(POLL);
        let remaining: Vec<Neighbour> = unresolved()?;
        waiting.retain(|neighbour| remaining.contains(neighbour));
    }
    Ok(())
}

fn unresolved() -> Result<Vec<Neighbour>, NetlinkError> {
    let mut found: Vec<Neighbour> = Vec::new();
    Netlink::open()?.exchange(GetNeighbour(NeighbourMessage::default()), NLM_F_DUMP, |bytes| {
        if let Ok(NewNeighbour(entry)) = read(bytes)
            && entry.header.state == NeighbourState::Incomplete
        {
            for attribute in entry.attributes {
                if let NeighbourAttribute::Destination(address) = attribute {
                    found.push((entry.header.ifindex, address));
                }
            }
        }
        Ok(())
    })?;
    Ok(found)
}
