//! Keeps the kernel's neighbour entries of peers valid.
//!
//! The kernel checks an unconfirmed entry about twice a minute. If a blip makes that check fail, nothing is sent until the
//! next ARP request, up to a second after the blip, and resources move meanwhile. An answered heartbeat cannot confirm an entry,
//! because XDP answers whatever the destination MAC address is. So the daemons exchange an echo on each link.

use std::net::IpAddr;

use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::RouteNetlinkMessage::{DelNeighbour, GetNeighbour, NewNeighbour};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourMessage, NeighbourState,
};
use ringbeat_common::maps::Counters;

use crate::netstack::netlink::{Netlink, NetlinkError, read};

/// More than a divided link skips.
const UNRETURNED_MAX: u64 = 16;

/// No message of membership begins like these, and earlier releases ignore them.
pub const ECHO_REQUEST: &[u8] = b"RBECHOQ1";
/// The answer, on the same link.
pub const ECHO_REPLY: &[u8] = b"RBECHOR1";
/// Less than half of the kernel's default `delay_first_probe_time`.
pub const ECHO_INTERVAL_NS: u64 = 2_000_000_000;

/// Notices that a peer's probes arrive while none leaves for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProbeBalance {
    sent: u64,
    received: u64,
}

impl ProbeBalance {
    /// Whether the own probes seem to wait for address resolution.
    pub const fn is_stuck(&mut self, counters: &Counters) -> bool {
        let now = Self { sent: counters.probes_sent, received: counters.probes_answered };
        let is_stuck = now.sent == self.sent && now.received > self.received + UNRETURNED_MAX;
        if is_stuck || now.sent != self.sent {
            *self = now;
        }
        is_stuck
    }
}

/// Deletes an incomplete entry, so that the next probe asks again. A switch port forwards later than its carrier comes, which loses
/// the first request, and the kernel's next would take a second.
pub(super) fn resolve_again(ifindex: u32, peer: IpAddr) -> Result<(), NetlinkError> {
    let (mut netlink, mut message, mut is_incomplete) =
        (Netlink::open()?, NeighbourMessage::default(), false);
    let (family, address) = match peer {
        IpAddr::V4(it) => (AddressFamily::Inet, NeighbourAddress::Inet(it)),
        IpAddr::V6(it) => (AddressFamily::Inet6, NeighbourAddress::Inet6(it)),
    };
    (message.header.family, message.header.ifindex) = (family, ifindex);
    message.attributes.push(NeighbourAttribute::Destination(address));
    netlink.exchange(GetNeighbour(message.clone()), NLM_F_ACK, |bytes| {
        is_incomplete |=
            matches!(read(bytes)?, NewNeighbour(it) if it.header.state == NeighbourState::Incomplete);
        Ok(())
    })?;
    if is_incomplete {
        netlink.exchange(DelNeighbour(message), NLM_F_ACK, |_| Ok(()))?;
    }
    Ok(())
}
